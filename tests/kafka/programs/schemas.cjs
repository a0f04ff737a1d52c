// Writes one order in each schema language, reads them back, and prints them.
const { SchemaRegistry, SchemaType } = require("@kafkajs/confluent-schema-registry");
const { Kafka, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: process.argv[2].split(","), logLevel: logLevel.NOTHING });
const connect = () => new SchemaRegistry({ host: process.argv[3] });

const record = (name, field, type) =>
  JSON.stringify({ type: "record", namespace: "shop", name, fields: [{ name: field, type }] });

const languages = [
  {
    type: SchemaType.AVRO,
    name: "shop.Money",
    money: record("Money", "cents", "int"),
    order: record("Order", "total", "shop.Money"),
  },
  {
    type: SchemaType.JSON,
    name: "https://example.com/money",
    money: JSON.stringify({ $id: "https://example.com/money", type: "object", required: ["cents"] }),
    order: JSON.stringify({ type: "object", properties: { total: { $ref: "https://example.com/money" } } }),
  },
  {
    type: SchemaType.PROTOBUF,
    name: "money.proto",
    money: 'syntax = "proto3"; package shop; message Money { int32 cents = 1; }',
    order: 'syntax = "proto3"; package shop; import "money.proto"; message Order { Money total = 1; }',
  },
];

async function produce() {
  const registry = connect();
  const producer = kafka.producer();
  await producer.connect();
  for (const { type, name, money, order } of languages) {
    const subject = `${type}-money`;
    await registry.register({ type, schema: money }, { subject });
    const references = [{ name, subject, version: 1 }];
    const { id } = await registry.register({ type, schema: order, references }, { subject: `${type}-order` });
    const value = await registry.encode(id, { total: { cents: 7 } });
    await producer.send({ topic: "orders", messages: [{ key: type, value }] });
  }
  await producer.disconnect();
}

async function consume() {
  const registry = connect();
  const consumer = kafka.consumer({ groupId: "billing" });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const messages = [];
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => messages.push(message) === languages.length && resolve();
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  for (const { key, value } of messages) {
    console.log(`${key} ${JSON.stringify(await registry.decode(value))}`);
  }
}

produce().then(consume);

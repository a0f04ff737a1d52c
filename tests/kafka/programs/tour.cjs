// Produces to a new topic, and consumes in a group. The second consumer continues at the committed offset.
const { Kafka, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: process.argv[2].split(","), logLevel: logLevel.NOTHING });

async function produce(...pairs) {
  const producer = kafka.producer();
  await producer.connect();
  const messages = pairs.map(([key, value]) => ({ key, value, headers: { origin: "shop" } }));
  await producer.send({ topic: "orders", messages });
  await producer.disconnect();
}

async function consume(count) {
  const consumer = kafka.consumer({ groupId: "billing" });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
    consumer.on(consumer.events.END_BATCH_PROCESS, () => count <= 0 && resolve());
    const eachMessage = async ({ message: { offset, key, value, headers } }) => {
      console.log(`${offset} ${key} ${value} origin=${headers.origin}`);
      count -= 1;
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
}

async function main() {
  await produce(["a", "created"], ["b", "created"], ["a", "paid"]);
  await consume(3);
  await produce(["b", "paid"]);
  await consume(1);
}

main();

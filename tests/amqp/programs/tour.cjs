// A work queue, topics, RPC and dead letters with amqplib.
const amqp = require("amqplib");

async function main() {
  const connection = await amqp.connect(`amqp://127.0.0.1:${process.argv[2]}`);
  const channel = await connection.createConfirmChannel();
  await channel.prefetch(1);
  const temporary = async () => (await channel.assertQueue("", { exclusive: true })).queue;
  const consume = (queue, count, handle) =>
    new Promise((resolve) =>
      channel.consume(queue, (message) => {
        handle(message.content.toString(), message.properties);
        channel.ack(message);
        if (--count === 0) resolve(channel.cancel(message.fields.consumerTag));
      }),
    );

  await channel.assertExchange("failed", "fanout");
  await channel.assertQueue("jobs", { deadLetterExchange: "failed" });
  for (const job of "abc") channel.sendToQueue("jobs", Buffer.from(job), { persistent: true });
  await consume("jobs", 3, (body) => console.log("work", body));

  const events = await temporary();
  await channel.assertExchange("events", "topic");
  await channel.bindQueue(events, "events", "eu.#");
  for (const key of ["us.order.paid", "eu.order.paid"]) channel.publish("events", key, Buffer.from(key));
  await consume(events, 1, (body) => console.log("topic", body));

  const replies = await temporary();
  channel.sendToQueue("jobs", Buffer.from("ping"), { replyTo: replies, correlationId: "7" });
  await consume("jobs", 1, (body, { replyTo, correlationId }) =>
    channel.sendToQueue(replyTo, Buffer.from(body.toUpperCase()), { correlationId }),
  );
  await consume(replies, 1, (body, { correlationId }) => console.log("reply", correlationId, body));

  const dead = await temporary();
  await channel.bindQueue(dead, "failed", "");
  channel.sendToQueue("jobs", Buffer.from("poison"));
  await channel.waitForConfirms();
  channel.reject(await channel.get("jobs"), false);
  await consume(dead, 1, (body, { headers }) => {
    const [death] = headers["x-death"];
    console.log("dead", body, death.reason, death.queue, death.count);
  });
  await connection.close();
}

main();

"""A work queue, topics, RPC and dead letters with pika."""

import sys

import pika

connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", int(sys.argv[1])))
channel = connection.channel()
channel.confirm_delivery()
channel.basic_qos(prefetch_count=1)


def consume(queue, count=1):
    messages = channel.consume(queue)
    for _ in range(count):
        method, properties, body = next(messages)
        yield properties, body.decode()
        channel.basic_ack(method.delivery_tag)
    channel.cancel()


def temporary():
    return channel.queue_declare("", exclusive=True).method.queue


channel.exchange_declare("failed", "fanout")
channel.queue_declare("jobs", durable=True, arguments={"x-dead-letter-exchange": "failed"})
for job in "abc":
    channel.basic_publish("", "jobs", job, pika.BasicProperties(delivery_mode=2))
for _, body in consume("jobs", 3):
    print("work", body)

channel.exchange_declare("events", "topic")
channel.queue_bind(events := temporary(), "events", "eu.#")
for key in ("us.order.paid", "eu.order.paid"):
    channel.basic_publish("events", key, key)
for _, body in consume(events):
    print("topic", body)

replies = temporary()
channel.basic_publish("", "jobs", "ping", pika.BasicProperties(reply_to=replies, correlation_id="7"))
for request, body in consume("jobs"):
    properties = pika.BasicProperties(correlation_id=request.correlation_id)
    channel.basic_publish("", request.reply_to, body.upper(), properties)
for reply, body in consume(replies):
    print("reply", reply.correlation_id, body)

channel.queue_bind(dead := temporary(), "failed")
channel.basic_publish("", "jobs", "poison")
channel.basic_reject(channel.basic_get("jobs")[0].delivery_tag, requeue=False)
for properties, body in consume(dead):
    [death] = properties.headers["x-death"]
    print("dead", body, death["reason"], death["queue"], int(death["count"]))
connection.close()

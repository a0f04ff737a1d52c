import com.rabbitmq.client.AMQP.BasicProperties;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.Delivery;
import com.rabbitmq.client.MessageProperties;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;

/** A work queue, topics, RPC and dead letters with RabbitMQ's Java client. */
public class Tour {
    interface Handler {
        void handle(String body, BasicProperties properties) throws Exception;
    }

    static Channel channel;

    public static void main(String[] arguments) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri("amqp://127.0.0.1:" + arguments[0]);
        factory.setHandshakeTimeout(60_000);
        try (var connection = factory.newConnection()) {
            channel = connection.createChannel();
            channel.confirmSelect();
            channel.basicQos(1);
            tour();
        }
    }

    static void consume(String queue, int count, Handler handler) throws Exception {
        var inbox = new LinkedBlockingQueue<Delivery>();
        var consumer = channel.basicConsume(queue, (tag, delivery) -> inbox.add(delivery), tag -> {});
        while (count-- > 0) {
            var delivery = inbox.take();
            handler.handle(new String(delivery.getBody()), delivery.getProperties());
            channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
        }
        channel.basicCancel(consumer);
    }

    static void tour() throws Exception {
        channel.exchangeDeclare("failed", "fanout");
        channel.queueDeclare("jobs", true, false, false, Map.of("x-dead-letter-exchange", "failed"));
        for (var job : List.of("a", "b", "c")) {
            channel.basicPublish("", "jobs", MessageProperties.PERSISTENT_TEXT_PLAIN, job.getBytes());
        }
        consume("jobs", 3, (body, job) -> System.out.println("work " + body));

        var events = channel.queueDeclare().getQueue();
        channel.exchangeDeclare("events", "topic");
        channel.queueBind(events, "events", "eu.#");
        for (var key : List.of("us.order.paid", "eu.order.paid")) {
            channel.basicPublish("events", key, null, key.getBytes());
        }
        consume(events, 1, (body, event) -> System.out.println("topic " + body));

        var replies = channel.queueDeclare().getQueue();
        var request = new BasicProperties.Builder().replyTo(replies).correlationId("7").build();
        channel.basicPublish("", "jobs", request, "ping".getBytes());
        consume("jobs", 1, (body, call) -> {
            var reply = new BasicProperties.Builder().correlationId(call.getCorrelationId()).build();
            channel.basicPublish("", call.getReplyTo(), reply, body.toUpperCase().getBytes());
        });
        consume(replies, 1, (body, it) -> System.out.println("reply " + it.getCorrelationId() + " " + body));

        var dead = channel.queueDeclare().getQueue();
        channel.queueBind(dead, "failed", "");
        channel.basicPublish("", "jobs", null, "poison".getBytes());
        channel.waitForConfirmsOrDie();
        channel.basicReject(channel.basicGet("jobs", false).getEnvelope().getDeliveryTag(), false);
        consume(dead, 1, (body, properties) -> {
            var it = (Map<?, ?>) ((List<?>) properties.getHeaders().get("x-death")).get(0);
            System.out.printf("dead %s %s %s %s%n", body, it.get("reason"), it.get("queue"), it.get("count"));
        });
    }
}

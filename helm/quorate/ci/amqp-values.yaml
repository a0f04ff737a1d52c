# Serves RabbitMQ clients. New queues named orders.* keep the order of each routing key.
amqp:
  enabled: true
  policies:
    - name: orders
      pattern: ^orders\.
      apply-to: queues
      definition:
        quorate-order: key
        max-length: 1000000
        overflow: reject-publish
mqtt:
  enabled: true
stomp:
  enabled: true
config:
  amqp-connections-max: 500
networkPolicy:
  enabled: true

# Serves Kafka clients inside Kubernetes, and outside through one node port per pod.
kafka:
  enabled: true
  external: true
external:
  type: NodePort
config:
  kafka-partitions: 6
  kafka-auto-create: false
networkPolicy:
  enabled: true

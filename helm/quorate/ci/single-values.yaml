# A single development node. Its data is lost with the pod.
replicaCount: 1
bootstrap:
  expect: 1
persistence:
  enabled: false
resources:
  requests:
    cpu: 50m
    memory: 128Mi

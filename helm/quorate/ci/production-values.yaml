# Five nodes on five hosts, across three zones if available, with TLS and token authentication.
replicaCount: 5
insecure: false
tls:
  existingSecret: quorate-tls
auth:
  existingSecret: quorate-token
config:
  log-bytes-max: 4GiB
  log-format: json
  client-connections-max: 20000
  user-requests-per-second: 5000
persistence:
  size: 200Gi
  storageClass: fast
resources:
  requests:
    cpu: "4"
    memory: 8Gi
  limits:
    memory: 8Gi
spread: hard
priorityClassName: important
networkPolicy:
  enabled: true
metrics:
  podMonitor: true
  tokenSecret: quorate-scrape
  rules: true
  dashboards: true
ingress:
  host: queues.example.com
  className: nginx
  tlsSecret: queues-example-com
  annotations:
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    nginx.ingress.kubernetes.io/proxy-body-size: 24m

# An outbox relay and a push relay, for a cluster with TLS, users, a network policy and monitoring.
insecure: false
tls:
  existingSecret: quorate-tls
auth:
  existingSecret: quorate-token
networkPolicy:
  enabled: true
  clients:
    - podSelector:
        matchLabels:
          uses-quorate: "true"
metrics:
  podMonitor: true
  rules: true
relays:
  outbox:
    shop:
      namespace: shop
      tokenSecret: shop-outbox-token
      urlSecret: shop-database
      passwordSecret: shop-database-password
      caSecret: shop-database-ca
  push:
    invoices:
      namespace: shop
      tokenSecret: shop-push-token
      queue: orders
      subscription: invoices
      url: https://billing.example.com/hooks/orders
      signingSecret: billing-signing
      headersSecret: billing-headers
      caSecret: billing-ca
      requestTimeoutSeconds: 120
      extraArgs: [--concurrency=4]

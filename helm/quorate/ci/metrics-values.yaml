# Prometheus monitoring, with a network policy that admits only Prometheus and two applications.
networkPolicy:
  enabled: true
  clients:
    - podSelector:
        matchLabels:
          uses-quorate: "true"
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: shop
  metrics:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
metrics:
  podMonitor: true
  rules: true
  dashboards: true
  labels:
    release: prometheus

# cert-manager issues and renews the certificates. External clients use one load balancer per pod.
insecure: false
tls:
  issuerRef:
    name: internal
    kind: ClusterIssuer
  dnsNames: ["*.queues.example.com"]
auth:
  existingSecret: quorate-token
external:
  type: LoadBalancer
  host: $(POD_NAME).queues.example.com
  annotations:
    external-dns.alpha.kubernetes.io/hostname: $(POD_NAME).queues.example.com

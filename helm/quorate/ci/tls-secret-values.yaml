# Certificates from Secrets. Clients need a certificate signed by a separate CA.
insecure: false
tls:
  existingSecret: quorate-nodes
  clientCaSecret: quorate-clients
  clientSecret: quorate-operator

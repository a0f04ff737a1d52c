# Three nodes on one machine, for evaluation:
#   docker compose --file helm/image/compose.yaml up --detach --wait
# TLS is off. Only this host and containers on the same network can connect; see README.md.
name: quorate

x-node: &node
  image: ${QUORATE_IMAGE:-quorate:0.1.0}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node exits within 15 s of SIGTERM, even if its disk hangs.
  stop_grace_period: 30s
  environment:
    QUORATE_ENDPOINT: http://n1:7400,http://n2:7410,http://n3:7420
  healthcheck:
    test: ["CMD", "quorate", "health", "--timeout", "5s"]
    interval: 10s
    timeout: 10s
    retries: 6

services:
  n1:
    <<: *node
    command: >-
      serve --name n1 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7400 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["n1:/var/lib/quorate"]
  n2:
    <<: *node
    command: >-
      serve --name n2 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7410 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7410:7410"]
    volumes: ["n2:/var/lib/quorate"]
  n3:
    <<: *node
    command: >-
      serve --name n3 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7420 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["n3:/var/lib/quorate"]

volumes:
  n1:
  n2:
  n3:

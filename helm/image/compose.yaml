# Three nodes on one machine, for evaluation:
#   docker compose --file helm/image/compose.yaml up --detach --wait
# Console and HTTP API: http://localhost:7402/. AMQP: amqp://guest:guest@127.0.0.1:5672/.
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
    QUORATE_HTTP_ADDR: 0.0.0.0:7402
    QUORATE_AMQP_ADDR: 0.0.0.0:5672
    # Rejects other host names except localhost, so that a web page cannot reach the API by DNS rebinding.
    QUORATE_HTTP_HOSTS: n1,n2,n3
  healthcheck:
    test: ["CMD", "quorate", "health", "--timeout", "5s"]
    interval: 10s
    timeout: 10s
    retries: 6

services:
  n1:
    <<: *node
    # n2 and n3 use the same image.
    build:
      context: ../..
      dockerfile: helm/image/Dockerfile
      args:
        QUORATE_PROFILE: release
        QUORATE_COMMIT: ${QUORATE_COMMIT:-unknown}
        DEBIAN_PACKAGES: latest
    command: >-
      serve --name n1 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7400 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7402:7402", "127.0.0.1:${AMQP_PORT:-5672}:5672"]
    volumes: ["n1:/var/lib/quorate"]
  n2:
    <<: *node
    command: >-
      serve --name n2 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7410 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7410:7410", "127.0.0.1:7412:7402", "127.0.0.1:5682:5672"]
    volumes: ["n2:/var/lib/quorate"]
  n3:
    <<: *node
    command: >-
      serve --name n3 --data-dir /var/lib/quorate --client-addr 0.0.0.0:7420 --peer-addr 0.0.0.0:7401
      --bootstrap n1=n1:7401,n2=n2:7401,n3=n3:7401 --insecure
    ports: ["127.0.0.1:7420:7420", "127.0.0.1:7422:7402", "127.0.0.1:5692:5672"]
    volumes: ["n3:/var/lib/quorate"]

volumes:
  n1:
  n2:
  n3:

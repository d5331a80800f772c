# A management node, two data nodes and an API node on one machine: docker compose -f packaging/compose.yaml up --build
#
# All nodes use TLS (docs/operating/security.md). SQL clients need a user, and other clients need TLS too:
#   docker compose -f packaging/compose.yaml exec api1 twofold sql -e "CREATE USER me IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO me"
#   docker compose -f packaging/compose.yaml cp api1:/etc/twofold/certs/client .
name: twofold

x-node: &node
  image: twofold
  restart: unless-stopped
  stop_grace_period: 2m
  ulimits:
    nofile: 65536

x-environment: &environment
  TWOFOLD_MGM: mgm1
  TWOFOLD_API: api1

# What depends on another is stopped before it: so data nodes can still tell why they leave.
services:
  # Issues or renews the certificates, and exits.
  certs:
    image: twofold
    # Here alone: builds of several services would all make the same image at once, which Docker refuses.
    build:
      context: ..
      dockerfile: packaging/Dockerfile
    command: twofold certs --dir /etc/twofold/certs init /etc/twofold/twofold.toml
    volumes:
      - ./twofold.toml:/etc/twofold/twofold.toml:ro
      - certs:/etc/twofold/certs

  mgm1:
    <<: *node
    depends_on:
      certs:
        condition: service_completed_successfully
    environment: {<<: *environment, TWOFOLD_TLS: /etc/twofold/certs/mgm1}
    command: twofold-mgmnode --id 1 --config /etc/twofold/twofold.toml --dir /var/lib/twofold
    volumes:
      - ./twofold.toml:/etc/twofold/twofold.toml:ro
      - certs:/etc/twofold/certs:ro
      - mgm1:/var/lib/twofold
    # The web console, for a browser with the client certificate.
    ports: ["127.0.0.1:1188:1188"]
    healthcheck: &often
      test: twofold show
      interval: 5s
      timeout: 5s
      start_period: 1m

  data1:
    <<: *node
    depends_on: [mgm1]
    environment: {<<: *environment, TWOFOLD_TLS: /etc/twofold/certs/data1}
    command: twofold-datanode --id 11 --dir /var/lib/twofold
    volumes: ["certs:/etc/twofold/certs:ro", "data1:/var/lib/twofold"]
    healthcheck:
      <<: *often
      test: twofold show | grep -q '^data1 .* up '

  data2:
    <<: *node
    depends_on: [mgm1]
    environment: {<<: *environment, TWOFOLD_TLS: /etc/twofold/certs/data2}
    command: twofold-datanode --id 12 --dir /var/lib/twofold
    volumes: ["certs:/etc/twofold/certs:ro", "data2:/var/lib/twofold"]
    healthcheck:
      <<: *often
      test: twofold show | grep -q '^data2 .* up '

  api1:
    <<: *node
    depends_on: [data1, data2]
    environment: {<<: *environment, TWOFOLD_TLS: /etc/twofold/certs/api1}
    command: twofold-apinode --id 21
    volumes: ["certs:/etc/twofold/certs:ro"]
    # gRPC, memcached, SQL, metrics. For Redis and HTTP, enable their ports in twofold.toml, and add "127.0.0.1:6379:6379" and
    # "127.0.0.1:4406:4406".
    ports: ["127.0.0.1:50051:50051", "127.0.0.1:11211:11211", "127.0.0.1:3306:3306", "127.0.0.1:9464:9464"]
    healthcheck:
      <<: *often
      test: twofold table list

volumes:
  certs:
  mgm1:
  data1:
  data2:

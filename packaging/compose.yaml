# A management node, two data nodes and an API node on one machine: docker compose -f packaging/compose.yaml up --build
#
# Their network is their own, and their ports are open to this machine alone: so they do without certificates (docs/operating/security.md), and
# clients of gRPC and memcached need not say who they are. SQL's root may come from the API node's own container alone. Others need a user:
#   docker compose -f packaging/compose.yaml exec api1 twofold sql -e "CREATE USER me IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO me"
name: twofold

x-node: &node
  image: twofold
  restart: unless-stopped
  stop_grace_period: 2m
  ulimits:
    nofile: 65536
  environment:
    TWOFOLD_MGM: mgm1
    TWOFOLD_API: api1
    TWOFOLD_INSECURE: "true"

# What depends on another is stopped before it: so data nodes can still tell why they leave.
services:
  mgm1:
    <<: *node
    # Here alone: builds of several services would all make the same image at once, which Docker refuses.
    build:
      context: ..
      dockerfile: packaging/Dockerfile
    command: twofold-mgmnode --id 1 --config /etc/twofold/twofold.toml --dir /var/lib/twofold
    volumes:
      - ./twofold.toml:/etc/twofold/twofold.toml:ro
      - mgm1:/var/lib/twofold
    # The web console.
    ports: ["127.0.0.1:1188:1188"]
    healthcheck: &often
      test: twofold show
      interval: 5s
      timeout: 5s
      start_period: 1m

  data1:
    <<: *node
    depends_on: [mgm1]
    command: twofold-datanode --id 11 --dir /var/lib/twofold
    volumes: ["data1:/var/lib/twofold"]
    healthcheck:
      <<: *often
      test: twofold show | grep -q '^data1 .* up '

  data2:
    <<: *node
    depends_on: [mgm1]
    command: twofold-datanode --id 12 --dir /var/lib/twofold
    volumes: ["data2:/var/lib/twofold"]
    healthcheck:
      <<: *often
      test: twofold show | grep -q '^data2 .* up '

  api1:
    <<: *node
    depends_on: [data1, data2]
    command: twofold-apinode --id 21
    # gRPC, memcached, SQL, metrics. For Redis and HTTP, enable their ports in twofold.toml, and add "127.0.0.1:6379:6379" and
    # "127.0.0.1:4406:4406". Their clients need no login either.
    ports: ["127.0.0.1:50051:50051", "127.0.0.1:11211:11211", "127.0.0.1:3306:3306", "127.0.0.1:9464:9464"]
    healthcheck:
      <<: *often
      test: twofold table list

volumes:
  mgm1:
  data1:
  data2:

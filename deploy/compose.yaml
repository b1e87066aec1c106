# Three members in containers on one machine:
#
#   deploy/image.sh && docker load -i quorate-image.tar
#   docker compose -f deploy/compose.yaml up -d
#   docker compose -f deploy/compose.yaml exec quorate-1 quoratectl --endpoints=quorate-1:2379 endpoint status --cluster
#
# The members' names resolve only inside the project. On this machine, use the published ports, and omit --cluster:
#
#   quoratectl --endpoints=127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379 endpoint status
#
# Clients need no login, so the ports are published only to this machine. The data are in volumes. Each member may open
# as many files as the engine's hard limit allows; see "Connections" in docs/limits.md.
# compose-apis.yaml adds the Redis, ZooKeeper and DynamoDB APIs.
name: quorate

x-member: &member
  image: &image quorate:0.9.0
  restart: unless-stopped
  # A leader transfers leadership before it exits.
  stop_grace_period: 60s
  # After `quoratectl auth enable`, add `--user=NAME:PASSWORD` to the test.
  healthcheck:
    test: ["CMD", "quoratectl", "endpoint", "health"]
    interval: 10s
    timeout: 5s
    start_period: 30s

x-cluster: &cluster
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: quorate-1=http://quorate-1:2380,quorate-2=http://quorate-2:2380,quorate-3=http://quorate-3:2380
  ETCD_INITIAL_CLUSTER_TOKEN: compose
  ETCD_AUTO_COMPACTION_RETENTION: 1h
  # A member with an empty volume rejoins the others. Only the service `init` forms a cluster.
  ETCD_QUORATE_SELF_REPAIR: "true"
  # The peer port checks no certificates. It is not published, so only the containers of this project reach it.
  ETCD_QUORATE_TRUSTED_NETWORK: "true"

services:
  quorate-1:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: quorate-1
      ETCD_ADVERTISE_CLIENT_URLS: http://quorate-1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://quorate-1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["data-1:/var/lib/quorate"]
  quorate-2:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: quorate-2
      ETCD_ADVERTISE_CLIENT_URLS: http://quorate-2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://quorate-2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["data-2:/var/lib/quorate"]
  quorate-3:
    <<: *member
    environment:
      <<: *cluster
      ETCD_NAME: quorate-3
      ETCD_ADVERTISE_CLIENT_URLS: http://quorate-3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://quorate-3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["data-3:/var/lib/quorate"]
  # Forms the cluster if all three members respond and none has data, and then exits.
  init:
    image: *image
    entrypoint:
      - quoratectl
      - --endpoints=quorate-1:2379,quorate-2:2379,quorate-3:2379
      - --command-timeout=60s
      - member
      - init
    depends_on: [quorate-1, quorate-2, quorate-3]
  # Never runs. Without it, `up --wait` would report the exit of `init` as a failure.
  formed:
    image: *image
    deploy: {replicas: 0}
    depends_on: {init: {condition: service_completed_successfully}}

volumes:
  data-1:
  data-2:
  data-3:

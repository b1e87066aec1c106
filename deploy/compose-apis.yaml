# Adds the Redis, ZooKeeper and DynamoDB APIs to the members of compose.yaml:
#
#   docker compose -f deploy/compose.yaml -f deploy/compose-apis.yaml up -d
#
# These APIs then need no login, so their ports are published only to this machine. Other containers of the project
# use the names of the members, as in quorate-1:6379.
x-apis: &apis
  ETCD_QUORATE_REDIS_URLS: redis://0.0.0.0:6379
  ETCD_QUORATE_ZOOKEEPER_URLS: zookeeper://0.0.0.0:2181
  ETCD_QUORATE_DYNAMODB_URLS: http://0.0.0.0:8000
  # For a container, every client is on another machine. Remove these two lines after `quoratectl auth enable`.
  ETCD_QUORATE_REDIS_PROTECTED_MODE: "false"
  ETCD_QUORATE_DYNAMODB_PROTECTED_MODE: "false"

services:
  quorate-1:
    environment: *apis
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:2181:2181", "127.0.0.1:8000:8000"]
  quorate-2:
    environment: *apis
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:2182:2181", "127.0.0.1:8001:8000"]
  quorate-3:
    environment: *apis
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:2183:2181", "127.0.0.1:8002:8000"]

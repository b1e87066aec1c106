apiVersion: v2
name: quorate
description: A replicated key-value store for etcd, Redis, ZooKeeper and DynamoDB clients
type: application
version: 0.9.0
appVersion: "0.9.0"
keywords: [etcd, redis, zookeeper, dynamodb, raft]
annotations:
  licenses: Apache-2.0

apiVersion: v2
name: trunkline
description: A durable, partitioned, replicated log server for NATS and Kafka clients
type: application
# make chart writes these two from internal/buildinfo/VERSION.
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.25.0-0"

apiVersion: v2
name: trunkline
description: A durable, partitioned, replicated log server for the clients of NATS and Kafka
type: application
version: 0.1.0
kubeVersion: ">=1.25.0-0"

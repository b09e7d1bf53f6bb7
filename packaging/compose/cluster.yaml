# Three brokers and one ZooKeeper; see docs/guides/containers.md. There are no users, so ports are published only on loopback.
#
#   make image && docker compose -f packaging/compose/cluster.yaml up -d --wait
name: trunkline-cluster

x-broker: &broker
  image: trunkline:latest
  pull_policy: never # make image builds it
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 5m
  depends_on: [zookeeper] # so that it stops after the brokers

x-environment: &environment
  TRUNKLINE_ZOOKEEPER_SERVERS: zookeeper:2181
  TRUNKLINE_CLUSTER_SIZE: "3"
  # NATS clients on this machine cannot resolve the brokers' names.
  TRUNKLINE_CLUSTER_NO_ADVERTISE: "true"
  # Only this machine and the other containers reach the ports. Remove this before you publish a port elsewhere.
  TRUNKLINE_INSECURE: anonymous,plaintext,open-metadata
  TRUNKLINE_AUTH_OPEN_HTTP: localhost
  # The first address is for other containers, and the second for this machine.
  TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:29092,0.0.0.0:9092

services:
  zookeeper:
    image: zookeeper:3.9
    restart: unless-stopped
    environment:
      ZOO_ADMINSERVER_ENABLED: "false"
      ZOO_AUTOPURGE_PURGEINTERVAL: "1" # hours
    volumes:
      - zookeeper-data:/data
      - zookeeper-log:/datalog

  broker1:
    <<: *broker
    environment:
      <<: *environment
      TRUNKLINE_BROKER_ID: "1"
      TRUNKLINE_ADVERTISE: broker1:8765
      TRUNKLINE_KAFKA_ADVERTISE: broker1:29092,127.0.0.1:9092
    ports:
      - 127.0.0.1:8765:8765
      - 127.0.0.1:8766:8766
      - 127.0.0.1:9092:9092
    volumes:
      - broker1:/var/lib/trunkline

  broker2:
    <<: *broker
    environment:
      <<: *environment
      TRUNKLINE_BROKER_ID: "2"
      TRUNKLINE_ADVERTISE: broker2:8765
      TRUNKLINE_KAFKA_ADVERTISE: broker2:29092,127.0.0.1:9093
    ports:
      - 127.0.0.1:8775:8765
      - 127.0.0.1:8776:8766
      - 127.0.0.1:9093:9092
    volumes:
      - broker2:/var/lib/trunkline

  broker3:
    <<: *broker
    environment:
      <<: *environment
      TRUNKLINE_BROKER_ID: "3"
      TRUNKLINE_ADVERTISE: broker3:8765
      TRUNKLINE_KAFKA_ADVERTISE: broker3:29092,127.0.0.1:9094
    ports:
      - 127.0.0.1:8785:8765
      - 127.0.0.1:8786:8766
      - 127.0.0.1:9094:9092
    volumes:
      - broker3:/var/lib/trunkline

volumes:
  zookeeper-data:
  zookeeper-log:
  broker1:
  broker2:
  broker3:

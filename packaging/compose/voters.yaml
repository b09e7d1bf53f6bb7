# Three brokers that store their own metadata; see docs/guides/containers.md. There are no users, so ports are published
# only on loopback.
#
#   export TRUNKLINE_CLUSTER_SECRET=$(head -c 32 /dev/urandom | base64)
#   make image && docker compose -f packaging/compose/voters.yaml up -d --wait
name: trunkline-voters

x-broker: &broker
  image: trunkline:latest
  pull_policy: never # make image builds it
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 5m

x-environment: &environment
  TRUNKLINE_CLUSTER_VOTERS: broker1:8765,broker2:8765,broker3:8765
  TRUNKLINE_CLUSTER_SECRET: ${TRUNKLINE_CLUSTER_SECRET:?set it to at least 16 random characters}
  # NATS clients on this machine cannot resolve the brokers' names.
  TRUNKLINE_CLUSTER_NO_ADVERTISE: "true"
  # Only this machine and the other containers reach the ports. Remove this before you publish a port elsewhere.
  TRUNKLINE_INSECURE: anonymous,plaintext
  TRUNKLINE_AUTH_OPEN_HTTP: localhost
  # The first address is for other containers, and the second for this machine.
  TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:29092,0.0.0.0:9092

services:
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
  broker1:
  broker2:
  broker3:

# One server; see docs/guides/containers.md. It has no users, so its ports are published only on loopback.
#
#   make image && docker compose -f packaging/compose/compose.yaml up -d --wait
name: trunkline

services:
  trunkline:
    image: trunkline:latest
    pull_policy: never # make image builds it
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    stop_grace_period: 5m
    environment:
      # Only this machine and the other containers reach the ports. Remove this before you publish a port elsewhere.
      TRUNKLINE_INSECURE: anonymous,plaintext
      TRUNKLINE_AUTH_OPEN_HTTP: localhost
      # The first address is for other containers, and the second for this machine.
      TRUNKLINE_KAFKA_LISTEN: 0.0.0.0:29092,0.0.0.0:9092
      TRUNKLINE_KAFKA_ADVERTISE: trunkline:29092,127.0.0.1:9092
    ports:
      - 127.0.0.1:8765:8765 # Trunkline and NATS clients
      - 127.0.0.1:8766:8766 # the console, the HTTP API and metrics
      - 127.0.0.1:9092:9092 # Kafka clients
    volumes:
      - data:/var/lib/trunkline

volumes:
  data:

"""Produces the lines of its input, and consumes them.

Usage: token_client.py PROPERTIES TOPIC TOKEN_FILE, where TOKEN_FILE may be empty.
"""

import base64
import json
import os
import sys
import threading
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer

properties, topic, token_file = sys.argv[1:]


def read_token(_config):
    token = Path(token_file).read_text().strip()
    return token, json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"]


def report(event, error, record):
    line = f"failed {error}\n" if error else f"{event} {record.value().decode()}\n"
    os.write(1, line.encode())  # a single write, because the library logs to the same pipe


def on_error(error):
    # The library reports a broken connection during a login with the same code as a rejection.
    is_rejected = (
        error.code() == KafkaError._AUTHENTICATION and "SASL authentication error" in error.str()
    )
    if error.fatal() or is_rejected:
        report("failed", error, None)


def produce():
    for line in sys.stdin:
        producer.produce(
            topic,
            line.strip(),
            key=line,
            on_delivery=lambda error, record: report("acked", error, record),
        )


settings = dict(line.split("=", 1) for line in Path(properties).read_text().splitlines())
settings["error_cb"] = on_error
if token_file:
    settings["oauth_cb"] = read_token
producer = Producer(settings)
consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest"})
consumer.subscribe([topic])
threading.Thread(target=produce, daemon=True).start()
while True:
    producer.poll(0)
    for record in consumer.consume(100, timeout=0.1):
        report("consumed", record.error(), record)

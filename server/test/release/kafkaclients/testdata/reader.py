"""Prints the values of orders, with the consumer protocol. Usage: reader.py BROKERS"""

import sys

from confluent_kafka import Consumer

settings = {"bootstrap.servers": sys.argv[1], "group.id": "billing", "group.protocol": "consumer"}
consumer = Consumer(settings | {"group.instance.id": "python", "auto.offset.reset": "earliest"})
consumer.subscribe(["^ord.*"])
while True:
    for record in consumer.consume(100, timeout=0.05):
        print(record.error() or (record.value() or b"").decode(), flush=True)

"""Prints the values of the two partitions of orders. Usage: rackreader.py BROKERS RACK ISOLATION"""

import sys

from confluent_kafka import Consumer, TopicPartition

settings = {
    "bootstrap.servers": sys.argv[1],
    "client.rack": sys.argv[2],
    "isolation.level": sys.argv[3],
}
consumer = Consumer(
    settings | {"group.id": "unused", "enable.auto.commit": "false", "auto.offset.reset": "error"}
)
consumer.assign([TopicPartition("orders", partition, 0) for partition in range(2)])
while True:
    for record in consumer.consume(100, timeout=0.05):
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            print((record.value() or b"").decode(), flush=True)

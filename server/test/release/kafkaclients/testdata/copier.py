"""Copies the topic in to the topic out in transactions. Usage: copier.py BROKERS"""

import sys

from confluent_kafka import Consumer, KafkaException, Producer

producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "copier"})
producer.init_transactions()
settings = {"bootstrap.servers": sys.argv[1], "group.id": "copier", "session.timeout.ms": 6000}
consumer = Consumer(settings | {"enable.auto.commit": False, "auto.offset.reset": "earliest"})
consumer.subscribe(["in"])
while True:
    records = [record for record in consumer.consume(100, timeout=0.05) if not record.error()]
    if not records:
        continue
    producer.begin_transaction()
    for record in records:
        producer.produce("out", record.value(), record.key())
    try:
        positions = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
        producer.commit_transaction()
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        producer.abort_transaction()
        consumer.unsubscribe()  # the next assignment begins at the committed positions
        consumer.subscribe(["in"])

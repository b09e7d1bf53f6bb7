"""Works like "work" of ShareShell.java on the topic jobs. Usage: sharer.py BROKERS GROUP MODE N"""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer

brokers, group, mode, count = sys.argv[1:]
settings = {"bootstrap.servers": brokers, "group.id": group, "share.acknowledgement.mode": mode}
deliveries = []
left = int(count)
with ShareConsumer(settings) as consumer:
    consumer.subscribe(["jobs"])
    while left > 0:
        for record in consumer.poll(0.1):
            if record.error():
                sys.exit(str(record.error()))
            value = record.value().decode()
            deliveries.append(f"{record.offset()}:{value}#{record.delivery_count()}")
            kind = AcknowledgeType.ACCEPT
            if mode == "explicit":
                if record.delivery_count() == 1:
                    kind = AcknowledgeType[value.upper()]
                consumer.acknowledge(record, kind)
            if kind != AcknowledgeType.RELEASE:
                left -= 1
    deliveries += [str(failure) for failure in consumer.commit_sync().values() if failure]
print(*sorted(deliveries))

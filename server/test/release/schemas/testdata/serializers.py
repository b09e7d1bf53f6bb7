"""Writes or checks one record in each format.

Usage: serializers.py produce|check BROKERS REGISTRY prefix|header

The check reads the second record of each topic, which must have the key and value of the first.
"""

import json
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.common.protobuf import decimal_to_protobuf
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

WHEN = datetime(2026, 1, 31, 14, 30, 0, 123456, UTC)
PRICE = Decimal("-12345678901234567890123456.70")
CUSTOMER = {"name": "änna <&>"}

CUSTOMER_PROTO = """name: "shop/customer.proto" package: "shop" syntax: "proto3"
message_type { name: "Customer" field { name: "name" number: 1 type: TYPE_STRING } }"""

ORDER_PROTO = """name: "shop/order.proto" package: "shop" syntax: "proto3"
dependency: ["shop/customer.proto", "google/protobuf/timestamp.proto", "google/type/money.proto",
             "confluent/type/decimal.proto"]
message_type { name: "Key" field { name: "id" number: 1 type: TYPE_SINT64 } }
message_type { name: "Events" nested_type { name: "Order"
  field { name: "order_id" number: 1 type: TYPE_UINT64 }
  field { name: "customer" number: 2 type_name: ".shop.Customer" }
  field { name: "at" number: 3 type_name: ".google.protobuf.Timestamp" }
  field { name: "price" number: 4 type_name: ".confluent.type.Decimal" }
  field { name: "fee" number: 5 type_name: ".google.type.Money" }
  field { name: "rates" number: 6 type: TYPE_DOUBLE label: LABEL_REPEATED }
  field { name: "paid" number: 7 type: TYPE_BOOL }
  field { name: "counts" number: 8 label: LABEL_REPEATED
          type_name: ".shop.Events.Order.CountsEntry" }
  nested_type { name: "CountsEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING }
    field { name: "value" number: 2 type: TYPE_INT32 } } } }"""

action, brokers, url, place = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
conf = {"schema.id.serializer": header_schema_id_serializer} if place == "header" else {}


class Part(NamedTuple):
    """The key or the value of a record."""

    original: Any
    serialize: Any
    deserialize: Any


def with_reference(kind: str, schema: object, name: str, referenced: object) -> Schema:
    registry.register_schema(name, Schema(json.dumps(referenced), kind))
    return Schema(json.dumps(schema), kind, [SchemaReference(name, name, 1)])


def record(name: str, types: dict[str, object]) -> object:
    fields = [{"name": field, "type": kind} for field, kind in types.items()]
    return {"type": "record", "name": name, "namespace": "shop", "fields": fields}


def avro() -> list[Part]:
    fields: dict[str, tuple[object, object]] = {
        "id": ("long", 2**63 - 1),
        "customer": (["null", "shop.Customer"], CUSTOMER),
        "at": ({"type": "long", "logicalType": "timestamp-micros"}, WHEN),
        "day": ({"type": "int", "logicalType": "date"}, date(1969, 12, 31)),
        "time": ({"type": "int", "logicalType": "time-millis"}, time(23, 59, 59, 999000)),
        "uuid": ({"type": "string", "logicalType": "uuid"}, UUID(int=1)),
        "price": ({"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 2}, PRICE),
        "rates": ({"type": "array", "items": "double"}, [5e-324, float("inf")]),
        "notes": ({"type": "map", "values": ["string", "bytes"]}, {"a": "x", "b": b"\xff"}),
        "state": ({"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}, "PAID"),
    }
    order = record("Order", {name: field[0] for name, field in fields.items()})
    schema = with_reference("AVRO", order, "shop.Customer", record("Customer", {"name": "string"}))
    value = {name: field[1] for name, field in fields.items()}
    key = b"\x00\xff key"  # the deserializer refuses fewer than 6 bytes, even with a header
    return [
        Part(key, AvroSerializer(registry, '"bytes"', conf=conf), AvroDeserializer(registry)),
        Part(value, AvroSerializer(registry, schema, conf=conf), AvroDeserializer(registry)),
    ]


def protobuf() -> list[Part]:
    pool = descriptor_pool.Default()
    for text in CUSTOMER_PROTO, ORDER_PROTO:
        file = text_format.Parse(text, descriptor_pb2.FileDescriptorProto())
        pool.AddSerializedFile(file.SerializeToString())

    def part(name: str, **fields: object) -> Part:
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
        serializer = ProtobufSerializer(kind, registry, conf=conf)
        return Part(kind(**fields), serializer, ProtobufDeserializer(kind))

    value = part(
        "shop.Events.Order",
        order_id=2**64 - 1,
        customer=CUSTOMER,
        at=WHEN,
        price=decimal_to_protobuf(PRICE, 2),
        fee={"currency_code": "EUR", "units": 3},
        rates=[5e-324, float("inf")],
        counts={"a": -1},
    )
    return [part("shop.Key", id=-(2**63)), value]


def json_schema() -> list[Part]:
    properties = {"id": {"type": "integer"}, "customer": {"$ref": "customer.json"}}
    order = {"title": "Order", "type": "object", "properties": properties}
    schema = with_reference("JSON", order, "customer.json", {"required": ["name"]})
    key_schema = '{"title": "Key", "type": "string"}'
    deserializer = JSONDeserializer(None, schema_registry_client=registry)
    value = {"id": 2**64 - 1, "customer": CUSTOMER}
    return [
        Part("k1", JSONSerializer(key_schema, registry, conf=conf), deserializer),
        Part(value, JSONSerializer(schema, registry, conf=conf), deserializer),
    ]


for name, (key, value) in {"avro": avro(), "protobuf": protobuf(), "json": json_schema()}.items():
    topic = f"{name}-{place}"
    headers: Any = []
    key_context = SerializationContext(topic, MessageField.KEY, headers)
    value_context = SerializationContext(topic, MessageField.VALUE, headers)
    key_bytes = key.serialize(key.original, key_context)
    if action == "produce":
        producer = Producer({"bootstrap.servers": brokers})
        value_bytes = value.serialize(value.original, value_context)
        producer.produce(topic, value_bytes, key_bytes, headers=headers)
        assert producer.flush(60) == 0
        continue
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "check"})
    consumer.assign([TopicPartition(topic, 0, 1)])
    message = consumer.poll(60)
    assert message is not None and not message.error(), topic
    assert message.key() == key_bytes, message.key()
    headers[:] = message.headers() or []
    assert key.deserialize(message.key(), key_context) == key.original
    read = value.deserialize(message.value(), value_context)
    assert read == value.original, read
    consumer.close()

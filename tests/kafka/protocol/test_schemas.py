"""Confluent's serializers, with their defaults, against the schema registry."""

import json
from contextlib import closing

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.api import distribution_pb2, monitored_resource_pb2
from google.rpc import error_details_pb2
from google.type import interval_pb2

from .clients import read_all, write

ORDER = {"sku": "é/1", "total": {"cents": 2**53 + 1}}


def connect(cluster, node):
    return closing(SchemaRegistryClient({"url": f"http://{cluster.nodes[node].http}/registry/default"}))


@pytest.fixture
def writer(cluster):
    with connect(cluster, 0) as client:
        yield client


@pytest.fixture
def reader(cluster):
    """Another client, so that nothing comes from the writer's cache."""
    with connect(cluster, 1) as client:
        yield client


def round_trip(cluster, topic, serializer, deserializer, value):
    """Returns the value as the deserializer and as `quorate peek` see it."""
    context = SerializationContext(topic, MessageField.VALUE)
    cluster.cli("sub", "create", topic, "default")
    write(cluster.bootstrap, topic, [serializer(value, context)])
    [message] = read_all(cluster.bootstrap, topic)
    peeked = json.loads(cluster.cli("peek", topic, "-o", "json"))
    return deserializer(message.value(), context), peeked.get("decoded")


def with_reference(client, topic, kind, name, money, order):
    subject = f"{topic}/{name}"
    client.register_schema(subject, Schema(json.dumps(money), kind))
    return Schema(json.dumps(order), kind, [SchemaReference(name, subject, 1)])


def record(name, **fields):
    return {
        "type": "record",
        "name": name,
        "fields": [{"name": key, "type": it} for key, it in fields.items()],
    }


def test_avro(cluster, topic, writer, reader):
    money = record("shop.Money", cents="long")
    order = record("shop.Order", sku="string", total="shop.Money")
    schema = with_reference(writer, topic, "AVRO", "shop.Money", money, order)
    assert round_trip(cluster, topic, AvroSerializer(writer, schema), AvroDeserializer(reader), ORDER) == (
        ORDER,
        ORDER,
    )


def test_json_schema(cluster, topic, writer, reader):
    money = {"type": "object", "properties": {"cents": {"type": "integer"}}, "required": ["cents"]}
    order = {"title": "Order", "type": "object", "properties": {"total": {"$ref": "money.json"}}}
    schema = with_reference(writer, topic, "JSON", "money.json", money, order)
    deserializer = JSONDeserializer(None, schema_registry_client=reader)
    assert round_trip(cluster, topic, JSONSerializer(schema, writer), deserializer, ORDER) == (ORDER, ORDER)


@pytest.mark.parametrize(
    "value",
    [
        # Its file imports others, which the serializer registers as references.
        monitored_resource_pb2.MonitoredResource(type="disk", labels={"zone": "a"}),
        interval_pb2.Interval(start_time={"seconds": 5}),
        error_details_pb2.BadRequest.FieldViolation(field="sku"),
        distribution_pb2.Distribution(count=2**53 + 1, bucket_counts=[1, 2]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_protobuf(cluster, topic, writer, reader, value):
    deserializer = ProtobufDeserializer(type(value), schema_registry_client=reader)
    found, peeked = round_trip(cluster, topic, ProtobufSerializer(type(value), writer), deserializer, value)
    assert found == value
    assert len(peeked) == len(value.ListFields())


def test_incompatible_change_fails_in_the_serializer(topic, writer):
    context = SerializationContext(topic, MessageField.VALUE)
    AvroSerializer(writer, json.dumps(record("R", a="int")))({"a": 1}, context)
    with pytest.raises(SchemaRegistryError, match="/a") as raised:
        AvroSerializer(writer, json.dumps(record("R", a="string")))({"a": "1"}, context)
    assert raised.value.http_status_code == 409


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_topic_with_a_rule_takes_only_registered_values(cluster, topic, writer, is_idempotent):
    context = SerializationContext(topic, MessageField.VALUE)
    valid = AvroSerializer(writer, json.dumps(record("Valid", a="int")))({"a": 1}, context)
    foreign = AvroSerializer(writer, '"int"')(1, SerializationContext(f"{topic}-other", MessageField.VALUE))
    cluster.cli("queue", "update", topic, "--schema-prefix=true")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": is_idempotent})
    codes = []
    for value in (b"plain", foreign, valid[:5], valid, None):
        producer.produce(
            topic, value, b"k", on_delivery=lambda error, _: codes.append(error and error.code())
        )
        assert producer.flush(30) == 0
    assert codes == [KafkaError.INVALID_RECORD] * 3 + [None, None]
    assert [it.value() for it in read_all(cluster.bootstrap, topic)] == [valid, None]


def test_administration(topic, writer):
    subject, schema = f"{topic}-value", Schema(json.dumps(record("Admin", a="int")), "AVRO")
    schema_id = writer.register_schema(subject, schema)
    assert writer.lookup_schema(subject, schema).schema_id == schema_id
    assert writer.get_latest_version(subject).version == 1
    assert subject in writer.get_subjects()
    writer.set_compatibility(subject, "FULL")
    assert writer.get_compatibility(subject) == "FULL"
    assert not writer.test_compatibility(subject, Schema(json.dumps(record("Admin", a="long")), "AVRO"))
    assert writer.delete_subject(subject) == [1]
    assert subject not in writer.get_subjects()

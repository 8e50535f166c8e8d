"""A sample record (a shop's order) in each schema format, with confluent-kafka's serializers."""

import json

from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.serialization import MessageField, SerializationContext

from walrusmq.schemas.formats import schema_class

ORDER = {"count": 300, "item": "thé", "tags": ["a", "b"]}
FIELDS = [("count", "int"), ("item", "string"), ("tags", {"type": "array", "items": "string"})]
TEXTS = {
    "AVRO": json.dumps({"type": "record", "name": "Order", "fields": [{"name": n, "type": t} for n, t in FIELDS]}),
    "JSON": json.dumps({"title": "Order", "type": "object", "properties": {"count": {"type": "integer"}}}),
    "PROTOBUF": 'syntax = "proto3"; message Order { int32 count = 1; string item = 2; repeated string tags = 3; }',
}


def generated_class(text=TEXTS["PROTOBUF"], name="Order"):
    """The message class that protoc would generate."""
    from base64 import b64decode

    from google.protobuf import descriptor_pool, message_factory

    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(b64decode(schema_class("PROTOBUF").parse(text, {}).serialized()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


class Confluent:
    """Writes and reads the values of a topic as dicts."""

    def __init__(self, url, kind, topic):
        from confluent_kafka.schema_registry import avro, json_schema, protobuf

        self._kind, self._topic, self._client = kind, topic, SchemaRegistryClient({"url": url})
        client, text = self._client, TEXTS[kind]
        if kind == "AVRO":
            self._writer = lambda conf: avro.AvroSerializer(client, text, conf=conf)
            self._read = avro.AvroDeserializer(client)
        elif kind == "JSON":
            self._writer = lambda conf: json_schema.JSONSerializer(text, client, conf=conf)
            self._read = json_schema.JSONDeserializer(None, schema_registry_client=client)
        else:
            self._class = generated_class()
            self._writer = lambda conf: protobuf.ProtobufSerializer(self._class, client, conf=conf)
            self._read = protobuf.ProtobufDeserializer(self._class, schema_registry_client=client)

    def __enter__(self):
        return self

    def __exit__(self, *details):
        self._client.__exit__(*details)

    def write(self, value, headers=None):
        """With a list of headers, the schema's GUID goes there."""
        write = self._writer({} if headers is None else {"schema.id.serializer": header_schema_id_serializer})
        context = SerializationContext(self._topic, MessageField.VALUE, headers)
        return write(self._class(**value) if self._kind == "PROTOBUF" else value, context)

    def read(self, data):
        value = self._read(data, SerializationContext(self._topic, MessageField.VALUE))
        return {name: getattr(value, name) for name in ORDER} if self._kind == "PROTOBUF" else value

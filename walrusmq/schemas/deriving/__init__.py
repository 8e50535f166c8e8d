"""Derives an Avro schema or a JSON Schema from dataclasses and pydantic models.

- ``shapes`` reads the annotations, and refuses each type that would lose something.
- ``checking`` refuses the values that an annotation allows and a schema can't keep, such as those of a subclass.
- ``as_avro`` and ``as_json_schema`` write a shape as a schema.
- ``derived`` puts these together.

dataclasses-avroschema and pydantic-avro need a base class of their own, and write no JSON Schema. The first also cuts
times to milliseconds and puts a factory's random result into the schema, and the second makes each decimal a string.
"""

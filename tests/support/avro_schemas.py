"""Short ways to write Avro schemas."""

import json

from walrusmq.schemas.avro import AvroSchema


def parse(schema, **references):
    return AvroSchema.parse(json.dumps(schema), references)


def record(*fields, name="Tide", **more):
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(name, kind, **more):
    return {"name": name, "type": kind, **more}


def enum(*symbols, **more):
    return {"type": "enum", "name": "Moon", "symbols": list(symbols), **more}


def fixed(size, **more):
    return {"type": "fixed", "name": "F", "size": size, **more}


def mapping(values):
    return {"type": "map", "values": values}


def array(items):
    return {"type": "array", "items": items}


def logical(name, kind, /, **more):
    return {"type": kind, "logicalType": name, **more}


PRICE = logical("decimal", "bytes", precision=6, scale=2)

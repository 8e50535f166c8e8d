"""Short ways to write JSON Schemas."""

import json

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.json_schema import JsonSchema

TEXT, NUMBER, INTEGER = {"type": "string"}, {"type": "number"}, {"type": "integer"}
ARRAY, OBJECT = {"type": "array"}, {"type": "object"}
DRAFT_4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
DRAFT_7 = {"$schema": "http://json-schema.org/draft-07/schema#"}
DRAFT_2019 = {"$schema": "https://json-schema.org/draft/2019-09/schema"}
DRAFT_2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}


def parse(schema, references=None):
    return JsonSchema.parse(json.dumps(schema), references or {})


def having(others=True, **properties):
    return {**OBJECT, "properties": properties, "additionalProperties": others}


def fits(schema, value):
    try:
        schema.encode(value)
    except DoesNotFit:
        return False
    return True

"""Code that the tests share. Each package's ``__init__.py`` names its files.

- `nodes` and `processes` run brokers, in the test's event loop or outside it.
- `wire` and `clients` talk to them, with raw requests or real clients.
- `stories` plays the text files that hold commands and their output.
- `segments`, `consensus`, `metadata` and `coordinators` run one part of a node alone.
- `disks` and `timing` control a node's surroundings, and ``profiles`` imitates other operating systems.
- `external` runs other people's programs, `releases` records our earlier ones, and `wire_vectors` checks the codecs.

`avro_schemas` and `json_schemas` write schemas, and `random_avro` invents them. Tests of every kind use `waiting`,
`ports`, `seeds`, `skips` and `systems`. `background_errors` and `hangs` watch every test.
"""

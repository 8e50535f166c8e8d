# `walrusmq schemas`, and the commands that encode and decode records with a cluster's own registry. (medium)
>>> import json
>>> start(has_registry=True, schema_registry=True); setenv("SCHEMA_REGISTRY_URL", real("http://127.0.0.1:19291"))
>>> def avro(name, /, **fields):
...     file(f"{name}.avsc", json.dumps({"type": "record", "name": name, "fields": [{"name": each, "type": kind} for each, kind in fields.items()]}))

## Schemas are registered, checked, shown and deleted
>>> avro("orders", id="int", day={"type": "int", "logicalType": "date"})
$ schemas list
$ schemas check orders.avsc
! walrusmq schemas check: there is no subject orders-value: name the right one, or a new one, with --subject
= exit 1
$ schemas check orders.avsc -s new
| orders.avsc is compatible with new, which is new
$ schemas register orders.avsc
| orders.avsc is in orders-value with id 1
$ schemas check orders.avsc --json
| {"subject": "orders-value", "compatible": true, "problems": [], "warnings": [], "running_consumers": []}
>>> avro("orders", id="string", day="int")
$ schemas check orders.avsc
| orders.avsc is not compatible with orders-value
|   The new schema can't read data of version 1: orders.id: The reader's string can't read the writer's int (TYPE_MISMATCH). Use a union of both types. Keep the type, or add a field of another name with a default.
|   The compatibility level is BACKWARD.
! Warning: version 1, orders.day: It changes from date to int. Check that the stored values of both versions mean the same.
! Warning: running consumers may break too:
!   version 1 as the reader, orders.id: The reader's int can't read the writer's string.
= exit 1
$ schemas check orders.avsc --json
| {"subject": "orders-value", "compatible": false, "problems": ["The new schema can't read data of version 1: orders.id: The reader's string can't read the writer's int (TYPE_MISMATCH). Use a union of both types. Keep the type, or add a field of another name with a default.", "The compatibility level is BACKWARD."], "warnings": ["version 1, orders.day: It changes from date to int. Check that the stored values of both versions mean the same."], "running_consumers": ["version 1 as the reader, orders.id: The reader's int can't read the writer's string."]}
! Warning: version 1, orders.day: It changes from date to int. Check that the stored values of both versions mean the same.
= exit 1
>>> avro("orders", id="long"); file("audit.schema.json", '{\n\t"type": "object"\n}')
$ schemas register orders.avsc --json
| {"subject": "orders-value", "id": 2}
$ schemas register audit.schema.json --type json
| audit.schema.json is in audit-value with id 3
$ schemas register orders.avsc -s ..
! walrusmq schemas register: invalid value for '-s' / '--subject': '..' can't be a subject (see `walrusmq schemas register --help`)
= exit 2
$ schemas list
| audit-value
| orders-value
$ schemas list --json
| ["audit-value", "orders-value"]
$ schemas show orders-value
! orders-value, version 2, id 2, AVRO
| {"type":"record","name":"orders","fields":[{"name":"id","type":"long"}]}
$ schemas show orders-value --version 1 --json
| {"subject": "orders-value", "version": 1, "id": 1, "type": "AVRO", "schema": "{\"type\":\"record\",\"name\":\"orders\",\"fields\":[{\"name\":\"id\",\"type\":\"int\"},{\"name\":\"day\",\"type\":{\"type\":\"int\",\"logicalType\":\"date\"}}]}", "references": []}
% schemas show audit-value
! audit-value, version 1, id 3, JSON
| {"type":"object"}
$ schemas delete orders-value --version 1
! walrusmq schemas delete: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% schemas delete orders-value --version 1
< y
! Delete version 1 of orders-value? [y/N]: y
| deleted 1 version of orders-value
% schemas delete orders-value --permanent
< n
! Delete all versions of orders-value for good? [y/N]: n
= exit 130
$ schemas delete orders-value -y --json
| {"subject": "orders-value", "versions": [2]}
$ schemas delete orders-value -y --permanent
| deleted 2 versions of orders-value
$ schemas list --registry-tls-ca missing
! walrusmq schemas list: the options for the registry's TLS need a URL that begins with https:// (see `walrusmq schemas list --help`)
= exit 2
$ schemas list --registry-user ada
! walrusmq schemas list: there is no password for ada: add --registry-password-file, or set SCHEMA_REGISTRY_PASSWORD
= exit 1
$ schemas list --schema-registry ftp://127.0.0.1:19099
! walrusmq schemas list: a registry's URL looks like http://localhost:8081 or https://NAME:PASSWORD@host, with commas between several. In a password, write / as %2F, ? as %3F and # as %23 (see `walrusmq schemas list --help`)
= exit 2

## A file whose imports aren't registered is compared here
>>> from walrusmq.client.registry.registry import SchemaRegistry; registry = SchemaRegistry(real("http://127.0.0.1:19291"))
>>> def proto(name, *fields, imports=()):
...     lines = [f'import "{each}.proto";' for each in imports]
...     file(f"{name}.proto", f'syntax = "proto3"; {" ".join(lines)} message {name.title()} {{ {" ".join(f"{each} = {at};" for at, each in enumerate(fields, 1))} }}')
>>> proto("money", "int32 cents"); proto("line", "Money price", imports=["money"]); proto("order", "int32 id", "Money sum", "Line line", imports=["money", "line"])
$ schemas check order.proto -s order-value
| order.proto is compatible with order-value, which is new
$ schemas register order.proto
| order.proto is in order-value with id 3
>>> proto("money", "string cents")
$ schemas check order.proto
| order.proto is not compatible with order-value
|   money.proto: The new schema can't read data of version 1: Money.cents: the reader has string where the writer has int32 (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
|   money.proto: The compatibility level is BACKWARD.
|   line.proto: version 1, Money.cents: the reader has string where the writer has int32 (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
|   version 1, Money.cents: the reader has string where the writer has int32 (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
! Warning: running consumers may break too:
!   version 1 as the reader, Money.cents: the reader has int32 where the writer has string
= exit 1
>>> proto("money", "int32 cents", "int32 more"); proto("order", "string id", "Money sum", "Line line", imports=["money", "line"])
$ schemas check order.proto
| order.proto is not compatible with order-value
|   version 1, Order.id: the reader has string where the writer has int32 (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
! Warning: running consumers may break too:
!   version 1 as the reader, Order.id: the reader has int32 where the writer has string
= exit 1
>>> async def level(name):
...     await registry.request("PUT", "/config/order-value", {"compatibility": name})
>>> level("FULL_TRANSITIVE")
$ schemas check order.proto
| order.proto is not compatible with order-value
|   version 1, Order.id: the reader has string where the writer has int32 (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
|   version 1, Order.id: the reader has int32 where the writer has string (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
! Warning: running consumers may break too:
!   version 1 as the reader, Order.id: the reader has int32 where the writer has string
= exit 1
>>> level("FORWARD")
$ schemas check order.proto
| order.proto is not compatible with order-value
|   version 1, Order.id: the reader has int32 where the writer has string (FIELD_SCALAR_KIND_CHANGED). Keep the field as it was, and add another with a new number.
! Warning: running consumers may break too:
!   version 1 as the reader, Order.id: the reader has int32 where the writer has string
= exit 1
>>> level("NONE")
$ schemas check order.proto
| order.proto is compatible with order-value
! Warning: running consumers may break. Deploy the consumers before the producers:
!   version 1 as the reader, Order.id: the reader has int32 where the writer has string
>>> avro("other", id="int")
$ schemas register other.avsc
| other.avsc is in other-value with id 4
$ schemas check order.proto -s other-value
| order.proto is not compatible with other-value
|   version 1 is AVRO, and this is PROTOBUF
! Warning: running consumers may break too:
!   version 1 is AVRO, and this is PROTOBUF
= exit 1

## Records are encoded and decoded
>>> avro("t", id="int", name="string"); topic("t"); setenv("SCHEMA_REGISTRY_URL", ""); file("key.avsc", '"string"')
$ schemas register t.avsc --schema-registry http://127.0.0.1:19291
| t.avsc is in t-value with id 1
$ schemas register key.avsc --schema-registry http://127.0.0.1:19291
| key.avsc is in key-value with id 2
$ produce t --schema t-value '{"id": 1, "name": "ada"}'
| sent 1 record to t
$ produce t --schema t-value '{"id": 1, "name": "ada"}' '{"id": 1}'
! walrusmq produce: value 2 doesn't fit the schema: t.name: it is missing, and has no default.
= exit 1
$ produce t --schema t-value 'text'
! walrusmq produce: value 1 doesn't fit the schema: it isn't JSON (line 1, column 1: Expecting value)
= exit 1
$ produce t --schema t-value --tombstone -k k -n
| record 1: key k, value (null)
| would send 1 record to t
$ produce t --schema .. a
! walrusmq produce: '..' can't be a subject
= exit 1
$ produce t --schema t-value -n
<
< {"id": 2, "name": "bob"}
| line 2: value {"id": 2, "name": "bob"}
| would send 1 record to t
$ produce t --schema t-value --format csv
< ID,Name
< 2,bob
! walrusmq produce: line 2 doesn't fit the schema: t.ID: t has no such field. To give columns their fields, add --rename-column ID=id --rename-column Name=name. To leave a column out, add --skip-column 'ID'. Nothing was sent.
= exit 1
$ produce t --schema t-value --format csv
< id,title
< 2,bob
! walrusmq produce: line 2 doesn't fit the schema: t.title: t has no such field. No column fills 'name': name all in their order with --columns, or one with --rename-column. To leave a column out, add --skip-column 'title'. Nothing was sent.
= exit 1
$ produce t --schema t-value --format csv
< id,name,more
< 2,bob,x
! walrusmq produce: line 2 doesn't fit the schema: t.more: t has no such field. To leave a column out, add --skip-column 'more'. Nothing was sent.
= exit 1
$ produce t --schema t-value --format csv
< name
< bob
! walrusmq produce: line 2 doesn't fit the schema: t.id: it is missing, and has no default. Nothing was sent.
= exit 1
$ produce t --schema t-value --format csv
< id,name
< 2,bob
| sent 1 record to t
>>> send("t", [(b"\0\0\0\0\2\2k", b"\0\0\0\0\x09"), (b"\0\0\0\0\2\2l", b"\0\0\0\0\1"), (b"\1\0\0\0\2\2k", b"\0\0\0\0\x09")])
$ consume t --format '{key} {value}'
! Not decoded: t-0 at offset 2, and any like it: its value seems to name schema 9, but: schema 9: Schema 9 not found
! Not decoded: t-0 at offset 3, and any like it: its value seems to name schema 1, but: t.id: the data ends too early.
|  {"id": 1, "name": "ada"}
|  {"id": 2, "name": "bob"}
| "k" <00><00><00><00><09>
| "l" <00><00><00><00><01>
| <01><00><00><00><02><02>k <00><00><00><00><09>
$ consume t --json --decode -n 1
| {"topic": "t", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": null, "value": "\u0000\u0000\u0000\u0000\u0001\u0002\u0006ada", "value_decoded": {"id": 1, "name": "ada"}}
$ consume t --json -n 1
| {"topic": "t", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": null, "value": "\u0000\u0000\u0000\u0000\u0001\u0002\u0006ada"}
$ consume t --raw -n 1
| <00><00><00><00><01><02><06>ada
$ consume t -k k --format '{offset}'
! Not decoded: t-0 at offset 2, and any like it: its value seems to name schema 9, but: schema 9: Schema 9 not found
| 2
$ consume t -k '"l"' --json
| {"topic": "t", "partition": 0, "offset": 3, "timestamp": 1769860800000, "key": "\u0000\u0000\u0000\u0000\u0002\u0002l", "value": "\u0000\u0000\u0000\u0000\u0001"}
$ consume t -k k --raw
! No key matches. Some aren't text, such as \x01\x00\x00\x00\x02\x02k. Give such a key in that form, or add --schema-registry if it has a schema.
$ consume t --find BOB
! Not decoded: t-0 at offset 2, and any like it: its value seems to name schema 9, but: schema 9: Schema 9 not found
! Not decoded: t-0 at offset 3, and any like it: its value seems to name schema 1, but: t.id: the data ends too early.
| {"id": 2, "name": "bob"}
>>> limit("records.record_schemas.MAX_NOTES", 1)
$ consume t -o 2 --format '{offset}'
! Not decoded: t-0 at offset 2, and any like it: its value seems to name schema 9, but: schema 9: Schema 9 not found (further notes are left out)
| 2
| 3
| 4
>>> limit("records.record_schemas.MAX_SCHEMAS", 1)
$ consume t --format '{offset} {key}'
! Not decoded: t-0 at offset 2, and any like it: the records name more than 1 schemas (further notes are left out)
| 0 |
| 1 |
| 2 <00><00><00><00><02><02>k
| 3 <00><00><00><00><02><02>l
| 4 <01><00><00><00><02><02>k
>>> refuse("DescribeConfigs", "CLUSTER_AUTHORIZATION_FAILED")
$ consume t -n 1
| <00><00><00><00><01><02><06>ada
>>> lose("DescribeConfigs")
$ consume t -n 1 --decode
! walrusmq consume: the brokers name no schema registry: add --schema-registry URL, or serve with --schema-registry. With ACLs, only a user with describe-configs on the cluster is told of it
= exit 1
>>> alter("Metadata", cluster_id="other")
$ consume t --format '{offset}' -n 2
! Not decoded: t-0 at offset 0, and all that name a further schema: the schema registry at http://127.0.0.1:19291 belongs to another cluster
| 0
| 1
>>> alter("Metadata", cluster_id="other")
$ consume t --decode
! walrusmq consume: the schema registry at http://127.0.0.1:19291 belongs to another cluster
= exit 1

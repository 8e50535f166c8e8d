# How commands log in to a cluster's own registry.

## The brokers' password goes to the registry only if that is safe
>>> start(has_registry=True, schema_registry=True, listeners=f"SASL_PLAINTEXT://{address}", listen=None, first_user="ada", first_password="oysters")
>>> file("password", "oysters"); file("t.avsc", '"int"'); file("token", "wrong"); setenv("WALRUS_PASSWORD", "oysters"); setenv("WALRUS_USER", "ada")
$ schemas register t.avsc --schema-registry http://127.0.0.1:19291
! walrusmq schemas register: the schema registry needs a login, or refuses this one
= exit 1
$ schemas register t.avsc --schema-registry http://127.0.0.1:19291 --registry-user ada --registry-password-file password
| t.avsc is in t-value with id 1
$ produce t --schema t-value 1
! walrusmq produce: http://127.0.0.1:19291 has no TLS, so it gets a password only with --registry-user
= exit 1
$ produce t --schema t-value 1 --mechanism PLAIN
! created topic t with 1 partition
| sent 1 record to t
$ produce t --schema t-value 1 --mechanism PLAIN --registry-token-file token
! walrusmq produce: the schema registry needs a login, or refuses this one
= exit 1
>>> setenv("SCHEMA_REGISTRY_PASSWORD", "oysters")
$ produce t --schema t-value --registry-user ada
< 2
< text
! walrusmq produce: line 2 doesn't fit the schema: it isn't JSON (line 1, column 1: Expecting value). Nothing was sent.
= exit 1
$ consume t --registry-user ada
| 1
$ consume t --raw -n 1
| <00><00><00><00><01><02>

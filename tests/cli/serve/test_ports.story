# Which ports a node would open for its settings, what they advertise, and whom they admit.
>>> from walrusmq.broker.settings import Settings, listeners
>>> MAP = "listener.security.protocol.map"
>>> def load(flags, **variables): return Settings.load(dict(word.split("=", 1) for word in flags.split()), variables)
>>> def show(flags, **variables):
...     settings = load(flags, **variables)
...     reached = {each.key: listeners.complete_address(settings, each.key, ("reached", 7)) for each in settings.client_listeners}
...     ports = [f"{each.key} {each.address} as {listeners.with_protocol(listeners.protocol_of_key(each.key), reached[each.key])}" for each in settings.client_listeners]
...     return ["; ".join(ports), *(line for _, line in settings.notes)]

## An advertised address is completed by the one that the client has reached
>>> show("listeners=PLAINTEXT://name:1,SSL://10.0.0.1:2,SASL_SSL://:3 advertised.listeners=SASL_SSL://outside:9")
| CLIENT name:1 as name:7; SSL:SSL 10.0.0.1:2 as SSL://reached:7; SASL_SSL:SASL_SSL 0.0.0.0:3 as SASL_SSL://outside:9
>>> show("listeners=SSL://:1,PLAINTEXT://:2 advertised.listeners=SSL://:8,PLAINTEXT://outside:0")
| SSL:SSL 0.0.0.0:1 as SSL://reached:8; CLIENT 0.0.0.0:2 as outside:7
>>> show("listeners=PLAINTEXT://:1,SSL://:2 advertised.listener=mine:5 advertised.listeners=PLAINTEXT://theirs:6")
| CLIENT 0.0.0.0:1 as theirs:6; SSL:SSL 0.0.0.0:2 as SSL://reached:7
>>> show("listeners=PLAINTEXT://:1 advertised.listener=mine:5 advertised.listeners=PLAINTEXT://theirs:6")
| CLIENT 0.0.0.0:1 as mine:5
>>> show("advertised.listeners=PLAINTEXT://theirs:6", WALRUS_ADVERTISED_LISTENER="mine:5")
| CLIENT 127.0.0.1:9092 as theirs:6
>>> show("listen=name:1 advertised.listeners=SSL://theirs:6")
| raises SettingError: advertised.listeners is 'SSL://theirs:6' (flag --advertised-listeners), but listeners has no SSL
>>> settings = load("listeners=SSL://:1 advertised.listeners=SSL://outside:9")
>>> [f"{name} is {settings.text(name)} ({settings.origin(name)})" for name in ("listen", "advertised.listener")]
| listen is 0.0.0.0:1 (flag --listeners)
| advertised.listener is outside:9 (flag --advertised-listeners)

## Our own port stands beside the named ones, unless one of them is the same
>>> show("listen=1 listeners=PLAINTEXT://:2")
| CLIENT 127.0.0.1:1 as reached:7; PLAINTEXT:PLAINTEXT 0.0.0.0:2 as reached:7
>>> show("listen=1 listeners=PLAINTEXT://:1")
| CLIENT 127.0.0.1:1 as reached:7
>>> show("listeners=PLAINTEXT://:1", WALRUS_LISTEN="1")
| CLIENT 0.0.0.0:1 as reached:7
>>> show("listen=1 listeners=SSL://:1")
| SSL:SSL 0.0.0.0:1 as SSL://reached:7
>>> show(f"listen=1 listeners=PLAINTEXT://:1 {MAP}=PLAINTEXT:SSL")
| PLAINTEXT:SSL 0.0.0.0:1 as SSL://reached:7
>>> show("listen=0 listeners=PLAINTEXT://:0")
| CLIENT 127.0.0.1:0 as reached:7; PLAINTEXT:PLAINTEXT 0.0.0.0:0 as reached:7
>>> show("listeners=PLAINTEXT://:1 controller.listener.names=PLAINTEXT")
| CLIENT 0.0.0.0:1 as reached:7
| these Kafka settings have no effect here: controller.listener.names
>>> show("listeners=C://:1 controller.listener.names=c")
| raises SettingError: listeners is 'C://0.0.0.0:1' (flag --listeners), which leaves no listener for clients

## A file's setting that loses is named
>>> file("node.toml", 'listeners = "PLAINTEXT://:1"\nadvertised.listeners = "PLAINTEXT://file:1"\nnum.partitions = 2\nnode.id = 1')
>>> toml = str(folder / "node.toml")
>>> show("listen=1 advertised.listener=flag:1 node.id=1", WALRUS_CONFIG=toml, WALRUS_NUM_PARTITIONS="3")
| CLIENT 127.0.0.1:1 as flag:1
| num.partitions (file FOLDER/node.toml) is overridden by environment WALRUS_NUM_PARTITIONS
| listeners (file FOLDER/node.toml) is overridden by flag --listen
| advertised.listeners (file FOLDER/node.toml) is overridden by flag --advertised-listener
>>> show("listen=2 advertised.listener=file:1", WALRUS_CONFIG=toml)
| CLIENT 127.0.0.1:2 as file:1; PLAINTEXT:PLAINTEXT 0.0.0.0:1 as file:1

## The other ports follow the main one, and step aside for those that are taken
>>> def others(flags): settings = load(flags); return [settings.value(name).port for name in ("internal.listen", "http.listen")]
>>> others("listen=100"), others("listen=0"), others("listen=65533"), others("listen=65534")
| ([101, 102], [0, 0], [65534, 65535], [65535, 0])
>>> others("listen=100 http.listen=101"), others("listen=100 internal.listen=102")
| ([103, 101], [102, 103])
>>> others("listeners=PLAINTEXT://:100,SSL://:101,SASL_SSL://:102,SASL_PLAINTEXT://:103")
| 104
| 105
>>> show("listen=100 health.listen=100")
| raises SettingError: health.listen (flag --health-listen) and listen (flag --listen) are both 127.0.0.1:100: each needs its own port; port 0 takes a free one
>>> show("listen=8081 schema.registry=true")
| raises SettingError: schema.registry.listen (default) and listen (flag --listen) are both 127.0.0.1:8081: each needs its own port; port 0 takes a free one
>>> show("listen=100 schema.registry.listen=100 schema.registry=false")
| CLIENT 127.0.0.1:100 as reached:7
>>> show("listeners=PLAINTEXT://:1,SSL://:1")
| raises SettingError: the listeners PLAINTEXT and SSL (flag --listeners) are both 0.0.0.0:1: each needs its own port, as in Kafka. Give one of them another port, and advertise that

## The gateway admits whom the first guarded listener admits, unless it has a protocol of its own
>>> def gateway(flags):
...     settings = load(f"gateway.listen=9 {flags}")
...     names = ("ssl.client.auth", "ssl.ca.location", "ssl.key.location")
...     return settings.gateway_protocol, *(listeners.tls_setting(settings, "GATEWAY", settings.gateway_protocol, name) for name in names)
>>> guarded = f"listeners=A://:1,B://:2 {MAP}=A:SSL,B:SSL listener.name.b.ssl.client.auth=required listener.name.b.ssl.ca.location=/b listener.name.b.ssl.key.location=/k"
>>> gateway(guarded)
| ('SSL', 'required', '/b', None)
>>> gateway(f"{guarded} gateway.security.protocol=SSL")
| ('SSL', 'none', None, None)
>>> gateway(f"{guarded} listener.name.gateway.ssl.client.auth=requested")
| ('SSL', 'requested', '/b', None)
>>> gateway("listen=1 listeners=SSL://:2 ssl.key.location=/k listener.name.gateway.ssl.certificate.location=/c")
| ('SSL', 'none', None, None)
>>> gateway("listeners=PLAINTEXT://:1,SASL_SSL://:2 ssl.client.auth=requested ssl.key.location=/k")
| ('SASL_SSL', 'none', None, '/k')

## Signs of protection are refused if the only port is the open default
>>> from support.stories.image import Image
>>> _ = Image(folder, patch); image = {"WALRUS_IN_IMAGE": "true"}; blank = {"WALRUS_KAFKA_VARIABLES": "true", "KAFKA_LISTENERS": ""}
>>> for flags in ("ssl.client.auth=required", f"{MAP}=SSL:SSL", f"{MAP}=SSL:SSL,PLAINTEXT:PLAINTEXT", "sasl.enabled.mechanisms=PLAIN"):
...     for more, variables in (("", {}), ("", blank), ("listen=1", image), ("listeners=PLAINTEXT://:1", image), ("", image)):
...         try: outcome = load(f"{flags} {more}", **variables) and "starts"
...         except Exception as error: outcome = str(error)
...         print(f"{flags} {more} {' '.join(variables)}: {outcome}")
| ssl.client.auth=required  : ssl.client.auth (flag --ssl-client-auth) asks for TLS or logins, but no listener has them: set listeners=SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| ssl.client.auth=required  WALRUS_KAFKA_VARIABLES KAFKA_LISTENERS: ssl.client.auth (flag --ssl-client-auth) asks for TLS or logins, but no listener has them: set listeners=SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| ssl.client.auth=required listen=1 WALRUS_IN_IMAGE: ssl.client.auth (flag --ssl-client-auth) asks for TLS or logins, but no listener has them: set listeners=SSL://127.0.0.1:1. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:1
| ssl.client.auth=required listeners=PLAINTEXT://:1 WALRUS_IN_IMAGE: starts
| ssl.client.auth=required  WALRUS_IN_IMAGE: ssl.client.auth (flag --ssl-client-auth) asks for TLS or logins, but no listener has them: set listeners=SSL://0.0.0.0:9092. For a port that is open to all, set listeners=PLAINTEXT://0.0.0.0:9092
| listener.security.protocol.map=SSL:SSL  : listener.security.protocol.map (flag --listener-security-protocol-map) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| listener.security.protocol.map=SSL:SSL  WALRUS_KAFKA_VARIABLES KAFKA_LISTENERS: listener.security.protocol.map (flag --listener-security-protocol-map) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| listener.security.protocol.map=SSL:SSL listen=1 WALRUS_IN_IMAGE: listener.security.protocol.map (flag --listener-security-protocol-map) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:1. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:1
| listener.security.protocol.map=SSL:SSL listeners=PLAINTEXT://:1 WALRUS_IN_IMAGE: starts
| listener.security.protocol.map=SSL:SSL  WALRUS_IN_IMAGE: listener.security.protocol.map (flag --listener-security-protocol-map) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://0.0.0.0:9092. For a port that is open to all, set listeners=PLAINTEXT://0.0.0.0:9092
| listener.security.protocol.map=SSL:SSL,PLAINTEXT:PLAINTEXT  : starts
| listener.security.protocol.map=SSL:SSL,PLAINTEXT:PLAINTEXT  WALRUS_KAFKA_VARIABLES KAFKA_LISTENERS: starts
| listener.security.protocol.map=SSL:SSL,PLAINTEXT:PLAINTEXT listen=1 WALRUS_IN_IMAGE: starts
| listener.security.protocol.map=SSL:SSL,PLAINTEXT:PLAINTEXT listeners=PLAINTEXT://:1 WALRUS_IN_IMAGE: starts
| listener.security.protocol.map=SSL:SSL,PLAINTEXT:PLAINTEXT  WALRUS_IN_IMAGE: starts
| sasl.enabled.mechanisms=PLAIN  : sasl.enabled.mechanisms (flag --sasl-enabled-mechanisms) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| sasl.enabled.mechanisms=PLAIN  WALRUS_KAFKA_VARIABLES KAFKA_LISTENERS: sasl.enabled.mechanisms (flag --sasl-enabled-mechanisms) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:9092. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:9092
| sasl.enabled.mechanisms=PLAIN listen=1 WALRUS_IN_IMAGE: sasl.enabled.mechanisms (flag --sasl-enabled-mechanisms) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://127.0.0.1:1. For a port that is open to all, set listeners=PLAINTEXT://127.0.0.1:1
| sasl.enabled.mechanisms=PLAIN listeners=PLAINTEXT://:1 WALRUS_IN_IMAGE: starts
| sasl.enabled.mechanisms=PLAIN  WALRUS_IN_IMAGE: sasl.enabled.mechanisms (flag --sasl-enabled-mechanisms) asks for TLS or logins, but no listener has them: set listeners=SASL_SSL://0.0.0.0:9092. For a port that is open to all, set listeners=PLAINTEXT://0.0.0.0:9092

## Settings that are read at the start can change only where they mean nothing
>>> for flags in ("", "listeners=PLAINTEXT://:1 gateway.listen=2", f"listeners=A://:1 {MAP}=A:PLAINTEXT", "http.security.protocol=SSL"):
...     print(flags, [load(flags).can_change("ssl.client.auth", text) for text in (None, " none", "required")], load(flags).can_change(MAP, "x"))
|  [True, True, False] True
| listeners=PLAINTEXT://:1 gateway.listen=2 [True, True, False] True
| listeners=A://:1 listener.security.protocol.map=A:PLAINTEXT [False, False, False] False
| http.security.protocol=SSL [False, False, False] False

## Records reach the store in a tail, or else when their segment is sealed
>>> store = "remote.storage.url=file:///bucket"
>>> for flags in ("", store, f"{store} remote.storage.seal.ms=5", *(f"{store} remote.storage.upload.ms=90000 remote.storage.seal.ms={ms}" for ms in (0, 5, 99999)), *(f"{store} remote.snapshot.interval.ms={ms}" for ms in (0, 1, 99999999))):
...     settings = load(flags); print(flags, settings.store_tails_ms, settings.store_within_ms)
|  240000 0
| remote.storage.url=file:///bucket 240000 240000
| remote.storage.url=file:///bucket remote.storage.seal.ms=5 0 5
| remote.storage.url=file:///bucket remote.storage.upload.ms=90000 remote.storage.seal.ms=0 90000 90000
| remote.storage.url=file:///bucket remote.storage.upload.ms=90000 remote.storage.seal.ms=5 90000 5
| remote.storage.url=file:///bucket remote.storage.upload.ms=90000 remote.storage.seal.ms=99999 90000 90000
| remote.storage.url=file:///bucket remote.snapshot.interval.ms=0 0 600000
| remote.storage.url=file:///bucket remote.snapshot.interval.ms=1 240000 240000
| remote.storage.url=file:///bucket remote.snapshot.interval.ms=99999999 0 600000

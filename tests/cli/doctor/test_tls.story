# `walrusmq certificates`, and what `doctor` says about ports with TLS. OpenSSL reads the real date, which is after the story's.
>>> from walrusmq.cli.doctor import command as doctor
>>> def only_tls(findings, sort=doctor.worst_first):
...     return [found for found in sort(findings) if found.verdict == "problem" or "speaks" in found.what]
>>> patch.setattr(doctor, "worst_first", only_tls); mask(r"(?<= CA )[0-9a-f]+")
>>> def start_with(certificates, **more):
...     files = {"ssl_certificate_location": f"{certificates}/node.pem", "ssl_key_location": f"{certificates}/node.key"}
...     return start(listeners=f"SSL://{address}", listen=None, **files, **more)

## Advice depends on what the port presents
$ certificates good --days 36500 --host '*.example.org, 127.0.0.1' --client ada,bob
| wrote ca.key, ca.pem, node.key, node.pem, client-ada.key, client-ada.pem, client-bob.key, client-bob.pem in FOLDER/good
|
| Start a node with:
|   walrusmq serve --listeners SSL://node.example.org:9092 --ssl-certificate-location FOLDER/good/node.pem --ssl-key-location FOLDER/good/node.key --ssl-ca-location FOLDER/good/ca.pem
| Give clients:
|   security.protocol=SSL ssl.ca.location=FOLDER/good/ca.pem
|   as User:CN=ada: ssl.certificate.location=FOLDER/good/client-ada.pem ssl.key.location=FOLDER/good/client-ada.key
|   as User:CN=bob: ssl.certificate.location=FOLDER/good/client-bob.pem ssl.key.location=FOLDER/good/client-bob.key
| Only this command needs ca.key. Keep it away from nodes and clients.
$ certificates good --json --client ada
| {"ca": "FOLDER/good/ca.pem", "certificate": "FOLDER/good/node.pem", "key": "FOLDER/good/node.key", "clients": {"ada": {"certificate": "FOLDER/good/client-ada.pem", "key": "FOLDER/good/client-ada.key"}}, "written": []}
$ certificates foreign
| wrote ca.key, ca.pem, node.key, node.pem in FOLDER/foreign
|
| Start a node with:
|   walrusmq serve --listeners SSL://localhost:9092 --ssl-certificate-location FOLDER/foreign/node.pem --ssl-key-location FOLDER/foreign/node.key --ssl-ca-location FOLDER/foreign/ca.pem
| Give clients:
|   security.protocol=SSL ssl.ca.location=FOLDER/foreign/ca.pem
| Only this command needs ca.key. Keep it away from nodes and clients.
>>> start_with("good"); _ = await start_other()
$ doctor --tls-ca good/ca.pem
| ok       node 1 speaks TLSv1.3, and its certificate is valid until 2126-01-07 12:00 UTC
$ doctor
| problem  127.0.0.1:19091: the port speaks TLS: add --tls or --tls-ca
|          the port speaks TLSv1.3. Its certificate is for *.example.org, 127.0.0.1, is signed by CN=WalrusMQ CA xxxxxxxx, and is valid from 2026-01-31 11:00 UTC until 2126-01-07 12:00 UTC. Name the file of that CA with --tls-ca
= exit 1
$ doctor --tls-ca foreign/ca.pem
| problem  127.0.0.1:19091: the broker's certificate isn't trusted: unable to get local issuer certificate; name its CA with --tls-ca
|          the port speaks TLSv1.3. Its certificate is for *.example.org, 127.0.0.1, is signed by CN=WalrusMQ CA xxxxxxxx, and is valid from 2026-01-31 11:00 UTC until 2126-01-07 12:00 UTC. Use one of these hosts and that CA. `walrusmq certificates --host NAME` adds a host
= exit 1
$ doctor --tls-ca good/ca.pem -b 127.0.0.1:19099
| problem  127.0.0.1:19099: the port ended the TLS handshake: if it doesn't speak TLS, leave TLS out; or it may expect a client certificate, or reject this one (--tls-certificate)
|          the port is plaintext, or requires a client's certificate (--tls-certificate). The node's log says which
= exit 1
>>> from walrusmq.cli.doctor.tls_checks import tls_advice
>>> from walrusmq.client.servers import Servers
>>> tls_advice(other_address, Servers(other_address)); tls_advice("no-port", Servers(other_address))
| the port doesn't answer a TLS handshake either: check that it is one of the node's listeners
| the port doesn't answer a TLS handshake either: check that it is one of the node's listeners
>>> time.suspend((36500 - 14) * 86_400)
$ doctor --tls-ca good/ca.pem
| ok       node 1 speaks TLSv1.3, and its certificate is valid until 2126-01-07 12:00 UTC
>>> time.suspend(1)
$ doctor --tls-ca good/ca.pem
| warning  node 1 speaks TLSv1.3, and its certificate is valid until 2126-01-07 12:00 UTC
|          replace the file, for example with `walrusmq certificates --renew`
>>> time.suspend(14 * 86_400)
$ doctor
| problem  127.0.0.1:19091: the port speaks TLS: add --tls or --tls-ca
|          the port speaks TLSv1.3. Its certificate is for *.example.org, 127.0.0.1, is signed by CN=WalrusMQ CA xxxxxxxx, and is valid from 2026-01-31 11:00 UTC until 2126-01-07 12:00 UTC. Replace it, for example with `walrusmq certificates --renew`
= exit 1

# How flags, variables and a client.properties become an address, a login and TLS.
>>> import click
>>> from walrusmq.cli.connecting.bootstrap import bootstrap_option
>>> from walrusmq.cli.parsing.commands import aimed
>>> @click.command()
... @bootstrap_option
... def show(bootstrap):
...     login, context = bootstrap.login, bootstrap.ssl_context
...     token = login and (login.tokens() if callable(login.tokens) else login.tokens)
...     tls = context and f"tls(names={context.check_hostname}, {context.verify_mode.name})"
...     print(bootstrap.addresses, login and (login.mechanism, login.username, login.password, token), tls, aimed("`walrusmq nodes`"))
>>> def connect(line, *properties):
...     file("p", "\n".join(properties))
...     show.main([*line.split(), *["--command-config", "p"] * bool(properties)], standalone_mode=False)
>>> import ssl; patch.setattr(ssl.SSLContext, "load_default_certs", lambda *_: None); file("password", "in file\n"); file("token", "t0")
>>> ada = ("sasl.username=ada", "sasl.password=own"); plain = "sasl.jaas.config=x.PlainLoginModule required"

## Flags win over the file, and the file over variables
>>> connect("-b SSL://a:1,b:2"); connect("--tls"); connect("-b SASL_PLAINTEXT://a:1")
| a:1,b:2 None tls(names=True, CERT_REQUIRED) `walrusmq nodes -b SSL://a:1,b:2`
| 127.0.0.1:19091 None tls(names=True, CERT_REQUIRED) `walrusmq nodes -b 127.0.0.1:19091 --tls`
| raises UsageError: a login needs a name: add --user, or --command-config with a file that has one
>>> connect("", *ada); connect("--user ada --mechanism scram_sha_512", *ada); connect("--password-file password", *ada)
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'own', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
| 127.0.0.1:19091 ('SCRAM-SHA-512', 'ada', 'own', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p --user ada --mechanism scram_sha_512`
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'in file', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p --password-file FOLDER/password`
>>> connect("--user bob", *ada); connect("--mechanism gssapi", *ada); connect("", "security.protocol=tls")
| raises Failed: there is no password for bob: add --password-file, or set WALRUS_PASSWORD
| raises Failed: sasl.mechanism must be one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER
| raises Failed: security.protocol must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL
>>> setenv("WALRUS_PASSWORD", "in variable\r\n"); setenv("WALRUS_USER", '"cy"'); connect(""); connect("", *ada); connect("--user bob", *ada)
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'cy', 'in variable', None) None `walrusmq nodes -b 127.0.0.1:19091 --user cy`
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'own', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'bob', 'in variable', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p --user bob`
>>> connect("--password-file missing"); setenv("WALRUS_USER", ""); setenv("WALRUS_BOOTSTRAP", "")
| raises Failed: can't read the file in --password-file: No such file or directory
>>> connect("", "metadata.broker.list=a:1 # first", "security.protocol=sasl-ssl", *ada, "ssl.endpoint.identification.algorithm=")
| a:1 ('SCRAM-SHA-256', 'ada', 'own', None) tls(names=False, CERT_REQUIRED) `walrusmq nodes -b a:1 --command-config FOLDER/p`
>>> connect("-b a:1", "enable.ssl.certificate.verification=False", "ssl.ca.location=probe", *ada); connect("-b a:1", "ssl.truststore.password=x")
| a:1 ('SCRAM-SHA-256', 'ada', 'own', None) tls(names=False, CERT_NONE) `walrusmq nodes -b a:1 --command-config FOLDER/p`
| a:1 None None `walrusmq nodes -b a:1 --command-config FOLDER/p`
>>> connect("-b a:1 --token-file token", "sasl.mechanism=PLAIN"); connect("-b a:1", f"sasl.oauthbearer.token.endpoint.url=file:{folder}/token")
| a:1 ('OAUTHBEARER', '', '', 't0') None `walrusmq nodes -b a:1 --command-config FOLDER/p --token-file FOLDER/token`
| a:1 ('OAUTHBEARER', '', '', 't0') None `walrusmq nodes -b a:1 --command-config FOLDER/p`
>>> connect("-b a:1", "sasl.oauthbearer.token.endpoint.url=file:token", *ada); connect("-b a:1", "sasl.oauthbearer.token.endpoint.url=ftp:x", "sasl.oauthbearer.client.id=a")
| a:1 ('SCRAM-SHA-256', 'ada', 'own', None) None `walrusmq nodes -b a:1 --command-config FOLDER/p`
| raises Failed: OAUTHBEARER needs --token-file, or sasl.oauthbearer.token.endpoint.url with a client id and secret
>>> connect("-b a:1 --tls-ca missing", "ssl.ca.pem=x"); connect("-b a:1 --mechanism OAUTHBEARER")
| raises Failed: can't read missing (setting ssl.ca.location): No such file or directory
| raises Failed: OAUTHBEARER needs --token-file, or sasl.oauthbearer.token.endpoint.url with a client id and secret

## A terminal is asked for a missing password
>>> patch.setattr("click.prompt", lambda question, **how: print(question, how) or "typed"); use(lambda words: show.main(words, standalone_mode=False) or 0)
% --user ada
| Password of ada {'hide_input': True, 'confirmation_prompt': False, 'err': True}
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'typed', None) None `walrusmq nodes -b 127.0.0.1:19091 --user ada`

## A file is read as Java and librdkafka read it
>>> connect("", f'{plain} username="a\\\\"b" serviceName=x password=\'c\'; # end'); connect("", f"{plain} username=a password=b")
| 127.0.0.1:19091 ('PLAIN', 'a"b', 'c', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
| 127.0.0.1:19091 ('PLAIN', 'a', 'b', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
>>> connect("", f"{plain} username=a"); connect("", f"{plain} username=a password=b !"); connect("", "sasl.jaas.config=required"); connect("", "sasl.jaas.config=x.Krb5LoginModule required;")
| raises Failed: can't read p: sasl.jaas.config must look like org.apache.kafka.common.security.scram.ScramLoginModule required username="NAME" password="PASSWORD"; with straight quotes, on one line
| raises Failed: can't read p: sasl.jaas.config must look like org.apache.kafka.common.security.scram.ScramLoginModule required username="NAME" password="PASSWORD"; with straight quotes, on one line
| raises Failed: can't read p: sasl.jaas.config must look like org.apache.kafka.common.security.scram.ScramLoginModule required username="NAME" password="PASSWORD"; with straight quotes, on one line
| raises Failed: can't read p: the module in sasl.jaas.config must be one of PlainLoginModule, ScramLoginModule, OAuthBearerLoginModule
>>> connect("", 'sasl.jaas.config="x.ScramLoginModule required username=a password=b;"', "sasl.username=ada")
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'b', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
>>> connect("", 'sasl.username="ada"', 'sasl.password="a\\b"'); connect("", "sasl.username=ada", 'sasl.password="a" # b')
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', 'a\\b', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
| 127.0.0.1:19091 ('SCRAM-SHA-256', 'ada', '"a" # b', None) None `walrusmq nodes -b 127.0.0.1:19091 --command-config FOLDER/p`
>>> connect("", "acks=1"); connect("", "acks=1", "sasl.usernam=a"); connect("", "sasl.username=${env:USER}")
| raises Failed: can't read p: it has no property that says how to connect, such as security.protocol
| raises Failed: can't read p: line 2 has an unknown property: did you mean sasl.username?
| raises Failed: can't read p: sasl.username on line 1 has a placeholder: put the value itself there

## A command that deletes doesn't guess between two clusters
>>> start(); _ = await start_other(); topic("t"); file("p", "bootstrap.servers=127.0.0.1:19099"); file("both", "bootstrap.servers=127.0.0.1:19099,127.0.0.1:19091")
$ topics list -q --command-config p
! WALRUS_BOOTSTRAP names 127.0.0.1:19091, but p names 127.0.0.1:19099. The variable is used, unless you unset it or add --bootstrap.
| t
$ topics list -q --command-config both
| t
$ topics list -q --command-config p -b 127.0.0.1:19091
| t
$ topics delete t -y --command-config p
! walrusmq topics delete: WALRUS_BOOTSTRAP names 127.0.0.1:19091, but p names 127.0.0.1:19099, which is another cluster. Nothing was changed: unset the variable, or choose with --bootstrap
= exit 1
>>> file("wrong", "bootstrap.servers=a:b:c:d")
$ topics delete t -y --command-config wrong
! walrusmq topics delete: WALRUS_BOOTSTRAP names 127.0.0.1:19091, but wrong names a:b:c:d, which may be another cluster ('a:b:c:d' isn't an address like localhost:9092). Nothing was changed: unset the variable, or choose with --bootstrap
= exit 1
>>> alter("Metadata", cluster_id="one")
$ topics delete t -y --command-config p
| deleted t
! This can't be undone: the cluster has no object store.

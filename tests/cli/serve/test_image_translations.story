# Which settings and users come of the variables and files that were written for the images of Kafka and Redpanda.
>>> import shlex
>>> from support.stories.image import Image
>>> from walrusmq.kafka_images.settings import protection, redpanda_start, start_line
>>> image = Image(folder, patch); show = image.translated
>>> TLS = "LISTENERS=SSL://:1"; SASL = "LISTENERS=SASL_PLAINTEXT://:1"
>>> def two(a, b): return f"LISTENERS=A://:1,B://:2 LISTENER_SECURITY_PROTOCOL_MAP=A:{a},B:{b}"
>>> def jaas(listener, text, mechanism="PLAIN"): return f"LISTENER_NAME_{listener}_{mechanism}_SASL_JAAS_CONFIG={shlex.quote(text)}"

## Stores are found by their location or their file's name, and keep their passwords unless they are PEM
>>> show(f"{TLS} SSL_KEYSTORE_LOCATION=/k SSL_KEYSTORE_PASSWORD=p SSL_KEY_PASSWORD=q")
| listeners=SSL://:1; ssl.certificate.location=/k; ssl.key.password=p; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_KEYSTORE_LOCATION, KAFKA_SSL_KEYSTORE_PASSWORD; overridden: KAFKA_SSL_KEY_PASSWORD
>>> show(f"{TLS} SSL_KEYSTORE_LOCATION=/k SSL_KEYSTORE_TYPE=pem SSL_KEYSTORE_PASSWORD=p SSL_KEY_PASSWORD=q")
| listeners=SSL://:1; ssl.certificate.location=/k; ssl.key.password=q; ssl.keystore.password=p; ssl.keystore.type=pem
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_KEYSTORE_LOCATION, KAFKA_SSL_KEY_PASSWORD; no effect here: KAFKA_SSL_KEYSTORE_PASSWORD, KAFKA_SSL_KEYSTORE_TYPE
>>> file("secrets/store", "p\n"); file("secrets/key", "q\n")
>>> show(f"{TLS} SSL_KEYSTORE_FILENAME=k SSL_KEYSTORE_CREDENTIALS=store SSL_KEY_CREDENTIALS=key")
| listeners=SSL://:1; ssl.certificate.location=FOLDER/secrets/k; ssl.key.password=p; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_KEYSTORE_CREDENTIALS, KAFKA_SSL_KEYSTORE_FILENAME, KAFKA_SSL_KEY_CREDENTIALS
>>> show(f"{TLS} SSL_KEYSTORE_FILENAME=k SSL_KEYSTORE_TYPE=PEM SSL_KEY_CREDENTIALS=key")
| listeners=SSL://:1; ssl.certificate.location=FOLDER/secrets/k; ssl.key.password=q; ssl.keystore.type=PEM
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_KEYSTORE_FILENAME, KAFKA_SSL_KEY_CREDENTIALS; no effect here: KAFKA_SSL_KEYSTORE_TYPE
>>> show(f"{TLS} SSL_KEYSTORE_FILENAME=k SSL_KEY_CREDENTIALS=hunter2")
| refused: can't read the file that KAFKA_SSL_KEY_CREDENTIALS names: No such file or directory
>>> show(f"{TLS} SSL_KEYSTORE_LOCATION=/k SSL_KEY_PASSWORD=q SSL_KEY_CREDENTIALS=missing", "ssl.certificate.location=/mine")
| listeners=SSL://:1
| Kafka's settings taken: KAFKA_LISTENERS; no effect here: KAFKA_SSL_KEYSTORE_LOCATION, KAFKA_SSL_KEY_CREDENTIALS, KAFKA_SSL_KEY_PASSWORD
>>> show(f"{TLS} SSL_CERTIFICATE_LOCATION=/c")
| listeners=SSL://:1; ssl.certificate.location=/c
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_CERTIFICATE_LOCATION
>>> show(f"{TLS} SSL_CERTIFICATE_LOCATION=/c SSL_KEYSTORE_LOCATION=/k")
| listeners=SSL://:1; ssl.certificate.location=/k
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_KEYSTORE_LOCATION; unknown, and ignored: KAFKA_SSL_CERTIFICATE_LOCATION
>>> show("SSL_KEYSTORE_LOCATION=/k SSL_TRUSTSTORE_LOCATION=/t SSL_ENABLED_PROTOCOLS=TLSv1.3")
| ssl.enabled.protocols=TLSv1.3
| Kafka's settings taken: KAFKA_SSL_ENABLED_PROTOCOLS; no effect here: KAFKA_SSL_KEYSTORE_LOCATION, KAFKA_SSL_TRUSTSTORE_LOCATION

## A listener's own store has its own type and password, or else the node's
>>> own = f"{two('SSL', 'SASL_SSL')} LISTENER_NAME_A_SSL_KEYSTORE_LOCATION=/a SSL_KEYSTORE_PASSWORD=p"
>>> show(own)
| listener.name.a.ssl.certificate.location=/a; listener.name.a.ssl.key.password=p; listener.security.protocol.map=A:SSL,B:SASL_SSL; listeners=A://:1,B://:2; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_LOCATION, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_SSL_KEYSTORE_PASSWORD
>>> show(f"{own} LISTENER_NAME_A_SSL_KEYSTORE_PASSWORD=mine")
| listener.name.a.ssl.certificate.location=/a; listener.name.a.ssl.key.password=mine; listener.security.protocol.map=A:SSL,B:SASL_SSL; listeners=A://:1,B://:2; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_LOCATION, KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_PASSWORD, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_SSL_KEYSTORE_PASSWORD
>>> show(f"{own} LISTENER_NAME_A_SSL_KEYSTORE_TYPE=PEM")
| listener.name.a.ssl.certificate.location=/a; listener.security.protocol.map=A:SSL,B:SASL_SSL; listeners=A://:1,B://:2; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_LOCATION, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_TYPE, KAFKA_SSL_KEYSTORE_PASSWORD
>>> show(f"{own} SSL_KEYSTORE_TYPE=PEM")
| listener.name.a.ssl.certificate.location=/a; listener.security.protocol.map=A:SSL,B:SASL_SSL; listeners=A://:1,B://:2; ssl.keystore.password=p; ssl.keystore.type=PEM
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_LOCATION, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_SSL_KEYSTORE_PASSWORD, KAFKA_SSL_KEYSTORE_TYPE
>>> show(own, "ssl.certificate.location=/mine")
| listener.security.protocol.map=A:SSL,B:SASL_SSL; listeners=A://:1,B://:2; ssl.keystore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_LISTENER_NAME_A_SSL_KEYSTORE_LOCATION, KAFKA_SSL_KEYSTORE_PASSWORD
>>> show(f"{two('SSL', 'SSL')} LISTENER_NAME_A_SSL_CLIENT_AUTH=required LISTENER_NAME_A_SSL_TRUSTSTORE_LOCATION=/a SSL_TRUSTSTORE_LOCATION=/t", "ssl.ca.location=/mine")
| listener.name.a.ssl.ca.location=/a; listener.name.a.ssl.client.auth=required; listener.security.protocol.map=A:SSL,B:SSL; listeners=A://:1,B://:2
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SSL_CLIENT_AUTH, KAFKA_LISTENER_NAME_A_SSL_TRUSTSTORE_LOCATION, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_SSL_TRUSTSTORE_LOCATION

## A truststore that no client is checked against is used only if it opens
>>> store = f"{TLS} SSL_TRUSTSTORE_LOCATION={folder}/missing SSL_TRUSTSTORE_PASSWORD=p"
>>> show(store)
| listeners=SSL://:1; ssl.truststore.password=p
| Kafka's settings taken: KAFKA_LISTENERS; no effect here: KAFKA_SSL_TRUSTSTORE_LOCATION, KAFKA_SSL_TRUSTSTORE_PASSWORD
| KAFKA_SSL_TRUSTSTORE_LOCATION isn't used, so this node trusts only nodes with its own key: can't read FOLDER/missing (setting ssl.ca.location): No such file or directory
>>> show(f"{store} SSL_CLIENT_AUTH=None")
| listeners=SSL://:1; ssl.client.auth=None; ssl.truststore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_CLIENT_AUTH; no effect here: KAFKA_SSL_TRUSTSTORE_LOCATION, KAFKA_SSL_TRUSTSTORE_PASSWORD
| KAFKA_SSL_TRUSTSTORE_LOCATION isn't used, so this node trusts only nodes with its own key: can't read FOLDER/missing (setting ssl.ca.location): No such file or directory
>>> show(f"{store} SSL_CLIENT_AUTH=requested")
| listeners=SSL://:1; ssl.ca.location=FOLDER/missing; ssl.ca.password=p; ssl.client.auth=requested; ssl.truststore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_CLIENT_AUTH, KAFKA_SSL_TRUSTSTORE_LOCATION, KAFKA_SSL_TRUSTSTORE_PASSWORD
>>> show(store, "ssl.client.auth=required")
| listeners=SSL://:1; ssl.ca.location=FOLDER/missing; ssl.ca.password=p; ssl.truststore.password=p
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_TRUSTSTORE_LOCATION, KAFKA_SSL_TRUSTSTORE_PASSWORD
>>> show(f"{TLS} SSL_TRUSTSTORE_LOCATION=/t SSL_TRUSTSTORE_CREDENTIALS=missing")
| listeners=SSL://:1
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_SSL_TRUSTSTORE_CREDENTIALS; no effect here: KAFKA_SSL_TRUSTSTORE_LOCATION
| KAFKA_SSL_TRUSTSTORE_LOCATION isn't used, so this node trusts only nodes with its own key: can't read the file that KAFKA_SSL_TRUSTSTORE_CREDENTIALS names: No such file or directory

## Nodes use TLS between them if Kafka's brokers or its controllers would
>>> peer = "internal.listen=:9"
>>> show(f"{two('PLAINTEXT', 'SSL')} INTER_BROKER_LISTENER_NAME=b SSL_TRUSTSTORE_LOCATION=/t", peer)
| inter.broker.listener.name=b; listener.security.protocol.map=A:PLAINTEXT,B:SSL; listeners=A://:1,B://:2; security.inter.broker.protocol=SSL; ssl.ca.location=/t
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_SSL_TRUSTSTORE_LOCATION; no effect here: KAFKA_INTER_BROKER_LISTENER_NAME
>>> show(f"{two('PLAINTEXT', 'SSL')} INTER_BROKER_LISTENER_NAME=a", peer)
| inter.broker.listener.name=a; listener.security.protocol.map=A:PLAINTEXT,B:SSL; listeners=A://:1,B://:2
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_INTER_BROKER_LISTENER_NAME
>>> show(f"{two('PLAINTEXT', 'SSL')} INTER_BROKER_LISTENER_NAME=b")
| inter.broker.listener.name=b; listener.security.protocol.map=A:PLAINTEXT,B:SSL; listeners=A://:1,B://:2
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_INTER_BROKER_LISTENER_NAME
>>> show(f"{two('PLAINTEXT', 'SSL')} CONTROLLER_LISTENER_NAMES=B SSL_KEYSTORE_LOCATION=/k", peer)
| controller.listener.names=B; listener.security.protocol.map=A:PLAINTEXT,B:SSL; listeners=A://:1,B://:2; security.inter.broker.protocol=SSL; ssl.certificate.location=/k
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_SSL_KEYSTORE_LOCATION; no effect here: KAFKA_CONTROLLER_LISTENER_NAMES
>>> show("SECURITY_INTER_BROKER_PROTOCOL=sasl_ssl", peer)
| security.inter.broker.protocol=SSL
| Kafka's settings taken: KAFKA_SECURITY_INTER_BROKER_PROTOCOL
>>> show(f"{SASL} SECURITY_INTER_BROKER_PROTOCOL=SASL_PLAINTEXT", peer)
| listeners=SASL_PLAINTEXT://:1
| Kafka's settings taken: KAFKA_LISTENERS; no effect here: KAFKA_SECURITY_INTER_BROKER_PROTOCOL

## Bitnami's variables say who needs a certificate, and one password opens all files
>>> file("certs/kafka.keystore.jks", ""); file("certs/kafka.truststore.jks", "")
>>> show("CFG_LISTENERS=SSL://:1 CERTIFICATE_PASSWORD=p")
| listeners=SSL://:1; ssl.ca.location=FOLDER/certs/kafka.truststore.jks; ssl.ca.password=p; ssl.certificate.location=FOLDER/certs/kafka.keystore.jks; ssl.client.auth=required; ssl.key.password=p; ssl.keystore.password=p; ssl.keystore.type=JKS; ssl.truststore.password=p; ssl.truststore.type=JKS
| Kafka's settings taken: KAFKA_CERTIFICATE_PASSWORD, KAFKA_CFG_LISTENERS
>>> show("CFG_LISTENERS=SSL://:1 TLS_CLIENT_AUTH=requested CFG_SSL_KEYSTORE_LOCATION=/k CFG_SSL_TRUSTSTORE_TYPE=PEM CERTIFICATE_PASSWORD=p")
| listeners=SSL://:1; ssl.ca.location=FOLDER/certs/kafka.truststore.jks; ssl.certificate.location=/k; ssl.client.auth=requested; ssl.key.password=p; ssl.keystore.password=p; ssl.truststore.password=p; ssl.truststore.type=PEM
| Kafka's settings taken: KAFKA_CERTIFICATE_PASSWORD, KAFKA_CFG_LISTENERS, KAFKA_CFG_SSL_KEYSTORE_LOCATION, KAFKA_TLS_CLIENT_AUTH; no effect here: KAFKA_CFG_SSL_TRUSTSTORE_TYPE
>>> show("CFG_LISTENERS=SASL_SSL://:1 TLS_SASL_SSL_CLIENT_AUTH=required")
| listener.name.sasl.ssl.ssl.client.auth=required; listeners=SASL_SSL://:1; ssl.ca.location=FOLDER/certs/kafka.truststore.jks; ssl.certificate.location=FOLDER/certs/kafka.keystore.jks; ssl.keystore.type=JKS; ssl.truststore.type=JKS
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_TLS_SASL_SSL_CLIENT_AUTH
>>> file("certs/kafka.keystore.pem", ""); file("certs/kafka.keystore.key", "")
>>> show("CFG_LISTENERS=SASL_SSL://:1 TLS_TYPE=pem CERTIFICATE_PASSWORD=p")
| listeners=SASL_SSL://:1; ssl.certificate.location=FOLDER/certs/kafka.keystore.pem; ssl.key.location=FOLDER/certs/kafka.keystore.key; ssl.key.password=p; ssl.keystore.password=p; ssl.keystore.type=PEM; ssl.truststore.password=p
| Kafka's settings taken: KAFKA_CERTIFICATE_PASSWORD, KAFKA_CFG_LISTENERS, KAFKA_TLS_TYPE
>>> show("CFG_LISTENERS=SASL_SSL://:1 TLS_TYPE=PEM", "ssl.certificate.location=/mine")
| listeners=SASL_SSL://:1; ssl.keystore.type=PEM
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_TLS_TYPE
>>> show("CFG_LISTENERS=SSL://:1 TLS_TYPE=JKS")
| listeners=SSL://:1; ssl.ca.location=FOLDER/certs/kafka.truststore.jks; ssl.certificate.location=FOLDER/certs/kafka.keystore.jks; ssl.client.auth=required; ssl.keystore.type=JKS; ssl.truststore.type=JKS
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_TLS_TYPE
>>> file("named/certs/kafka.keystore.jks", ""); show(f"CFG_LISTENERS=SSL://:1 MOUNTED_CONF_DIR={folder}/named")
| listeners=SSL://:1; ssl.ca.location=FOLDER/certs/kafka.truststore.jks; ssl.certificate.location=FOLDER/named/certs/kafka.keystore.jks; ssl.client.auth=required; ssl.keystore.type=JKS; ssl.truststore.type=JKS
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_MOUNTED_CONF_DIR

## All listeners have the same mechanisms and users
>>> both = two("SASL_PLAINTEXT", "SASL_PLAINTEXT")
>>> ann = 'PlainLoginModule required username="broker" user_ann="a";'
>>> show(f"{both} {jaas('A', ann)} {jaas('B', ann)} SASL_JAAS_CONFIG=x")
| listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT; listeners=A://:1,B://:2; user ann:a
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG, KAFKA_LISTENER_NAME_B_PLAIN_SASL_JAAS_CONFIG, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_SASL_JAAS_CONFIG
>>> show(f"{both} {jaas('A', ann)}")
| refused: the listeners A and B have different users, but here each user can log in at all of them
>>> show(f"{both} LISTENER_NAME_A_SASL_ENABLED_MECHANISMS=plain SASL_ENABLED_MECHANISMS=PLAIN")
| listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT; listeners=A://:1,B://:2; sasl.enabled.mechanisms=plain
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_SASL_ENABLED_MECHANISMS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
>>> show(f"{both} LISTENER_NAME_A_SASL_ENABLED_MECHANISMS=PLAIN")
| refused: KAFKA_LISTENER_NAME_A_SASL_ENABLED_MECHANISMS applies to one listener, but here all have the same sasl.enabled.mechanisms
>>> show(f"{both} LISTENER_NAME_B_SASL_ENABLED_MECHANISMS=PLAIN SASL_ENABLED_MECHANISMS=SCRAM-SHA-256")
| refused: KAFKA_LISTENER_NAME_B_SASL_ENABLED_MECHANISMS applies to one listener, but here all have the same sasl.enabled.mechanisms
>>> show(f"{two('SASL_PLAINTEXT', 'PLAINTEXT')} {jaas('A', ann)} {jaas('B', 'nonsense')}")
| listener.security.protocol.map=A:SASL_PLAINTEXT,B:PLAINTEXT; listeners=A://:1,B://:2; user ann:a
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; no effect here: KAFKA_LISTENER_NAME_B_PLAIN_SASL_JAAS_CONFIG

## The users of a JAAS setting need PLAIN, and Bitnami's don't
>>> ann = jaas("SASL__PLAINTEXT", 'PlainLoginModule required user_ann="a"; ScramLoginModule optional user_eve="e";')
>>> show(f"CFG_{SASL} CFG_{ann} CLIENT_PASSWORDS=p")
| listeners=SASL_PLAINTEXT://:1; user user:p; user ann:a
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_CFG_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG, KAFKA_CLIENT_PASSWORDS
>>> show(f"CFG_{SASL} CFG_{ann} CLIENT_USERS=bob CLIENT_PASSWORDS=b CFG_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256")
| listeners=SASL_PLAINTEXT://:1; sasl.enabled.mechanisms=SCRAM-SHA-256; user bob:b
| Kafka's settings taken: KAFKA_CFG_LISTENERS, KAFKA_CFG_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG, KAFKA_CFG_SASL_ENABLED_MECHANISMS, KAFKA_CLIENT_PASSWORDS, KAFKA_CLIENT_USERS
>>> show(f"{SASL} CLIENT_USERS=bob")
| refused: KAFKA_CLIENT_USERS needs one password in KAFKA_CLIENT_PASSWORDS for each user in KAFKA_CLIENT_USERS
>>> show(f"{SASL} CLIENT_USERS=bob CLIENT_PASSWORDS=\ufffd")
| refused: a user's name or password in Kafka's settings isn't text in UTF-8
>>> file("passwords", "b;c\n"); show(f"{SASL} CLIENT_USERS=bob,cy CLIENT_PASSWORDS_FILE={folder}/passwords CLIENT_USERS_FILE=")
| listeners=SASL_PLAINTEXT://:1; user bob:b; user cy:c
| Kafka's settings taken: KAFKA_CLIENT_PASSWORDS_FILE, KAFKA_CLIENT_USERS, KAFKA_LISTENERS; no effect here: KAFKA_CLIENT_USERS_FILE
>>> patch.setattr(protection, "MAX_USERS", 2)
>>> show(f"{SASL} CLIENT_USERS=a,b CLIENT_PASSWORDS=1,2")
| listeners=SASL_PLAINTEXT://:1; user a:1; user b:2
| Kafka's settings taken: KAFKA_CLIENT_PASSWORDS, KAFKA_CLIENT_USERS, KAFKA_LISTENERS
>>> show(f"{SASL} CLIENT_USERS=a,b,c CLIENT_PASSWORDS=1,2,3")
| refused: Kafka's settings list more than 2 users: use `walrusmq users add NAME`

## A login module that can't be read exactly is refused
>>> def module(text, mechanism="PLAIN"): return show(f"{SASL} {jaas('SASL__PLAINTEXT', text, mechanism)}")
>>> module('; PlainLoginModule REQUIRED user_a=b /**/ user_c="\\t\\47" // user_d=e\n;')[0].expandtabs(1)
| listeners=SASL_PLAINTEXT://:1; user a:b; user c: '
>>> module("PlainLoginModule required user_a b;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must list each user as user_NAME="PASSWORD", with straight quotes, and comments begin with //
>>> module("PlainLoginModule required user_a b c;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must list each user as user_NAME="PASSWORD", with straight quotes, and comments begin with //
>>> module("PlainLoginModule required {=b;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must list each user as user_NAME="PASSWORD", with straight quotes, and comments begin with //
>>> module("PlainLoginModule required user_=b;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must list each user as user_NAME="PASSWORD", with straight quotes
>>> module("PlainLoginModule required user_a=b }")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG has a login module that doesn't end with a semicolon, so a part may be missing
>>> module("PlainLoginModule required; }")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG has a } without a {
>>> module("PlainLoginModule required; /*/")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG has a comment that doesn't end
>>> module("PlainLoginModule needed;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must begin each login module with its class and `required`, and end it with one ;
>>> module("{ required;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG must begin each login module with its class and `required`, and end it with one ;
>>> module("PlainLoginModule required user_a=b; PlainLoginModule required user_a=c;")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG has the same user or option twice, with different values: remove one
>>> module('PlainLoginModule required user_a="${PASSWORD}";')
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG has a placeholder for a password: give the password itself
>>> module("LdapLoginModule required;", "SCRAM__SHA__256")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SCRAM__SHA__256_SASL_JAAS_CONFIG has a login module that can't run here: users are in the metadata log: see first.user and `walrusmq users --help`
>>> module("ScramLoginModule required;", "SCRAM__SHA__256")
| listeners=SASL_PLAINTEXT://:1
| Kafka's settings taken: KAFKA_LISTENERS; no effect here: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SCRAM__SHA__256_SASL_JAAS_CONFIG

## A listener's section of the last JAAS file wins over the common one, and a setting over both
>>> file("first.conf", "KafkaServer { PlainLoginModule required user_first=1; };")
>>> file("last.conf", "KafkaServer { PlainLoginModule required user_all=2; } a.KafkaServer { PlainLoginModule required user_own=3; };")
>>> opts = "OPTS=" + shlex.quote(" ".join(f"-Djava.security.auth.login.config={folder}/{name}.conf" for name in ("first", "last")))
>>> show(f"{two('SASL_PLAINTEXT', 'PLAINTEXT')} {opts}")
| listener.security.protocol.map=A:SASL_PLAINTEXT,B:PLAINTEXT; listeners=A://:1,B://:2; user own:3
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_OPTS
>>> show(f"{two('PLAINTEXT', 'SASL_PLAINTEXT')} {opts}")
| listener.security.protocol.map=A:PLAINTEXT,B:SASL_PLAINTEXT; listeners=A://:1,B://:2; user all:2
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_OPTS
>>> show(f"{two('SASL_PLAINTEXT', 'PLAINTEXT')} {opts} {jaas('A', 'PlainLoginModule required user_inline=4;')}")
| listener.security.protocol.map=A:SASL_PLAINTEXT,B:PLAINTEXT; listeners=A://:1,B://:2; user inline:4
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG, KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, KAFKA_OPTS
>>> show(f"{SASL} OPTS=-Djava.security.auth.login.config=/missing.conf")
| refused: can't read the JAAS file '/missing.conf' (environment KAFKA_OPTS): No such file or directory
>>> file("kafka_jaas.conf", "KafkaServer { OAuthBearerLoginModule required check=x; };"); show(f"{SASL} OPTS=-Xmx1g")
| listeners=SASL_PLAINTEXT://:1
| Kafka's settings taken: KAFKA_LISTENERS; no effect here: KAFKA_OPTS
>>> tokens = f"{SASL} SASL_ENABLED_MECHANISMS=OAUTHBEARER"
>>> show(f"{tokens} {jaas('SASL__PLAINTEXT', 'PlainLoginModule required;')}")
| refused: the JAAS file 'FOLDER/kafka_jaas.conf' (environment KAFKA_LISTENERS) has options of OAuthBearerLoginModule that may check tokens, and can't apply here: use the settings sasl.oauthbearer.* instead
>>> show(f"{tokens} {jaas('SASL__PLAINTEXT', 'PlainLoginModule required;')} {jaas('SASL__PLAINTEXT', 'OAuthBearerLoginModule required;', 'OAUTHBEARER')}")
| listeners=SASL_PLAINTEXT://:1; sasl.enabled.mechanisms=OAUTHBEARER
| Kafka's settings taken: KAFKA_LISTENERS, KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG, KAFKA_SASL_ENABLED_MECHANISMS; no effect here: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_OAUTHBEARER_SASL_JAAS_CONFIG

## Of several names for one setting, Kafka's choice wins
>>> show("NODE_ID=1 BROKER_ID=2 LOG_RETENTION_HOURS=1 LOG_RETENTION_MINUTES=2 LOG_ROLL_HOURS=3 LOG_ROLL_MS=4")
| log.retention.minutes=2; log.roll.ms=4; node.id=1
| Kafka's settings taken: KAFKA_LOG_RETENTION_MINUTES, KAFKA_LOG_ROLL_MS, KAFKA_NODE_ID; overridden: KAFKA_BROKER_ID, KAFKA_LOG_RETENTION_HOURS, KAFKA_LOG_ROLL_HOURS
>>> show("LOG_DIRS=', /a ,/b' LOG_DIR=/c", is_in_image=False)
| log.dirs=/a
| Kafka's settings taken: KAFKA_LOG_DIRS; overridden: KAFKA_LOG_DIR
| a node keeps its data in one folder, so it uses only the first in log.dirs
>>> show("LOG_DIR=/c,", is_in_image=False)
| log.dir=/c
| Kafka's settings taken: KAFKA_LOG_DIR
>>> show("NUM_PARTITIONS=2 CFG_NUM_PARTITIONS=3 CFG_NODE_ID= NODE_ID=4 LOG_CLEANUP_POLICY= BROKER_RACK=a", "broker.rack=b")
| log.cleanup.policy=; node.id=4; num.partitions=3
| Kafka's settings taken: KAFKA_CFG_NUM_PARTITIONS, KAFKA_LOG_CLEANUP_POLICY, KAFKA_NODE_ID; overridden: KAFKA_BROKER_RACK, KAFKA_NUM_PARTITIONS; no effect here: KAFKA_CFG_NODE_ID
>>> show("BROKER_ID=-1 KRAFT_CLUSTER_ID=mine METADATA_LOG_DIR=/m LOG_LEVEL=DEBUG JMX_PORT=1 NUM_IO_THREADS=2")
| num.io.threads=2
| Kafka's settings no effect here: KAFKA_BROKER_ID, KAFKA_JMX_PORT, KAFKA_KRAFT_CLUSTER_ID, KAFKA_METADATA_LOG_DIR, KAFKA_NUM_IO_THREADS; unknown, and ignored: KAFKA_LOG_LEVEL
>>> show("LOG_SEGMENT_BYTES=13 OFFSETS_TOPIC_SEGMENT_BYTES=14")
| log.segment.bytes=13; offsets.topic.segment.bytes=1048576
| Kafka's settings taken: KAFKA_LOG_SEGMENT_BYTES, KAFKA_OFFSETS_TOPIC_SEGMENT_BYTES
| KAFKA_OFFSETS_TOPIC_SEGMENT_BYTES is raised from 14 to 1048576, the minimum in Kafka 4
>>> show("NUM_PARTITIONS='${env:COUNT}'")
| refused: KAFKA_NUM_PARTITIONS has a placeholder, but there are no config providers: give the value itself
>>> show("'NUM_PARTITIONS: 2=x'")
| refused: the variable 'KAFKA_NUM_PARTITIONS' has no = right after its name: write NAME=value

## A start script's file replaces the variables, and its overrides come last
>>> def started(line, more="NUM_PARTITIONS=2 BROKER_RACK=a"): return show(f"{more} {start_line.VARIABLE}={shlex.quote(line)}")
>>> file("own.properties", "num.partitions=3 # three\nnode.id=1\nhunter2\nssl.key.password=a #b\n"); own = f"{folder}/own.properties"
>>> started(own)
| node.id=1; num.partitions=3; ssl.key.password=a #b
| Kafka's settings taken: node.id, num.partitions, ssl.key.password; no effect here: line 3
>>> started(f"--with-variables {own} --override node.id=2 --override=log.retention.ms=1=2")
| broker.rack=a; log.retention.ms=1=2; node.id=2; num.partitions=3; ssl.key.password=a #b
| Kafka's settings taken: KAFKA_BROKER_RACK, log.retention.ms, node.id, num.partitions, ssl.key.password; overridden: KAFKA_NUM_PARTITIONS; no effect here: line 3
>>> started(f"--with-variables {folder}/missing")
| broker.rack=a; num.partitions=2
| Kafka's settings taken: KAFKA_BROKER_RACK, KAFKA_NUM_PARTITIONS
>>> started(f"{folder}/missing")
| refused: kafka-server-start names FOLDER/missing, which isn't there: mount it, or remove that line of the service's `command:` and give its settings as KAFKA_* variables: see docs/reference/kafka-images.md
>>> [started(line)[0][:40] for line in ("", "-daemon", f"{own} --override", f"{own} --set a=b", f"{own} --override =b", f"{own} --override a")]
| refused: kafka-server-start takes a file
| refused: kafka-server-start takes a file
| refused: kafka-server-start takes a file
| refused: kafka-server-start takes a file
| refused: kafka-server-start takes a file
| refused: kafka-server-start takes a file
>>> file("empty.properties", "a.b=c\n"); started(f"{folder}/empty.properties")
| refused: kafka-server-start names FOLDER/empty.properties, which has no setting of a broker
>>> file("sample", start_line.SAMPLE); (folder / "link").symlink_to("sample")
>>> start_line.is_untouched(f"{folder}/link"), start_line.is_untouched(f"{folder}/sample"), start_line.is_untouched(str(folder))
| (True, False, False)
>>> file("sample", start_line.SAMPLE + "node.id=5\n"); start_line.is_untouched(f"{folder}/link")
| False
>>> started(f"{folder}/link")
| broker.rack=a; node.id=5; num.partitions=2
| Kafka's settings taken: KAFKA_BROKER_RACK, KAFKA_NUM_PARTITIONS, node.id
>>> started(f"{folder}/sample")
| refused: FOLDER/sample was made by editing or copying a file of Kafka's image, whose lines this image doesn't have: remove the line that does this from the service's `command:` or script, and give its settings as KAFKA_* variables: see docs/reference/kafka-images.md
>>> file("server.properties", "log.roll.ms=7\n"); file("bitnami/server.properties", "log.roll.ms=8\n")
>>> started(f"{folder}/link")
| broker.rack=a; log.roll.ms=7; node.id=5; num.partitions=2
| Kafka's settings taken: KAFKA_BROKER_RACK, KAFKA_NUM_PARTITIONS, log.roll.ms, node.id
| FOLDER/bitnami/server.properties has no effect, since another file is used
>>> started(f"{folder}/server.properties")
| log.roll.ms=7
| Kafka's settings taken: log.roll.ms

## Redpanda's addresses are paired by name, then by port
>>> def redpanda(line, more="", own=""): return show(f"{more} {redpanda_start.VARIABLE}={shlex.quote(line)}", own)
>>> redpanda("--kafka-addr a://:1,b://[::]:2 --kafka-addr c://:3 --advertise-kafka-addr z://x:1, a://y:9,z://x:2")
| advertised.listeners=A://y:9,B://x:2; group.initial.rebalance.delay.ms=0; listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT; listeners=A://0.0.0.0:1,B://[::]:2,C://0.0.0.0:3; schema.registry.listen=0.0.0.0:8081
| Redpanda's settings taken: --advertise-kafka-addr, --kafka-addr, its defaults
>>> redpanda("--kafka-addr 10.0.0.2|none --advertise-kafka-addr other://x:9")
| advertised.listeners=PLAINTEXT://x:9; group.initial.rebalance.delay.ms=0; listener.security.protocol.map=PLAINTEXT:PLAINTEXT; listeners=PLAINTEXT://10.0.0.2:9092; schema.registry.listen=0.0.0.0:8081
| Redpanda's settings taken: --advertise-kafka-addr, --kafka-addr, its defaults
>>> redpanda("--advertise-kafka-addr x", "REDPANDA_ADVERTISE_KAFKA_ADDRESS=y REDPANDA_SCHEMA_REGISTRY_ADDRESS=:1,:2")
| advertised.listeners=PLAINTEXT://x:9092; group.initial.rebalance.delay.ms=0; listener.security.protocol.map=PLAINTEXT:PLAINTEXT; listeners=PLAINTEXT://0.0.0.0:9092; schema.registry.listen=0.0.0.0:2
| Redpanda's settings taken: --advertise-kafka-addr, REDPANDA_SCHEMA_REGISTRY_ADDRESS, its defaults
>>> redpanda("--kafka-addr ,")
| refused: --kafka-addr (redpanda start) must be HOST:PORT or NAME://HOST:PORT, or several separated by commas
>>> redpanda("--node-id 3 --smp 1 --odd -s a:1,b:2 --rpc-addr 127.0.0.1:3", "NUM_PARTITIONS=2")
| group.initial.rebalance.delay.ms=0; internal.listen=127.0.0.1:3; join=a:1,b:2; node.id=3; schema.registry.listen=0.0.0.0:8081
| Redpanda's settings taken: --node-id, --rpc-addr, --seeds, its defaults; no effect here: --smp; unknown, and ignored: --odd
| like Redpanda, this node doesn't read KAFKA_* variables: use WALRUS_* variables

## Redpanda's properties come from its flags, and then from its files
>>> def redpanda(line): return show(f"{redpanda_start.VARIABLE}={shlex.quote(line)}")
>>> redpanda("--set redpanda.rack=a --set retention_bytes=null --set developer_mode=true --set odd=1 --set node_id= --set enable_sasl=false")
| broker.rack=a; group.initial.rebalance.delay.ms=0; schema.registry.listen=0.0.0.0:8081
| Redpanda's settings taken: --set redpanda.rack, its defaults; no effect here: --set developer_mode, --set retention_bytes; unknown, and ignored: --set enable_sasl, --set node_id, --set odd
>>> redpanda('--set redpanda={"enable_authorization": true}')
| refused: --set redpanda (redpanda start) asks for authentication, TLS or ACLs, which aren't read from Redpanda's settings: remove it, and set them up with WALRUS_* variables. See docs/guides/security.md
>>> file("conf/node.yaml", "rack: b\nnode_id: 2,\nretention_bytes: null\nkafka_api:\n"); file("conf/.bootstrap.yaml", "log_segment_ms: 5\n")
>>> redpanda(f"--config {folder}/conf/node.yaml --set rack=a --kafka-addr :1")
| broker.rack=a; group.initial.rebalance.delay.ms=0; listener.security.protocol.map=PLAINTEXT:PLAINTEXT; listeners=PLAINTEXT://0.0.0.0:1; log.roll.ms=5; node.id=2; schema.registry.listen=0.0.0.0:8081
| Redpanda's settings taken: --kafka-addr, --set rack, its defaults, log_segment_ms, node_id
| of FOLDER/conf/node.yaml, only the properties that are named as taken have an effect
| of FOLDER/conf/.bootstrap.yaml, only the properties that are named as taken have an effect
>>> redpanda(f"--config {folder}/missing.yaml")
| refused: can't read Redpanda's file FOLDER/missing.yaml: No such file or directory

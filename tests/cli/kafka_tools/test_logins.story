# How Kafka's tools take a login from their flags.

## A backslash in a property stays a backslash
>>> start(listeners=f"SASL_PLAINTEXT://{address}", listen=None, first_user="ada", first_password="a\\tb"); file("password", "a\\tb")
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --sync --command-property sasl.username=ada --command-property 'sasl.password=a\tb'
< a
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --sync --command-property 'ssl.ca.location=C:\temp'
! walrusmq kafka-console-producer: can't read C:\temp (setting ssl.ca.location): No such file or directory
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-property sasl.usernam=ada
! walrusmq kafka-console-producer: can't read the properties: --command-property has an unknown property: did you mean sasl.username?
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-property 'sasl.username={{ API_KEY }}'
! walrusmq kafka-console-producer: can't read the properties: sasl.username in --command-property has a placeholder: put the value itself there (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-topics --list --user ada --password-file password
| t
$ kafka-topics --list --tls --tls-ca missing
! walrusmq kafka-topics: can't read missing (setting ssl.ca.location): No such file or directory
= exit 1

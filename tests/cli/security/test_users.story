# `walrusmq users`.

## Users are added, changed and deleted
>>> start(); mask(r"\b[0-9a-f]{32}\b"); file("secret", "oysters\n")
$ users list
! There are no users. Add one: `walrusmq users add NAME -b 127.0.0.1:19091`
$ users add ada
< oysters
| added ada
$ users add bob --generate --iterations 4097
| added bob: the password is xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx
$ users add cy --generate --json
| {"user": "cy", "changed": true, "password": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"}
$ users add ada --generate
! walrusmq users add: the user ada already exists: `walrusmq users password ada -b 127.0.0.1:19091` changes the password
= exit 1
$ users add ada --if-missing
| ada already exists
$ users add ada --if-missing --json
| {"user": "ada", "changed": false}
$ users add dee
! walrusmq users add: can't read standard input: it is empty: give the new password there, or add --new-password-file or --generate
= exit 1
$ users add dee --generate --new-password-file secret
! walrusmq users add: --generate and --new-password-file exclude each other (see `walrusmq users add --help`)
= exit 2
$ users add 'dee ' --generate
! walrusmq users add: 'dee ' has a control character, or begins or ends with a space (see `walrusmq users add --help`)
= exit 2
$ users add 'd	e' --generate
! walrusmq users add: 'd\te' has a control character, or begins or ends with a space (see `walrusmq users add --help`)
= exit 2
$ users add '*' --generate
! walrusmq users add: * means something else in ACLs: give the plain name, such as alice (see `walrusmq users add --help`)
= exit 2
$ users add User:dee --generate
! walrusmq users add: User:dee means something else in ACLs: give the plain name, such as alice (see `walrusmq users add --help`)
= exit 2
% users password ada --new-password-file secret --json
| {"user": "ada", "changed": true}
$ users password ada --new-password-file missing
! walrusmq users password: can't read the file in --new-password-file: No such file or directory
= exit 1
$ users password dee --generate
! walrusmq users password: there is no user dee: `walrusmq users list -b 127.0.0.1:19091` shows them
= exit 1
>>> patch.setattr("click.prompt", lambda question, **how: print(question, how) or "typed")
% users password cy
| New password of cy {'hide_input': True, 'confirmation_prompt': True, 'err': True}
| changed the password of cy
$ users list
| USER  CREDENTIALS
| ada   SCRAM-SHA-256, SCRAM-SHA-512
| bob   SCRAM-SHA-256, SCRAM-SHA-512
| cy    SCRAM-SHA-256, SCRAM-SHA-512
$ users list --json
| (indented) [{"user": "ada", "iterations": {"SCRAM-SHA-256": 4096, "SCRAM-SHA-512": 4096}}, {"user": "bob", "iterations": {"SCRAM-SHA-256": 4097, "SCRAM-SHA-512": 4097}}, {"user": "cy", "iterations": {"SCRAM-SHA-256": 4096, "SCRAM-SHA-512": 4096}}]
$ users delete dee -y
! walrusmq users delete: there is no user dee: `walrusmq users list -b 127.0.0.1:19091` shows them
= exit 1
$ users delete ada
! walrusmq users delete: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% users delete ada
< y
! Cluster: 127.0.0.1:19091
! Delete the user ada, and close its connections? [y/N]: y
| deleted ada
$ users delete bob -y --json
| {"user": "bob", "deleted": true, "removed_acls": 0}
$ users list -q
| cy

## A deleted user leaves no rights to the next one with its name
>>> start(authorizer="standard", super_users="User:ANONYMOUS"); file("secret", "oysters\n")
$ users add ada --new-password-file secret
| added ada
$ users add bob --new-password-file secret
| added bob
$ acls add --principal ada --principal bob --principal '*' -o read --topic a
| Added 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:*     allow       read       topic     a     literal  *
| User:ada   allow       read       topic     a     literal  *
| User:bob   allow       read       topic     a     literal  *
$ acls add --principal ada --deny -o read --topic b
| Added 1 rule:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:ada   deny        read       topic     b     literal  *
% users delete ada
< y
! Cluster: 127.0.0.1:19091
! Delete the user ada with 1 ACL, and close its connections? [y/N]: y
| deleted ada with 1 ACL
$ users delete bob --keep-acls --yes
| deleted bob
$ acls list
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:*     allow       read       topic     a     literal  *
| User:ada   deny        read       topic     b     literal  *
| User:bob   allow       read       topic     a     literal  *

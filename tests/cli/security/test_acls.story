# `walrusmq acls`.

## Rules are added, listed and removed
>>> start(authorizer="standard", super_users="User:ANONYMOUS")
$ acls list
! There are no such rules. Add some: `walrusmq acls add --help`
$ acls list --json
| []
$ acls add --principal shop --producer --topic a --topic b --topic a --transactional-id till --host 10.0.0.0/8
| Added 8 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME  PATTERN  HOST
| User:shop  allow       write      topic             a     literal  10.0.0.0/8
| User:shop  allow       create     topic             a     literal  10.0.0.0/8
| User:shop  allow       describe   topic             a     literal  10.0.0.0/8
| User:shop  allow       write      topic             b     literal  10.0.0.0/8
| User:shop  allow       create     topic             b     literal  10.0.0.0/8
| User:shop  allow       describe   topic             b     literal  10.0.0.0/8
| User:shop  allow       write      transactional-id  till  literal  10.0.0.0/8
| User:shop  allow       describe   transactional-id  till  literal  10.0.0.0/8
$ acls add --principal User:bill --consumer --topic a --group g --group h --prefixed
| Added 4 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN   HOST
| User:bill  allow       read       topic     a     prefixed  *
| User:bill  allow       describe   topic     a     prefixed  *
| User:bill  allow       read       group     g     prefixed  *
| User:bill  allow       read       group     h     prefixed  *
$ acls add --principal '*' --deny -o 'delete, alter' --topic a --cluster --prefixed --json
| (indented) [{"principal": "User:*", "permission": "deny", "operation": "delete", "resource": "topic", "name": "a", "pattern": "prefixed", "host": "*"}, {"principal": "User:*", "permission": "deny", "operation": "alter", "resource": "topic", "name": "a", "pattern": "prefixed", "host": "*"}, {"principal": "User:*", "permission": "deny", "operation": "delete", "resource": "cluster", "name": "kafka-cluster", "pattern": "literal", "host": "*"}, {"principal": "User:*", "permission": "deny", "operation": "alter", "resource": "cluster", "name": "kafka-cluster", "pattern": "literal", "host": "*"}]
$ acls add --principal zed -o all --topic dir/file.proto --topic '*'
| Added 2 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME            PATTERN  HOST
| User:zed   allow       all        topic     *               literal  *
| User:zed   allow       all        topic     dir/file.proto  literal  *
$ acls list --principal bill
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME           PATTERN   HOST
| User:*     deny        delete     topic     a              prefixed  *
| User:*     deny        alter      topic     a              prefixed  *
| User:*     deny        delete     cluster   kafka-cluster  literal   *
| User:*     deny        alter      cluster   kafka-cluster  literal   *
| User:bill  allow       read       topic     a              prefixed  *
| User:bill  allow       describe   topic     a              prefixed  *
| User:bill  allow       read       group     g              prefixed  *
| User:bill  allow       read       group     h              prefixed  *
$ acls list --topic ab --group g --topic a
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN   HOST
| User:*     deny        delete     topic     a     prefixed  *
| User:*     deny        alter      topic     a     prefixed  *
| User:bill  allow       read       topic     a     prefixed  *
| User:bill  allow       describe   topic     a     prefixed  *
| User:bill  allow       read       group     g     prefixed  *
| User:shop  allow       write      topic     a     literal   10.0.0.0/8
| User:shop  allow       create     topic     a     literal   10.0.0.0/8
| User:shop  allow       describe   topic     a     literal   10.0.0.0/8
| User:zed   allow       all        topic     *     literal   *
$ acls list --cluster --principal nobody
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME           PATTERN  HOST
| User:*     deny        delete     cluster   kafka-cluster  literal  *
| User:*     deny        alter      cluster   kafka-cluster  literal  *
$ acls remove --principal shop --producer --topic b --host 10.0.0.0/8
| Removed 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:shop  allow       write      topic     b     literal  10.0.0.0/8
| User:shop  allow       create     topic     b     literal  10.0.0.0/8
| User:shop  allow       describe   topic     b     literal  10.0.0.0/8
$ acls remove --principal shop --producer --topic a
! walrusmq acls remove: there is no such rule: see `walrusmq acls list -b 127.0.0.1:19091`
= exit 1
$ acls remove --principal bill --consumer --topic a --group h --prefixed --json --yes
| (indented) [{"principal": "User:bill", "permission": "allow", "operation": "read", "resource": "topic", "name": "a", "pattern": "prefixed", "host": "*"}, {"principal": "User:bill", "permission": "allow", "operation": "describe", "resource": "topic", "name": "a", "pattern": "prefixed", "host": "*"}, {"principal": "User:bill", "permission": "allow", "operation": "read", "resource": "group", "name": "h", "pattern": "prefixed", "host": "*"}]
$ acls remove --principal zed -o all --topic '*'
| Removed 1 rule:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:zed   allow       all        topic     *     literal  *
$ acls remove --principal shop
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME  PATTERN  HOST
| User:shop  allow       write      topic             a     literal  10.0.0.0/8
| User:shop  allow       create     topic             a     literal  10.0.0.0/8
| User:shop  allow       describe   topic             a     literal  10.0.0.0/8
| User:shop  allow       write      transactional-id  till  literal  10.0.0.0/8
| User:shop  allow       describe   transactional-id  till  literal  10.0.0.0/8
! walrusmq acls remove: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
$ acls remove --principal shop --json
! walrusmq acls remove: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
$ acls remove --principal shop --deny -y
! walrusmq acls remove: there is no such rule: see `walrusmq acls list -b 127.0.0.1:19091`
= exit 1
$ acls remove --principal shop --host 10.0.0.1 -y
! walrusmq acls remove: there is no such rule: see `walrusmq acls list -b 127.0.0.1:19091`
= exit 1
$ acls remove --principal shop --prefixed -y
! walrusmq acls remove: there is no such rule: see `walrusmq acls list -b 127.0.0.1:19091`
= exit 1
% acls remove --cluster --topic a --prefixed --deny
< y
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME           PATTERN   HOST
| User:*     deny        delete     topic     a              prefixed  *   |
| User:*     deny        alter      topic     a              prefixed  *   |
| User:*     deny        delete     cluster   kafka-cluster  literal   *   |
| User:*     deny        alter      cluster   kafka-cluster  literal   *   |
! Cluster: 127.0.0.1:19091
! Remove 4 rules? [y/N]: y
| Removed 4 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME           PATTERN   HOST
| User:*     deny        delete     topic     a              prefixed  *   |
| User:*     deny        alter      topic     a              prefixed  *   |
| User:*     deny        delete     cluster   kafka-cluster  literal   *   |
| User:*     deny        alter      cluster   kafka-cluster  literal   *   |
$ acls remove --topic a -y
| Removed 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:shop  allow       write      topic     a     literal  10.0.0.0/8
| User:shop  allow       create     topic     a     literal  10.0.0.0/8
| User:shop  allow       describe   topic     a     literal  10.0.0.0/8
$ acls remove --principal bill -y
| Removed 1 rule:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN   HOST
| User:bill  allow       read       group     g     prefixed  *
$ acls list
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME            PATTERN  HOST
| User:shop  allow       write      transactional-id  till            literal  10.0.0.0/8
| User:shop  allow       describe   transactional-id  till            literal  10.0.0.0/8
| User:zed   allow       all        topic             dir/file.proto  literal  *
>>> refuse("DescribeAcls", "CLUSTER_AUTHORIZATION_FAILED")
$ acls list
! walrusmq acls list: listing ACLs: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> refuse("DescribeAcls", "SECURITY_DISABLED")
$ acls list
! walrusmq acls list: this broker has no authorizer: start it with --authorizer standard and --super-users
= exit 1

## A rule that is incomplete or would never apply is refused
$ acls add --topic a -o read
! walrusmq acls add: a rule needs --principal, and one of --topic, --group, --transactional-id and --cluster (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a -o read
! walrusmq acls add: a rule needs --principal, and one of --topic, --group, --transactional-id and --cluster (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal ' ' --topic a -o read
! walrusmq acls add: invalid value for '--principal': it can't be empty (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a --topic '' -o read
! walrusmq acls add: invalid value for '--topic': it can't be empty (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a -o fly
! walrusmq acls add: invalid value for '-o' / '--operation': there is no operation 'fly': use all, read, write, create, delete, alter, describe, cluster_action, describe_configs, alter_configs, idempotent_write, create_tokens, describe_tokens, two_phase_commit (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a
! walrusmq acls add: say what the rule is about: --operation, --producer or --consumer (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group '*' --prefixed -o read
! walrusmq acls add: '*' already stands for all names: leave out --prefixed (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a --deny --producer
! walrusmq acls add: --deny takes --operation: --producer and --consumer only allow (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a --group g --deny --consumer
! walrusmq acls add: --deny takes --operation: --producer and --consumer only allow (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group g --producer
! walrusmq acls add: --producer needs --topic, and --consumer needs --topic and --group (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group g --consumer
! walrusmq acls add: --producer needs --topic, and --consumer needs --topic and --group (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a --consumer
! walrusmq acls add: --producer needs --topic, and --consumer needs --topic and --group (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic a --group g --producer
! walrusmq acls add: nothing here is about --group: add --operation, or leave it out (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal user:a --topic a -o read
! walrusmq acls add: this rule would never apply: each principal begins with User:, as in User:a (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal Group:a --topic a -o read
! walrusmq acls add: this rule would never apply: each principal begins with User:, as in User:Group:a (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal User: --topic a -o read
! walrusmq acls add: this rule would never apply: '' is empty, has a control character, or begins or ends with a space (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group 'g ' -o read
! walrusmq acls add: this rule would never apply: 'g ' is empty, has a control character, or begins or ends with a space (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group 'g	h' -o read
! walrusmq acls add: this rule would never apply: 'g\th' is empty, has a control character, or begins or ends with a space (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group 'g*' -o read
! walrusmq acls add: this rule would never apply: only a whole name can be '*'. For all names with one beginning, give that and --prefixed (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --topic 'a b' -o read
! walrusmq acls add: this rule would never apply: a topic's name has 1 to 249 letters, digits, dots, underscores or hyphens (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --group 'a b' --host example -o read
! walrusmq acls add: this rule would never apply: --host must be an IP address, or a range such as 10.0.0.0/8 (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --transactional-id t -o delete
! walrusmq acls add: this rule would never apply: the operations for --transactional-id are write, describe, two-phase-commit and all (see `walrusmq acls add --help`)
= exit 2
$ acls add --principal a --cluster -o read
! walrusmq acls add: this rule would never apply: the operations for --cluster are create, alter, describe, cluster-action, describe-configs, alter-configs, idempotent-write, delete and all (see `walrusmq acls add --help`)
= exit 2
$ acls remove -y
! walrusmq acls remove: name a --principal, or a --topic, --group, --transactional-id or --cluster (see `walrusmq acls remove --help`)
= exit 2

## Removing one client is refused if the user's other clients share a rule with it
>>> start(authorizer="standard", super_users="User:ANONYMOUS")
$ acls add --principal bill --consumer --topic orders --group invoices --group reports
| Added 4 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME      PATTERN  HOST
| User:bill  allow       read       topic     orders    literal  *
| User:bill  allow       describe   topic     orders    literal  *
| User:bill  allow       read       group     invoices  literal  *
| User:bill  allow       read       group     reports   literal  *
$ acls remove --principal bill --consumer --topic orders --group reports
! walrusmq acls remove: User:bill also has the group invoices, whose clients may need the topic orders. To remove only the group that you have named, use -o read with --group alone. To remove both, add --yes
= exit 1
$ acls remove --principal bill -o read --group reports
| Removed 1 rule:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME     PATTERN  HOST
| User:bill  allow       read       group     reports  literal  *
$ acls add --principal bill --consumer --topic refunds --group invoices
| Added 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME      PATTERN  HOST
| User:bill  allow       read       topic     refunds   literal  *
| User:bill  allow       describe   topic     refunds   literal  *
| User:bill  allow       read       group     invoices  literal  *
$ acls remove --principal bill --consumer --topic refunds --group invoices
! walrusmq acls remove: User:bill also has the topic orders, whose clients may need the group invoices. To remove only the topic that you have named, use -o read,describe with --topic alone. To remove both, add --yes
= exit 1
$ acls remove --principal bill -o read,describe --topic refunds
| Removed 2 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME     PATTERN  HOST
| User:bill  allow       read       topic     refunds  literal  *
| User:bill  allow       describe   topic     refunds  literal  *
$ acls remove --principal bill --consumer --topic orders --group invoices
| Removed 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME      PATTERN  HOST
| User:bill  allow       read       topic     orders    literal  *
| User:bill  allow       describe   topic     orders    literal  *
| User:bill  allow       read       group     invoices  literal  *
$ acls add --principal shop --producer --topic orders --transactional-id till-1 --transactional-id till-2
| Added 7 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME    PATTERN  HOST
| User:shop  allow       write      topic             orders  literal  *
| User:shop  allow       create     topic             orders  literal  *
| User:shop  allow       describe   topic             orders  literal  *
| User:shop  allow       write      transactional-id  till-1  literal  *
| User:shop  allow       describe   transactional-id  till-1  literal  *
| User:shop  allow       write      transactional-id  till-2  literal  *
| User:shop  allow       describe   transactional-id  till-2  literal  *
$ acls remove --principal shop --producer --topic orders --transactional-id till-2
! walrusmq acls remove: User:shop also has the transactional-id till-1, whose clients may need the topic orders. To remove only the transactional-id that you have named, use -o write,describe with --transactional-id alone. To remove both, add --yes
= exit 1
$ acls remove --principal shop -o write,describe --transactional-id till-2
| Removed 2 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME    PATTERN  HOST
| User:shop  allow       write      transactional-id  till-2  literal  *
| User:shop  allow       describe   transactional-id  till-2  literal  *
$ acls remove --principal shop --producer --topic orders --transactional-id till-1
| Removed 5 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE          NAME    PATTERN  HOST
| User:shop  allow       write      topic             orders  literal  *
| User:shop  allow       create     topic             orders  literal  *
| User:shop  allow       describe   topic             orders  literal  *
| User:shop  allow       write      transactional-id  till-1  literal  *
| User:shop  allow       describe   transactional-id  till-1  literal  *
$ acls list
! There are no such rules. Add some: `walrusmq acls add --help`

## Each of several principals counts, and a name without a rule stops a removal
>>> start(authorizer="standard", super_users="User:ANONYMOUS")
$ acls add --principal ada --principal User:bob --principal cy -o read --topic a
| Added 3 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:ada   allow       read       topic     a     literal  *
| User:bob   allow       read       topic     a     literal  *
| User:cy    allow       read       topic     a     literal  *
$ acls list --principal ada --principal bob
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:ada   allow       read       topic     a     literal  *
| User:bob   allow       read       topic     a     literal  *
$ acls remove --principal ada --principal bbo -o read --topic a --topic b
! walrusmq acls remove: there is no such rule for User:bbo, b: leave that out, or add --yes to remove the rest
= exit 1
$ acls remove --principal ada --principal bob -o read --topic a
| Removed 2 rules:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:ada   allow       read       topic     a     literal  *
| User:bob   allow       read       topic     a     literal  *
$ acls remove --principal bbo --principal cy --yes
| Removed 1 rule:
| PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  PATTERN  HOST
| User:cy    allow       read       topic     a     literal  *

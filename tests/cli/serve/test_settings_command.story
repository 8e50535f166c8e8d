# How `serve` and `config` take their settings.
>>> from walrusmq.cli.serve import config, settings_command
>>> from walrusmq.broker.settings import SETTINGS
>>> patch.setattr(settings_command.system, "raise_file_limit", lambda: None)
>>> patch.setattr(config, "SETTINGS", {name: SETTINGS[name] for name in ("fsync", "log.retention.ms", "schema.registry", "join")})

## Given settings come first, each with its origin
>>> file("node.toml", 'log.retention.ms = "1d"'); file("server", "log.retention.hours=2"); setenv("WALRUS_FSYNC", "never")
$ config
| fsync             never      environment WALRUS_FSYNC
| log.retention.ms  604800000  default
| schema.registry   false      default
| join              (unset)    default
! A running cluster may use other values: `walrusmq node get` shows them.
$ config --schema-registry node.toml
| fsync             never     environment WALRUS_FSYNC
| log.retention.ms  86400000  file node.toml
| schema.registry   true      flag --schema-registry
| join              (unset)   default
! A running cluster may use other values: `walrusmq node get` shows them.
$ config --log-retention-hours=1 --num-io-threads 3 --schema-registry
| fsync             never    environment WALRUS_FSYNC
| log.retention.ms  3600000  flag --log-retention-hours
| schema.registry   true     flag --schema-registry
| num.io.threads    3        flag --num-io-threads; no effect here
| join              (unset)  default
! A running cluster may use other values: `walrusmq node get` shows them.
$ config --schema-registry false server
| fsync             never    environment WALRUS_FSYNC
| log.retention.ms  7200000  file server
| schema.registry   false    flag --schema-registry
| join              (unset)  default
! A running cluster may use other values: `walrusmq node get` shows them.
$ config --schema-registry --config node.toml --fsync batch
| fsync             batch     flag --fsync
| log.retention.ms  86400000  file node.toml
| schema.registry   true      flag --schema-registry
| join              (unset)   default
! A running cluster may use other values: `walrusmq node get` shows them.
>>> patch.setattr(config, "SETTINGS", {"fsync": SETTINGS["fsync"]})
$ config --json
| (indented) {"fsync": {"value": "never", "source": "environment", "origin": "environment WALRUS_FSYNC", "default": "batch", "allowed": "batch, interval or never", "meaning": "When data is synced to disk. batch: before each acknowledgement. interval: every fsync.interval.ms. never: when the operating system decides.", "kafka": false, "flag": "--fsync", "variable": "WALRUS_FSYNC"}}

## Words that are neither a setting nor one file are refused
>>> file("node.toml", "")
$ config nothing
! walrusmq config: got unexpected extra argument (nothing) (see `walrusmq config --help`)
= exit 2
$ config node.toml node.toml
! walrusmq config: got unexpected extra argument (node.toml node.toml) (see `walrusmq config --help`)
= exit 2
$ config --config node.toml node.toml
! walrusmq config: got unexpected extra argument (node.toml) (see `walrusmq config --help`)
= exit 2
$ config missing.properties
! walrusmq config: can't read the settings file missing.properties: No such file or directory
= exit 1
$ config --log-retension-ms 1
! walrusmq config: there is no setting 'log.retension.ms' (flag --log-retension-ms): did you mean --log-retention-ms?
= exit 2
$ config --listener-name-a-ssl-client-auth=required --listener-name-a-nothing 1
! walrusmq config: there is no setting 'listener.name.a.nothing' (flag --listener-name-a-nothing): `walrusmq config` lists all settings (see `walrusmq config --help`)
= exit 2
$ config --fsync sometimes
! walrusmq config: fsync is 'sometimes' (flag --fsync), but must be batch, interval or never
= exit 1

## The help has a placeholder for each kind of value
>>> names = "num.partitions log.segment.bytes log.retention.ms fsync schema.registry join listeners listen cluster.secret data.dir ssl.key.location broker.rack"
>>> [f"{name}: {settings_command._choose_placeholder(SETTINGS[name])}" for name in names.split()]
| num.partitions: N
| log.segment.bytes: SIZE
| log.retention.ms: DURATION
| fsync: batch|interval|never
| schema.registry: true|false
| join: HOST:PORT,...
| listeners: NAME://HOST:PORT,...
| listen: HOST:PORT
| cluster.secret: SECRET
| data.dir: FOLDER
| ssl.key.location: FILE
| broker.rack: TEXT

## The short help has a setting's first sentence, and the long one all of it
>>> declared = [SETTINGS[name] for name in ("fsync", "join", "num.partitions", "broker.rack", "super.users")]
>>> patch.setattr(settings_command, "SECTIONS", {"Some": declared})
>>> command = settings_command.settings_command("try")(lambda settings: None)
>>> use(lambda words: command.main(words, "try", standalone_mode=False))
$ --help
| Usage: try [OPTIONS]
|
| Options:
|   --fsync batch|interval|never  When data is synced to disk. Default: batch.
|   --join HOST:PORT,...          The internal.listen addresses of nodes in the
|                                 cluster to join.
|   --num-partitions N            The default number of partitions for new
|                                 topics. Default: 1.
|   --config FILE                 A TOML file, or Kafka's server.properties.
|   --help-all                    Show all options, also those for logins and
|                                 TLS.
|   --help                        Show this message and exit.
$ --help-all
| Usage: try [OPTIONS]
|
| Some:
|   --fsync batch|interval|never  When data is synced to disk. batch: before
|                                 each acknowledgement. interval: every
|                                 fsync.interval.ms. never: when the operating
|                                 system decides. Default: batch.
|   --join HOST:PORT,...          The internal.listen addresses of nodes in the
|                                 cluster to join. Unset: a new data folder
|                                 starts a new cluster.
|   --num-partitions N            The default number of partitions for new
|                                 topics. Default: 1.
|   --broker-rack TEXT            The rack or zone of this node. Replicas and
|                                 voters are spread over the racks.
|   --super-users TEXT            The principals that may do everything,
|                                 whatever the ACLs say: User:admin;User:CN=ops.
|
| Settings:
|   --config FILE  A TOML file, or Kafka's server.properties.
|
| Options:
|   --help-all  Show all options, also those for logins and TLS.
|   --help      Show this message and exit.
|
| Each setting x.y.z is the flag --x-y-z, the variable WALRUS_X_Y_Z or the key
| x.y.z in a TOML file (named by --config or WALRUS_CONFIG). Flags override the
| environment, which overrides the file. Sizes and durations may have units:
| 1GB, 512MiB, 10s, 7d.
$ --num-io-threads 1 --help
| Usage: try [OPTIONS]
|
| Options:
|   --fsync batch|interval|never  When data is synced to disk. Default: batch.
|   --join HOST:PORT,...          The internal.listen addresses of nodes in the
|                                 cluster to join.
|   --num-partitions N            The default number of partitions for new
|                                 topics. Default: 1.
|   --config FILE                 A TOML file, or Kafka's server.properties.
|   --help-all                    Show all options, also those for logins and
|                                 TLS.
|   --help                        Show this message and exit.

//! The tools for topics, their settings and their offsets.

use super::shared::{ANY_CONNECTION, CONNECTION, JSON, OWN_CONNECTION};
use crate::help::{Program, opt};

pub const TOPICS: Program = Program::new("vltava topics",
    "Manages topics and shows the state of their partitions.")
    .joptsimple()
    .examples(&[
        ("A topic that keeps its records for a day",
            "vltava topics --bootstrap-server localhost:9092 --create --topic orders --partitions 6 --config \
             retention.ms=86400000"),
        ("Leaders and replicas of one topic",
            "vltava topics --bootstrap-server localhost:9092 --describe --topic orders"),
        ("Partitions with a replica that has fallen behind",
            "vltava topics --bootstrap-server localhost:9092 --describe --under-replicated-partitions"),
    ])
    .options(&[
        CONNECTION,
        ("Actions", &[
            opt("--list", "Print the names of topics.").one_of("action"),
            opt("--describe",
                "Print each topic's own settings, and the leader and replicas of each partition.").one_of("action"),
            opt("--create", "Make the topic that --topic names.").one_of("action"),
            opt("--alter",
                "Add partitions until there are --partitions. Keys then map to other partitions than before.").one_of("action"),
            opt("--delete", "Remove the matching topics with all their records. Nothing asks first.").one_of("action"),
            JSON,
        ]),
        ("Choosing topics", &[
            opt("--topic NAME",
                "A plain name for --create. Otherwise a regular expression that must match the whole name, or \
                 several with commas between them. For --alter and --delete, the dot in a plain name is only a dot."),
            opt("--topic-id ID", "With --describe: find the topic by its id. It wins over --topic."),
            opt("--exclude-internal", "With --list and --describe: hide topics such as __consumer_offsets."),
            opt("--if-exists", "With --alter, --delete and --describe: succeed although no topic matches."),
            opt("--if-not-exists", "With --create: succeed although the name is taken."),
        ]),
        ("Creating and enlarging", &[
            opt("--partitions N",
                "How many partitions the topic has afterwards. (default for --create: num.partitions)"),
            opt("--replication-factor N",
                "How many brokers hold each partition of a new topic. (default: default.replication.factor)"),
            opt("--replica-assignment LIST",
                "Place replicas yourself: 1:2,2:3 puts partition 0 on brokers 1 and 2, and partition 1 on 2 and 3. \
                 With --alter, list the existing partitions too."),
            opt("--config K=V",
                "A setting of the new topic, such as retention.ms=7d. May be repeated. 'vltava config docs' explains each, and 'vltava \
                 configs' changes them later."),
            opt("--delete-config KEY", "Refused with every action: use 'vltava configs'."),
        ]),
        ("Narrowing --describe", &[
            opt("--unavailable-partitions", "Partitions without a running leader."),
            opt("--under-min-isr-partitions",
                "Partitions with fewer replicas in sync than min.insync.replicas. They refuse acks=all."),
            opt("--at-min-isr-partitions", "Partitions that cannot spare one more replica."),
            opt("--under-replicated-partitions", "Partitions with any replica out of sync."),
            opt("--topics-with-overrides", "Topics with settings of their own, without their partitions."),
            opt("--partition-size-limit-per-response N", "Ask for partitions in pages of N. All pages are printed."),
        ]),
    ]);

pub const CONFIGS: Program = Program::new("vltava configs",
    "Shows and changes settings, quotas and SCRAM passwords while the cluster runs.")
    .joptsimple()
    .examples(&[
        ("Keep a topic's records for a week",
            "vltava configs --bootstrap-server localhost:9092 --alter --topic orders --add-config \
             retention.ms=604800000"),
        ("Every setting of broker 1, with its source",
            "vltava configs --bootstrap-server localhost:9092 --describe --broker 1 --all"),
        ("Limit a user to 1 MB a second",
            "vltava configs --bootstrap-server localhost:9092 --alter --user alice --add-config \
             producer_byte_rate=1000000"),
    ])
    .options(&[
        ANY_CONNECTION,
        ("Actions", &[
            opt("--describe",
                "Print the values that were set on an entity, or on each entity of a type.").one_of("action"),
            opt("--alter", "Set or remove single values. The others stay.").one_of("action"),
            opt("--all", "With --describe: print inherited values and defaults too."),
            JSON,
        ]),
        ("Changes", &[
            opt("--add-config K=V,K=V",
                "Values to set. A value with commas goes in brackets: cleanup.policy=[compact,delete]."),
            opt("--add-config-file FILE", "Take the values to set from a properties file instead."),
            opt("--delete-config KEYS", "Keys that go back to their inherited values, separated by commas."),
        ]),
        ("Choosing the entity", &[
            opt("--topic NAME", "A topic."),
            opt("--group NAME", "A consumer, share or streams group."),
            opt("--broker ID", "One node."),
            opt("--broker-defaults", "All brokers that have no value of their own."),
            opt("--broker-logger ID", "The log levels of one node."),
            opt("--client-metrics NAME", "A subscription to the metrics of clients."),
            opt("--user NAME", "A user's quotas and passwords. May be combined with a client."),
            opt("--user-defaults", "The quotas of users that have none of their own."),
            opt("--client ID", "The quotas of a client.id."),
            opt("--client-defaults", "The quotas of clients that have none of their own."),
            opt("--ip ADDRESS", "The connection quota of an address."),
            opt("--ip-defaults", "The connection quota of all other addresses."),
        ]),
        ("The same in two parts", &[
            opt("--entity-type TYPE",
                "One of topics, groups, brokers, broker-loggers, client-metrics, users, clients and ips."),
            opt("--entity-name NAME", "The entity of that type. Names pair with types in the order of the line."),
            opt("--entity-default", "In place of a name: the defaults of that type."),
        ]),
    ])
    .notes("'vltava config docs' explains the settings. Users and clients take the quotas producer_byte_rate, \
            consumer_byte_rate, request_percentage and controller_mutation_rate; addresses take \
            connection_creation_rate. A user's password is set as SCRAM-SHA-256=[password=SECRET], or with \
            SCRAM-SHA-512.");

pub const GET_OFFSETS: Program = Program::new("vltava get-offsets",
    "Prints TOPIC:PARTITION:OFFSET for the end of each partition, its start, or a time.")
    .joptsimple()
    .examples(&[
        ("Where the next records will go", "vltava get-offsets --bootstrap-server localhost:9092 --topic orders"),
        ("The oldest offsets of partitions 0 to 2",
            "vltava get-offsets --bootstrap-server localhost:9092 --topic-partitions orders:0-3 --time earliest"),
    ])
    .options(&[
        CONNECTION,
        ("Choosing partitions", &[
            opt("--topic REGEX", "Topics whose whole name matches. (default: all)"),
            opt("--partitions LIST", "Their partitions, such as 0,2. (default: all)"),
            opt("--topic-partitions LIST",
                "Both at once, separated by commas: REGEX, REGEX:3, REGEX:3-, REGEX:-5 or REGEX:3-5. A range ends \
                 before its second number."),
            opt("--exclude-internal-topics", "Hide topics such as __consumer_offsets."),
        ]),
        ("Choosing the offset", &[
            opt("--time WHEN",
                "Milliseconds since 1970, for the first record from then on. Or a name: latest (-1), earliest (-2), \
                 max-timestamp (-3), and for tiered topics earliest-local (-4), latest-tiered (-5), \
                 earliest-pending-upload (-6). (default: latest)"),
        ]),
    ]);

pub const DELETE_RECORDS: Program = Program::new("vltava delete-records",
    "Moves the start of partitions forward, which deletes the records before it.")
    .joptsimple()
    .examples(&[
        ("Delete up to the offsets of a file",
            "vltava delete-records --bootstrap-server localhost:9092 --offset-json-file offsets.json"),
        ("The same with a login",
            "vltava delete-records --bootstrap-server localhost:9092 --command-config admin.properties \
             --offset-json-file offsets.json"),
    ])
    .options(&[
        CONNECTION,
        ("Records", &[
            opt("--offset-json-file FILE",
                "The first offset that each partition keeps, or -1 to empty it: \
                 {\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"offset\":500}]}").required(),
        ]),
    ]);

pub const UNDO: Program = Program::new("vltava undo",
    "Lists the destructive acts of the last hours, and takes them back.")
    .examples(&[
        ("List deleted topics, records, offsets and ACLs", "vltava undo -b localhost:9092"),
        ("Bring a deleted topic back", "vltava undo -b localhost:9092 orders --execute"),
        ("Bring many back", "vltava undo -b localhost:9092 --deleted-topics 'shop-.*' --execute"),
        ("Erase for good what was deleted", "vltava undo -b localhost:9092 --purge --topic people --execute"),
    ])
    .arguments("[ACT ...]", &[
        ("ACT", "An id from the list, or the topic or group that only one act has hit."),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Listing", &[
            opt("--list", "List the acts, as without any argument."),
            opt("--json", "Print the list as JSON, for programs."),
        ]),
        ("Undoing", &[
            opt("--as NAME", "Bring the records back in a topic of this name."),
            opt("--namesake-as NAME",
                "If the topic was created again, move the records of that one here, not to TOPIC-interim."),
            opt("--deleted-topics PATTERN", "Bring back each deleted topic whose whole name matches."),
            opt("--force", "Go on although the plan has warnings."),
            opt("--execute", "Carry the plan out. Without this, it is only printed."),
        ]),
        ("Erasing", &[
            opt("--purge", "Have all brokers erase what was deleted from a topic, and prove it."),
            opt("--topic NAME", "The topic for --purge, whether it exists or not."),
        ]),
    ])
    .notes("Brokers keep what is deleted for undo.window.ms, which is 0 unless it is set. The command needs Alter \
            on the cluster.\n\
            Exit codes: 0 done, or the plan is printed, 1 refused or not proved, 2 the command line is invalid, \
            3 no broker answers.");

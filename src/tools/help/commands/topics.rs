//! The tools for topics, their settings and their offsets.

use super::shared::{ANY_CONNECTION, CONNECTION, JSON, OWN_CONNECTION};
use crate::help::{Program, opt};

pub const KEYS: Program = Program::new("vltava keys",
    "Names the keys with the most records and the most bytes in a topic or a partition.")
    .examples(&[
        ("Why a partition is large", "vltava keys -b localhost:9092 orders --partition 3"),
        ("Which keys are busy now", "vltava keys -b localhost:9092 orders --last 100000"),
    ])
    .arguments("TOPIC", &[("TOPIC", "The topic to read.")])
    .options(&[
        OWN_CONNECTION,
        ("Records", &[
            opt("--partition NUMBER", "Read only this partition."),
            opt("--last N", "Read a sample: only the newest N offsets of each partition."),
        ]),
        ("Report", &[
            opt("--top N", "How many keys each list has, at most 100. (default: 10)"),
            opt("--json", "Print the report as JSON, for programs."),
        ]),
    ])
    .notes("The first line says whether the answer is exact, a sample or an estimate. It is an \
            estimate beyond a million keys, and if records are masked for you. After Ctrl+C, the \
            command reports on what it has read.\n\
            Binary keys are shown in hexadecimal. Keys with a schema are decoded if the profile or \
            the file of --command-config names a registry. PARTITION and LAST-OFFSET lead to the \
            key's record that was read last.\n\
            Exit codes: 0 if the chosen records were read, 1 if a request is refused, 2 if the \
            command line is invalid, 3 if the cluster does not answer.");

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
            opt("--create", "Create the topic that --topic names.").one_of("action"),
            opt("--alter",
                "Raise the number of partitions to --partitions. Keys then map to other partitions \
                 than before.").one_of("action"),
            opt("--delete",
                "Delete the matching topics with all their records, without asking for \
                 confirmation.").one_of("action"),
            JSON,
        ]),
        ("Choosing topics", &[
            opt("--topic NAME",
                "The name of the topic. For every action but --create, this is a regular \
                 expression that must match the whole name, or several separated by commas. For \
                 --alter and --delete, a dot in a plain name matches only a dot."),
            opt("--topic-id ID",
                "With --describe: find the topic by its id. This option overrides --topic."),
            opt("--exclude-internal", "With --list and --describe: hide topics such as __consumer_offsets."),
            opt("--if-exists",
                "With --alter, --delete and --describe: succeed even if no topic matches."),
            opt("--if-not-exists", "With --create: succeed even if the topic already exists."),
        ]),
        ("Creating and enlarging", &[
            opt("--partitions N",
                "The total number of partitions. (default for --create: num.partitions)"),
            opt("--replication-factor N",
                "How many brokers hold each partition of a new topic. (default: default.replication.factor)"),
            opt("--replica-assignment LIST",
                "Place replicas yourself: 1:2,2:3 puts partition 0 on brokers 1 and 2, and partition 1 on 2 and 3. \
                 With --alter, list the existing partitions too."),
            opt("--config K=V",
                "A setting of the new topic, such as retention.ms=7d. May be repeated. 'vltava \
                 config docs' explains the settings, and 'vltava configs' changes them later."),
            opt("--delete-config KEY",
                "Not supported with any action. Use 'vltava configs' instead."),
        ]),
        ("Narrowing --describe", &[
            opt("--unavailable-partitions", "Show only partitions without a running leader."),
            opt("--under-min-isr-partitions",
                "Show only partitions with too few in-sync replicas for writes with acks=all. These \
                 need min.insync.replicas, or the replication factor if that is lower."),
            opt("--at-min-isr-partitions",
                "Show only partitions with just enough in-sync replicas for writes with acks=all."),
            opt("--under-replicated-partitions",
                "Show only partitions that have a replica out of sync."),
            opt("--topics-with-overrides",
                "Show only topics that override a default setting, and omit their partitions."),
            opt("--partition-size-limit-per-response N",
                "Request at most N partitions in each response. All partitions are still printed."),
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
            opt("--alter",
                "Set or remove the given settings. Other settings stay \
                 unchanged.").one_of("action"),
            opt("--all", "With --describe: print inherited values and defaults too."),
            JSON,
        ]),
        ("Changes", &[
            opt("--add-config K=V,K=V",
                "The settings to change. A value with commas goes in brackets: \
                 cleanup.policy=[compact,delete]."),
            opt("--add-config-file FILE", "Take the values to set from a properties file instead."),
            opt("--delete-config KEYS",
                "The settings to remove, separated by commas. They return to their inherited \
                 values."),
        ]),
        ("Choosing the entity", &[
            opt("--topic NAME", "The settings of a topic."),
            opt("--group NAME",
                "The settings of a consumer group, a share group or a streams group."),
            opt("--broker ID", "The settings of one node."),
            opt("--broker-defaults",
                "The cluster-wide defaults, for brokers that have no value of their own."),
            opt("--broker-logger ID", "The log levels of one node."),
            opt("--client-metrics NAME", "A subscription to the metrics of clients."),
            opt("--user NAME", "A user's quotas and passwords. May be combined with --client."),
            opt("--user-defaults", "The quotas of users that have none of their own."),
            opt("--client ID", "The quotas of a client.id."),
            opt("--client-defaults", "The quotas of clients that have none of their own."),
            opt("--ip ADDRESS", "The connection quota of an address."),
            opt("--ip-defaults", "The connection quota of all other addresses."),
        ]),
        ("Choosing the entity by type and name", &[
            opt("--entity-type TYPE",
                "The type of the entity: topics, groups, brokers, broker-loggers, client-metrics, \
                 users, clients or ips."),
            opt("--entity-name NAME",
                "The name of the entity. With several types, the first name belongs to the first \
                 type, and so on."),
            opt("--entity-default",
                "Instead of --entity-name: choose the defaults of the entity type."),
        ]),
    ])
    .notes("'vltava config docs' explains the settings. Users and clients take the quotas producer_byte_rate, \
            consumer_byte_rate, request_percentage and controller_mutation_rate; addresses take \
            connection_creation_rate. A user's password is set as SCRAM-SHA-256=[password=SECRET], or with \
            SCRAM-SHA-512.");

pub const GET_OFFSETS: Program = Program::new("vltava get-offsets",
    "Prints each partition's end offset, start offset or offset at a time, as \
     TOPIC:PARTITION:OFFSET.")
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
            opt("--partitions LIST", "The partitions of those topics, such as 0,2. (default: all)"),
            opt("--topic-partitions LIST",
                "Topics with their partitions, separated by commas. Each entry is REGEX, REGEX:3, \
                 REGEX:3-, REGEX:-5 or REGEX:3-5. A range excludes its second number."),
            opt("--exclude-internal-topics", "Hide topics such as __consumer_offsets."),
        ]),
        ("Choosing the offset", &[
            opt("--time WHEN",
                "The offset to print. A time in milliseconds since 1970 selects the first record \
                 at or after that time. You can also give a name or its number: latest (-1), \
                 earliest (-2), max-timestamp (-3), and for tiered topics earliest-local (-4), \
                 latest-tiered (-5), earliest-pending-upload (-6). (default: latest)"),
        ]),
    ]);

pub const DELETE_RECORDS: Program = Program::new("vltava delete-records",
    "Deletes the records before a given offset, by moving each partition's log start offset \
     forward.")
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
                "A JSON file with the first offset to keep in each partition, or -1 to delete all \
                 its records: \
                 {\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"offset\":500}]}").required(),
        ]),
    ]);

pub const TOPIC_USAGE: Program = Program::new("vltava topic-usage",
    "Lists each topic's size, last write, last read and groups, to find those that nobody uses.")
    .examples(&[
        ("All topics, the longest unused first", "vltava topic-usage -b localhost:9092"),
        ("The largest topics that nobody has used for a month",
            "vltava topic-usage -b localhost:9092 --unused-for 30d --sort size"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Report", &[
            opt("--unused-for TIME",
                "List only the topics that have certainly not been used for this long, such as 30d."),
            opt("--topic NAME", "List only this topic."),
            opt("--sort COLUMN",
                "Sort by unused (the longest first), size (the largest first), write or read (the \
                 oldest first), groups (the fewest first) or name. (default: unused)"),
            opt("--json", "Print the list as JSON, with all groups, for programs."),
        ]),
    ])
    .notes("Exit codes: 0 the list is complete, 1 a request is refused, 2 the command line is invalid, \
            3 something could not be asked, and the table has a question mark in its place.");

pub const UNDO: Program = Program::new(
    "vltava undo",
    "Lists recent destructive changes, such as deleted topics, and undoes them.",
)
.examples(&[
    ("List deleted topics, records, offsets and ACLs", "vltava undo -b localhost:9092"),
    ("Bring a deleted topic back", "vltava undo -b localhost:9092 orders --execute"),
    (
        "Bring several deleted topics back",
        "vltava undo -b localhost:9092 --deleted-topics 'shop-.*' --execute",
    ),
    (
        "Erase for good what was deleted",
        "vltava undo -b localhost:9092 --purge --topic people --execute",
    ),
])
.arguments(
    "[ACT ...]",
    &[(
        "ACT",
        "The destructive change, or act, to undo. Give its id from the list, or the name of a \
             topic or group that only one act has affected.",
    )],
)
.options(&[
    OWN_CONNECTION,
    (
        "Listing",
        &[
            opt(
                "--list",
                "List the acts that can be undone. This is the default without arguments.",
            ),
            opt("--json", "Print the list as JSON, for programs."),
        ],
    ),
    (
        "Undoing",
        &[
            opt("--as NAME", "Restore the records into a topic of this name."),
            opt(
                "--namesake-as NAME",
                "If a new topic has been created under the deleted topic's name, move the new \
                 topic's records to NAME. (default: TOPIC-interim)",
            ),
            opt(
                "--deleted-topics PATTERN",
                "Bring back each deleted topic whose whole name matches.",
            ),
            opt("--force", "Continue even if the plan has warnings."),
            opt("--execute", "Carry out the plan. Without this option, the plan is only printed."),
        ],
    ),
    (
        "Erasing",
        &[
            opt(
                "--purge",
                "Make all brokers permanently erase the deleted data that they keep of a topic, \
                 and verify that it is gone.",
            ),
            opt("--topic NAME", "The topic for --purge, whether it exists or not."),
        ],
    ),
])
.notes(
    "Brokers keep deleted data for undo.window.ms, which is 0 by default. The command needs \
            the permission Alter on the cluster.\n\
            Exit codes: 0 done, or the plan is printed, 1 the request is refused or a purge is not \
            verified, 2 the command line is invalid, 3 no broker answers.",
);

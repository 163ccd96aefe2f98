//! The tools for groups of all types.

use super::shared::{CLIENT_FILE, CONNECTION, JSON, SERVER};
use crate::help::{Opt, Program, Section, opt};

const GROUP_CONNECTION: Section = ("Connection", &[
    SERVER.required(),
    CLIENT_FILE,
    opt("--timeout MS", "How long requests are retried. (default: 30000)"),
]);

const CHOICE: Section = ("Choosing groups", &[
    opt("--group NAME", "A group. May be repeated for --describe and --delete."),
    opt("--all-groups", "Every group of this type."),
]);

const RESET: Section = ("Carrying out a reset", &[
    opt("--dry-run", "Print the new offsets, and change nothing."),
    opt("--execute", "Store the new offsets."),
    opt("--export", "Print them as CSV, which --from-file reads."),
]);

const TO_EARLIEST: Opt = opt("--to-earliest", "The oldest record: everything is read again.");
const TO_LATEST: Opt = opt("--to-latest", "The end: all waiting records are skipped.");
const TO_OFFSET: Opt = opt("--to-offset OFFSET", "This offset, or the nearest that the partition has.");
const TO_DATETIME: Opt = opt("--to-datetime TIME",
    "The first record from a time on, such as 2026-03-01T08:00:00.000. Without a zone it is UTC.");
const FROM_FILE: Opt = opt("--from-file FILE", "The offsets in lines of TOPIC,PARTITION,OFFSET.");

const TARGETS: Section = ("Targets of a reset", &[
    TO_EARLIEST,
    TO_LATEST,
    TO_OFFSET,
    TO_DATETIME,
    opt("--to-current", "Where the group is now. With --export this saves its position."),
    FROM_FILE,
]);

const RELATIVE: Section = ("Relative targets", &[
    opt("--by-duration DURATION", "The first record that is at most this old, such as PT30M or P2D."),
    opt("--shift-by N", "N offsets after the committed one. A negative N goes back."),
]);

const MEMBERS: Opt = opt("--members", "With --describe: the members and their partitions.");

const STATE: Opt = opt("--state [STATES]",
    "With --describe: the state and the coordinator. With --list: add a column of states, and keep only STATES, \
     such as stable,empty.");

const OFFSETS: Opt = opt("--offsets", "With --describe: position and lag in each partition. This is the default view.");

const VERBOSE: Opt = opt("--verbose", "With --describe: more columns, such as epochs.");

const ACTIONS: Section = ("Actions", &[
    opt("--list", "Print the names of the groups.").one_of("action"),
    opt("--describe", "Print the lag, the members or the state of groups.").one_of("action"),
    opt("--reset-offsets",
        "Move a group without members to other offsets. Needs topics and one target.").one_of("action"),
    opt("--delete-offsets", "Make one group forget its position in some topics.").one_of("action"),
    opt("--delete", "Remove groups without members, and their offsets.").one_of("action"),
]);

pub const GROUPS: Program = Program::new("vltava groups",
    "Lists the groups of every type, with their protocols.")
    .joptsimple()
    .examples(&[
        ("All groups", "vltava groups --bootstrap-server localhost:9092 --list"),
        ("The groups of Kafka Connect", "vltava groups --bootstrap-server localhost:9092 --list --protocol connect"),
    ])
    .options(&[
        CONNECTION,
        ("Action", &[opt("--list", "Print name, type and protocol of each group.").required(), JSON]),
        ("Filters", &[
            opt("--consumer", "Groups of consumers, whichever rebalance protocol they use."),
            opt("--share", "Share groups."),
            opt("--streams", "Streams groups."),
            opt("--group-type TYPE", "Groups of one type: classic, consumer, share or streams."),
            opt("--protocol NAME", "Groups with this value in the column PROTOCOL."),
        ]),
    ]);

pub const CONSUMER_GROUPS: Program = Program::new("vltava consumer-groups",
    "Shows the lag and the members of consumer groups, and moves or removes their offsets.")
    .joptsimple()
    .examples(&[
        ("How far a group is behind",
            "vltava consumer-groups --bootstrap-server localhost:9092 --describe --group billing"),
        ("Plan to read the last hour again",
            "vltava consumer-groups --bootstrap-server localhost:9092 --reset-offsets --group billing --topic \
             orders --by-duration PT1H --dry-run"),
        ("Skip all waiting records",
            "vltava consumer-groups --bootstrap-server localhost:9092 --reset-offsets --group billing --all-topics \
             --to-latest --execute"),
    ])
    .options(&[
        GROUP_CONNECTION,
        ACTIONS,
        CHOICE,
        ("Views", &[
            OFFSETS,
            MEMBERS,
            STATE,
            opt("--type [TYPES]", "With --list: add a column of types, and keep only TYPES: classic, consumer."),
            VERBOSE,
            JSON,
        ]),
        ("Choosing topics", &[
            opt("--topic TOPIC",
                "For --reset-offsets and --delete-offsets: a topic, or some partitions as orders:0,1. May be \
                 repeated."),
            opt("--all-topics", "Reset every partition in which the group has committed."),
        ]),
        TARGETS,
        RELATIVE,
        RESET,
        ("Without a cluster", &[
            opt("--validate-regex REGEX",
                "Say whether brokers would take this expression (RE2) as a subscription.").one_of("action"),
        ]),
    ]);

pub const SHARE_GROUPS: Program = Program::new("vltava share-groups",
    "Shows the progress and the members of share groups, and moves or removes their offsets.")
    .joptsimple()
    .examples(&[
        ("How much work is waiting",
            "vltava share-groups --bootstrap-server localhost:9092 --describe --group workers"),
        ("Plan to deliver a topic again",
            "vltava share-groups --bootstrap-server localhost:9092 --reset-offsets --group workers --topic orders \
             --to-earliest --dry-run"),
    ])
    .options(&[
        GROUP_CONNECTION,
        ACTIONS,
        CHOICE,
        ("Views", &[OFFSETS, MEMBERS, STATE, VERBOSE]),
        ("Choosing topics", &[
            opt("--topic TOPIC",
                "For --reset-offsets and --delete-offsets. A reset also takes some partitions, as orders:0,1. May \
                 be repeated."),
            opt("--all-topics", "Reset every partition in which the group has a position."),
        ]),
        TARGETS,
        RESET,
    ]);

pub const STREAMS_APPLICATION_RESET: Program = Program::new("vltava streams-application-reset",
    "Rewinds the input of a stopped Kafka Streams application, and deletes its internal topics.")
    .joptsimple()
    .examples(&[
        ("See what a reset would do",
            "vltava streams-application-reset --bootstrap-server localhost:9092 --application-id totals \
             --input-topics orders --dry-run"),
        ("Discard the state, and process the last day again",
            "vltava streams-application-reset --bootstrap-server localhost:9092 --application-id totals \
             --input-topics orders,returns --by-duration P1D"),
    ])
    .options(&[
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers to ask, separated by commas. (default: localhost:9092)"),
            CLIENT_FILE,
            opt("--config-file FILE", "The deprecated name of --command-config."),
        ]),
        ("Application", &[
            opt("--application-id ID", "Its application.id.").required(),
            opt("--input-topics TOPICS",
                "The topics to rewind, separated by commas. Without a target they go back to their oldest record."),
            opt("--intermediate-topics TOPICS", "Deprecated: topics that it writes and reads, which go to their end."),
            opt("--internal-topics TOPICS", "Delete only these of its changelog and repartition topics."),
        ]),
        ("Targets of a reset", &[TO_EARLIEST, TO_LATEST, TO_OFFSET, TO_DATETIME, FROM_FILE]),
        RELATIVE,
        ("Carrying out a reset", &[
            opt("--dry-run", "Print the new offsets and the topics to delete, and change nothing."),
            opt("--force", "Remove members from the group whose instances have stopped, but whose sessions last."),
        ]),
    ])
    .notes("Internal topics are found by their names, which begin with the id. Output topics stay.\n\
        Each instance also has state in its state.dir. Remove that before the next start, or the results will be wrong.");

pub const STREAMS_GROUPS: Program = Program::new("vltava streams-groups",
    "Shows the groups of Kafka Streams applications, and resets or removes them.")
    .joptsimple()
    .examples(&[
        ("The tasks of each instance",
            "vltava streams-groups --bootstrap-server localhost:9092 --describe --group totals --members"),
        ("Plan to process all input again",
            "vltava streams-groups --bootstrap-server localhost:9092 --reset-offsets --group totals \
             --all-input-topics --to-earliest --dry-run"),
    ])
    .options(&[
        GROUP_CONNECTION,
        ACTIONS,
        CHOICE,
        ("Views", &[
            OFFSETS,
            MEMBERS,
            STATE,
            opt("--topology", "With --describe: the application's sources, processors and sinks."),
            VERBOSE,
        ]),
        ("Choosing topics", &[
            opt("--input-topic TOPIC",
                "For --reset-offsets and --delete-offsets: a topic, or some partitions as orders:0,1. May be \
                 repeated."),
            opt("--all-input-topics", "Every source topic of the application."),
        ]),
        TARGETS,
        RELATIVE,
        RESET,
        ("Discarding state", &[
            opt("--delete-internal-topic NAME",
                "With an executed reset: also delete this changelog or repartition topic. May be repeated."),
            opt("--delete-all-internal-topics",
                "With --delete or an executed reset: also delete all such topics of the group."),
        ]),
    ]);

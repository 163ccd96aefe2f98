//! The tools for groups of all types.

use super::shared::{CLIENT_FILE, CONNECTION, JSON, SERVER};
use crate::help::{Opt, Program, Section, opt};

const GROUP_CONNECTION: Section = (
    "Connection",
    &[
        SERVER.required(),
        CLIENT_FILE,
        opt("--timeout MS", "How long to retry requests, in milliseconds. (default: 30000)"),
    ],
);

const CHOICE: Section = (
    "Choosing groups",
    &[
        opt("--group NAME", "The id of the group. May be repeated for --describe and --delete."),
        opt("--all-groups", "Act on every group of the type that this command manages."),
    ],
);

const RESET: Section = (
    "Carrying out a reset",
    &[
        opt("--dry-run", "Print the new offsets, and change nothing."),
        opt("--execute", "Store the new offsets."),
        opt("--export", "Print the new offsets as CSV, which --from-file can read."),
    ],
);

const TO_EARLIEST: Opt =
    opt("--to-earliest", "Reset to the oldest record, so that everything is read again.");
const TO_LATEST: Opt = opt(
    "--to-latest",
    "Reset to the end of each partition, so that all unread records are skipped.",
);
const TO_OFFSET: Opt = opt(
    "--to-offset OFFSET",
    "Reset to this offset, or to the nearest offset that the partition has.",
);
const TO_DATETIME: Opt = opt(
    "--to-datetime TIME",
    "Reset to the first record at or after this time, such as 2026-03-01T08:00:00.000. A time \
     without a zone is in UTC.",
);
const FROM_FILE: Opt = opt(
    "--from-file FILE",
    "Reset to the offsets in a CSV file, whose lines have the form TOPIC,PARTITION,OFFSET.",
);

const TARGETS: Section = (
    "Targets of a reset",
    &[
        TO_EARLIEST,
        TO_LATEST,
        TO_OFFSET,
        TO_DATETIME,
        opt(
            "--to-current",
            "Reset to the group's current offsets. With --export, this saves the group's position.",
        ),
        FROM_FILE,
    ],
);

const RELATIVE: Section = (
    "Relative targets",
    &[
        opt(
            "--by-duration DURATION",
            "Reset to the first record that is at most this old, such as PT30M or P2D.",
        ),
        opt("--shift-by N", "Move the committed offset forward by N. A negative N moves it back."),
    ],
);

const MEMBERS: Opt =
    opt("--members", "With --describe: show the members and their assigned partitions.");

const STATE: Opt = opt(
    "--state [STATES]",
    "With --describe: show the group's state and coordinator. With --list: add a column for the \
     state, and list only groups in STATES, such as stable,empty.",
);

const OFFSETS: Opt = opt(
    "--offsets",
    "With --describe: show the offset and the lag in each partition. This is the default view.",
);

const VERBOSE: Opt = opt("--verbose", "With --describe: show more columns, such as epochs.");

const ACTIONS: Section = ("Actions", &[
    opt("--list", "Print the names of the groups.").one_of("action"),
    opt("--describe", "Print the lag, the members or the state of groups.").one_of("action"),
    opt("--reset-offsets",
        "Reset the offsets of a group that has no members. Choose the topics and one target, such \
         as --to-earliest.").one_of("action"),
    opt("--delete-offsets", "Delete one group's offsets for the chosen topics.").one_of("action"),
    opt("--delete",
        "Delete groups that have no members, together with their offsets.").one_of("action"),
]);

pub const GROUPS: Program =
    Program::new("vltava groups", "Lists the groups of every type, with their protocols.")
        .joptsimple()
        .examples(&[
            ("All groups", "vltava groups --bootstrap-server localhost:9092 --list"),
            (
                "The groups of Kafka Connect",
                "vltava groups --bootstrap-server localhost:9092 --list --protocol connect",
            ),
        ])
        .options(&[
            CONNECTION,
            (
                "Action",
                &[
                    opt("--list", "Print the name, the type and the protocol of each group.")
                        .required(),
                    JSON,
                ],
            ),
            (
                "Filters",
                &[
                    opt(
                        "--consumer",
                        "List only consumer groups, whichever rebalance protocol they use.",
                    ),
                    opt("--share", "List only share groups."),
                    opt("--streams", "List only streams groups."),
                    opt(
                        "--group-type TYPE",
                        "List only groups of one type: classic, consumer, share or streams.",
                    ),
                    opt(
                        "--protocol NAME",
                        "List only groups with this value in the column PROTOCOL.",
                    ),
                ],
            ),
        ]);

pub const CONSUMER_GROUPS: Program = Program::new("vltava consumer-groups",
    "Shows the lag and the members of consumer groups, and resets or deletes their offsets.")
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
            opt("--type [TYPES]",
                "With --list: add a column for the type, and list only groups of TYPES: classic, \
                 consumer or both."),
            VERBOSE,
            JSON,
        ]),
        ("Choosing topics", &[
            opt("--topic TOPIC",
                "For --reset-offsets and --delete-offsets: a topic, or some of its partitions, \
                 such as orders:0,1. May be repeated."),
            opt("--all-topics",
                "Reset every partition for which the group has a committed offset."),
        ]),
        TARGETS,
        RELATIVE,
        RESET,
        ("Without a cluster", &[
            opt("--validate-regex REGEX",
                "Check whether brokers would accept this regular expression (RE2) as a \
                 subscription.").one_of("action"),
        ]),
    ]);

pub const SHARE_GROUPS: Program = Program::new("vltava share-groups",
    "Shows the progress and the members of share groups, and resets or deletes their offsets.")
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
                "The topic for --reset-offsets or --delete-offsets. A reset also accepts single \
                 partitions, such as orders:0,1. May be repeated."),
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
            opt("--bootstrap-server -b HOST:PORT",
                "The brokers to connect to, separated by commas. (default: localhost:9092)"),
            CLIENT_FILE,
            opt("--config-file FILE", "The deprecated name of --command-config."),
        ]),
        ("Application", &[
            opt("--application-id ID",
                "The application.id of the Kafka Streams application.").required(),
            opt("--input-topics TOPICS",
                "The topics to rewind, separated by commas. Without a target such as --to-offset, \
                 they are rewound to their oldest record."),
            opt("--intermediate-topics TOPICS",
                "Deprecated. The topics that the application both writes and reads. Their offsets \
                 are reset to the end."),
            opt("--internal-topics TOPICS",
                "Delete only these changelog and repartition topics of the application."),
        ]),
        ("Targets of a reset", &[TO_EARLIEST, TO_LATEST, TO_OFFSET, TO_DATETIME, FROM_FILE]),
        RELATIVE,
        ("Carrying out a reset", &[
            opt("--dry-run", "Print the new offsets and the topics to delete, and change nothing."),
            opt("--force",
                "Remove group members whose instances have stopped, but whose sessions have not \
                 expired yet."),
        ]),
    ])
    .notes("The command finds internal topics by their names, which begin with the application id. \
            Output topics are kept.\n\
            Each instance also has state in its state.dir. Delete that local state before the next \
            start, or the results will be wrong.");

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
            opt("--topology",
                "With --describe: show the application's sources, processors and sinks."),
            VERBOSE,
        ]),
        ("Choosing topics", &[
            opt("--input-topic TOPIC",
                "For --reset-offsets and --delete-offsets: a topic, or some of its partitions, \
                 such as orders:0,1. May be repeated."),
            opt("--all-input-topics", "Act on every source topic of the application."),
        ]),
        TARGETS,
        RELATIVE,
        RESET,
        ("Discarding state", &[
            opt("--delete-internal-topic NAME",
                "With --reset-offsets --execute: also delete this changelog or repartition topic. \
                 May be repeated."),
            opt("--delete-all-internal-topics",
                "With --delete, or --reset-offsets --execute: also delete all changelog and \
                 repartition topics of the group."),
        ]),
    ]);

//! The tool for transactions.

use super::shared::CONNECTION;
use crate::help::{Program, Section, opt};

const PARTITION: Section = (
    "Partition",
    &[
        opt("--topic NAME", "The topic.").required(),
        opt("--partition N", "The number of the partition.").required(),
    ],
);

pub const TRANSACTIONS: Program = Program::new(
    "vltava transactions",
    "Inspects transactions, and ends those that hold up read_committed consumers.",
)
.examples(&[
    ("All transactional ids", "vltava transactions --bootstrap-server localhost:9092 list"),
    (
        "Find hanging transactions",
        "vltava transactions --bootstrap-server localhost:9092 find-hanging --broker-id 1",
    ),
])
.options(&[
    CONNECTION,
    ("Version", &[opt("-v --version", "Print the release of Kafka that this tool follows.")]),
])
.commands(&[LIST, DESCRIBE, PRODUCERS, ABORT, HANGING, TERMINATE]);

const LIST: Program =
    Program::new("list", "Prints each transactional id with its coordinator, producer and state.")
        .examples(&[(
            "Transactions that have run for over a minute",
            "vltava transactions --bootstrap-server localhost:9092 list --duration-filter 60000",
        )])
        .options(&[(
            "Filters",
            &[
                opt(
                    "--duration-filter MS",
                    "List only transactions that began more than this many milliseconds ago.",
                ),
                opt(
                    "--transactional-id-pattern REGEX",
                    "List only the transactional ids that match.",
                ),
            ],
        )]);

const DESCRIBE: Program = Program::new(
    "describe",
    "Prints the state, the age and the partitions of one transaction.",
)
.examples(&[(
    "The transaction of one producer",
    "vltava transactions --bootstrap-server localhost:9092 describe --transactional-id billing-1",
)])
.options(&[(
    "Transaction",
    &[opt("--transactional-id ID", "The producer's transactional.id.").required()],
)]);

const PRODUCERS: Program = Program::new("describe-producers",
    "Prints the producers that a partition knows, and where their open transactions begin.")
    .examples(&[
        ("As the leader sees them",
            "vltava transactions --bootstrap-server localhost:9092 describe-producers --topic orders --partition 0"),
    ])
    .options(&[
        PARTITION,
        ("Replica", &[opt("--broker-id ID",
            "Query the replica on this broker. (default: the leader)")]),
    ]);

const ABORT: Program = Program::new(
    "abort",
    "Aborts a hanging transaction by writing an abort marker to one partition, without the \
     coordinator.",
)
.examples(&[(
    "End a transaction that find-hanging has printed",
    "vltava transactions --bootstrap-server localhost:9092 abort --topic orders --partition 0 \
             --start-offset 42",
)])
.options(&[
    PARTITION,
    ("By its offset", &[opt("--start-offset OFFSET", "The first offset of the open transaction.")]),
    (
        "Or by all three fields of the marker",
        &[
            opt("--producer-id ID", "The id of the producer that opened the transaction."),
            opt("--producer-epoch N", "That producer's epoch."),
            opt("--coordinator-epoch N", "The epoch of the transaction's coordinator."),
        ],
    ),
]);

const HANGING: Program = Program::new(
    "find-hanging",
    "Finds transactions that are open in a partition, and that no coordinator will end.",
)
.examples(&[(
    "Search one topic",
    "vltava transactions --bootstrap-server localhost:9092 find-hanging --topic orders",
)])
.options(&[
    (
        "Where to search: give a broker or a topic",
        &[
            opt("--broker-id ID", "Search the replicas on this broker."),
            opt("--topic NAME", "Search the partitions of this topic."),
            opt("--partition N", "Search only this partition of --topic."),
        ],
    ),
    (
        "Age",
        &[opt(
            "--max-transaction-timeout MINUTES",
            "Skip producers that have written within this many minutes. (default: 15)",
        )],
    ),
]);

const TERMINATE: Program = Program::new("forceTerminateTransaction",
    "Fences a producer, so that the coordinator aborts its open transaction.")
    .examples(&[
        ("Stop one producer",
            "vltava transactions --bootstrap-server localhost:9092 forceTerminateTransaction --transactionalId \
             billing-1"),
    ])
    .options(&[
        ("Transaction", &[opt("--transactionalId ID", "The producer's transactional.id.").required()]),
    ]);

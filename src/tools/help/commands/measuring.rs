//! The tools that measure throughput and latency.

use super::shared::{CLIENT_CONNECTION, CLIENT_FILE, SERVER};
use crate::help::{Opt, Program, Section, opt};

const RECORDS: Opt = opt("--num-records N", "End after N records.").one_of("count");

const SILENCE: Opt = opt(
    "--timeout [MS]",
    "Stop when no record has arrived for this many milliseconds. (default: 10000)",
);

const FETCHING: Section = (
    "Fetching",
    &[
        opt(
            "--fetch-size BYTES",
            "Sets max.partition.fetch.bytes for a consumer, or fetch.max.bytes for a share consumer. \
         (default: 1048576)",
        ),
        opt("--socket-buffer-size BYTES", "Sets receive.buffer.bytes."),
    ],
);

const REPORT: Section = (
    "Report",
    &[
        opt("--show-detailed-stats", "Print a row of statistics for each reporting interval."),
        opt("--reporting-interval MS", "The reporting interval, in milliseconds. (default: 5000)"),
        opt("--hide-header", "Leave out the names of the columns."),
        opt("--date-format PATTERN", "Accepted, and has no effect."),
        opt("--print-metrics", "Accepted, and has no effect."),
    ],
);

const OLDER: Section = (
    "Older names",
    &[
        opt("--consumer.config FILE", "The older name of --command-config."),
        opt("--messages N", "The older name of --num-records.").one_of("count"),
    ],
);

pub const PRODUCER_PERF_TEST: Program = Program::new("vltava producer-perf-test",
    "Writes generated records, and reports throughput and latency.")
    .examples(&[
        ("As fast as possible",
            "vltava producer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 1000000 \
             --record-size 100 --throughput -1"),
        ("Latency at a steady rate",
            "vltava producer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 60000 \
             --record-size 100 --throughput 1000 --command-property linger.ms=0"),
    ])
    .options(&[
        ("Connection", &[
            SERVER,
            CLIENT_FILE,
            opt("--command-property K=V...",
                "Producer properties, which override the file of --command-config."),
        ]),
        ("Load", &[
            opt("--topic NAME", "The topic to produce to.").required(),
            opt("--num-records N", "The number of records to send.").required(),
            opt("--throughput N", "The rate in records per second, or -1 for no limit.").required(),
        ]),
        ("Values", &[
            opt("--record-size BYTES", "Send values of this many random letters.").one_of("values"),
            opt("--payload-file FILE",
                "Send lines of this file as values, picked at random.").one_of("values"),
            opt("--payload-monotonic", "Send increasing numbers as values.").one_of("values"),
            opt("--payload-delimiter REGEX",
                "Split --payload-file at this delimiter instead of at newlines."),
        ]),
        ("Keys", &[
            opt("--key-distribution KIND",
                "How keys are chosen: 'range' uses numbers in turn, 'random' picks numbers at \
                 random, and 'none' sends no keys. (default: none)"),
            opt("--record-key-range N",
                "The number of different keys for the distributions 'range' and 'random'.").newer(),
            opt("--random-seed N",
                "The random seed. The same seed gives the same keys and values. (default: 0)"),
        ]),
        ("Transactions; either option switches them on", &[
            opt("--transactional-id ID", "The producer's transactional.id. (default: a random one)"),
            opt("--transaction-duration-ms MS",
                "The time between two commits, in milliseconds. (default: 3000)"),
        ]),
        ("Report", &[
            opt("--warmup-records N", "Add a summary that leaves out the first N records. (default: 0)"),
            opt("--reporting-interval MS",
                "The time between two lines of progress, in milliseconds. (default: 5000)"),
            opt("--print-metrics", "Add the producer's own metrics at the end."),
        ]),
        ("Older names", &[
            opt("--producer.config FILE", "The older name of --command-config."),
            opt("--producer-props K=V...", "The older name of --command-property."),
        ]),
    ]);

pub const CONSUMER_PERF_TEST: Program = Program::new("vltava consumer-perf-test",
    "Consumes records as fast as possible, and reports the throughput.")
    .joptsimple()
    .examples(&[
        ("Read a million records",
            "vltava consumer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 1000000"),
        ("A row each second",
            "vltava consumer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 1000000 \
             --show-detailed-stats --reporting-interval 1000"),
    ])
    .options(&[
        CLIENT_CONNECTION,
        ("Load", &[
            opt("--topic NAME", "Read this topic.").one_of("topics"),
            opt("--include REGEX", "Read every topic whose whole name matches.").one_of("topics"),
            opt("--group NAME", "Join this group. (default: perf-consumer- and a random number)"),
            opt("--from-latest",
                "If the group has no committed offset, start at the end instead of at the oldest \
                 record."),
            RECORDS,
            SILENCE,
        ]),
        FETCHING,
        REPORT,
        OLDER,
    ]);

pub const SHARE_CONSUMER_PERF_TEST: Program = Program::new("vltava share-consumer-perf-test",
    "Consumes records in a share group as fast as possible, and reports the throughput.")
    .joptsimple()
    .examples(&[
        ("One member",
            "vltava share-consumer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 100000"),
        ("How four members divide the work",
            "vltava share-consumer-perf-test --bootstrap-server localhost:9092 --topic load --num-records 100000 \
             --threads 4 --show-consumer-stats"),
    ])
    .options(&[
        CLIENT_CONNECTION,
        ("Load", &[opt("--topic NAME", "Read this topic.").required(), RECORDS, SILENCE]),
        ("Members", &[
            opt("--group NAME", "The share group to join. (default: perf-share-consumer)"),
            opt("--threads N", "The number of members that consume in parallel. (default: 1)"),
            opt("--show-consumer-stats", "Print each member's result too."),
        ]),
        FETCHING,
        REPORT,
        OLDER,
    ]);

pub const E2E_LATENCY: Program = Program::new("vltava e2e-latency",
    "Sends one record at a time, and measures how long it takes to reach a consumer.")
    .joptsimple()
    .examples(&[
        ("With full replication",
            "vltava e2e-latency --bootstrap-server localhost:9092 --topic ping --num-records 1000 --producer-acks \
             all --record-size 100"),
        ("With keys",
            "vltava e2e-latency --bootstrap-server localhost:9092 --topic ping --num-records 1000 --producer-acks 1 \
             --record-size 100 --record-key-size 16"),
    ])
    .options(&[
        ("Connection", &[SERVER.required(), CLIENT_FILE.written("--command-config [FILE]")]),
        ("Load", &[
            opt("--topic NAME",
                "The topic to use, which no other client may write to. It is created if it does \
                 not exist.").required(),
            opt("--num-records N", "How many round trips are measured.").required(),
            opt("--producer-acks ACKS", "The producer's acks: 1 or all.").required(),
        ]),
        ("Each record", &[
            opt("--record-size BYTES", "The size of each record's value, in bytes.").required(),
            opt("--record-key-size [BYTES]",
                "The size of each record's key, in bytes. (default: 0)"),
            opt("--num-headers [N]", "The number of headers in each record. (default: 0)"),
            opt("--record-header-key-size [BYTES]",
                "The size of each header's name, in bytes. (default: 0)"),
            opt("--record-header-size [BYTES]",
                "The size of each header's value in bytes, or -1 for null. (default: 0)"),
        ]),
    ]);

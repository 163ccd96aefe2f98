//! The tools that measure throughput and latency.

use super::shared::{CLIENT_CONNECTION, CLIENT_FILE, SERVER};
use crate::help::{Opt, Program, Section, opt};

const RECORDS: Opt = opt("--num-records N", "End after N records.").one_of("count");

const SILENCE: Opt = opt("--timeout [MS]", "Give up when no record has come for this long. (default: 10000)");

const FETCHING: Section = ("Fetching", &[
    opt("--fetch-size BYTES", "Sets max.partition.fetch.bytes. (default: 1048576)"),
    opt("--socket-buffer-size BYTES", "Sets receive.buffer.bytes."),
]);

const REPORT: Section = ("Report", &[
    opt("--show-detailed-stats", "Print a row for each interval."),
    opt("--reporting-interval MS", "The length of that interval. (default: 5000)"),
    opt("--hide-header", "Leave out the names of the columns."),
    opt("--date-format PATTERN", "Accepted, and has no effect."),
    opt("--print-metrics", "Accepted, and has no effect."),
]);

const OLDER: Section = ("Older names", &[
    opt("--consumer.config FILE", "Now --command-config."),
    opt("--messages N", "Now --num-records.").one_of("count"),
]);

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
            opt("--command-property K=V...", "Properties of the producer, which win over the file."),
        ]),
        ("Load", &[
            opt("--topic NAME", "Where the records go.").required(),
            opt("--num-records N", "How many are sent.").required(),
            opt("--throughput N", "Records a second, or -1 for no limit.").required(),
        ]),
        ("Values", &[
            opt("--record-size BYTES", "Random letters of this length.").one_of("values"),
            opt("--payload-file FILE", "Lines of this file, picked at random.").one_of("values"),
            opt("--payload-monotonic", "Numbers that count up.").one_of("values"),
            opt("--payload-delimiter REGEX", "Split --payload-file here, not at newlines."),
        ]),
        ("Keys", &[
            opt("--key-distribution KIND",
                "range takes numbers in turn, random picks them, none sends no keys. (default: none)"),
            opt("--record-key-range N", "How many different keys range and random use.").newer(),
            opt("--random-seed N", "The same seed gives the same keys and values. (default: 0)"),
        ]),
        ("Transactions; either option switches them on", &[
            opt("--transactional-id ID", "The producer's transactional.id. (default: a random one)"),
            opt("--transaction-duration-ms MS", "Commit this often. (default: 3000)"),
        ]),
        ("Report", &[
            opt("--warmup-records N", "Add a summary that leaves out the first N records. (default: 0)"),
            opt("--reporting-interval MS", "The time between two lines of progress. (default: 5000)"),
            opt("--print-metrics", "Add the producer's own metrics at the end."),
        ]),
        ("Older names", &[
            opt("--producer.config FILE", "Now --command-config."),
            opt("--producer-props K=V...", "Now --command-property."),
        ]),
    ]);

pub const CONSUMER_PERF_TEST: Program = Program::new("vltava consumer-perf-test",
    "Reads records as fast as it can, and reports the rate.")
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
            opt("--from-latest", "Start at the end, not at the oldest record. A committed offset wins."),
            RECORDS,
            SILENCE,
        ]),
        FETCHING,
        REPORT,
        OLDER,
    ]);

pub const SHARE_CONSUMER_PERF_TEST: Program = Program::new("vltava share-consumer-perf-test",
    "Reads records through a share group as fast as it can, and reports the rate.")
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
            opt("--group NAME", "Their share group. (default: perf-share-consumer)"),
            opt("--threads N", "How many read at once. (default: 1)"),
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
            opt("--topic NAME", "A topic that nobody else writes to. It is created if it is missing.").required(),
            opt("--num-records N", "How many round trips are measured.").required(),
            opt("--producer-acks ACKS", "1 or all.").required(),
        ]),
        ("Each record", &[
            opt("--record-size BYTES", "The length of its value.").required(),
            opt("--record-key-size [BYTES]", "The length of its key. (default: 0)"),
            opt("--num-headers [N]", "How many headers it has. (default: 0)"),
            opt("--record-header-key-size [BYTES]", "The length of a header's name. (default: 0)"),
            opt("--record-header-size [BYTES]", "The length of a header's value, or -1 for null. (default: 0)"),
        ]),
    ]);

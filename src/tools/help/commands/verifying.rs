//! The clients that system tests drive.

use super::shared::{CLIENT_FILE, CONNECTION, SERVER};
use crate::help::{Opt, Program, opt};

const LIMIT: Opt = opt("--max-messages N", "End after N records. (default: -1, never)");

const EACH: Opt = opt("--verbose", "Print an event for each record too.");

pub const VERIFIABLE_PRODUCER: Program = Program::new("vltava verifiable-producer",
    "Sends the numbers from 0 upwards, and prints the result of each send as a line of JSON.")
    .examples(&[
        ("A thousand records",
            "vltava verifiable-producer --bootstrap-server localhost:9092 --topic drill --max-messages 1000"),
        ("A steady load during a restart",
            "vltava verifiable-producer --bootstrap-server localhost:9092 --topic drill --throughput 100"),
    ])
    .options(&[
        CONNECTION,
        ("Load", &[
            opt("--topic NAME", "The topic to produce to.").required(),
            LIMIT,
            opt("--throughput N", "The rate in records per second. (default: -1, no limit)"),
            opt("--acks ACKS",
                "The producer's acks: 0, 1, or -1 for all in-sync replicas. (default: -1)"),
        ]),
        ("Each record", &[
            opt("--value-prefix N", "Send the values N.0, N.1 and so on, to tell producers apart."),
            opt("--repeating-keys N", "Take the keys 0 to N-1 in turn. (default: no keys)"),
            opt("--message-create-time MS",
                "Start the records' timestamps at this time, in milliseconds since 1970. (default: \
                 now)"),
        ]),
        ("Older names", &[opt("--producer.config FILE", "The older name of --command-config.")]),
    ]);

pub const VERIFIABLE_CONSUMER: Program = Program::new("vltava verifiable-consumer",
    "Joins a group, and prints each assignment, fetch and commit as a line of JSON.")
    .examples(&[
        ("Read a thousand records",
            "vltava verifiable-consumer --bootstrap-server localhost:9092 --topic drill --group-id check \
             --max-messages 1000"),
        ("With assignment by the broker",
            "vltava verifiable-consumer --bootstrap-server localhost:9092 --topic drill --group-id check \
             --group-protocol consumer"),
    ])
    .options(&[
        CONNECTION,
        ("Reading", &[
            opt("--topic NAME", "Read this topic.").required(),
            opt("--reset-policy POLICY", "Sets auto.offset.reset. (default: earliest)"),
            opt("--enable-autocommit",
                "Commit offsets automatically at intervals, instead of after each fetch."),
            LIMIT,
            EACH,
        ]),
        ("Membership", &[
            opt("--group-id NAME", "Join this group.").required(),
            opt("--group-instance-id ID", "Join as a static member with this group.instance.id."),
            opt("--group-protocol NAME",
                "The rebalance protocol: classic or consumer. (default: classic)"),
            opt("--assignment-strategy CLASS",
                "For the classic protocol: the assignor, a class of \
                 org.apache.kafka.clients.consumer. Choose RangeAssignor (the default), \
                 RoundRobinAssignor, StickyAssignor or CooperativeStickyAssignor."),
            opt("--group-remote-assignor NAME",
                "For the consumer protocol: the broker's assignor, such as uniform or range."),
            opt("--session-timeout MS", "For the classic protocol: sets session.timeout.ms."),
            opt("--close-timeout MS",
                "How many milliseconds leaving the group may take. (default: 30000)"),
        ]),
        ("Older names", &[opt("--consumer.config FILE", "The older name of --command-config.")]),
    ]);

pub const VERIFIABLE_SHARE_CONSUMER: Program = Program::new("vltava verifiable-share-consumer",
    "Joins a share group, and prints each delivery and acknowledgement as a line of JSON.")
    .examples(&[
        ("Read from the start",
            "vltava verifiable-share-consumer --bootstrap-server localhost:9092 --topic drill --group-id queue \
             --offset-reset-strategy earliest"),
        ("Reject every other record",
            "vltava verifiable-share-consumer --bootstrap-server localhost:9092 --topic drill --group-id queue \
             --acknowledgement-mode sync --ack-pattern accept,reject"),
    ])
    .options(&[
        CONNECTION,
        ("Reading", &[
            opt("--topic NAME", "Read this topic.").required(),
            opt("--group-id NAME", "Join this share group.").required(),
            opt("--offset-reset-strategy START",
                "Before joining, set the group's share.auto.offset.reset to this value, such as \
                 earliest."),
            LIMIT,
            EACH,
        ]),
        ("Acknowledging", &[
            opt("--acknowledgement-mode MODE",
                "How acknowledgements are sent: 'auto' sends them with the next fetch, and 'sync' \
                 and 'async' commit them separately. (default: auto)"),
            opt("--ack-pattern LIST",
                "The acknowledgement types to use in turn, separated by commas: accept, release, \
                 reject, renew. (default: accept all)").newer(),
        ]),
    ]);

pub const CLIENT_COMPATIBILITY_TEST: Program = Program::new("vltava client-compatibility-test",
    "Sends basic requests, and fails unless the cluster supports exactly the features that you \
     expect.")
    .examples(&[
        ("A single node",
            "vltava client-compatibility-test --bootstrap-server localhost:9092 --topic probe --num-cluster-nodes 1 \
             --offsets-for-times-supported true --cluster-id-supported true --expect-record-too-large-exception \
             false --create-topics-supported true --describe-acls-supported true --describe-configs-supported true \
             --idempotent-producer-supported true"),
        ("Three nodes",
            "vltava client-compatibility-test --bootstrap-server localhost:9092 --topic probe --num-cluster-nodes 3 \
             --offsets-for-times-supported true --cluster-id-supported true --expect-record-too-large-exception \
             false --create-topics-supported true --describe-acls-supported true --describe-configs-supported true \
             --idempotent-producer-supported true"),
    ])
    .options(&[
        ("Cluster", &[
            opt("--topic NAME", "The topic for the trial records.").required(),
            SERVER.required(),
            CLIENT_FILE.newer(),
        ]),
        ("Expectations; BOOL is true or false", &[
            opt("--offsets-for-times-supported BOOL", "Offsets can be looked up by time.").required(),
            opt("--cluster-id-supported BOOL", "The metadata has a cluster id.").required(),
            opt("--expect-record-too-large-exception BOOL", "A record above the fetch limit is an error.").required(),
            opt("--num-cluster-nodes N", "The cluster has N brokers.").required(),
            opt("--create-topics-supported BOOL",
                "A topic can be created. The trial leaves 'newtopic' behind.").required(),
            opt("--describe-acls-supported BOOL", "ACLs can be described.").required(),
            opt("--describe-configs-supported BOOL", "A broker's settings can be read.").required(),
            opt("--idempotent-producer-supported BOOL", "A producer can be idempotent.").required(),
        ]),
    ]);

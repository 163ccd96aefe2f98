//! The tools that move and compare replicas and leaders.

use super::shared::{CLIENT_FILE, OWN_CONNECTION, SERVER};
use crate::help::{Program, opt};

pub const LEADER_ELECTION: Program = Program::new("vltava leader-election",
    "Asks the controller to elect the leaders of partitions again.")
    .joptsimple()
    .examples(&[
        ("Spread leaders again after a restart",
            "vltava leader-election --bootstrap-server localhost:9092 --election-type preferred \
             --all-topic-partitions"),
        ("Bring a partition back online, which may lose records",
            "vltava leader-election --bootstrap-server localhost:9092 --election-type unclean --topic orders \
             --partition 0"),
    ])
    .options(&[
        ("Connection", &[
            SERVER.required(),
            CLIENT_FILE,
            opt("--admin.config FILE", "The older name of --command-config."),
        ]),
        ("Election", &[
            opt("--election-type TYPE",
                "The type of election. 'preferred' makes the first replica the leader, if it is in \
                 sync, or the one that the topic's leader.racks prefers. 'unclean' lets an \
                 out-of-sync replica lead a partition that has no leader, and the records that this \
                 replica lacks are lost.").required(),
        ]),
        ("Choosing partitions", &[
            opt("--all-topic-partitions",
                "Hold the election for every partition that needs it.").one_of("partitions"),
            opt("--topic NAME",
                "Hold the election for one partition of this topic.").one_of("partitions"),
            opt("--partition N", "The number of the partition. Required with --topic."),
            opt("--path-to-json-file FILE",
                "Hold the election for the partitions in a JSON file: \
                 {\"partitions\":[{\"topic\":\"orders\",\"partition\":0}]}").one_of("partitions"),
        ]),
    ]);

pub const REASSIGN_PARTITIONS: Program = Program::new("vltava reassign-partitions",
    "Moves replicas between brokers and disks, following a reassignment plan in a file.")
    .joptsimple()
    .examples(&[
        ("Propose a plan",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --generate --topics-to-move-json-file \
             topics.json --broker-list 1,2,3"),
        ("Start the plan at 50 MB a second",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --execute --reassignment-json-file \
             plan.json --throttle 50000000"),
        ("Check whether the plan is done, and then remove the throttle",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --verify --reassignment-json-file \
             plan.json"),
    ])
    .options(&[
        ("Connection", &[
            SERVER.written("--bootstrap-server -b [HOST:PORT]").one_of("address"),
            opt("--bootstrap-controller [HOST:PORT]",
                "For --list and --cancel: the controllers to connect to, instead of \
                 brokers.").one_of("address"),
            CLIENT_FILE,
        ]),
        ("Actions", &[
            opt("--generate",
                "Print the current assignment, and propose a balanced assignment. No replica \
                 moves.").one_of("action"),
            opt("--execute",
                "Start the reassignments of a plan, and print a plan for rolling them \
                 back.").one_of("action"),
            opt("--verify", "Print the progress of a plan. Once all is done, remove the throttles.").one_of("action"),
            opt("--cancel", "Stop the unfinished moves of a plan, and remove the throttles.").one_of("action"),
            opt("--list", "Print the moves that are under way.").one_of("action"),
        ]),
        ("Proposing", &[
            opt("--topics-to-move-json-file FILE",
                "For --generate: a JSON file with the topics to move: \
                 {\"version\":1,\"topics\":[{\"topic\":\"orders\"}]}"),
            opt("--broker-list IDS",
                "For --generate: the brokers that will hold the replicas, such as 1,2,3."),
            opt("--disable-rack-aware", "Place replicas without regard to racks."),
        ]),
        ("Moving", &[
            opt("--reassignment-json-file FILE",
                "A JSON file with the plan: \
                 {\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"replicas\":[2,3]}]}. \
                 A list \"log_dirs\" beside \"replicas\" gives each replica a log directory, or \
                 \"any\"."),
            opt("--additional",
                "Start the plan even if other reassignments are under way, or change the throttle \
                 of running reassignments."),
            opt("--disallow-replication-factor-change",
                "Refuse a reassignment that would change a partition's replication factor."),
            opt("--timeout MS",
                "How many milliseconds a move to a log directory waits for its replica to appear. \
                 (default: 10000)"),
        ]),
        ("Throttles", &[
            opt("--throttle BYTES",
                "Limit the bytes per second that each broker copies to or from other brokers. \
                 (default: -1, no limit)"),
            opt("--replica-alter-log-dirs-throttle BYTES",
                "Limit the bytes per second that each broker copies between its own disks. \
                 (default: -1, no limit)"),
            opt("--preserve-throttles",
                "With --verify and --cancel: leave the throttles in place."),
        ]),
    ])
    .notes("'vltava rebalance' plans, moves and waits in one command.");

pub const REPLICA_VERIFICATION: Program = Program::new("vltava replica-verification",
    "Compares the checksums of all replicas and reports their greatest lag, until Ctrl-C.")
    .joptsimple()
    .examples(&[
        ("Find out whether all replicas are equal",
            "vltava replica-verification --broker-list localhost:9092 --compare"),
        ("Watch new records", "vltava replica-verification --broker-list localhost:9092"),
        ("Compare a topic from its start",
            "vltava replica-verification --broker-list localhost:9092 --topics-include orders --time -2"),
    ])
    .options(&[
        ("Connection", &[SERVER.written("--broker-list -b HOST:PORT").required(), CLIENT_FILE]),
        ("Choosing records", &[
            opt("--topics-include REGEX",
                "Check only the topics whose whole name matches. (default: .*)"),
            opt("--time MS",
                "Where to begin: milliseconds since 1970, -2 for the start, -1 for the end. (default: -1)"),
        ]),
        ("Comparing once", &[
            opt("--compare",
                "Have the brokers compare digests of all committed records once. Of the other \
                 options, only --topics-include applies. Exits with 0 if all replicas are equal, 1 \
                 if some replicas differ, and 2 if some could not be compared.").newer(),
        ]),
        ("Pace", &[
            opt("--fetch-size BYTES",
                "How many bytes of a partition are fetched at once. (default: 1048576)"),
            opt("--max-wait-ms MS",
                "How many milliseconds a fetch waits for records. (default: 1000)"),
            opt("--report-interval-ms MS",
                "The time between two reports, in milliseconds. (default: 30000)"),
        ]),
    ]);

pub const DRAIN: Program = Program::new(
    "vltava drain",
    "Moves partition leaders off a broker, and says whether the broker is safe to stop.",
)
.examples(&[
    ("Before maintenance of broker 2", "vltava drain -b localhost:9092 2"),
    ("After the maintenance", "vltava drain -b localhost:9092 --undo 2"),
    (
        "Move all replicas off the broker, before you remove it",
        "vltava drain -b localhost:9092 --replicas --throttle 50000000 2",
    ),
])
.arguments("NODE", &[("NODE", "The id of the broker.")])
.options(&[
    OWN_CONNECTION,
    (
        "Moving",
        &[
            opt(
                "--replicas",
                "Also move all replicas to other brokers, so that the broker can be removed.",
            ),
            opt(
                "--ignore-racks",
                "Move replicas even if a rack then holds more replicas of a partition than any \
                 rack held before, as when you give up a whole rack.",
            ),
            opt(
                "--throttle BYTES",
                "Let each broker send and receive at most BYTES a second for the moves.",
            ),
            opt(
                "--accept-harm",
                "With --replicas: continue even if only this broker keeps deleted records that \
                 'vltava undo' can bring back. They are lost when you remove the broker.",
            ),
            opt(
                "--undo",
                "Give the broker its share of leaders back. With --replicas, also give it its \
                 share of replicas back.",
            ),
        ],
    ),
    (
        "Output",
        &[
            opt(
                "--dry-run",
                "Print what would change and whether a stop would be safe, and change nothing.",
            ),
            opt("--json", "Print the result as JSON, for programs."),
        ],
    ),
])
.notes(
    "Other brokers take over the partitions that the drained broker leads, and it gets no \
            new partitions. The report says what would not work without the broker.\n\
            Exit codes: 0 it is safe to stop the broker, 1 it is not safe, or replicas cannot be \
            moved away, or something failed, 2 the command line is invalid, 3 no broker answers.",
);

pub const REBALANCE: Program = Program::new(
    "vltava rebalance",
    "Plans and runs reassignments to fill new brokers, empty old brokers, or even out the load.",
)
.examples(&[
    ("Print a plan with its costs", "vltava rebalance -b localhost:9092"),
    (
        "Fill two new brokers",
        "vltava rebalance -b localhost:9092 --add 4,5 --throttle 50MB --execute",
    ),
    (
        "Raise a replication factor",
        "vltava rebalance -b localhost:9092 --topic orders --replication-factor 3 --execute",
    ),
])
.options(&[
    OWN_CONNECTION,
    (
        "Planning",
        &[
            opt("--add NODES", "Move replicas only to these brokers, such as 4,5."),
            opt(
                "--remove NODES",
                "Move all replicas away from these brokers, even if the brokers are already lost.",
            ),
            opt(
                "--replication-factor N",
                "Raise the replication factor of --topic to N. The new replicas go to the emptiest \
                 racks.",
            )
            .newer(),
            opt("--topic NAME", "The topic that gets more replicas. May be repeated.").newer(),
            opt(
                "--ignore-racks",
                "Move replicas even if a rack then holds more replicas of a partition than any \
                 rack held before, as when you give up a whole rack.",
            ),
            opt("--json", "Print the plan as JSON, for programs."),
        ],
    ),
    (
        "Moving",
        &[
            opt("--execute", "Carry out the plan, and wait until it has finished."),
            opt(
                "--accept-harm",
                "With --remove: continue even if only these brokers keep deleted records that \
                 'vltava undo' can bring back. They are lost when you remove the brokers.",
            )
            .newer(),
            opt(
                "--throttle BYTES",
                "Let each broker send and receive at most BYTES a second for the moves.",
            ),
            opt(
                "--wait",
                "Wait for the end of moves that are under way, and remove their throttle. With \
                 --throttle, first change their rate. --execute waits anyway.",
            ),
            opt(
                "--cancel",
                "Cancel the moves that are under way, unless too few former replicas are in sync.",
            ),
        ],
    ),
])
.notes(
    "The plan moves as little as possible, keeps replicas in different racks, and spreads \
            leaders and bytes.\n\
            Exit codes: 0 done, or nothing to do, 1 something failed, or replicas cannot leave a \
            broker, 2 the command line is invalid, 3 no broker answers.",
);

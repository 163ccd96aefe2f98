//! The tools that move and compare replicas and leaders.

use super::shared::{CLIENT_FILE, OWN_CONNECTION, SERVER};
use crate::help::{Program, opt};

pub const LEADER_ELECTION: Program = Program::new("vltava leader-election",
    "Asks the controller to choose the leaders of partitions anew.")
    .joptsimple()
    .examples(&[
        ("Spread leaders again after a restart",
            "vltava leader-election --bootstrap-server localhost:9092 --election-type preferred \
             --all-topic-partitions"),
        ("Bring a partition back at the price of records",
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
                "preferred: the first replica leads, if it is in sync. unclean: a partition without a leader may \
                 take a replica that is out of sync, and loses the records that this one lacks.").required(),
        ]),
        ("Choosing partitions", &[
            opt("--all-topic-partitions", "Every partition that needs such an election.").one_of("partitions"),
            opt("--topic NAME", "One partition of this topic.").one_of("partitions"),
            opt("--partition N", "Its number. --topic needs it."),
            opt("--path-to-json-file FILE",
                "Those of a file: {\"partitions\":[{\"topic\":\"orders\",\"partition\":0}]}").one_of("partitions"),
        ]),
    ]);

pub const REASSIGN_PARTITIONS: Program = Program::new("vltava reassign-partitions",
    "Moves replicas between brokers and disks by a plan in a file.")
    .joptsimple()
    .examples(&[
        ("Propose a plan",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --generate --topics-to-move-json-file \
             topics.json --broker-list 1,2,3"),
        ("Start it at 50 MB a second",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --execute --reassignment-json-file \
             plan.json --throttle 50000000"),
        ("See whether it is done, and then lift the throttle",
            "vltava reassign-partitions --bootstrap-server localhost:9092 --verify --reassignment-json-file \
             plan.json"),
    ])
    .options(&[
        ("Connection", &[
            SERVER.written("--bootstrap-server -b [HOST:PORT]").one_of("address"),
            opt("--bootstrap-controller [HOST:PORT]",
                "For --list and --cancel: controllers to ask instead.").one_of("address"),
            CLIENT_FILE,
        ]),
        ("Actions", &[
            opt("--generate", "Print the present placement and an even one. Nothing moves.").one_of("action"),
            opt("--execute", "Start the moves of a plan, and print the plan that leads back.").one_of("action"),
            opt("--verify", "Print the progress of a plan. Once all is done, remove the throttles.").one_of("action"),
            opt("--cancel", "Stop the unfinished moves of a plan, and remove the throttles.").one_of("action"),
            opt("--list", "Print the moves that are under way.").one_of("action"),
        ]),
        ("Proposing", &[
            opt("--topics-to-move-json-file FILE", "The topics: {\"version\":1,\"topics\":[{\"topic\":\"orders\"}]}"),
            opt("--broker-list IDS", "The brokers that will hold them, such as 1,2,3."),
            opt("--disable-rack-aware", "Place replicas without regard to racks."),
        ]),
        ("Moving", &[
            opt("--reassignment-json-file FILE",
                "The plan: \
                 {\"version\":1,\"partitions\":[{\"topic\":\"orders\",\"partition\":0,\"replicas\":[2,3]}]}. A list \
                 \"log_dirs\" beside \"replicas\" gives each a path, or \"any\"."),
            opt("--additional", "Start although other moves are under way, or change the throttle of these."),
            opt("--disallow-replication-factor-change",
                "Refuse a move that leaves a partition with more or fewer replicas."),
            opt("--timeout MS", "How long a move to a directory waits for its replica to appear. (default: 10000)"),
        ]),
        ("Throttles", &[
            opt("--throttle BYTES",
                "Bytes a second that each broker copies to or from others. (default: -1, no limit)"),
            opt("--replica-alter-log-dirs-throttle BYTES",
                "The same between a broker's own disks. (default: -1, no limit)"),
            opt("--preserve-throttles", "With --verify and --cancel: leave the limits in place."),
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
            opt("--topics-include REGEX", "Topics whose whole name matches. (default: .*)"),
            opt("--time MS",
                "Where to begin: milliseconds since 1970, -2 for the start, -1 for the end. (default: -1)"),
        ]),
        ("Comparing once", &[
            opt("--compare",
                "Have the brokers compare all committed records now, by digests. Of the other options only \
                 --topics-include counts. Ends with 0 if all replicas are equal, 1 if some differ, 2 if some could not \
                 be compared.").newer(),
        ]),
        ("Pace", &[
            opt("--fetch-size BYTES", "How much of a partition is fetched at once. (default: 1048576)"),
            opt("--max-wait-ms MS", "How long a fetch waits for records. (default: 1000)"),
            opt("--report-interval-ms MS", "The time between two reports. (default: 30000)"),
        ]),
    ]);

pub const DRAIN: Program = Program::new("vltava drain",
    "Prepares a broker to be stopped, and says whether that is safe.")
    .examples(&[
        ("Before maintenance of broker 2", "vltava drain -b localhost:9092 2"),
        ("After it", "vltava drain -b localhost:9092 --undo 2"),
        ("Empty it for good", "vltava drain -b localhost:9092 --replicas --throttle 50000000 2"),
    ])
    .arguments("NODE", &[
        ("NODE", "The id of the broker."),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Moving", &[
            opt("--replicas", "Move all of its replicas to other brokers too, so that it can be removed."),
            opt("--ignore-racks",
                "Move replicas even if a rack then has more of a partition than any rack had before."),
            opt("--throttle BYTES", "Let each broker send and receive at most BYTES a second for the moves."),
            opt("--undo", "Give the broker its share of leaderships back, and with --replicas of replicas too."),
        ]),
        ("Output", &[
            opt("--dry-run", "Print what would change and whether a stop would be safe, and change nothing."),
            opt("--json", "Print the result as JSON, for programs."),
        ]),
    ])
    .notes("Other brokers take over the partitions that it leads, and it gets no new ones. The report says what \
            would not work without it.\n\
            Exit codes: 0 it is safe to stop the broker, 1 it is not, or replicas cannot leave, or something \
            failed, 2 the command line is invalid, 3 no broker answers.");

pub const REBALANCE: Program = Program::new("vltava rebalance",
    "Plans and carries out moves when brokers were added, are to be removed, or have different loads.")
    .examples(&[
        ("Print a plan with its costs", "vltava rebalance -b localhost:9092"),
        ("Fill two new brokers", "vltava rebalance -b localhost:9092 --add 4,5 --throttle 50MB --execute"),
        ("Raise a replication factor",
            "vltava rebalance -b localhost:9092 --topic orders --replication-factor 3 --execute"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Planning", &[
            opt("--add NODES", "Move replicas to these brokers alone, such as 4,5."),
            opt("--remove NODES", "Move all replicas away from these brokers, which may be lost already."),
            opt("--replication-factor N", "Give each partition of --topic N replicas, in the emptiest racks.").newer(),
            opt("--topic NAME", "The topic that gets more replicas. May be repeated.").newer(),
            opt("--ignore-racks",
                "Move replicas even if a rack then has more of a partition than any rack had before."),
            opt("--json", "Print the plan as JSON, for programs."),
        ]),
        ("Moving", &[
            opt("--execute", "Carry the plan out, and wait for its end."),
            opt("--throttle BYTES", "Let each broker send and receive at most BYTES a second for the moves."),
            opt("--wait", "Wait for the end of moves that are under way. --execute waits anyway."),
            opt("--cancel", "Cancel the moves that are under way, unless too few former replicas are in sync."),
        ]),
    ])
    .notes("It moves as little as possible, keeps replicas in different racks, and spreads leaders and bytes.\n\
            Exit codes: 0 done, or nothing to do, 1 something failed, or replicas cannot leave a broker, 2 the \
            command line is invalid, 3 no broker answers.");

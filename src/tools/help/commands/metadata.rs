//! The tools for the controllers' quorum and for feature levels.

use super::shared::{ANY_CONNECTION, CLIENT_FILE, CONTROLLER, SERVER};
use crate::help::{Opt, Program, opt};

const RELEASE: Opt = opt("--release-version RELEASE",
    "Take the levels of all features from a release, such as 4.1. Excludes --feature and --metadata.");

const LEVEL: Opt = opt("--feature NAME=LEVEL", "The new level of one feature. May be repeated.");

const METADATA: Opt = opt("--metadata RELEASE", "Deprecated: change metadata.version alone.");

const UNSAFE: Opt = opt("--unsafe",
    "Ask for the change even if it loses metadata. Controllers refuse that for metadata.version.");

const TRY: Opt = opt("--dry-run", "Let the controller check the change, and store nothing.");

pub const FEATURES: Program = Program::new("vltava features",
    "Shows and sets the feature levels, which switch on newer protocols and formats in a cluster.")
    .examples(&[
        ("The levels in force", "vltava features --bootstrap-server localhost:9092 describe"),
        ("Check the last step of an upgrade",
            "vltava features --bootstrap-server localhost:9092 upgrade --release-version 4.4 --dry-run"),
    ])
    .options(&[
        ("Connection", &[SERVER.at_most_one("address"), CONTROLLER.at_most_one("address"), CLIENT_FILE]),
    ])
    .commands(&[LEVELS, UPGRADE, DOWNGRADE, DISABLE, MAPPING, DEPENDENCIES]);

const LEVELS: Program = Program::new("describe", "Prints each feature's level, and the range that a node supports.")
    .examples(&[
        ("The ranges of node 1", "vltava features --bootstrap-server localhost:9092 describe --node-id 1"),
    ])
    .options(&[
        ("Node", &[opt("--node-id ID", "Ask this node. (default: any)")]),
    ]);

const UPGRADE: Program = Program::new("upgrade", "Raises levels. All nodes must support the new ones.")
    .examples(&[
        ("Switch one feature on",
            "vltava features --bootstrap-server localhost:9092 upgrade --feature group.version=1"),
    ])
    .options(&[
        ("Change", &[RELEASE, LEVEL, METADATA, TRY]),
    ]);

const DOWNGRADE: Program = Program::new("downgrade", "Lowers levels.")
    .examples(&[
        ("Check a step back",
            "vltava features --bootstrap-server localhost:9092 downgrade --feature transaction.version=1 --dry-run"),
    ])
    .options(&[
        ("Change", &[RELEASE, LEVEL, METADATA, UNSAFE, TRY]),
    ]);

const DISABLE: Program = Program::new("disable", "Sets features to level 0.")
    .examples(&[
        ("Check whether share groups can be switched off",
            "vltava features --bootstrap-server localhost:9092 disable --feature share.version --dry-run"),
    ])
    .options(&[
        ("Change", &[opt("--feature NAME", "A feature to switch off. May be repeated."), UNSAFE, TRY]),
    ]);

const MAPPING: Program = Program::new("version-mapping", "Prints the feature levels of a release. Needs no cluster.")
    .examples(&[
        ("The levels of 4.1", "vltava features version-mapping --release-version 4.1"),
    ])
    .options(&[
        ("Release", &[opt("--release-version RELEASE", "Such as 4.1 or 4.1-IV1. (default: the newest)")]),
    ]);

const DEPENDENCIES: Program = Program::new("feature-dependencies",
    "Prints the other levels that a feature level needs. Needs no cluster.")
    .examples(&[
        ("Before eligible leader replicas are switched on",
            "vltava features feature-dependencies --feature eligible.leader.replicas.version=1"),
    ])
    .options(&[
        ("Feature", &[opt("--feature NAME=LEVEL", "The level in question. May be repeated.").required()]),
    ]);

pub const METADATA_QUORUM: Program = Program::new("vltava metadata-quorum",
    "Shows how the metadata log is replicated, and changes which controllers vote.")
    .examples(&[
        ("The active controller and the voters",
            "vltava metadata-quorum --bootstrap-server localhost:9092 describe --status"),
        ("How far each node is behind",
            "vltava metadata-quorum --bootstrap-server localhost:9092 describe --replication --human-readable"),
    ])
    .options(&[
        ANY_CONNECTION,
    ])
    .commands(&[QUORUM, ADD, REMOVE]);

const QUORUM: Program = Program::new("describe", "Prints the state of the quorum, in one of two views.")
    .examples(&[
        ("The summary", "vltava metadata-quorum --bootstrap-server localhost:9092 describe --status"),
    ])
    .options(&[
        ("Views", &[
            opt("--status", "Leader, epoch, high watermark, voters and observers."),
            opt("--replication", "A row for each node, with its end offset and its lag."),
            opt("--human-readable", "With --replication: print ages instead of timestamps."),
        ]),
    ]);

const ADD: Program = Program::new("add-controller", "Makes a running controller a voter.")
    .examples(&[
        ("On the new controller's machine",
            "vltava metadata-quorum --bootstrap-server localhost:9092 --command-config controller.properties \
             add-controller"),
    ])
    .options(&[
        ("Change", &[opt("--dry-run", "Print the voter that would be added, and change nothing.")]),
    ])
    .notes("--command-config must be the new controller's own configuration: its id, listeners and directory are \
            read from there.");

const REMOVE: Program = Program::new("remove-controller", "Takes a controller's vote away.")
    .examples(&[
        ("Before controller 3 is shut down for good",
            "vltava metadata-quorum --bootstrap-server localhost:9092 remove-controller -i 3 -d \
             q1Sh-9_ISia_zwGINzRvyQ"),
    ])
    .options(&[
        ("Voter", &[
            opt("--controller-id -i ID", "Its node.id.").required(),
            opt("--controller-directory-id -d ID",
                "Its directory id, which 'describe --replication' prints.").required(),
        ]),
        ("Change", &[
            opt("--unregister", "Remove its registration too."),
            opt("--dry-run", "Print the voter that would be removed, and change nothing."),
        ]),
    ]);

//! The options and the help of the commands that need the server's code.

use vltava_tools::help::{Opt, Program, opt};

/// The commands of this file.
pub(super) static ALL: &[Program] =
    &[SERVER, DEV, CONTAINER, CONFIG, STATUS, BUG_REPORT, STORAGE, SIM, COMPLETIONS, MAN];

pub(super) const SERVER: Program = Program::new(
    "vltava server",
    "Runs a broker or a controller from its server.properties, until it is told to stop.",
)
.aliases(&["server-start"])
.examples(&[
    ("Run a node whose directories are formatted", "vltava server config/server.properties"),
    (
        "Change a setting for this run",
        "vltava server config/server.properties --override num.partitions=3",
    ),
])
.arguments("FILE", &[("FILE", "The server.properties of the node.")])
.options(&[(
    "Node",
    &[
        opt("--override K=V", "Set a property, overriding the value in the file. May be repeated."),
        opt(
            "--print-tree",
            "Print the node's supervision tree, the hierarchy of its internal actors, and do \
                 not run the node.",
        ),
    ],
)])
.notes(
    "Under the name server-start, the command also prints the lines of Kafka's log that \
            scripts wait for. 'server-start -daemon FILE' runs the node in the background, and \
            appends its output to server.log in the folder LOG_DIR.",
);

pub(super) const DEV: Program = Program::new("vltava dev",
    "Runs a development node on 127.0.0.1, as both broker and controller, or a cluster of several \
     nodes.")
    .examples(&[
        ("One node, with a first topic", "vltava dev --hello"),
        ("A cluster whose nodes you can kill", "vltava dev --nodes 3"),
        ("For applications in containers", "vltava dev --advertise host.docker.internal"),
    ])
    .options(&[
        ("Cluster", &[
            opt("--dir DIR", "Keep the data in DIR, which is formatted when it is new. (default: vltava-data)"),
            opt("--port PORT",
                "The port of the broker. The controller listens on the next port. 0 chooses free \
                 ports. (default: 9092)"),
            opt("--nodes N",
                "Run a cluster of N nodes. Each node is a separate process that you can stop, kill \
                 and start. The nodes use the ports from PORT upwards. (default: 1)"),
            opt("--advertise HOST",
                "Also open the brokers and the schema registry to containers, which reach this machine as HOST. \
                 Other machines may then be able to connect."),
            opt("--secure", "Require TLS and a login, and print the settings that a client needs."),
            opt("--override K=V",
                "Set a property of the node. May be repeated. In a cluster, a port for the \
                 console, the schema registry or the metrics applies only to the first node."),
        ]),
        ("Output", &[
            opt("--hello", "Create a topic, produce to it and consume from it at the start."),
            opt("--log",
                "Print the node's log, not only its warnings and errors. The variable RUST_LOG \
                 sets the log levels."),
        ]),
        ("Tests", &[
            opt("--test",
                "Run a temporary cluster for an application's tests, on free ports and in a \
                 temporary directory, until standard input closes. The command prints a line of \
                 JSON when the cluster is ready. It then answers each command on standard input, \
                 such as 'kill 1' or 'fail Produce lose times=1'. See \
                 docs/reference/test-commands.md."),
            opt("--from DIR", "With --test: start from a copy of the cluster that the command 'save DIR' has written."),
            opt("--user NAME=PASSWORD", "With --test: create a SCRAM user, and require a login. Can be repeated."),
            opt("--refuse-unknown", "With --test: do not start if --override names an unknown setting."),
        ]),
    ]);

pub(super) const CONTAINER: Program = Program::new(
    "vltava container",
    "Runs a node from a container's environment variables and mounted files, as Kafka's images do.",
)
.examples(&[
    ("In place of Confluent's image", "vltava container --like confluent"),
    ("Write the settings, and start nothing", "vltava container --configure"),
])
.options(&[(
    "Image",
    &[
        opt(
            "--like IMAGE",
            "The Kafka image whose conventions to follow: apache, confluent, bitnami or \
                 strimzi. (default: bitnami if there are variables that begin with KAFKA_CFG_, \
                 else apache)",
        ),
        opt(
            "--configure",
            "Write the settings to the file in which that image keeps them, and do not start \
                 the node.",
        ),
    ],
)])
.notes("The command formats new log directories before it starts the node.");

pub(super) const CONFIG: Program = Program::new(
    "vltava config",
    "Checks the configuration of a node before its start, and explains all settings.",
)
.examples(&[
    ("Before a start", "vltava config check config/server.properties"),
    ("Read about the settings", "vltava config docs"),
])
.commands(&[CONFIG_CHECK, CONFIG_DOCS]);

const CONFIG_CHECK: Program = Program::new(
    "check",
    "Finds problems that would keep a node from working on this machine, and says how to fix them.",
)
.examples(&[("Before a start", "vltava config check config/server.properties")])
.arguments("FILE", &[("FILE", "The server.properties of the node.")])
.options(&[(
    "Check",
    &[
        opt("--override K=V", "Set a property, overriding the value in the file. May be repeated."),
        opt("--json", "Print the findings as JSON, for programs."),
    ],
)])
.notes(
    "The command checks settings, ports, names, log directories, limits, certificates and \
            the clock, and changes nothing. Run it as the user that runs the node.\n\
            Exit codes: 0 no errors, though there may be warnings, 1 errors, 2 the command line is \
            not understood.",
);

const CONFIG_DOCS: Program =
    Program::new("docs", "Prints the reference of all settings, in Markdown.")
        .examples(&[("Read about the settings", "vltava config docs")]);

pub(super) const STATUS: Program = Program::new(
    "vltava status",
    "Checks whether a node is healthy, and exits with 1 if it is not.",
)
.examples(&[
    ("The node of a configuration", "vltava status --config config/server.properties"),
    ("For a program", "vltava status --address localhost:9404 --json"),
])
.options(&[
    (
        "Node",
        &[
            opt(
                "--address HOST:PORT",
                "The address of the node's metrics.prometheus.listener. (default: the address of \
                 'vltava dev', or 127.0.0.1:9404)",
            ),
            opt("--config -c FILE", "Read that address from the node's server.properties."),
        ],
    ),
    (
        "Cluster",
        &[opt(
            "--bootstrap-server -b HOST:PORT",
            "Check the whole cluster instead: run 'vltava cluster status', which has its own \
                 options. --profile, VLTAVA_PROFILE and VLTAVA_BOOTSTRAP_SERVER have the same \
                 effect, unless you name a node.",
        )
        .ignores_variables()],
    ),
    (
        "Output",
        &[
            opt(
                "--actors",
                "Also show the state, the restarts and the work of each actor. An actor is a unit \
                 inside the node, such as a partition, a listener or a coordinator.",
            ),
            opt("--json", "Print only the actors, as JSON."),
        ],
    ),
]);

pub(super) const BUG_REPORT: Program = Program::new("vltava bug-report",
    "Gathers versions, settings, status, events and metrics into one archive, without secrets or records.")
    .examples(&[
        ("A cluster that runs", "vltava bug-report -b localhost:9092"),
        ("A node that does not start", "vltava bug-report --node-config config/server.properties"),
    ])
    .options(&[
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT",
                "The brokers to connect to, separated by commas."),
            opt("--command-config -c FILE",
                "A file of client properties, such as the settings for TLS and SASL."),
            opt("--controllers HOST:PORT",
                "The controllers to query as well. (default: the controllers that the brokers \
                 name)"),
            opt("--controller-config FILE",
                "A file of client properties for the controllers. (default: the same as for the \
                 brokers)"),
        ]),
        ("Content", &[
            opt("--node-config FILE", "Add the settings in this server.properties. May be repeated."),
            opt("--metrics HOST:PORT",
                "Also query a node's metrics.prometheus.listener at this address, for example \
                 through a tunnel. May be repeated."),
            opt("--since AGE", "Include only events up to this age, such as 12h. (default: all)"),
            opt("--output -o FILE",
                "The archive to write. The file must not exist yet. (default: \
                 vltava-report-TIME.tar.gz)"),
        ]),
    ])
    .notes("The archive contains the names of hosts, topics, groups and users. Nothing is sent \
            anywhere.\n\
            Exit codes: 0 the archive is written, though parts may be missing, 1 it cannot be \
            written, 2 the command line is invalid.");

const NODE_FILE: Opt =
    opt("--config -c FILE", "The node's server.properties, which names its directories.")
        .required();

pub(super) const STORAGE: Program = Program::new(
    "vltava storage",
    "Prepares and inspects the directories of a node.",
)
.examples(&[
    ("Make the id of a new cluster", "vltava storage random-uuid"),
    (
        "Prepare its first controller",
        "vltava storage format -c config/server.properties -t q1Sh-9_ISia_zwGINzRvyQ --standalone",
    ),
])
.commands(&[INFO, FORMAT, RECOVER, MAPPING, DEPENDENCIES, RANDOM_UUID]);

const INFO: Program = Program::new(
    "info",
    "Prints the ids stored in a node's directories, and fails if they are missing or disagree.",
)
.examples(&[("Before a start", "vltava storage info -c config/server.properties")])
.options(&[("Node", &[NODE_FILE])]);

const FORMAT: Program = Program::new("format",
    "Formats a node's directories for its first start, by writing the cluster id and the node id.")
    .examples(&[
        ("The first controller of a cluster",
            "vltava storage format -c config/server.properties -t q1Sh-9_ISia_zwGINzRvyQ --standalone"),
        ("A broker with an additional disk",
            "vltava storage format -c config/broker.properties -t q1Sh-9_ISia_zwGINzRvyQ --ignore-formatted"),
    ])
    .options(&[
        ("Node", &[
            NODE_FILE,
            opt("--cluster-id -t ID",
                "The cluster id, which must be the same on all nodes. 'vltava storage random-uuid' \
                 generates an id.").required(),
            opt("--ignore-formatted -g",
                "Skip directories that are already formatted, instead of failing."),
        ]),
        ("Voters; a controller without controller.quorum.voters needs one of these", &[
            opt("--standalone -s",
                "Start a new cluster with this node as the only voter.").at_most_one("voters"),
            opt("--no-initial-controllers -N",
                "Prepare this node to join a quorum that other controllers have \
                 started.").at_most_one("voters"),
            opt("--initial-controllers -I LIST",
                "Start a new cluster with several voters. Give every voter the same list of \
                 ID@HOST:PORT:DIRECTORY_ID, separated by commas.").at_most_one("voters"),
        ]),
        ("The first metadata of a new cluster", &[
            opt("--release-version -r RELEASE",
                "Take the feature levels of this release, such as 4.1. (default: the newest)"),
            opt("--feature -f NAME=LEVEL",
                "Set one feature to a level other than the release's. May be repeated."),
            opt("--add-scram -S CREDENTIAL",
                "Create a SCRAM user who can log in from the first start, such as \
                 'SCRAM-SHA-512=[name=admin,password=SECRET]'. password-file=FILE reads the \
                 password from a file, or with - from the standard input. May be repeated."),
        ]),
    ]);

const RECOVER: Program = Program::new(
    "recover",
    "Recovers a cluster from a surviving copy of its metadata.",
)
.examples(&[
    ("See how new this node's copy is", "vltava storage recover -c server.properties --inspect"),
    (
        "Start again from the newest of several copies",
        "vltava storage recover -c server.properties --from copies --execute",
    ),
])
.options(&[
    (
        "Copies",
        &[
            opt("--config -c FILE", "The server.properties of the node to recover."),
            opt(
                "--from DIR",
                "A directory with another node's meta.properties and __cluster_metadata-0, or a \
                 folder of such directories. May be repeated, and the newest copy is used. \
                 (default: this node's own metadata)",
            ),
            opt("--inspect", "Only show the epoch, offset and time of each copy."),
        ],
    ),
    (
        "Voters of a dynamic quorum",
        &[
            opt("--standalone", "Make this node the only voter."),
            opt(
                "--initial-controllers LIST",
                "Make several nodes the voters. LIST has the same form as in 'vltava storage \
                 format'.",
            ),
        ],
    ),
    (
        "Change",
        &[
            opt(
                "--replace",
                "Continue even if this node's own metadata is newer than the copy, or belongs to \
                 another history or cluster. The node's own metadata is saved.",
            ),
            opt(
                "--rejoin",
                "Only save and remove this node's metadata, so that the node fetches the metadata \
                 of the running controllers.",
            ),
            opt(
                "--at-next-start",
                "Save the plan for the node to carry out at its next start. This works while the \
                 node runs, and is meant for containers.",
            ),
            opt("--execute", "Carry out the plan. Without this option, nothing is changed."),
        ],
    ),
])
.notes("docs/recovery.md has a recipe for each kind of loss.");

const MAPPING: Program = Program::new("version-mapping", "Prints the feature levels of a release.")
    .examples(&[("The levels of 4.1", "vltava storage version-mapping -r 4.1")])
    .options(&[(
        "Release",
        &[opt(
            "--release-version -r RELEASE",
            "The release, such as 4.1 or 4.1-IV1. (default: the newest)",
        )],
    )]);

const DEPENDENCIES: Program = Program::new(
    "feature-dependencies",
    "Prints the levels of other features that a feature level requires.",
)
.examples(&[(
    "For eligible leader replicas",
    "vltava storage feature-dependencies -f eligible.leader.replicas.version=1",
)])
.options(&[(
    "Feature",
    &[opt("--feature -f NAME=LEVEL", "The feature and the level to look up. May be repeated.")
        .required()],
)]);

const RANDOM_UUID: Program =
    Program::new("random-uuid", "Prints a new id for a cluster or a directory.")
        .examples(&[("Once for each cluster", "vltava storage random-uuid")]);

pub(super) const SIM: Program = Program::new(
    "vltava sim",
    "Simulates whole clusters in memory, injects faults, and reports what goes wrong.",
)
.examples(&[
    ("A hundred seeds", "vltava sim --seeds 100"),
    ("Repeat the run of one seed, step by step", "vltava sim --seed 17 --verbose"),
])
.options(&[
    (
        "Runs",
        &[
            opt(
                "--seed N",
                "The first random seed. With the same program and options, a seed always gives the \
                 same run. (default: 0)",
            ),
            opt(
                "--seeds N",
                "The number of seeds to try. For each seed, the simulator does one run with \
                 faults, and one short run with a disaster (see --disasters). (default: 1)",
            ),
            opt(
                "--steps N",
                "The number of steps in each run, after which all faults end. (default: 60)",
            ),
            opt("--jobs N", "The number of runs in parallel. (default: one for each core)"),
            opt("--verbose -v", "Print each step. RUST_LOG=info shows the nodes' own log too."),
        ],
    ),
    (
        "Other simulations",
        &[
            opt(
                "--undo",
                "Add a client that deletes topics and records during the faults, and undo those \
                 deletions.",
            ),
            opt(
                "--tables",
                "Write each topic to an Iceberg table, and compare the table with the topic at the \
                 end.",
            ),
            opt(
                "--disasters",
                "Run only the disasters: all nodes lose power, an election is forced, a clock is \
                 wrong, a producer's first batch is refused, controllers start on erased or old \
                 disks, or logs become strays (logs of partitions that the cluster does not \
                 know).",
            ),
            opt(
                "--mirrors",
                "Simulate one cluster that mirrors a topic of another, stops the mirror, and \
                 returns to the first cluster.",
            ),
            opt(
                "--switches",
                "Simulate planned switches between two clusters, with two operators.",
            ),
            opt(
                "--hub",
                "Simulate a hub that mirrors another cluster's topic under a new name, and keeps \
                 it in tiered storage.",
            ),
            opt(
                "--plant NAME",
                "Turn on a deliberate bug, to check that the simulator finds it. This needs a \
                 debug build, or a build with the feature 'faults'. '--plant all' tries each bug \
                 with up to --seeds seeds (default: 1000), prints the first seed that finds the \
                 bug, and exits with 1 if no seed does.",
            ),
            opt(
                "--plans",
                "Do not simulate. Measure how long it takes to plan reassignments for 200 brokers \
                 and 50,000 partitions.",
            ),
        ],
    ),
])
.notes(
    "In a run, machines, networks and disks fail while a simulated operator works on the \
            cluster, and clients must not notice. The command prints each problem that it finds, \
            and exits with 1 if there is any. It also prints how often each kind of event happened \
            in the runs without problems.",
);

pub(super) const COMPLETIONS: Program = Program::new(
    "vltava completions",
    "Prints a shell completion script for commands, options, profiles, topics and groups.",
)
.examples(&[
    ("For ~/.local/share/bash-completion/completions/vltava", "vltava completions bash"),
    ("For ~/.config/fish/completions/vltava.fish", "vltava completions fish"),
])
.arguments("bash|zsh|fish", &[]);

pub(super) const MAN: Program = Program::new(
    "vltava man",
    "Writes the manual pages: vltava.1, one for each command, and vltava.properties.5.",
)
.examples(&[
    ("Then 'man -l pages/vltava-topics.1' shows one", "vltava man pages"),
    ("Into the current directory", "vltava man ."),
])
.arguments("DIR", &[]);

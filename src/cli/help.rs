//! The options and the help of the commands that need the server's code.

use vltava_tools::help::{Opt, Program, opt};

/// The commands of this file.
pub(super) static ALL: &[Program] =
    &[SERVER, DEV, CONTAINER, CONFIG, STATUS, BUG_REPORT, STORAGE, SIM, COMPLETIONS, MAN];

pub(super) const SERVER: Program = Program::new("vltava server",
    "Runs the node that a server.properties describes, until it is told to stop.")
    .aliases(&["server-start"])
    .examples(&[
        ("Run a node whose directories are formatted", "vltava server config/server.properties"),
        ("Change a setting for this run", "vltava server config/server.properties --override num.partitions=3"),
    ])
    .arguments("FILE", &[
        ("FILE", "The server.properties of the node."),
    ])
    .options(&[
        ("Node", &[
            opt("--override K=V", "Set a property, whatever the file says. Can be repeated."),
            opt("--print-tree", "Print the supervision tree of the node instead of running it."),
        ]),
    ])
    .notes("As server-start, it also prints the lines of Kafka's log that scripts wait for. 'server-start -daemon FILE' \
        runs the node in the background, and appends its output to server.log in the folder LOG_DIR.");

pub(super) const DEV: Program = Program::new("vltava dev",
    "Runs a node for development on 127.0.0.1, broker and controller in one, or a cluster of several.")
    .examples(&[
        ("One node, with a first topic", "vltava dev --hello"),
        ("A cluster whose nodes you can kill", "vltava dev --nodes 3"),
        ("For applications in containers", "vltava dev --advertise host.docker.internal"),
    ])
    .options(&[
        ("Cluster", &[
            opt("--dir DIR", "Keep the data in DIR, which is formatted when it is new. (default: vltava-data)"),
            opt("--port PORT",
                "Listen on PORT, and for the controller on the next one. 0 takes free ports. (default: 9092)"),
            opt("--nodes N",
                "Run a cluster of N nodes, each a process of its own that can be stopped, killed and started. They \
                 take the ports from PORT on. (default: 1)"),
            opt("--advertise HOST",
                "Also open the brokers and the schema registry to containers, which reach this machine as HOST. \
                 Other machines may then be able to connect."),
            opt("--secure", "Protect the node by TLS and a user, and print the settings that a client needs."),
            opt("--override K=V",
                "Set a property of the node. Can be repeated. In a cluster, a port for the console, the schema \
                 registry or the metrics goes to the first node."),
        ]),
        ("Output", &[
            opt("--hello", "Create a topic, produce to it and consume from it at the start."),
            opt("--log", "Print the log too, not only warnings and errors. RUST_LOG chooses what is in it."),
        ]),
        ("Tests", &[
            opt("--test",
                "Run for the tests of an application: on free ports, in a temporary directory, until the input \
                 closes. Prints a line of JSON when it serves, and answers each line of input, such as 'kill 1' or \
                 'fail Produce lose times=1'. See docs/reference/test-commands.md."),
            opt("--from DIR", "With --test: start from a copy of the cluster that the command 'save DIR' has written."),
            opt("--user NAME=PASSWORD", "With --test: create a SCRAM user, and require a login. Can be repeated."),
            opt("--refuse-unknown", "With --test: do not start if --override names an unknown setting."),
        ]),
    ]);

pub(super) const CONTAINER: Program = Program::new("vltava container",
    "Runs a node from the variables and the mounted files of a container, as Kafka's images do.")
    .examples(&[
        ("In place of Confluent's image", "vltava container --like confluent"),
        ("Write the settings, and start nothing", "vltava container --configure"),
    ])
    .options(&[
        ("Image", &[
            opt("--like IMAGE",
                "The image whose rules apply: apache, confluent, bitnami or strimzi. (default: bitnami if there are \
                 variables that begin with KAFKA_CFG_, else apache)"),
            opt("--configure", "Only write the settings to the file where the image has them."),
        ]),
    ])
    .notes("New log directories are formatted first.");

pub(super) const CONFIG: Program = Program::new(
    "vltava config",
    "Checks the configuration of a node before its start, and explains all settings.",
)
.examples(&[
    ("Before a start", "vltava config check config/server.properties"),
    ("Read about the settings", "vltava config docs"),
])
.commands(&[CONFIG_CHECK, CONFIG_DOCS]);

const CONFIG_CHECK: Program = Program::new("check",
    "Says what will keep a node from working on this machine, and what to do about it.")
    .examples(&[
        ("Before a start", "vltava config check config/server.properties"),
    ])
    .arguments("FILE", &[
        ("FILE", "The server.properties of the node."),
    ])
    .options(&[
        ("Check", &[
            opt("--override K=V", "Set a property, whatever the file says. Can be repeated."),
            opt("--json", "Print the findings as JSON, for programs."),
        ]),
    ])
    .notes("It looks at settings, ports, names, log directories, limits, certificates and the clock, and changes \
            nothing. Run it as the user of the node.\n\
            Exit codes: 0 no errors, though there may be warnings, 1 errors, 2 the command line is not understood.");

const CONFIG_DOCS: Program =
    Program::new("docs", "Prints the reference of all settings, in Markdown.")
        .examples(&[("Read about the settings", "vltava config docs")]);

pub(super) const STATUS: Program = Program::new("vltava status",
    "Says whether a node is healthy, and ends with 1 if it is not.")
    .examples(&[
        ("The node of a configuration", "vltava status --config config/server.properties"),
        ("For a program", "vltava status --address localhost:9404 --json"),
    ])
    .options(&[
        ("Node", &[
            opt("--address HOST:PORT", "Its metrics.prometheus.listener. (default: that of 'vltava dev', or 127.0.0.1:9404)"),
            opt("--config -c FILE", "Its server.properties, which has that address."),
        ]),
        ("Cluster", &[
            opt("--bootstrap-server -b HOST:PORT",
                "Run 'vltava cluster status' instead, with its options. So do --profile, VLTAVA_PROFILE and \
                 VLTAVA_BOOTSTRAP_SERVER, unless a node is named.").ignores_variables(),
        ]),
        ("Output", &[
            opt("--actors", "Also show each actor: its state, its restarts, and its work."),
            opt("--json", "Print only the actors, as JSON."),
        ]),
    ]);

pub(super) const BUG_REPORT: Program = Program::new("vltava bug-report",
    "Gathers versions, settings, status, events and metrics into one archive, without secrets or records.")
    .examples(&[
        ("A cluster that runs", "vltava bug-report -b localhost:9092"),
        ("A node that does not start", "vltava bug-report --node-config config/server.properties"),
    ])
    .options(&[
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers to ask, separated by commas."),
            opt("--command-config -c FILE", "Properties of the client, such as TLS and a login."),
            opt("--controllers HOST:PORT", "Controllers to ask too. (default: those that the brokers name)"),
            opt("--controller-config FILE", "Properties of the client for them. (default: as for the brokers)"),
        ]),
        ("Content", &[
            opt("--node-config FILE", "Add the settings in this server.properties. May be repeated."),
            opt("--metrics HOST:PORT",
                "Also ask this metrics.prometheus.listener, as through a tunnel. May be repeated."),
            opt("--since AGE", "Only the events of this last span of time, such as 12h. (default: all)"),
            opt("--output -o FILE", "The archive, which must not exist. (default: vltava-report-TIME.tar.gz)"),
        ]),
    ])
    .notes("The archive has the names of hosts, topics, groups and users. Nothing is sent anywhere.\n\
            Exit codes: 0 the archive is written, though parts may be missing, 1 it cannot be written, 2 the command \
            line is invalid.");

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
    "Prints the ids in a node's directories, and fails if they are missing or disagree.",
)
.examples(&[("Before a start", "vltava storage info -c config/server.properties")])
.options(&[("Node", &[NODE_FILE])]);

const FORMAT: Program = Program::new("format",
    "Writes the ids of cluster and node into new directories, as a first start needs.")
    .examples(&[
        ("The first controller of a cluster",
            "vltava storage format -c config/server.properties -t q1Sh-9_ISia_zwGINzRvyQ --standalone"),
        ("A broker that has got another disk",
            "vltava storage format -c config/broker.properties -t q1Sh-9_ISia_zwGINzRvyQ --ignore-formatted"),
    ])
    .options(&[
        ("Node", &[
            NODE_FILE,
            opt("--cluster-id -t ID", "The same on all nodes. random-uuid makes one.").required(),
            opt("--ignore-formatted -g", "Skip directories that have their ids, instead of failing."),
        ]),
        ("Voters; a controller without controller.quorum.voters needs one of these", &[
            opt("--standalone -s", "This node starts a new cluster as its only voter.").at_most_one("voters"),
            opt("--no-initial-controllers -N",
                "This node joins a quorum that others have started.").at_most_one("voters"),
            opt("--initial-controllers -I LIST",
                "Several voters start together. Give each the same list of ID@HOST:PORT:DIRECTORY_ID, separated by \
                 commas.").at_most_one("voters"),
        ]),
        ("The first metadata of a new cluster", &[
            opt("--release-version -r RELEASE",
                "Take the feature levels of this release, such as 4.1. (default: the newest)"),
            opt("--feature -f NAME=LEVEL", "Another level for one feature. May be repeated."),
            opt("--add-scram -S CREDENTIAL",
                "A user who can log in from the start: 'SCRAM-SHA-512=[name=admin,password=SECRET]'. May be \
                 repeated."),
        ]),
    ]);

const RECOVER: Program = Program::new("recover", "Brings a cluster back from a copy of its metadata.")
    .examples(&[
        ("See how new this node's copy is", "vltava storage recover -c server.properties --inspect"),
        ("Start again from the newest of several copies",
            "vltava storage recover -c server.properties --from copies --execute"),
    ])
    .options(&[
        ("Copies", &[
            opt("--config -c FILE", "The settings of the node to change."),
            opt("--from DIR",
                "A directory with another node's meta.properties and __cluster_metadata-0, or a folder of such. May \
                 be repeated: the newest is used. (default: this node's own)"),
            opt("--inspect", "Only show the epoch, offset and time of each copy."),
        ]),
        ("Voters of a dynamic quorum", &[
            opt("--standalone", "Make this node the only voter."),
            opt("--initial-controllers LIST", "Several voters, as for format."),
        ]),
        ("Change", &[
            opt("--replace",
                "Go on even if this node's own metadata is newer, or of another history or cluster. It is saved."),
            opt("--rejoin", "Only save and remove this node's metadata, so that it follows the running controllers."),
            opt("--at-next-start",
                "Leave the work to the next start of the node, which may be running. For containers."),
            opt("--execute", "Carry the plan out. Without it nothing is changed."),
        ]),
    ])
    .notes("docs/recovery.md has a recipe for each kind of loss.");

const MAPPING: Program = Program::new("version-mapping", "Prints the feature levels of a release.")
    .examples(&[("The levels of 4.1", "vltava storage version-mapping -r 4.1")])
    .options(&[(
        "Release",
        &[opt("--release-version -r RELEASE", "Such as 4.1 or 4.1-IV1. (default: the newest)")],
    )]);

const DEPENDENCIES: Program =
    Program::new("feature-dependencies", "Prints the other levels that a feature level needs.")
        .examples(&[(
            "For eligible leader replicas",
            "vltava storage feature-dependencies -f eligible.leader.replicas.version=1",
        )])
        .options(&[(
            "Feature",
            &[opt("--feature -f NAME=LEVEL", "The level in question. May be repeated.").required()],
        )]);

const RANDOM_UUID: Program =
    Program::new("random-uuid", "Prints a new id for a cluster or a directory.")
        .examples(&[("Once for each cluster", "vltava storage random-uuid")]);

pub(super) const SIM: Program = Program::new("vltava sim",
    "Simulates whole clusters with faults in memory, and looks for what goes wrong.")
    .examples(&[
        ("A hundred seeds", "vltava sim --seeds 100"),
        ("Repeat one, step by step", "vltava sim --seed 17 --verbose"),
    ])
    .options(&[
        ("Runs", &[
            opt("--seed N", "The first seed. With the same program and options, a seed repeats a run. (default: 0)"),
            opt("--seeds N", "The number of seeds. Each has a run with faults, and a short one with a disaster. (default: 1)"),
            opt("--steps N", "The steps of each run until all faults end. (default: 60)"),
            opt("--jobs N", "The runs at the same time. (default: one for each core)"),
            opt("--verbose -v", "Print each step. RUST_LOG=info shows the nodes' own log too."),
        ]),
        ("Other simulations", &[
            opt("--undo", "Add a client that deletes topics and records during the faults, and undoes that."),
            opt("--tables", "Give each topic an Iceberg table, and compare the two in the end."),
            opt("--disasters",
                "Only the disasters: all nodes lose power, an election is forced, a clock is wrong, first batches \
                 are refused, controllers are erased or old, logs become strays."),
            opt("--mirrors", "Simulate two clusters that mirror a topic, stop the mirror and take the way back."),
            opt("--switches", "Simulate planned switches between two clusters, with two operators."),
            opt("--hub", "Simulate a hub that renames the topic of another cluster, and tiers it."),
            opt("--plant NAME",
                "Plant a mistake, in a debug build or one with the feature faults. The name all tries each mistake \
                 with up to --seeds seeds (default: 1000), prints the first that finds it, and exits with 1 if none \
                 does."),
            opt("--plans", "Instead, measure plans of moves for 200 brokers and 50,000 partitions."),
        ]),
    ])
    .notes("Machines, networks and disks fail, an operator is at work, and clients must not notice. It prints what \
            is wrong, and exits with 1 if there is anything. It also prints how often things have happened in the \
            runs without findings.");

pub(super) const COMPLETIONS: Program = Program::new(
    "vltava completions",
    "Prints a script by which a shell completes commands, options, profiles, topics and groups.",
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

//! The tools that restart, replace and deploy nodes.

use super::shared::{CLIENT_FILE_C, OWN_CONNECTION, SERVER};
use crate::help::{Program, opt};

pub const ROLL: Program = Program::new(
    "vltava roll",
    "Restarts the nodes of a cluster one after the other.",
)
.examples(&[
    ("See the order first", "vltava roll -b localhost:9092 --dry-run"),
    (
        "Restart all nodes",
        "vltava roll -b localhost:9092 --restart 'ssh {host} systemctl restart vltava'",
    ),
])
.options(&[
    OWN_CONNECTION,
    (
        "Restarting",
        &[
            opt(
                "--restart COMMAND",
                "The command that restarts one node, such as 'ssh {host} systemctl restart \
                 vltava'. {host} stands for the node's host, and {id} for its id.",
            ),
            opt("--nodes NODES", "Restart only these nodes, such as 2,3."),
            opt(
                "--timeout SECONDS",
                "How many seconds to wait for each node to come back, and for all replicas to be \
                 in sync. (default: 600)",
            ),
            opt(
                "--accept-harm",
                "Continue even if some partitions will not work while a node is down. --dry-run \
                 lists these partitions.",
            ),
        ],
    ),
    (
        "Output",
        &[
            opt(
                "--dry-run",
                "Print the order of the nodes, the expected outages, and whether the roll could \
                 begin. Restart nothing.",
            ),
            opt("--json", "Print the result as JSON, for programs."),
        ],
    ),
])
.notes(
    "Brokers come first, then the controllers, and the active controller last. Before each \
            restart all replicas must be in sync. The command stops at the first problem, and says \
            how to continue.\n\
            Exit codes: 0 done, 1 stopped early, 2 the command line is invalid, 3 no broker \
            answers.",
);

pub const TAKEOVER: Program = Program::new(
    "vltava takeover",
    "Replaces Apache Kafka with Vltava on the nodes of a running cluster, one node at a time.",
)
.examples(&[
    ("See the order and the obstacles", "vltava takeover -b localhost:9092 --dry-run"),
    ("Replace one node", "vltava takeover -b localhost:9092 --systemd --check \"$CHECK\" --nodes 2"),
    ("Give all nodes back to Kafka", "vltava takeover -b localhost:9092 --systemd --check \"$CHECK\" --back"),
])
.options(&[
    (
        "Connection",
        &[
            SERVER.required(),
            CLIENT_FILE_C,
            opt(
                "--controller-config FILE",
                "A file of client properties for dedicated controllers, if they need other \
                 properties than the brokers.",
            ),
        ],
    ),
    (
        "Stopping and starting",
        &[
            opt(
                "--systemd",
                "Use systemd: stop a node with 'ssh {host} systemctl disable --now {service}', and \
                 start it with 'enable' in place of 'disable'.",
            ),
            opt(
                "--stop COMMAND",
                "The command that stops a node. It must wait until the process has ended.",
            ),
            opt("--start COMMAND", "The command that starts a node."),
            opt(
                "--check COMMAND",
                "A command that must succeed for each node before the first one is stopped, such \
                 as 'ssh {host} vltava takeover check /etc/kafka/server.properties {back}'. {back} \
                 becomes --back when you return to Kafka. A missing check is an obstacle.",
            ),
            opt(
                "--kafka-service NAME",
                "The name of Kafka's service, which replaces {service} in a command. (default: \
                 kafka)",
            ),
            opt(
                "--vltava-service NAME",
                "The name of Vltava's service, which replaces {service} in a command. (default: \
                 vltava)",
            ),
        ],
    ),
    (
        "Procedure",
        &[
            opt(
                "--back",
                "Return to Kafka: replace Vltava with Kafka. Nodes that are down or out of sync \
                 are replaced first.",
            ),
            opt(
                "--nodes NODES",
                "Replace only these nodes, such as 2,3. If one of these nodes is down, it is \
                 started first.",
            ),
            opt(
                "--timeout SECONDS",
                "How many seconds to wait for each node to come back, and for all replicas to be \
                 in sync. (default: 600)",
            ),
            opt(
                "--accept-harm",
                "Continue even if some partitions will not work while a node is down. --dry-run \
                 lists these partitions. With --back and one node in --nodes: replace that node at \
                 once, even if other nodes are out of sync.",
            ),
            opt(
                "--accept-obstacles",
                "Continue although there are obstacles, or the command of --check fails.",
            ),
        ],
    ),
    (
        "Output",
        &[
            opt(
                "--dry-run",
                "Print the order of the nodes, the expected outages and the obstacles, and run the \
                 command of --check. Stop no node.",
            ),
            opt("--json", "Print the result as JSON, for programs."),
        ],
    ),
])
.forms(&[TAKEOVER_CHECK])
.notes(
    "Brokers come first, then the controllers, and the active controller last. Before each \
            stop all replicas must be in sync. Nodes that already run Vltava are skipped. The \
            command stops at the first problem, and says how to resume. 'vltava takeover check' \
            examines one node beforehand.\n\
            In a command, {host} stands for the node's host, {id} for its id, and {service} for \
            the program to stop or to start.\n\
            Exit codes: 0 done, 1 stopped early or an obstacle, 2 the command line is invalid, 3 \
            no broker answers.",
);

pub const TAKEOVER_CHECK: Program = Program::new("vltava takeover check",
    "Checks whether Vltava can replace a Kafka node, what will differ, and how long it will take.")
    .examples(&[
        ("Before a takeover", "vltava takeover check /etc/kafka/server.properties"),
        ("Before going back", "vltava takeover check --back --kafka 4.1 /etc/kafka/server.properties"),
    ])
    .arguments("FILE", &[
        ("FILE", "The server.properties that Vltava will get: Kafka's own, or a copy."),
    ])
    .options(&[
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT",
                "The brokers to connect to, separated by commas. (default: connect as the node \
                 itself does)")
                .at_most_one("cluster").ignores_variables(),
            opt("--offline", "Do not connect to the cluster.").at_most_one("cluster"),
            opt("--command-config -c FILE", "A file of client properties for --bootstrap-server."),
        ]),
        ("Node", &[
            opt("--pid PID",
                "The process id of the running node. (default: the process that has locked its \
                 directories)"),
            opt("--user NAME",
                "The user that will run the node. (default: the user of the running node)"),
            opt("--override K=V", "Set a property, as for vltava server. Can be repeated."),
            opt("--all-records",
                "Read all records. By default, the check reads only the beginning of each segment, \
                 256 MB in total."),
        ]),
        ("The way back", &[
            opt("--back", "Check whether Kafka can replace Vltava on this node."),
            opt("--kafka RELEASE",
                "The release of Kafka for --back, such as 4.1. (default: the oldest in the cluster)"),
        ]),
        ("Output", &[opt("--json", "Print the result as JSON, for programs.")]),
    ])
    .notes("The command reads the node's settings, its directories, its process and the running \
            cluster, and changes nothing. Run it on the node's machine, as root or as Kafka's \
            user, with the environment variables that Vltava will get.\n\
            Exit codes: 0 no obstacle, 1 obstacles, 2 the command line is invalid, 3 no obstacle, \
            but no broker answers or the node's files cannot be read.");

pub const KUBERNETES: Program = Program::new("vltava kubernetes",
    "Starts nodes and runs upgrade Jobs in Kubernetes. The Helm chart calls this command.")
    .examples(&[
        ("Start the node of a pod", "vltava kubernetes node --pod vltava-0"),
        ("The Job before an upgrade", "vltava kubernetes prepare --plan plan.json"),
    ])
    .arguments("STEP", &[
        ("STEP",
            "One of three steps. 'node' finds the id, the rack and the addresses of a pod, and \
             runs `vltava container`. 'prepare' runs before an upgrade: it generates passwords, \
             enlarges disks, and moves replicas off the nodes that are being removed. 'finish' \
             runs after an upgrade: it unregisters those nodes, moves replicas to new nodes, and \
             applies users and topics."),
    ])
    .options(&[
        ("Jobs", &[
            opt("--plan FILE",
                "For prepare and finish: the desired state, as the chart writes it."),
            opt("--command-config -c FILE", "For prepare and finish: a file of client properties."),
        ]),
        ("Nodes", &[
            opt("--pod NAME", "The name of this pod, which ends with its index."),
            opt("--first-id ID", "The node id of the pod with index 0. (default: 0)"),
            opt("--node NAME", "The Kubernetes Node that runs this pod."),
            opt("--rack-label LABEL", "Take broker.rack from this label of the Kubernetes Node."),
            opt("--node-address ADDRESS",
                "The address of the Kubernetes Node, for clients that connect through a node \
                 port."),
        ]),
    ])
    .notes("docs/run/kubernetes.md describes the chart.\n\
            Exit codes: 0 done, 1 the change is refused or has failed, 2 the command line is invalid, 3 no broker \
            answers.");

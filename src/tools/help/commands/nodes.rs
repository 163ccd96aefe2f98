//! The tools that restart, replace and deploy nodes.

use super::shared::{CLIENT_FILE_C, OWN_CONNECTION, SERVER};
use crate::help::{Program, opt};

pub const ROLL: Program = Program::new("vltava roll", "Restarts the nodes of a cluster one after the other.")
    .examples(&[
        ("See the order first", "vltava roll -b localhost:9092 --dry-run"),
        ("Restart all nodes", "vltava roll -b localhost:9092 --restart 'ssh {host} systemctl restart vltava'"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Restarting", &[
            opt("--restart COMMAND",
                "The command that restarts one node, such as 'ssh {host} systemctl restart vltava'. {host} stands \
                 for its host, {id} for its id."),
            opt("--nodes NODES", "Restart these nodes alone, such as 2,3."),
            opt("--timeout SECONDS",
                "The time for each node to be back, and for all replicas to be in sync. (default: 600)"),
            opt("--accept-harm",
                "Continue although some partitions do not work while a node is down. --dry-run names them."),
        ]),
        ("Output", &[
            opt("--dry-run", "Print the order, the outages and whether a roll would begin, and restart nothing."),
            opt("--json", "Print the result as JSON, for programs."),
        ]),
    ])
    .notes("Brokers come first, then the controllers, and the active controller last. Before each restart all \
            replicas must be in sync. It stops at the first problem, and says how to continue.\n\
            Exit codes: 0 done, 1 stopped early, 2 the command line is invalid, 3 no broker answers.");

pub const TAKEOVER: Program = Program::new("vltava takeover",
    "Puts Vltava in the place of Apache Kafka on the nodes of a running cluster, one after the other.")
    .examples(&[
        ("See the order and the obstacles", "vltava takeover -b localhost:9092 --dry-run"),
        ("Replace one node", "vltava takeover -b localhost:9092 --systemd --nodes 2"),
        ("Give all nodes back to Kafka", "vltava takeover -b localhost:9092 --systemd --back"),
    ])
    .options(&[
        ("Connection", &[
            SERVER.required(),
            CLIENT_FILE_C,
            opt("--controller-config FILE",
                "Properties of the client for nodes that are controllers alone, if they need others."),
        ]),
        ("Stopping and starting", &[
            opt("--systemd",
                "Stop with 'ssh {host} systemctl disable --now {service}', and start with the same and 'enable'."),
            opt("--stop COMMAND", "The command that stops a node. It must wait until the process has ended."),
            opt("--start COMMAND", "The command that starts a node."),
            opt("--check COMMAND",
                "A command that must succeed for each node before the first one is stopped, such as 'ssh {host} \
                 vltava takeover check /etc/kafka/server.properties {back}'. {back} stands for --back on the way \
                 back."),
            opt("--kafka-service NAME", "The {service} of Kafka. (default: kafka)"),
            opt("--vltava-service NAME", "The {service} of Vltava. (default: vltava)"),
        ]),
        ("Course", &[
            opt("--back", "Put Kafka in the place of Vltava. Nodes that are down or out of sync come first."),
            opt("--nodes NODES", "Replace these nodes alone, such as 2,3. One of them that is down is started first."),
            opt("--timeout SECONDS",
                "The time for each node to be back, and for all replicas to be in sync. (default: 600)"),
            opt("--accept-harm",
                "Continue although some partitions do not work while a node is down. --dry-run names them. With \
                 --back and one node in --nodes: replace it at once, although other nodes are out of sync."),
            opt("--accept-obstacles", "Continue although there are obstacles, or the command of --check fails."),
        ]),
        ("Output", &[
            opt("--dry-run",
                "Print the order, the outages and the obstacles, run the command of --check, and stop nothing."),
            opt("--json", "Print the result as JSON, for programs."),
        ]),
    ])
    .forms(&[TAKEOVER_CHECK])
    .notes("Brokers come first, then the controllers, and the active controller last. Before each stop all replicas \
            must be in sync. Nodes that run Vltava already stay as they are. It stops at the first problem, and \
            says how to resume. 'vltava takeover check' examines one node beforehand.\n\
            In a command, {host} stands for the node's host, {id} for its id, and {service} for the program to stop \
            or to start.\n\
            Exit codes: 0 done, 1 stopped early or an obstacle, 2 the command line is invalid, 3 no broker answers.");

pub const TAKEOVER_CHECK: Program = Program::new("vltava takeover check",
    "Says what keeps Vltava from replacing a Kafka node, what will differ, and how long it takes.")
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
                "Brokers to ask, separated by commas. (default: connect as the node itself does)")
                .at_most_one("cluster").ignores_variables(),
            opt("--offline", "Do not connect to the cluster.").at_most_one("cluster"),
            opt("--command-config -c FILE", "Properties of the client for --bootstrap-server."),
        ]),
        ("Node", &[
            opt("--pid PID", "The running node. (default: the process that has locked its directories)"),
            opt("--user NAME", "The user that will run the node. (default: that of the running node)"),
            opt("--override K=V", "Set a property, as for vltava server. Can be repeated."),
            opt("--all-records", "Read all records. Otherwise: the beginning of each segment, 256 MB in all."),
        ]),
        ("The way back", &[
            opt("--back", "Check the way back: Kafka is to take the place of Vltava."),
            opt("--kafka RELEASE",
                "The release of Kafka for --back, such as 4.1. (default: the oldest in the cluster)"),
        ]),
        ("Output", &[opt("--json", "Print the result as JSON, for programs.")]),
    ])
    .notes("It reads the node's settings, its directories, its process and the running cluster, and changes \
            nothing. Run it on the node's machine, as root or as Kafka's user, with the environment variables that \
            Vltava will get.\n\
            Exit codes: 0 no obstacle, 1 obstacles, 2 the command line is invalid, 3 no obstacle, but no broker \
            answers or the node's files cannot be read.");

pub const KUBERNETES: Program = Program::new("vltava kubernetes",
    "Runs in the pods of the Helm chart, which calls it.")
    .examples(&[
        ("Start the node of a pod", "vltava kubernetes node --pod vltava-0"),
        ("The Job before an upgrade", "vltava kubernetes prepare --plan plan.json"),
    ])
    .arguments("STEP", &[
        ("STEP",
            "node: find the id, the rack and the addresses of a pod, and run `vltava container`. prepare: before an \
             upgrade, make passwords, enlarge disks, and empty the nodes that leave. finish: after it, unregister \
             those nodes, fill new ones, and apply users and topics."),
    ])
    .options(&[
        ("Jobs", &[
            opt("--plan FILE", "The wanted state, as the chart writes it. For prepare and finish."),
            opt("--command-config -c FILE", "Properties of the client. For prepare and finish."),
        ]),
        ("Nodes", &[
            opt("--pod NAME", "The name of this pod, which ends with its index."),
            opt("--first-id ID", "The id of the pod with the index 0. (default: 0)"),
            opt("--node NAME", "The Node of Kubernetes that runs this pod."),
            opt("--rack-label LABEL", "Take broker.rack from this label of that Node."),
            opt("--node-address ADDRESS", "The address of that Node, for clients of a node port."),
        ]),
    ])
    .notes("docs/run/kubernetes.md describes the chart.\n\
            Exit codes: 0 done, 1 the change is refused or has failed, 2 the command line is invalid, 3 no broker \
            answers.");

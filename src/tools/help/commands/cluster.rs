//! The tools that show a cluster and its nodes.

use super::shared::{CLIENT_FILE_C, CONNECTION, CONTROLLER, OWN_CONNECTION, SERVER};
use crate::help::{Program, Section, opt};

const NODES: Section = (
    "Connection",
    &[
        SERVER.one_of("address"),
        CONTROLLER.written("--bootstrap-controller -C HOST:PORT").one_of("address"),
        CLIENT_FILE_C,
        opt("--config FILE", "The older name of --command-config.").client_file(),
    ],
);

pub const CLUSTER: Program = Program::new(
    "vltava cluster",
    "Shows the health, the id and the nodes of a cluster, and unregisters nodes that are gone.",
)
.examples(&[
    (
        "All brokers, including those that are down",
        "vltava cluster list-endpoints -b localhost:9092 --include-fenced-brokers",
    ),
    ("Forget broker 4", "vltava cluster unregister -b localhost:9092 --id 4"),
])
.commands(&[ID, UNREGISTER, UNREGISTER_CONTROLLER, ENDPOINTS, APIS])
.forms(&[CLUSTER_STATUS])
.notes("'vltava cluster status' shows whether the cluster is healthy.");

const ID: Program =
    Program::new("cluster-id", "Prints the id with which the cluster was formatted.")
        .examples(&[("Ask a broker", "vltava cluster cluster-id -b localhost:9092")])
        .options(&[NODES]);

const UNREGISTER: Program =
    Program::new("unregister", "Removes a permanently stopped broker from the cluster's metadata.")
        .examples(&[("Forget broker 4", "vltava cluster unregister -b localhost:9092 --id 4")])
        .options(&[
            NODES,
            (
                "Node",
                &[opt(
                    "--id -i ID",
                    "The broker's node.id. Move its replicas away first: see 'vltava help drain'.",
                )
                .required()],
            ),
        ]);

const UNREGISTER_CONTROLLER: Program =
    Program::new("unregister-controller", "Removes a former controller from the metadata.")
        .examples(&[(
            "Forget controller 4",
            "vltava cluster unregister-controller -b localhost:9092 --id 4",
        )])
        .options(&[NODES, ("Node", &[opt("--id -i ID", "The controller's node.id.").required()])]);

const ENDPOINTS: Program = Program::new(
    "list-endpoints",
    "Prints the address and the rack of each broker or controller.",
)
.examples(&[("The controllers", "vltava cluster list-endpoints -C localhost:9093")])
.options(&[
    NODES,
    (
        "Nodes",
        &[opt(
            "--include-fenced-brokers",
            "Also list fenced brokers, which are registered but do not serve clients. Cannot be \
             combined with --bootstrap-controller.",
        )],
    ),
]);

const APIS: Program = Program::new(
    "api-versions",
    "Prints the APIs and versions that each broker or controller supports.",
)
.examples(&[("The API versions of the brokers", "vltava cluster api-versions -b localhost:9092")])
.options(&[NODES]);

pub const CLUSTER_STATUS: Program =
    Program::new("vltava cluster status", "Shows whether a cluster is healthy.")
        .examples(&[
            ("Look once", "vltava cluster status -b localhost:9092"),
            ("Follow a restart", "vltava cluster status -b localhost:9092 --watch"),
        ])
        .options(&[
            OWN_CONNECTION,
            (
                "Output",
                &[
                    opt("--json", "Print the status as JSON, for programs."),
                    opt("--watch", "Print the status every two seconds, until Ctrl-C."),
                ],
            ),
        ])
        .notes(
            "The report shows controllers, brokers and disks. It also lists the partitions that \
            lack replicas or a leader, with the reason.\n\
            Exit codes: 0 healthy, 1 the cluster works with less redundancy than configured, 2 \
            some partitions cannot be written, a disk is full, or there is no active controller, 3 \
            no broker answers.",
        );

pub const WHY: Program = Program::new(
    "vltava why",
    "Diagnoses a problem in the cluster, and prints the cause, the evidence and the next step.",
)
.examples(&[
    ("A group is behind", "vltava why -b localhost:9092 lag billing"),
    ("A user is refused", "vltava why -b localhost:9092 acl User:alice Read topic:orders"),
])
.arguments(
    "{capture,group,healer,isr,lag,lso,leader,acl} ...",
    &[
        ("capture NAME", "Why is a capture behind its database, or why does it stand still?"),
        ("group NAME", "Why does a group have no members, or keep rebalancing?"),
        (
            "healer",
            "Why does the healer, which reassigns replicas automatically, move replicas, suggest \
             moves, or wait?",
        ),
        ("isr TOPIC[-PARTITION]", "Why are replicas not in sync?"),
        ("lag GROUP", "Why is a group behind?"),
        ("lso TOPIC-PARTITION", "Why do read_committed consumers not see the newest records?"),
        (
            "leader TOPIC-PARTITION",
            "Why does a partition have no leader, or not its preferred one?",
        ),
        (
            "acl PRINCIPAL OPERATION RESOURCE",
            "Why is User:NAME refused an operation, such as Read or Write? RESOURCE is topic:NAME, \
             group:NAME, transactional-id:NAME, subject:NAME, cluster, or tag:TAG/TOPIC for masked \
             fields.",
        ),
    ],
)
.options(&[
    OWN_CONNECTION,
    (
        "Details of a question",
        &[
            opt(
                "--seconds SECONDS",
                "For lag: how many seconds to watch the group's commits (default: 6 to 65, until \
                 the answer is clear). For group: how many seconds a rebalance may take (default: \
                 12). For lso: how many seconds a transaction may take (default: 60).",
            ),
            opt("--host ADDRESS", "For acl: the address of the client."),
            opt(
                "--member-of GROUP",
                "For acl: a user group that the user belongs to at login. Repeat it for each \
                 group.",
            ),
        ],
    ),
    ("Output", &[opt("--json", "Print the answer as JSON, for programs.")]),
])
.notes(
    "Exit codes: 0 nothing is wrong, 1 a cause was found, or a request fails, 2 the command \
            line is invalid, 3 no broker answers.",
);

pub const EVENTS: Program = Program::new(
    "vltava events",
    "Shows a cluster's history: who changed what, and what the cluster decided and why.",
)
.examples(&[
    ("What happened last night", "vltava events -b localhost:9092 --since 12h"),
    ("Who has changed a topic", "vltava events -b localhost:9092 --topic orders --since 4w"),
])
.options(&[
    OWN_CONNECTION,
    (
        "Choice",
        &[
            opt(
                "--since TIME",
                "Show events from this time on: an age such as 12h, or a time in UTC such as \
                 2027-01-31T03:00. (default: 24h)",
            ),
            opt(
                "--until TIME",
                "Show events up to this time, written as for --since. (default: now)",
            ),
            opt("--topic NAME", "Only the events of this topic."),
            opt("--group NAME", "Only the events of this group."),
            opt("--broker ID", "Only the events of this broker or controller."),
            opt("--user NAME", "Only the changes that this user has made."),
        ],
    ),
    (
        "Report",
        &[
            opt("--all", "Print each event on its own line, even if it repeats another event."),
            opt("--json", "Print the events as JSON, for programs."),
        ],
    ),
])
.notes(
    "The history can have gaps, which the last lines of the output name. Exit codes: 0 a \
            broker has answered, 1 no broker has a history, 2 the command line is invalid.",
);

pub const CLIENTS: Program = Program::new("vltava clients",
    "Lists a cluster's clients by the load that they cause, or the producers and consumers of a \
     topic.")
    .examples(&[
        ("The busiest clients", "vltava clients -b localhost:9092"),
        ("The biggest producers", "vltava clients -b localhost:9092 --sort in"),
        ("Whether a topic is still in use", "vltava clients -b localhost:9092 --topic orders"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Report", &[
            opt("--topic NAME",
                "List only the clients that have produced to this topic or consumed from it."),
            opt("--seconds SECONDS", "How many seconds to measure the rates for. (default: 3)"),
            opt("--sort COLUMN",
                "Sort by thread, in, out, requests, throttled or connections, the highest first, or \
                 by user, client-id, library or address. With --topic, last-write and last-read \
                 take the place of the rates. (default: thread, or with --topic the last use)").newer(),
            opt("--top N", "How many clients the table shows. (default: 20)"),
            opt("--all",
                "Also show the cluster's own connections: those of nodes, followers, the audit \
                 log, the schema registry and the console."),
            opt("--json", "Print all clients as JSON, for programs. The cluster's own have isOwn."),
        ]),
    ])
    .notes("Exit codes: 0 all brokers have answered, 1 a request is refused, 2 the command line is invalid, \
            3 the clients of a broker are missing.");

pub const TABLES: Program = Program::new("vltava tables",
    "Lists the Iceberg tables of the cluster's topics, with their lag and their problems.")
    .examples(&[
        ("How far each table lags behind its topic", "vltava tables -b localhost:9092"),
        ("Erase a customer's rows",
            "vltava tables -b localhost:9092 --erase kafka.orders --column email --values people.txt --execute"),
        ("Keep rows for 90 days",
            "vltava tables -b localhost:9092 --alter kafka.orders --set vltava.retention.days=90 --execute"),
        ("Forget the table of a deleted topic", "vltava tables -b localhost:9092 --drop kafka.orders --execute"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Report", &[
            opt("--json", "Print the tables as JSON, with their folders."),
        ]),
        ("Changes", &[
            opt("--drop TABLE", "Drop a table that is no longer written. Its files are kept."),
            opt("--lose-properties",
                "Let --drop go on although the table's properties or erasures cannot be kept for \
                 the topic's next table, as when its store cannot be reached.").newer(),
            opt("--register FILE",
                "Continue a table from this metadata file, after a recovery has made the cluster \
                 forget commits. If the table is in an external catalog, give the table's name \
                 instead of a file."),
            opt("--erase TABLE",
                "Erase the rows that --column and --values select, with all files and snapshots \
                 that contained them."),
            opt("--column NAME",
                "The column that --erase searches, such as after.email or _kafka.key. In a column \
                 of JSON, the name may go on with a path, as in value.email. May be repeated."),
            opt("--values FILE",
                "A file with one value on each line. --erase removes the rows that have one of \
                 these values."),
            opt("--containing",
                "Also erase the rows whose column contains one of the values as a part of its \
                 text. With the value ann@example.org, that also erases joann@example.org."),
            opt("--alter TABLE", "Show the properties of a table, or change them with --set."),
            opt("--set NAME=VALUE",
                "With --alter: set a table property. An empty value removes the property. May be \
                 repeated."),
            opt("--move TABLE",
                "Move a table from the cluster's own catalog to the catalog at \
                 iceberg.catalog.uri."),
            opt("--dismiss TABLE",
                "Stop reporting that a table of last values may differ from its source, once you \
                 have checked or repaired it. A new cause is reported again.").newer(),
            opt("--execute", "Make the change. Without this option, the change is only shown."),
        ]),
    ])
    .notes("Exit codes: 0 all is well, 1 a table needs attention or a request is refused, 2 the command line is \
            invalid, 3 the writer of a table has not answered.");

pub const BROKER_API_VERSIONS: Program = Program::new("vltava broker-api-versions",
    "Prints the APIs and versions that each broker supports.")
    .joptsimple()
    .examples(&[
        ("Ask all brokers", "vltava broker-api-versions --bootstrap-server localhost:9092"),
        ("Try a login",
            "vltava broker-api-versions --bootstrap-server localhost:9092 --command-config alice.properties"),
    ])
    .options(&[
        CONNECTION,
    ]);

pub const LOG_DIRS: Program =
    Program::new("vltava log-dirs", "Prints the directory and the size of each replica, as JSON.")
        .joptsimple()
        .examples(&[
            (
                "Everything on broker 1",
                "vltava log-dirs --bootstrap-server localhost:9092 --describe --broker-list 1",
            ),
            (
                "The disk space of a topic",
                "vltava log-dirs --bootstrap-server localhost:9092 --describe --topic-list orders",
            ),
        ])
        .options(&[
            CONNECTION,
            (
                "Report",
                &[
                    opt("--describe", "Print the report.").required(),
                    opt("--broker-list IDS", "Only these brokers, such as 1,2. (default: all)"),
                    opt(
                        "--topic-list NAMES",
                        "Only these topics, separated by commas. (default: all)",
                    ),
                ],
            ),
        ]);

pub const CLIENT_METRICS: Program = Program::new("vltava client-metrics",
    "Manages the subscriptions that say which metrics clients push to the brokers.")
    .joptsimple()
    .examples(&[
        ("The metrics of producers, once a minute",
            "vltava client-metrics --bootstrap-server localhost:9092 --alter --name producers --metrics \
             org.apache.kafka.producer. --interval 60000"),
        ("All subscriptions with their settings", "vltava client-metrics --bootstrap-server localhost:9092 --describe"),
    ])
    .options(&[
        CONNECTION,
        ("Actions", &[
            opt("--list", "Print the names of the subscriptions.").one_of("action"),
            opt("--describe", "Print the settings of one subscription, or of all.").one_of("action"),
            opt("--alter", "Create or change a subscription.").one_of("action"),
            opt("--delete", "Remove a subscription.").one_of("action"),
        ]),
        ("Subscription", &[
            opt("--name NAME", "The name of the subscription."),
            opt("--generate-name", "With --alter: create a subscription with a random name."),
            opt("--metrics PREFIXES",
                "The prefixes of the metric names to collect, separated by commas. * means all \
                 metrics."),
            opt("--interval MS", "The time between two pushes, in milliseconds."),
            opt("--match K=REGEX",
                "Collect only from clients that match, such as client_id=shop-.*. Separate several \
                 conditions by commas."),
        ]),
    ]);

pub const PROFILES: Program = Program::new(
    "vltava profiles",
    "Creates, lists, tests and chooses profiles: files with the address of a cluster and a login.",
)
.examples(&[
    (
        "A cluster with TLS and a password",
        "vltava profiles create prod kafka1:9094 --ca ca.pem --user ann --password-file -",
    ),
    ("Check that it works", "vltava profiles test prod"),
    ("See all", "vltava profiles list"),
])
.commands(&[
    Program::new(
        "create",
        "Writes ~/.config/vltava/profiles/NAME.properties, which only you can read.",
    )
    .examples(&[("A cluster without logins", "vltava profiles create test kafka1:9092")])
    .arguments(
        "NAME HOST:PORT",
        &[
            ("NAME", "The name of the profile."),
            ("HOST:PORT", "The bootstrap servers, separated by commas."),
        ],
    )
    .options(&[(
        "Connection",
        &[
            opt("--tls", "Use TLS, and trust the certificate authorities of the system."),
            opt("--ca FILE", "Use TLS, and trust the certificate authority in this PEM file."),
            opt("--user NAME", "Log in as this user."),
            opt(
                "--password-file FILE",
                "The file with the user's password, or - for standard input.",
            ),
            opt(
                "--mechanism NAME",
                "The SASL mechanism: SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN. (default: \
                 SCRAM-SHA-512)",
            ),
            opt(
                "--registry URL",
                "The URL of the schema registry. It is used with the same login and certificates \
                 as the brokers.",
            ),
            opt("--set K=V", "Any other property of Kafka's clients. May be repeated."),
        ],
    )]),
    Program::new("list", "Prints each profile with its brokers.")
        .examples(&[("See all", "vltava profiles list")]),
    Program::new(
        "use",
        "Sets the default profile, which commands that name no cluster use in all your terminals.",
    )
    .examples(&[("Work with the profile test", "vltava profiles use test")])
    .arguments("[NAME]", &[("NAME", "The name of the profile.")])
    .options(&[("Choice", &[opt("--none", "Stop using a default profile.")])]),
    Program::new(
        "test",
        "Tests the connection to each broker of a profile, and to its schema registry.",
    )
    .examples(&[("Check the profile prod", "vltava profiles test prod")])
    .arguments("NAME", &[("NAME", "The name of the profile.")]),
]);

//! The tools for backups and mirrors.

use super::shared::{CLIENT_FILE_C, SERVER};
use crate::help::{Program, opt};

pub const BACKUP: Program = Program::new(
    "vltava backup",
    "Backs up the committed records, settings and offsets of topics, and the cluster's ACLs and \
     quotas.",
)
.examples(&[
    ("Save everything", "vltava backup -b localhost:9092 --to backups"),
    ("The backups in a bucket", "vltava backup --to s3://backups/shop --list"),
])
.options(&[
    ("Connection", &[SERVER, CLIENT_FILE_C]),
    (
        "Backup",
        &[
            opt(
                "--to PLACE",
                "Where to store the backup: a directory, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX \
                 or gs://BUCKET/PREFIX. Credentials come from environment variables. For S3, set \
                 AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, or set \
                 AWS_PROFILE. For Azure, set AZURE_STORAGE_CONNECTION_STRING, or set \
                 AZURE_STORAGE_ACCOUNT and use AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or an \
                 identity. For Google Cloud, set GOOGLE_APPLICATION_CREDENTIALS.",
            )
            .required(),
            opt(
                "--topics TOPICS",
                "The topics, as one or more regular expressions separated by commas. (default: all \
                 topics)",
            ),
            opt("--list", "List the existing backups, and make none."),
        ],
    ),
    (
        "Protected records",
        &[
            opt(
                "--encryption-keys FILE",
                "The brokers' file of master keys. With this option, the records of an encrypted \
                 topic are saved encrypted with the topic's key. Without it, such a topic is not \
                 saved.",
            ),
            opt(
                "--allow-unencrypted",
                "Save encrypted topics without --encryption-keys. Their records are then \
                 unencrypted in the backup.",
            )
            .newer(),
            opt(
                "--vault-config FILE",
                "A file with the vault.* settings, for master keys that Vault has wrapped. \
                 (default: the variables VAULT_ADDR and VAULT_TOKEN)",
            ),
            opt(
                "--allow-masked",
                "Also save topics whose fields are masked for the backup's user. Without this \
                 option, such a topic is not saved.",
            ),
        ],
    ),
])
.notes(
    "Backups are incremental: records that an earlier backup in the same place contains are \
            not copied again.",
);

pub const RESTORE: Program = Program::new(
    "vltava restore",
    "Recreates the topics of a backup, with their records, settings and committed offsets.",
)
.examples(&[
    ("Everything in the latest backup", "vltava restore -b localhost:9092 --from backups"),
    (
        "One topic, on a single node",
        "vltava restore -b localhost:9092 --from backups --topics orders --replication-factor 1",
    ),
])
.options(&[
    (
        "Backup",
        &[
            opt(
                "--from PLACE",
                "Where the backups are: a directory, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or \
                 gs://BUCKET/PREFIX.",
            )
            .required(),
            opt(
                "--backup NAME",
                "The backup to restore, as 'vltava backup --list' names it. (default: the latest)",
            ),
            opt(
                "--encryption-keys FILE",
                "The file of master keys, needed if the backup was made with --encryption-keys.",
            ),
            opt(
                "--vault-config FILE",
                "A file with the vault.* settings, for master keys that Vault has wrapped. \
                 (default: the variables VAULT_ADDR and VAULT_TOKEN)",
            ),
        ],
    ),
    (
        "Connection",
        &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers to write to, separated by commas.")
                .required(),
            CLIENT_FILE_C,
        ],
    ),
    (
        "Topics",
        &[
            opt(
                "--topics TOPICS",
                "The topics, as one or more regular expressions separated by commas. (default: all \
                 topics)",
            ),
            opt(
                "--replication-factor COUNT",
                "The replication factor of the restored topics. A higher min.insync.replicas is \
                 lowered to this number. (default: each topic's original replication factor)",
            ),
            opt(
                "--keep-retention",
                "Keep each topic's original retention. Without this option, the retention is \
                 raised if it would delete restored records at once.",
            ),
            opt(
                "--trust-schemas",
                "Restore topics even if the cluster's schema registry may lack their schemas or \
                 tags. Records may then be decoded wrongly, and masked fields be visible.",
            )
            .newer(),
            opt(
                "--without-acls",
                "Restore no ACLs, and restore topics even if the cluster lacks the ACLs that have \
                 protected them. Their records may then be visible to everybody.",
            )
            .newer(),
        ],
    ),
])
.forms(&[RESTORE_TIERED])
.notes(
    "The topics must not exist yet. Without --topics, the cluster's ACLs and quotas are \
            restored too. 'vltava restore --from-tiered --help' shows how to restore from tiered \
            storage.",
);

pub const RESTORE_TIERED: Program = Program::new("vltava restore",
    "Restores topics from the remote segments of tiered storage alone, with their original offsets.")
    .examples(&[
        ("First create the topics", "vltava restore --from-tiered server.properties -b localhost:9092"),
        ("Then restore the records on each broker in turn, while it is stopped and as its user",
            "vltava restore --from-tiered server.properties"),
        ("Check the result", "vltava restore --from-tiered server.properties -b localhost:9092 --verify"),
    ])
    .options(&[
        ("Bucket", &[
            opt("--from-tiered FILE",
                "A server.properties that names the bucket. For the second step, which restores \
                 the records on a broker, it must also name the log directories.").required(),
            opt("--list",
                "Only list the topics in the bucket, their offsets, and any problems with their \
                 segments."),
        ]),
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT",
                "Brokers of the cluster in which the topics are created, separated by commas.").ignores_variables(),
            CLIENT_FILE_C,
        ]),
        ("Topics", &[
            opt("--topics TOPICS",
                "The topics, as one or more regular expressions separated by commas. (default: all \
                 topics)"),
            opt("--topic-id ID",
                "The id of the topic to restore, if the bucket has several topics of the same \
                 name. May be repeated."),
            opt("--newest-bytes BYTES",
                "Restore only the newest segments of each partition that fit into this many bytes, \
                 and at least one segment."),
            opt("--encryption-key NAME",
                "The master key that encrypts the restored records on disk, or 'none' to leave \
                 them unencrypted. Give this option in both steps."),
            opt("--masked-tags TAGS",
                "For the first step, which creates the topics: the value of their masked.tags, or \
                 'none'. Required if their schemas have tags.").newer(),
            opt("--masked-except LIST",
                "Required with tags in --masked-tags: the value of the topics' masked.except, or \
                 'all' to hide only the tagged fields.").newer(),
            opt("--trust-schemas",
                "Create the topics even if the cluster's schema registry may have other schemas \
                 under the ids in their records.").newer(),
            opt("--verify",
                "With --bootstrap-server, after both steps: check that the cluster serves the \
                 restored records."),
        ]),
    ])
    .notes("The command changes nothing in the bucket.");

pub const CLUSTER_MIRRORS: Program = Program::new("vltava cluster-mirrors",
    "Copies topics of another cluster into this one, with the same offsets.")
    .examples(&[
        ("Link to the other cluster",
            "vltava cluster-mirrors -b localhost:9092 --create --mirror east --mirror-config east.properties"),
        ("Copy a topic", "vltava cluster-mirrors -b localhost:9092 --start --mirror east --topics orders"),
        ("Plan to move the running clients here", "vltava cluster-mirrors -b localhost:9092 --switch --mirror east"),
        ("End the copy", "vltava cluster-mirrors -b localhost:9092 --stop --mirror east"),
    ])
    .options(&[
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers of the destination, separated by commas.").required(),
            CLIENT_FILE_C,
        ]),
        ("Actions", &[
            opt("--create", "Create a cluster mirror with the settings of --mirror-config.").one_of("action"),
            opt("--alter",
                "Change a cluster mirror: apply the settings in --mirror-config, and remove the \
                 settings named in --delete-config.").one_of("action"),
            opt("--start", "Begin to mirror the source's topics that --topics names.").one_of("action"),
            opt("--stop",
                "Stop gracefully: wait until all records have arrived, make the topics writable, \
                 and fence the source.").one_of("action"),
            opt("--switch",
                "Move the writes and the running clients to this cluster, and reverse the link.").one_of("action"),
            opt("--unfence",
                "Let this cluster accept writes and keep its clients again, without asking the \
                 other cluster.").one_of("action"),
            opt("--pause", "Pause the mirroring.").one_of("action"),
            opt("--resume", "Continue after a pause, or cancel a stop that still waits for records.").one_of("action"),
            opt("--recover",
                "Retry the partitions whose mirroring has failed. If the link now leads to a standby of \
                 the source, go on from there.").one_of("action"),
            opt("--delete", "Delete a cluster mirror whose topics are all stopped.").one_of("action"),
            opt("--list", "List the cluster mirrors.").one_of("action"),
            opt("--describe", "Show settings, and the state and the lag of each partition.").one_of("action"),
        ]),
        ("Mirror", &[
            opt("--mirror NAME", "The name of the cluster mirror."),
            opt("--mirror-config FILE",
                "A file with the mirror's properties: the source's bootstrap.servers, and the \
                 login at the source. For --switch, the file describes the reversed link, if the \
                 source has no such link yet."),
            opt("--delete-config KEYS",
                "With --alter: the settings to remove, separated by commas."),
        ]),
        ("Topics", &[
            opt("--topics REGEX",
                "The topics, as regular expressions that match whole names, separated by commas. \
                 For every action but --start, the default is all topics of the cluster mirror."),
            opt("--exclude REGEX", "Topics to leave out."),
            opt("--replication-factor N",
                "The replication factor of the topics that --start creates. (default: the \
                 cluster's default)"),
            opt("--as NAME", "With --start, for a link with a prefix: mirror one topic under this name."),
            opt("--source-server HOST:PORT",
                "For --start and --switch: the address at which this command reaches the source. \
                 If --topics has only plain names, the command does not ask the source for its \
                 list of topics. (default: the mirror's bootstrap.servers)"),
            opt("--source-config FILE", "A file of client properties for --source-server."),
            opt("--source-profile NAME",
                "A profile for the source, instead of --source-server and --source-config."),
        ]),
        ("Switching", &[
            opt("--execute",
                "Carry out --switch or --unfence. Without this option, they only print their \
                 plan."),
            opt("--cancel", "Roll back a switch that was interrupted."),
            opt("--keep-listener NAME",
                "A listener of the source whose clients are not redirected to this cluster. May be \
                 repeated."),
            opt("--ignore-user NAME",
                "A user that only the source needs, and that the check before the switch ignores. \
                 May be repeated."),
            opt("--ignore-group NAME",
                "Switch although this group's members have partitions without a committed offset, \
                 where auto.offset.reset=latest skips records. May be repeated.").newer(),
            opt("--allow-unchecked",
                "Switch even if a cluster does not reveal everything that the check before the \
                 switch compares."),
        ]),
        ("Stopping and recovering", &[
            opt("--now",
                "With --stop: fail over, without waiting for the source. Records that have not \
                 arrived are lost. A source that does not answer is fenced when it returns, so that \
                 it refuses writes. If the source answers, add --fence or --no-fence."),
            opt("--fence",
                "With --now: fence the source even if it answers. With --topics, this also fences \
                 the source of mirrors that have stopped before."),
            opt("--no-fence",
                "With --stop: let the source go on taking writes. Use this if you made the copy for \
                 a test."),
            opt("--timeout SECONDS",
                "How many seconds to wait for --stop (default: 120) or --switch (default: 30). \
                 After the timeout, a stop continues in the cluster, and a switch is rolled back."),
            opt("--truncate",
                "Let --start and --recover remove records that the source does not have. The \
                 removed records stay on the leader's disk for a day, and --describe shows where."),
            opt("--dry-run", "Print the records that --recover --truncate would remove, and change nothing."),
        ]),
        ("Output", &[opt("--json", "Print the result as JSON, for programs.")]),
    ])
    .notes("A cluster mirror is a link to another cluster, which is called the source. A mirrored \
            topic refuses writes until you stop mirroring it.\n\
            Exit codes: 0 done, 1 something is refused or not finished, 2 the command line is \
            invalid, 3 no broker answers.");

pub const LINK: Program = Program::new(
    "vltava link",
    "Checks what would go wrong if clients switched from a mirror's source to its destination now.",
)
.examples(&[
    ("Before a fail-over", "vltava link check -b localhost:9092 --mirror east"),
    (
        "With a login at the source",
        "vltava link check -b localhost:9092 --mirror east --source-config east.properties",
    ),
])
.arguments(
    "check",
    &[("check", "Compare topics, settings, lag, groups, ACLs, quotas, users, schemas and clocks.")],
)
.options(&[
    (
        "Destination",
        &[
            opt(
                "--bootstrap-server -b HOST:PORT",
                "Brokers of the destination, separated by commas.",
            )
            .required(),
            opt(
                "--command-config -c FILE",
                "A file of client properties for the destination and its schema registry.",
            ),
            opt("--mirror NAME", "The name of the cluster mirror.").required(),
            opt("--registry URL", "The schema registry of the destination."),
        ],
    ),
    (
        "Source",
        &[
            opt(
                "--source-server HOST:PORT",
                "Brokers of the source. The default is the mirror's bootstrap.servers.",
            ),
            opt(
                "--source-config FILE",
                "A file of client properties for the source and its schema registry.",
            ),
            opt("--source-profile NAME", "A profile for the source and its schema registry."),
            opt(
                "--source-registry URL",
                "The schema registry of the source. Schemas are compared only if both registries \
                 are given.",
            ),
        ],
    ),
    (
        "Verdict",
        &[
            opt(
                "--ignore-user NAME",
                "Ignore this user and its ACLs, because only the source needs them. May be \
                 repeated. The user whose password the mirror logs in with is ignored anyway.",
            ),
            opt(
                "--allow-unchecked",
                "Exit with 0 even if a cluster does not reveal its groups, ACLs, users, settings \
                 or schemas.",
            ),
            opt("--json", "Print the result as JSON, for programs."),
        ],
    ),
])
.notes(
    "The command queries both clusters, and changes nothing.\n\
            Exit codes: 0 no obstacle, 1 there are obstacles, or a part that may have obstacles \
            was not checked, or something failed, 2 the command line is invalid, 3 a cluster does \
            not answer.",
);

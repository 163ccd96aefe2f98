//! The tools for backups and mirrors.

use super::shared::{CLIENT_FILE_C, SERVER};
use crate::help::{Program, opt};

pub const BACKUP: Program = Program::new("vltava backup",
    "Saves the committed records, settings and offsets of topics, and the cluster's ACLs and quotas.")
    .examples(&[
        ("Save everything", "vltava backup -b localhost:9092 --to backups"),
        ("The backups in a bucket", "vltava backup --to s3://backups/shop --list"),
    ])
    .options(&[
        ("Connection", &[SERVER, CLIENT_FILE_C]),
        ("Backup", &[
            opt("--to PLACE",
                "A directory, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX. Credentials come \
                 from the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, \
                 or AWS_PROFILE; AZURE_STORAGE_CONNECTION_STRING, or AZURE_STORAGE_ACCOUNT with AZURE_STORAGE_KEY, \
                 AZURE_STORAGE_SAS_TOKEN or an identity; GOOGLE_APPLICATION_CREDENTIALS.").required(),
            opt("--topics TOPICS", "A regular expression, or several separated by commas. All by default."),
            opt("--list", "List the existing backups, and make none."),
        ]),
        ("Protected records", &[
            opt("--encryption-keys FILE",
                "The brokers' file of master keys. The records of an encrypted topic are saved under its key. \
                 Without it they are saved unencrypted."),
            opt("--vault-config FILE",
                "A file with the settings vault.*, for wrapped master keys. The default is VAULT_ADDR with \
                 VAULT_TOKEN."),
            opt("--allow-masked",
                "Save records whose fields are masked for this user. Without it such a topic is not saved."),
        ]),
    ])
    .notes("Records that an earlier backup in the same place has are not copied again.");

pub const RESTORE: Program = Program::new("vltava restore",
    "Recreates the topics of a backup, with their records, settings and committed offsets.")
    .examples(&[
        ("Everything in the latest backup", "vltava restore -b localhost:9092 --from backups"),
        ("One topic, on a single node",
            "vltava restore -b localhost:9092 --from backups --topics orders --replication-factor 1"),
    ])
    .options(&[
        ("Backup", &[
            opt("--from PLACE",
                "A directory, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX.").required(),
            opt("--backup NAME", "A name that 'vltava backup --list' shows. The latest by default."),
            opt("--encryption-keys FILE", "The file of master keys, for a backup that was made with it."),
            opt("--vault-config FILE",
                "A file with the settings vault.*, for wrapped master keys. The default is VAULT_ADDR with \
                 VAULT_TOKEN."),
        ]),
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers to write to, separated by commas.").required(),
            CLIENT_FILE_C,
        ]),
        ("Topics", &[
            opt("--topics TOPICS", "A regular expression, or several separated by commas. All by default."),
            opt("--replication-factor COUNT",
                "The replicas of each partition. As many as before by default. A topic's min.insync.replicas is \
                 lowered to it."),
            opt("--keep-retention",
                "Do not raise the retention of a topic that would delete restored records at once."),
            opt("--trust-schemas",
                "Restore masked topics although the cluster's registry may lack their schemas or tags.").newer(),
        ]),
    ])
    .forms(&[RESTORE_TIERED])
    .notes("The topics must not exist. Without --topics the cluster's ACLs and quotas are restored too. 'vltava \
            restore --from-tiered --help' shows how to restore from tiered storage.");

pub const RESTORE_TIERED: Program = Program::new("vltava restore",
    "Restores topics from the remote segments of tiered storage alone, with their original offsets.")
    .examples(&[
        ("First create the topics", "vltava restore --from-tiered server.properties -b localhost:9092"),
        ("Then fill them on each broker in turn: while it is stopped, and as its user",
            "vltava restore --from-tiered server.properties"),
        ("Check the result", "vltava restore --from-tiered server.properties -b localhost:9092 --verify"),
    ])
    .options(&[
        ("Bucket", &[
            opt("--from-tiered FILE",
                "A server.properties that names the bucket, and for the second step the log directories.").required(),
            opt("--list", "Only shows the topics of the bucket, their offsets, and any problems with their segments."),
        ]),
        ("Connection", &[
            opt("--bootstrap-server -b HOST:PORT",
                "Brokers of the cluster in which the topics are created, separated by commas.").ignores_variables(),
            CLIENT_FILE_C,
        ]),
        ("Topics", &[
            opt("--topics TOPICS", "A regular expression, or several separated by commas. All by default."),
            opt("--topic-id ID",
                "The topic to take, where the bucket has several of one name. It may be given more than once."),
            opt("--newest-bytes BYTES",
                "Takes only the newest segments of each partition that fit into this size, and at least one."),
            opt("--encryption-key NAME", "The master key for the records on the disk, or none. Give it in both steps."),
            opt("--masked-tags TAGS",
                "For the first step: the topics' masked.tags, or none. Needed if their schemas have tags.").newer(),
            opt("--verify",
                "With --bootstrap-server, after both steps: checks that the cluster serves the restored records."),
        ]),
    ])
    .notes("It changes nothing in the bucket.");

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
                "Set the settings of --mirror-config, and remove those of --delete-config.").one_of("action"),
            opt("--start", "Begin to mirror the source's topics that --topics names.").one_of("action"),
            opt("--stop",
                "Stop gracefully: wait until all records have arrived, and make the topics writable.").one_of("action"),
            opt("--switch",
                "Move the writes and the running clients to this cluster, and reverse the link.").one_of("action"),
            opt("--unfence",
                "Let this cluster take writes and keep its clients, without asking the other one.").one_of("action"),
            opt("--pause", "Copy nothing for now.").one_of("action"),
            opt("--resume", "Continue after a pause, or cancel a stop that still waits for records.").one_of("action"),
            opt("--recover", "Try failed partitions again.").one_of("action"),
            opt("--delete", "Delete a cluster mirror whose topics are all stopped.").one_of("action"),
            opt("--list", "List the cluster mirrors.").one_of("action"),
            opt("--describe", "Show settings, and the state and the lag of each partition.").one_of("action"),
        ]),
        ("Mirror", &[
            opt("--mirror NAME", "The cluster mirror."),
            opt("--mirror-config FILE",
                "Its properties: bootstrap.servers of the source, and how to log in there. For --switch, those of \
                 the reversed link, if the source has none yet."),
            opt("--delete-config KEYS", "Names of settings, separated by commas."),
        ]),
        ("Topics", &[
            opt("--topics REGEX",
                "Whole names of topics, with commas between several expressions. Except for --start, the default is \
                 all topics of the cluster mirror."),
            opt("--exclude REGEX", "Topics to leave out."),
            opt("--replication-factor N",
                "The replicas of the topics that --start creates. The default is the cluster's."),
            opt("--as NAME", "With --start, for a link with a prefix: mirror one topic under this name."),
            opt("--source-server HOST:PORT",
                "Where this command reaches the source, for --start and --switch. The default is the mirror's \
                 bootstrap.servers. Plain names in --topics need no list."),
            opt("--source-config FILE", "Properties of the client for --source-server."),
            opt("--source-profile NAME", "The profile of the source, in the place of these two."),
        ]),
        ("Switching", &[
            opt("--execute", "Carry out --switch or --unfence. Without it, they print their plan."),
            opt("--cancel", "Take back a switch that was interrupted."),
            opt("--keep-listener NAME", "A listener on which the source sends no client on. May be repeated."),
            opt("--ignore-user NAME", "A user that only the source needs. May be repeated."),
            opt("--allow-unchecked", "Switch although a cluster does not show all that the check compares."),
        ]),
        ("Stopping and recovering", &[
            opt("--now", "Fail over: stop without the source. Records that have not arrived are lost."),
            opt("--no-fence", "With --now: let the source go on taking writes, as when this is a copy for a test."),
            opt("--timeout SECONDS",
                "How long --stop waits (120), which then continues; or --switch (30), which is then taken back."),
            opt("--truncate",
                "Let --start and --recover remove records that the source does not have. They stay on the leader's \
                 disk for a day: --describe says where."),
            opt("--dry-run", "Print the records that --recover --truncate would remove, and change nothing."),
        ]),
        ("Output", &[opt("--json", "Print the result as JSON, for programs.")]),
    ])
    .notes("A cluster mirror is the link to the other cluster, the source. Its topics refuse writes until they are \
            stopped.\n\
            Exit codes: 0 done, 1 something is refused or not finished, 2 the command line is invalid, 3 no broker \
            answers.");

pub const LINK: Program = Program::new("vltava link",
    "Says what would go wrong if clients switched from a mirror's source to its destination now.")
    .examples(&[
        ("Before a fail-over", "vltava link check -b localhost:9092 --mirror east"),
        ("With a login at the source",
            "vltava link check -b localhost:9092 --mirror east --source-config east.properties"),
    ])
    .arguments("check", &[
        ("check", "Compare topics, settings, lag, groups, ACLs, quotas, users, schemas and clocks."),
    ])
    .options(&[
        ("Destination", &[
            opt("--bootstrap-server -b HOST:PORT", "Brokers of the destination, separated by commas.").required(),
            opt("--command-config -c FILE", "Properties of the client for the destination and its registry."),
            opt("--mirror NAME", "The cluster mirror.").required(),
            opt("--registry URL", "The schema registry of the destination."),
        ]),
        ("Source", &[
            opt("--source-server HOST:PORT", "Brokers of the source. The default is the mirror's bootstrap.servers."),
            opt("--source-config FILE", "Properties of the client for the source and its registry."),
            opt("--source-profile NAME", "The profile of the source, with its registry."),
            opt("--source-registry URL", "The schema registry of the source. Schemas are compared if both are given."),
        ]),
        ("Verdict", &[
            opt("--ignore-user NAME",
                "A user that only the source needs, with its ACLs. May be repeated. The user whose password the \
                 mirror logs in with is ignored anyway."),
            opt("--allow-unchecked",
                "Exit with 0 although a cluster does not show its groups, ACLs, users, settings or schemas."),
            opt("--json", "Print the result as JSON, for programs."),
        ]),
    ])
    .notes("It asks both clusters, and changes nothing.\n\
            Exit codes: 0 no obstacle, 1 obstacles, or a part that may have some was not checked, or something \
            failed, 2 the command line is invalid, 3 a cluster does not answer.");

//! The tool for captures of PostgreSQL databases.

use super::shared::OWN_CONNECTION;
use crate::help::{Program, opt};

pub const CAPTURES: Program = Program::new("vltava captures",
    "Has the brokers write the changes of a PostgreSQL database to topics, and shows how far they are.")
    .examples(&[
        ("How far each capture is behind its database", "vltava captures -b localhost:9092"),
        ("Copy tables to topics and to Iceberg tables",
            "vltava captures -b localhost:9092 --create --capture shop --from postgresql://capture@db/shop \
             --tables 'public.*' --iceberg"),
        ("Go on where a running connector of Debezium is",
            "vltava captures -b localhost:9092 --create --capture shop --take-over http://connect:8083"),
        ("Compare the database with the topics and their Iceberg tables",
            "vltava captures -b localhost:9092 --capture shop --verify"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Report", &[
            opt("--capture NAME", "The capture to change. Without a change, only it is shown, with its settings."),
            opt("--json", "Print the captures, or the result of --verify, as JSON."),
        ]),
        ("Changes", &[
            opt("--create",
                "Create a capture. A broker examines the database first, and prints the SQL for whatever \
                 is missing there."),
            opt("--alter", "Change the tables, the settings or the password of a capture."),
            opt("--pause", "Stop writing. The database keeps the changes meanwhile."),
            opt("--resume", "Go on after a pause."),
            opt("--verify",
                "Compare the database with the topics and their Iceberg tables, and name the rows that \
                 differ. All of them may change meanwhile."),
            opt("--repair",
                "Read the tables again, and delete the keys that have left them. After the loss of the \
                 slot, this also creates a new one."),
            opt("--hand-back URL",
                "Give the capture's position to the stopped connector of its name in the Kafka Connect at \
                 this address, remove the capture, and resume the connector."),
            opt("--delete", "Delete a capture, and drop its slot in the database. The topics stay."),
        ]),
        ("Options of the changes", &[
            opt("--from URL",
                "The database, as postgresql://USER@HOST[:PORT]/DATABASE. It may end with \
                 ?sslmode=MODE&sslrootcert=FILE."),
            opt("--config FILE",
                "Instead of --from: a Debezium connector for PostgreSQL, as JSON, as properties, or as \
                 Strimzi's KafkaConnector."),
            opt("--take-over URL",
                "Stop the connector of the capture's name in the Kafka Connect at this address, and go on \
                 with its slot and its topics. Without --config, the capture has the connector's settings."),
            opt("--connect-config FILE",
                "Properties for Kafka Connect's address: basic.auth.user.info, and those that begin with ssl."),
            opt("--tables LIST",
                "Regular expressions for the tables, such as public.orders or 'public.*', separated by \
                 commas. With --verify or --repair: the names of the tables. (default there: all)"),
            opt("--iceberg", "Also keep each topic's last values in an Iceberg table."),
            opt("--format FORMAT", "With --from: avro or json. (default: avro)"),
            opt("--set NAME=VALUE", "Give a setting a value. An empty value removes it. May be repeated."),
            opt("--password-file FILE",
                "A file with the database's password, or - for standard input. Without it, --from takes \
                 the variable PGPASSWORD, or asks."),
            opt("--dry-run", "With --create or --alter: only examine the database."),
            opt("--keep-slot", "With --delete: leave the slot in the database, for example if that is gone."),
            opt("--execute", "With --repair or --delete: make the change. Without this option, it is only shown."),
        ]),
    ])
    .notes("Exit codes: 0 all is well, 1 a capture fails or needs attention, a row differs, or a request is \
            refused, 2 the command line is invalid, 3 the broker of a capture has not answered in time, \
            or --verify could not compare everything.");

//! The console producers and consumers.

use super::shared::{CLIENT_CONNECTION, OWN_CONNECTION};
use crate::help::{Opt, Program, Section, opt};

// The conditions of a search.
const KEY: Opt = opt("--key TEXT", "The record has exactly this key.");
const FIND: Opt = opt(
    "--find TEXT",
    "The key, the value or a header contains this text, as it is stored or decoded, ignoring case. \
     Can be repeated.",
);
const FIELD: Opt = opt(
    "--field PATH=TEXT",
    "The value has exactly this text in this field, such as to.city=Prague. * is a wildcard, and \
     PATH alone matches any value of the field. The value must be JSON, or have a schema in the \
     profile's schema registry. Can be repeated.",
);
const KEY_FIELD: Opt = opt("--key-field PATH=TEXT", "As --field, for a field of the key.").newer();
const HEADER: Opt = opt("--header NAME=TEXT", "As --field, for a header.").newer();
const IGNORE_CASE: Opt =
    opt("--ignore-case", "Match the texts of fields and headers in upper and in lower case.");
const PARTITIONS: Opt =
    opt("--partitions N,N", "The record is in one of these partitions.").newer();

const FORMAT: Section = (
    "Output",
    &[
        opt(
            "--json",
            "Print each record as a line of JSON, which 'console-producer --json' reads. Records with \
         a schema are decoded if a profile or the formatter property schema.registry.url names a \
         schema registry.",
        ),
        opt(
            "--formatter-property K=V",
            "Set a formatter property, such as print.key=true. See the notes below. May be repeated.",
        ),
        opt("--formatter-config FILE", "Read formatter properties from this file."),
        opt(
            "--key-deserializer CLASS",
            "Decode keys as this class of org.apache.kafka.common.serialization would, such as its LongDeserializer. \
         Give the full name. (default: print the bytes)",
        ),
        opt(
            "--value-deserializer CLASS",
            "Decode values with this class, as --key-deserializer does for keys.",
        ),
        opt(
            "--formatter CLASS",
            "Use another built-in formatter: NoOpMessageFormatter, LoggingMessageFormatter, or for \
         internal topics OffsetsMessageFormatter, GroupMetadataMessageFormatter, \
         TransactionLogMessageFormatter, ShareGroupMessageFormatter, \
         ShareGroupStateMessageFormatter. (default: DefaultMessageFormatter)",
        ),
    ],
);

const ENDING: Section = (
    "Ending",
    &[
        opt("--max-messages N", "End after N records. (default: run until Ctrl-C)"),
        opt("--timeout-ms MS", "Exit when no record has arrived for this many milliseconds."),
    ],
);

pub const CONSOLE_PRODUCER: Program = Program::new("vltava console-producer",
    "Sends each line of standard input to a topic as a record.")
    .joptsimple()
    .aliases(&["avro-console-producer", "protobuf-console-producer", "json-schema-console-producer"])
    .examples(&[
        ("Each line is a value", "vltava console-producer --bootstrap-server localhost:9092 --topic orders"),
        ("Lines such as 17:paid have a key",
            "vltava console-producer --bootstrap-server localhost:9092 --topic orders --reader-property \
             parse.key=true --reader-property key.separator=:"),
    ])
    .options(&[
        CLIENT_CONNECTION,
        ("Input", &[
            opt("--topic NAME", "The topic to produce to.").required(),
            opt("--json",
                "Read each line as a record in the format in which 'console-consumer --json' \
                 prints it, such as \
                 {\"key\":\"17\",\"value\":\"paid\",\"headers\":[{\"key\":\"by\",\"value\":\"card\"}]}."),
            opt("--keep-timestamps",
                "With --json: send the timestamp in each line instead of the current time. \
                 Retention counts from that timestamp."),
            opt("--allow-masked",
                "With --json: also send records whose fields were masked when they were exported. \
                 The masked values are written in place of the real data."),
            opt("--reader-property K=V",
                "Set a reader property, such as parse.key=true, which says how lines are split. \
                 See the notes below. May be repeated."),
            opt("--reader-config FILE", "Read reader properties from this file."),
            opt("--line-reader CLASS",
                "With AvroMessageReader, ProtobufMessageReader or JsonSchemaMessageReader, each \
                 line is JSON and is encoded with a schema. With any other name, lines are sent as \
                 plain text."),
        ]),
        ("Delivery", &[
            opt("--sync", "Wait for each record's acknowledgement before the next is sent."),
            opt("--request-required-acks ACKS", "Sets acks: 0, 1, or -1 for all replicas in sync. (default: -1)"),
            opt("--message-send-max-retries N", "Sets retries. (default: 3)"),
            opt("--retry-backoff-ms MS", "Sets retry.backoff.ms. (default: 100)"),
            opt("--request-timeout-ms MS", "Sets request.timeout.ms. (default: 1500)"),
            opt("--max-block-ms MS",
                "Sets max.block.ms, the wait for metadata or for room in the buffer. (default: 60000)"),
            opt("--metadata-expiry-ms MS", "Sets metadata.max.age.ms. (default: 300000)"),
        ]),
        ("Batches", &[
            opt("--compression-codec [CODEC]",
                "Sets compression.type: zstd, lz4, snappy, gzip or none. Without a value it means gzip."),
            opt("--batch-size BYTES", "Sets batch.size. (default: 16384)"),
            opt("--timeout MS", "Sets linger.ms, the time that a batch may take to fill. (default: 1000)"),
            opt("--max-memory-bytes BYTES", "Sets buffer.memory, the room for unsent records. (default: 33554432)"),
            opt("--socket-buffer-size BYTES", "Sets send.buffer.bytes."),
        ]),
        ("Older names", &[
            opt("--producer.config FILE", "The older name of --command-config."),
            opt("--producer-property K=V", "The older name of --command-property."),
            opt("--property K=V", "The older name of --reader-property."),
            opt("--max-partition-memory-bytes BYTES", "The older name of --batch-size."),
        ]),
    ])
    .notes("With parse.headers=true a line begins with headers, and with parse.key=true a key stands before the \
            value. A tab ends each of these parts, unless headers.delimiter or key.separator says otherwise. \
            Headers look like a:1,b:2, which headers.key.separator and headers.separator change. A part that equals \
            null.marker is sent as null. With ignore.error=true a line may lack parts.\n\
            avro-console-producer, protobuf-console-producer and json-schema-console-producer take the same \
            options. They read JSON, and need the reader properties schema.registry.url and value.schema, \
            value.schema.file or value.schema.id.");

pub const CONSOLE_CONSUMER: Program = Program::new("vltava console-consumer",
    "Prints the records of topics as they arrive.")
    .joptsimple()
    .aliases(&["avro-console-consumer", "protobuf-console-consumer", "json-schema-console-consumer"])
    .examples(&[
        ("All records, with their keys",
            "vltava console-consumer --bootstrap-server localhost:9092 --topic orders --from-beginning \
             --formatter-property print.key=true"),
        ("The last ten records, as JSON", "vltava console-consumer -b localhost:9092 --topic orders --last 10 --json"),
        ("Continue where the last run ended",
            "vltava console-consumer --bootstrap-server localhost:9092 --topic orders --group audit"),
    ])
    .options(&[
        CLIENT_CONNECTION,
        ("Choosing records", &[
            opt("--topic NAME", "Read this topic.").one_of("topics"),
            opt("--include REGEX", "Read every topic whose whole name matches.").one_of("topics"),
            opt("--group NAME",
                "Join this group, and commit the offsets of printed records. (default: a new group that commits \
                 nothing)"),
            opt("--from-beginning",
                "If the group has no committed offset, start at the oldest record instead of at \
                 the end."),
            opt("--partition N", "Read only this partition of --topic, without joining a group."),
            opt("--offset OFFSET",
                "With --partition: the offset to start at, as a number, earliest or latest. \
                 (default: latest)"),
            opt("--isolation-level LEVEL",
                "read_committed hides aborted transactions and waits for open ones. (default: read_uncommitted)"),
        ]),
        ("A range", &[
            opt("--last N", "Print the newest N records of all partitions together, and end."),
            opt("--follow", "With --last or a search: keep printing new records as they arrive."),
            opt("--since TIME",
                "Start at this time: an age (90s, 15m, 2h, 7d), a date or time (2026-03-01, \
                 2026-03-01T08:00), or milliseconds since 1970. A time without a zone is in UTC."),
            opt("--until TIME",
                "Print only the records from before this time, and end. Each partition is read to \
                 its current end, because records may have arrived late."),
            opt("--before-offset OFFSET",
                "With --partition: print only the records before this offset, and end.").newer(),
            opt("--exit-at-end",
                "Exit after the records that exist now. Unless another start is given, begin at \
                 the oldest record."),
        ]),
        ("A search for the records that meet all conditions, from the oldest to the present end", &[
            KEY, FIND, FIELD, KEY_FIELD, HEADER, IGNORE_CASE, PARTITIONS,
            opt("--all-partitions", "Search all partitions, which is the default."),
        ]),
        FORMAT,
        ENDING,
        ("Errors and tests", &[
            opt("--skip-message-on-error", "Skip a record that cannot be decoded, and continue."),
            opt("--enable-systest-events", "Print shutdown_complete at the end."),
        ]),
        ("Older names", &[
            opt("--consumer.config FILE", "The older name of --command-config."),
            opt("--consumer-property K=V", "The older name of --command-property."),
            opt("--property K=V", "The older name of --formatter-property."),
        ]),
    ])
    .notes("Only the value is printed, unless these formatter properties are true: print.key, \
            print.headers, print.timestamp, print.partition, print.offset, print.epoch, \
            print.delivery. print.value=false omits the value. key.separator (default: a tab) is \
            printed between the parts, headers.separator (default: a comma) between headers, \
            line.separator after each record, and null.literal in place of a null. \
            headers.deserializer decodes the values of headers.\n\
            avro-console-consumer, protobuf-console-consumer and json-schema-console-consumer take \
            the same options. They print JSON, and decode records with the schemas of the registry \
            that the formatter property schema.registry.url names.");

pub const CONSOLE_SHARE_CONSUMER: Program = Program::new("vltava console-share-consumer",
    "Consumes records as a member of a share group, prints them, and acknowledges them.")
    .joptsimple()
    .examples(&[
        ("Work on a queue",
            "vltava console-share-consumer --bootstrap-server localhost:9092 --topic orders --group workers"),
        ("Look at one record, and hand it back",
            "vltava console-share-consumer --bootstrap-server localhost:9092 --topic orders --group workers \
             --release --max-messages 1"),
    ])
    .options(&[
        CLIENT_CONNECTION,
        ("Choosing records", &[
            opt("--topic NAME", "Read this topic.").required(),
            opt("--group NAME", "Join this share group. (default: console-share-consumer)"),
        ]),
        ("Acknowledging", &[
            opt("--release",
                "Release printed records for another delivery, instead of accepting \
                 them.").at_most_one("answer"),
            opt("--reject",
                "Reject printed records, so that they are not delivered \
                 again.").at_most_one("answer"),
            opt("--reject-message-on-error", "Reject a record that cannot be decoded, and go on."),
        ]),
        FORMAT,
        ENDING,
        ("Tests", &[opt("--enable-systest-events", "Print shutdown_complete at the end.")]),
        ("Older names", &[
            opt("--consumer-config FILE", "The older name of --command-config."),
            opt("--consumer-property K=V", "The older name of --command-property."),
            opt("--property K=V", "The older name of --formatter-property."),
        ]),
    ])
    .notes("'vltava help console-consumer' lists the formatter properties. print.delivery=true shows how often a \
            record was delivered.");

pub const DEAD_LETTERS: Program = Program::new("vltava dead-letters",
    "Shows the dead letters of share groups, and sends their records back to their topics.")
    .examples(&[
        ("See what would be sent", "vltava dead-letters -b localhost:9092 dlq.jobs --since 2h"),
        ("Send it", "vltava dead-letters -b localhost:9092 dlq.jobs --since 2h --execute"),
    ])
    .arguments("QUEUE", &[("QUEUE", "The dead-letter topic.")])
    .options(&[
        OWN_CONNECTION,
        ("Choosing letters", &[
            opt("--topic NAME",
                "Choose only records that came from this topic. Letters that could be forged are \
                 sent only with this option."),
            opt("--group NAME", "Choose only records that this share group has given up on."),
            opt("--since TIME",
                "Choose only records that were given up on since this time: an age such as 2h, or \
                 a time in UTC."),
            opt("--until TIME", "Choose only records that were given up on until this time."),
            opt("--find TEXT",
                "Choose only records that contain this text in the key, the value, a header or the \
                 reason for giving up, ignoring case."),
            opt("--again WHICH",
                "'uncertain' also sends the records whose sending was interrupted. 'all' also \
                 sends the records that were sent before. Both can double records."),
        ]),
        ("Sending", &[
            opt("--execute", "Send the records. Without this option, they are only shown."),
            opt("--json", "Print the report as JSON, for programs."),
        ]),
    ])
    .notes("The command notes in the topic QUEUE.sent-back which records it has sent, so a second \
            run does not send them again.\n\
            Exit codes: 0 if the chosen records were sent or can be sent, 1 if some cannot, 2 if \
            the command line is invalid, 3 if the cluster does not answer.");

pub const REPLAY: Program = Program::new("vltava replay",
    "Copies the records that a search finds to another topic, with their keys, headers and partitions.")
    .examples(&[
        ("See what would be copied",
            "vltava replay -b localhost:9092 --topic orders --to orders-retry --since 2h --field customer=acme"),
        ("Copy it",
            "vltava replay -b localhost:9092 --topic orders --to orders-retry --since 2h --field customer=acme \
             --execute"),
    ])
    .options(&[
        OWN_CONNECTION,
        ("Topics", &[
            opt("--topic NAME", "The topic that has the records.").required(),
            opt("--to NAME", "The topic that gets the copies. It must exist.").required(),
        ]),
        ("Conditions, all of which a record must meet", &[
            KEY, FIND, FIELD, KEY_FIELD, HEADER, IGNORE_CASE, PARTITIONS,
            opt("--since TIME",
                "Its timestamp is this time or later: an age such as 2h, or a time such as \
                 2026-03-01T08:00, which is in UTC without a zone."),
            opt("--until TIME", "Its timestamp is before this time."),
            opt("--offset OFFSET", "With one partition: it has this offset or a later one."),
            opt("--before-offset OFFSET", "With one partition: it is before this offset."),
        ]),
        ("Copying", &[
            opt("--execute", "Copy the records. Without this option, they are only shown."),
            opt("--again NAME",
                "Also copy the records that earlier runs have copied. Runs with the same NAME copy \
                 each record once."),
            opt("--keep-timestamps",
                "Give each copy its record's timestamp instead of the present time. The destination's \
                 retention may then delete it at once."),
            opt("--fold-partitions",
                "If the destination has fewer partitions, copy partition N to N modulo their number."),
            opt("--allow-unencrypted", "Copy an encrypted topic's records to a topic that is not encrypted."),
            opt("--allow-unmasked",
                "Copy from a topic with masked fields, although only the destination's masks protect the copies."),
            opt("--uncertain skip|copy",
                "What to do with a batch of a killed run, if the destination can no longer tell whether it \
                 has got it. The command asks for this option when it needs it."),
            opt("--json", "Print the report as JSON, for programs."),
        ]),
    ])
    .notes("The command notes in the topic DESTINATION.replayed which records it has copied. So it can be \
            interrupted, repeated, and run twice at once, and still copies each record once. It leaves out \
            aborted transactions.\n\
            Exit codes: 0 if all matching records were copied or can be copied; 1 if some cannot be read or \
            copied, or if no record has a named field or header; 2 if the command line is invalid; 3 if the \
            cluster does not answer.");

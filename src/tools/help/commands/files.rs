//! The tools that read a node's files.

use crate::help::{Program, opt};

pub const DUMP_LOG: Program = Program::new("vltava dump-log",
    "Prints and checks segments, indexes and snapshots. It needs no broker, and writes nothing.")
    .joptsimple()
    .examples(&[
        ("The records of a segment", "vltava dump-log --files data/orders-0/00000000000000000000.log --print-data-log"),
        ("The history of the cluster's metadata",
            "vltava dump-log --files data/__cluster_metadata-0/00000000000000000000.log --cluster-metadata-decoder"),
    ])
    .options(&[
        ("Input", &[
            opt("--files FILES",
                "Paths, separated by commas. The ending tells the kind: .log, .index, .timeindex, .txnindex, \
                 .snapshot or .checkpoint.").required(),
            opt("--max-bytes BYTES", "Read only this much of each segment. (default: 2147483647)"),
            opt("--encryption-keys FILE", "The brokers' file of master keys, for encrypted records."),
            opt("--vault-config FILE", "A file with the settings vault.*, for wrapped master keys."),
        ]),
        ("Detail; by default a line for each batch", &[
            opt("--deep-iteration", "Add a line for each record."),
            opt("--print-data-log", "Add keys and values too. Every decoder implies it."),
            opt("--skip-record-metadata", "Leave out the offset, the time and the sizes of each record."),
        ]),
        ("Decoders", &[
            opt("--cluster-metadata-decoder", "For __cluster_metadata and its snapshots."),
            opt("--offsets-decoder", "For __consumer_offsets."),
            opt("--transaction-log-decoder", "For __transaction_state."),
            opt("--share-group-state-decoder", "For __share_group_state."),
            opt("--remote-log-metadata-decoder", "For __remote_log_metadata."),
            opt("--key-decoder-class [CLASS]",
                "Only the default works, org.apache.kafka.tools.api.StringDecoder: no Java class is loaded."),
            opt("--value-decoder-class [CLASS]", "The same for values."),
        ]),
        ("Indexes", &[
            opt("--verify-index-only", "Compare the entries with the segment, and print only mismatches."),
            opt("--index-sanity-check", "Check only the form of the index, not each entry."),
            opt("--max-message-size BYTES",
                "The stretch of the segment that is taken at each entry. (default: 5242880)"),
        ]),
    ]);

pub const METADATA_SHELL: Program = Program::new("vltava metadata-shell",
    "Browses a snapshot of the cluster's metadata as if it were a tree of files.")
    .examples(&[
        ("The names of all topics",
            "vltava metadata-shell --snapshot copy/00000000000000007000-0000000003.checkpoint ls \
             /image/topics/byName"),
        ("Look around", "vltava metadata-shell --snapshot copy/00000000000000007000-0000000003.checkpoint"),
    ])
    .arguments("[COMMAND [PATH...]]", &[
        ("COMMAND", "ls, cat, find or tree. Without one, commands are read from standard input: try help."),
    ])
    .options(&[
        ("Input", &[
            opt("--snapshot -s FILE",
                "A .checkpoint file of __cluster_metadata-0. Take a copy if its node runs.").required(),
        ]),
    ]);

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
                "The files to read, separated by commas. The extension determines the kind of \
                 file: .log, .index, .timeindex, .txnindex, .snapshot or .checkpoint.").required(),
            opt("--max-bytes BYTES",
                "Read at most this many bytes of each segment. (default: 2147483647)"),
            opt("--encryption-keys FILE", "The brokers' file of master keys, for encrypted records."),
            opt("--vault-config FILE",
                "A file with the vault.* settings, for master keys that Vault has wrapped."),
        ]),
        ("Detail; by default a line for each batch", &[
            opt("--deep-iteration", "Add a line for each record."),
            opt("--print-data-log",
                "Also print the key and the value of each record. Every decoder option implies \
                 this option."),
            opt("--skip-record-metadata", "Leave out the offset, the time and the sizes of each record."),
        ]),
        ("Decoders", &[
            opt("--cluster-metadata-decoder",
                "Decode the records of __cluster_metadata and its snapshots."),
            opt("--offsets-decoder", "Decode the records of __consumer_offsets."),
            opt("--transaction-log-decoder", "Decode the records of __transaction_state."),
            opt("--share-group-state-decoder", "Decode the records of __share_group_state."),
            opt("--remote-log-metadata-decoder", "Decode the records of __remote_log_metadata."),
            opt("--key-decoder-class [CLASS]",
                "The decoder for keys. Vltava loads no Java classes, so only the default works: \
                 org.apache.kafka.tools.api.StringDecoder."),
            opt("--value-decoder-class [CLASS]",
                "The decoder for values. As for keys, only the default works."),
        ]),
        ("Indexes", &[
            opt("--verify-index-only",
                "Compare the index entries with the segment, and print only mismatches."),
            opt("--index-sanity-check", "Check only the structure of the index, not each entry."),
            opt("--max-message-size BYTES",
                "The most bytes of the segment to read when checking one index entry. (default: \
                 5242880)"),
        ]),
    ]);

pub const METADATA_SHELL: Program = Program::new(
    "vltava metadata-shell",
    "Browses a snapshot of the cluster's metadata as if it were a tree of files.",
)
.examples(&[
    (
        "The names of all topics",
        "vltava metadata-shell --snapshot copy/00000000000000007000-0000000003.checkpoint ls \
             /image/topics/byName",
    ),
    (
        "Look around",
        "vltava metadata-shell --snapshot copy/00000000000000007000-0000000003.checkpoint",
    ),
])
.arguments(
    "[COMMAND [PATH...]]",
    &[(
        "COMMAND",
        "The command to run: ls, cat, find or tree. Without COMMAND, the shell reads commands \
             from standard input, where you can type 'help'.",
    )],
)
.options(&[(
    "Input",
    &[opt(
        "--snapshot -s FILE",
        "A .checkpoint file of __cluster_metadata-0. If the node is running, use a copy of \
                 the file.",
    )
    .required()],
)]);

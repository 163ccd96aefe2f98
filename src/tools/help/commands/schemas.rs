//! The tool for schema registries.

use crate::clients::registry::URL;
use crate::help::{Program, opt};

pub const SCHEMAS: Program = Program::new("vltava schemas",
    "Shows and changes the schemas of a registry: Vltava's, or any other with Confluent's interface.")
    .examples(&[
        ("All subjects", "vltava schemas list"),
        ("Whether a new version is compatible", "vltava schemas check orders-value order.avsc"),
        ("Add it", "vltava schemas register orders-value order.avsc"),
    ])
    .arguments("{list,show,history,diff,check,register,delete,level,mode,export,import,masks} ...", &[
        ("list [PREFIX]", "The subjects, each with its latest version."),
        ("show SUBJECT [VERSION]", "The text of a version, by default the latest. With --id: the text of that schema."),
        ("history SUBJECT", "All versions, also deleted ones, with the size of each change."),
        ("diff SUBJECT [OLD [NEW]]",
            "The lines in which two versions differ, by default the last two. With --file: that file and the \
             version OLD, by default the latest."),
        ("check SUBJECT FILE",
            "Checks whether the subject would accept this schema. The FILE - is the standard input."),
        ("register SUBJECT FILE", "Adds a version, unless the subject has this schema."),
        ("delete SUBJECT [VERSION]", "Hides a version, or all. Records that use them can still be read."),
        ("level [SUBJECT]", "The compatibility level of a subject, or of the registry."),
        ("mode [SUBJECT]", "The mode of a subject, or of the registry."),
        ("export [FILE]", "Writes all versions and settings to a file, by default to the standard output."),
        ("import FILE", "Loads an export into a registry, with the same ids and versions."),
        ("masks TOPIC",
            "The fields that a topic masks in each version. Fails if a tag or a path masks nothing. Only for \
             Vltava's registry."),
    ])
    .options(&[
        ("Connection", &[
            opt("--registry -r URL",
                "The registry. Separate several addresses by commas. (default: schema.registry.url in the \
                 properties, else http://localhost:8081)").in_profile(URL),
            opt("--command-config -c FILE",
                "Properties of the client: basic.auth.user.info, bearer.auth.token, schema.registry.ssl.*."),
        ]),
        ("Showing", &[
            opt("--json", "Print the answer as JSON, for programs."),
            opt("--deleted", "For list: also subjects that are deleted."),
            opt("--id ID", "For show: the id of a schema, as records carry it."),
            opt("--file FILE", "For diff: a schema that is not registered."),
        ]),
        ("Schemas in files", &[
            opt("--type TYPE",
                "For a FILE: avro, protobuf or json. (default: by the ending .avsc or .proto, else as the subject's \
                 latest version)"),
            opt("--reference NAME=SUBJECT:VERSION",
                "For a FILE: a schema that it uses under NAME. May be repeated. Without :VERSION the latest."),
            opt("--normalize", "For check and register: ignore differences of spelling and order."),
        ]),
        ("Changing", &[
            opt("--permanent",
                "For delete: permanently remove hidden versions. Their records cannot be read any more."),
            opt("--set VALUE",
                "For level: BACKWARD, FORWARD, FULL, each also with _TRANSITIVE, or NONE. For mode: READWRITE, \
                 READONLY or IMPORT.").at_most_one("value"),
            opt("--unset", "For level and mode: go back to that of the registry.").at_most_one("value"),
            opt("--force", "For mode: allow IMPORT although there are schemas."),
            opt("--accept-mask-changes",
                "For register: go on although readers of masked fields would get more, less, or invalid records."),
        ]),
    ])
    .notes("Exit codes: 0 done, 1 the registry refuses, or the schema is not compatible, 2 the command line is \
            invalid, 3 the registry does not answer.");

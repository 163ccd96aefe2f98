//! The tool for schema registries.

use crate::clients::registry::URL;
use crate::help::{Program, opt};

pub const SCHEMAS: Program = Program::new("vltava schemas",
    "Manages the schemas in Vltava's schema registry, or in any other registry with Confluent's \
     API.")
    .examples(&[
        ("All subjects", "vltava schemas list"),
        ("Whether a new version is compatible", "vltava schemas check orders-value order.avsc"),
        ("Register the new version", "vltava schemas register orders-value order.avsc"),
    ])
    .arguments("{list,show,history,diff,check,register,delete,level,mode,export,import,masks} ...", &[
        ("list [PREFIX]", "List the subjects, each with its latest version."),
        ("show SUBJECT [VERSION]",
            "Print a version of the schema, by default the latest. With --id: print the schema \
             with that id."),
        ("history SUBJECT",
            "List all versions, including deleted versions, with the size of each change."),
        ("diff SUBJECT [OLD [NEW]]",
            "Print the lines in which two versions differ, by default the last two. With --file: \
             compare that file with the version OLD, by default the latest."),
        ("check SUBJECT FILE",
            "Check whether the subject would accept this schema. Give - as FILE to read standard \
             input."),
        ("register SUBJECT FILE",
            "Register the schema as a new version, unless the subject already has it."),
        ("delete SUBJECT [VERSION]",
            "Soft-delete one version, or all versions. Records that use them can still be read."),
        ("level [SUBJECT]",
            "Show or set the compatibility level of a subject, or of the registry."),
        ("mode [SUBJECT]", "Show or set the mode of a subject, or of the registry."),
        ("export [FILE]",
            "Write all versions and settings to a file, by default to the standard output."),
        ("import FILE", "Load an export into a registry, with the same ids and versions."),
        ("masks TOPIC",
            "List the fields that a topic masks in each schema version, and fail if a tag or a \
             path masks nothing. Works only with Vltava's registry."),
    ])
    .options(&[
        ("Connection", &[
            opt("--registry -r URL",
                "The URL of the schema registry. Separate several addresses by commas. (default: \
                 schema.registry.url in the properties, else \
                 http://localhost:8081)").in_profile(URL),
            opt("--command-config -c FILE",
                "A file of client properties: basic.auth.user.info, bearer.auth.token, \
                 schema.registry.ssl.*."),
        ]),
        ("Showing", &[
            opt("--json", "Print the answer as JSON, for programs."),
            opt("--deleted", "For list: also list deleted subjects."),
            opt("--id ID", "For show: the id of a schema, as records carry it."),
            opt("--file FILE", "For diff: a file with an unregistered schema to compare."),
        ]),
        ("Schemas in files", &[
            opt("--type TYPE",
                "The type of the schema in FILE: avro, protobuf or json. (default: the type that \
                 the extension .avsc or .proto implies, otherwise the type of the subject's latest \
                 version)"),
            opt("--reference NAME=SUBJECT:VERSION",
                "A registered schema that the schema in FILE refers to as NAME. Without :VERSION, \
                 the latest version is used. May be repeated."),
            opt("--normalize", "For check and register: ignore differences of spelling and order."),
        ]),
        ("Changing", &[
            opt("--permanent",
                "For delete: permanently remove soft-deleted versions. Records that use them can \
                 no longer be read."),
            opt("--set VALUE",
                "For level: BACKWARD, FORWARD, FULL, each also with _TRANSITIVE, or NONE. For mode: READWRITE, \
                 READONLY or IMPORT.").at_most_one("value"),
            opt("--unset",
                "For level and mode: remove the subject's own value, so that the registry's value \
                 applies.").at_most_one("value"),
            opt("--force",
                "For mode: allow IMPORT even if schemas already exist. For export: leave out the \
                 subjects that you may not read."),
            opt("--accept-mask-changes",
                "For register: register the schema even if readers of masked fields would then see \
                 more data, less data, or invalid records."),
        ]),
    ])
    .notes("Exit codes: 0 done, 1 the registry refuses, or the schema is not compatible, 2 the command line is \
            invalid, 3 the registry does not answer.");

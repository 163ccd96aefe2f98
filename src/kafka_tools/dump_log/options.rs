//! The options of `kafka-dump-log`, and their error messages.

use super::decoders::Decoder;
use super::{Failure, exception};
use vltava_protocol::java;
use vltava_tools::help::commands::files::DUMP_LOG;
use vltava_tools::help::{Opt, Takes};

/// The action that the command line asks for.
pub(super) enum Asked {
    /// Dump the files that the options name.
    Dump(Options),
    /// Print the help.
    Help,
    /// Print the version.
    Version,
}

/// The options of a dump.
#[derive(Debug)]
pub(super) struct Options {
    pub(super) files: String,
    pub(super) print_data_log: bool,
    pub(super) deep_iteration: bool,
    pub(super) skip_record_metadata: bool,
    pub(super) verify_index_only: bool,
    pub(super) index_sanity_check: bool,
    pub(super) max_message_size: Option<String>,
    pub(super) max_bytes: Option<String>,
    pub(super) decoder: Decoder,
    /// The file with the master keys of encrypted records. Vltava's own option.
    pub(super) encryption_keys: Option<String>,
    /// The file with the settings for Vault. Vltava's own option too.
    pub(super) vault_config: Option<String>,
    /// A decoder class that is not Kafka's own.
    pub(super) foreign_class: Option<String>,
}

const STRING_DECODER: &str = "org.apache.kafka.tools.api.StringDecoder";

/// Parses the command line. The error is the text to print.
pub(super) fn parse(args: &[String]) -> Result<Asked, String> {
    let given = split(args).map_err(|why| why + "\n")?;
    let has = |name: &str| given.iter().any(|(given, _)| *given == name);
    if has("help") {
        return Ok(Asked::Help);
    }
    if args.is_empty() {
        return Err(DUMP_LOG.help().to_string());
    }
    if has("version") {
        return Ok(Asked::Version);
    }

    let mut files =
        given.iter().filter(|(name, _)| *name == "files").map(|(_, value)| value.clone());
    let Some(files_given) = files.next() else {
        return Err("--files is missing.\n".to_owned());
    };
    if files.next().is_some() {
        return Err("--files is given twice: separate the files by commas.\n".to_owned());
    }

    let value = |name: &str| {
        given.iter().find(|(given, _)| *given == name).and_then(|(_, value)| value.clone())
    };
    let decoder =
        Decoder::ALL.into_iter().find(|decoder| has(decoder.option())).unwrap_or_default();
    let classes = ["value-decoder-class", "key-decoder-class"];
    // Choosing a decoder implies that keys and values are printed.
    let print_data_log =
        has("print-data-log") || decoder != Decoder::Text || classes.iter().any(|name| has(name));
    let foreign_class =
        classes.iter().filter_map(|name| value(name)).find(|class| class != STRING_DECODER);
    Ok(Asked::Dump(Options {
        files: files_given.unwrap_or_default(),
        print_data_log,
        deep_iteration: has("deep-iteration"),
        skip_record_metadata: has("skip-record-metadata"),
        verify_index_only: has("verify-index-only"),
        index_sanity_check: has("index-sanity-check"),
        max_message_size: value("max-message-size"),
        max_bytes: value("max-bytes"),
        decoder,
        encryption_keys: value("encryption-keys"),
        vault_config: value("vault-config"),
        foreign_class,
    }))
}

/// The options on a command line, each with its value if it has one.
type Given<'a> = Vec<(&'a str, Option<String>)>;

/// Splits the arguments into options and their values. An option starts with one or two dashes,
/// and other arguments are ignored.
fn split(args: &[String]) -> Result<Given<'_>, String> {
    let mut given = Given::new();
    let mut args = args.iter().peekable();
    while let Some(arg) = args.next() {
        let Some(name) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else { continue };
        let (name, mut value) = match name.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (name, None),
        };
        let Some(takes) = DUMP_LOG.option(name).map(Opt::takes) else {
            return Err(DUMP_LOG.unknown_option(&format!("--{name}")));
        };
        if takes != Takes::Nothing && value.is_none() {
            value = args.next_if(|next| !next.starts_with('-')).cloned();
        }
        if takes == Takes::One && value.is_none() {
            return Err(format!("--{name} needs a value."));
        }
        given.push((name, value));
    }
    Ok(given)
}

pub(super) fn number(name: &str, value: Option<&str>, default: i32) -> Result<i32, Failure> {
    let Some(text) = value else { return Ok(default) };
    java::parse_integer(text).ok_or_else(|| {
        let why = format!("--{name} needs a whole number, not '{text}'.");
        exception(why)
    })
}

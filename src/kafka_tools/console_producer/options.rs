//! The options of `kafka-console-producer`, and the producer's settings that they stand for.

use crate::clients::producer::Settings;
use vltava_schemas::Format;
use vltava_tools::clients::registry::format_of;
use vltava_tools::clients::registry_choice;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::{self, Properties, property};

/// Options with the settings that they stand for. An option overrides a property.
const OPTIONS: [(&str, &str); 10] = [
    ("message-send-max-retries", "retries"),
    ("timeout", "linger.ms"),
    ("batch-size", "batch.size"),
    ("max-partition-memory-bytes", "batch.size"),
    ("max-memory-bytes", "buffer.memory"),
    ("max-block-ms", "max.block.ms"),
    ("request-timeout-ms", "request.timeout.ms"),
    ("retry-backoff-ms", "retry.backoff.ms"),
    ("metadata-expiry-ms", "metadata.max.age.ms"),
    ("socket-buffer-size", "send.buffer.bytes"),
];

/// The tool's defaults where they are not the producer's.
const DEFAULTS: [(&str, &str); 4] = [
    ("client.id", "console-producer"),
    ("retries", "3"),
    ("linger.ms", "1000"),
    ("request.timeout.ms", "1500"),
];

/// A valid command line.
pub(super) struct Options {
    pub(super) topic: String,
    /// The properties that say how lines are read.
    pub(super) reader: Properties,
    /// The format that `--line-reader` names, if records have a schema.
    pub(super) format: Option<Format>,
    pub(super) is_json: bool,
    pub(super) keeps_timestamps: bool,
    pub(super) allows_masked: bool,
    pub(super) sync: bool,
    pub(super) producer: Settings,
}

/// Reads a command line.
pub(super) fn parse(
    usage: &Usage,
    args: &[String],
    format: Option<Format>,
) -> Result<Options, Stop> {
    let given = usage.parse(args)?;
    given.require(&["bootstrap-server", "topic"])?;
    given.replaced(&[
        ("property", "reader-property"),
        ("producer-property", "command-property"),
        ("producer.config", "command-config"),
    ])?;
    if ["keep-timestamps", "allow-masked"].iter().any(|name| given.has(name)) {
        given.require(&["json"])?;
    }
    Ok(read_options(&given, format)?)
}

/// Builds the producer's settings and the reader's properties. `format` is the format that the
/// tool's name implies, which `--line-reader` overrides.
fn read_options(given: &Given, format: Option<Format>) -> Result<Options, Exception> {
    let mut producer = tool::properties_given(
        given,
        &["command-config", "producer.config"],
        &["command-property", "producer-property"],
    )?;
    let reader =
        tool::properties_given(given, &["reader-config"], &["reader-property", "property"])?;

    // Later properties override earlier ones. The tool's defaults fill the gaps in the user's
    // properties, and its options win over both. `OPTIONS` pairs each numeric option with the
    // property that it sets.
    let defaults: Vec<_> =
        DEFAULTS.into_iter().filter(|(name, _)| property(&producer, name).is_none()).collect();
    let mut set = |name: &str, value: &str| producer.push((name.to_owned(), value.to_owned()));
    for (name, value) in defaults {
        set(name, value);
    }
    for (option, name) in OPTIONS {
        if let Some(number) = given.number::<i64>(option)? {
            set(name, &number.to_string());
        }
    }
    if let Some(acks) = given.value("request-required-acks")? {
        set("acks", acks);
    }
    if given.has("compression-codec") {
        // The option's value is optional.
        let codec = given.value("compression-codec")?.filter(|name| !name.is_empty());
        set("compression.type", codec.unwrap_or("gzip"));
    }
    set("bootstrap.servers", given.value("bootstrap-server")?.unwrap_or_default());

    let sync = given.has("sync");
    let format =
        given.value("line-reader")?.and_then(|class| format_of(class, "MessageReader")).or(format);
    // Add the settings for the schema registry to the reader's properties.
    let reader = registry_choice::complete(given, &producer, reader, format.is_some())?;
    let mut settings = Settings::new(&producer)?;
    settings.writing.send_now = sync;
    Ok(Options {
        topic: given.value("topic")?.unwrap_or_default().to_owned(),
        reader,
        is_json: given.has("json"),
        keeps_timestamps: given.has("keep-timestamps"),
        allows_masked: given.has("allow-masked"),
        format,
        sync,
        producer: settings,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::{refusal, words};
    use vltava_protocol::wire::compression::Codec;

    fn parse(line: &str) -> Result<Options, Stop> {
        super::parse(&super::super::USAGE, &words(line), None)
    }

    #[test]
    fn options_override_properties() {
        let options = parse(
            "--bootstrap-server 127.0.0.1:1 --topic t --request-required-acks 1 --command-property acks=0 \
             --command-property linger.ms=5 --compression-codec --sync",
        );
        let Ok(options) = options else { panic!("it makes sense") };
        let producer = options.producer.writing;
        assert_eq!((producer.linger, producer.send_now), (Duration::from_millis(5), true));
        assert_eq!((producer.acks, producer.compression.codec), (1, Codec::Gzip));
        assert_eq!(
            (producer.connection.client_id.as_str(), producer.retries),
            ("console-producer", 3)
        );
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line: &str| refusal(parse(line));
        assert_eq!(says("--bootstrap-server x"), "--topic is missing.");
        assert_eq!(
            says("--bootstrap-server 127.0.0.1:1 --topic t --request-required-acks 5"),
            "Invalid value 5 for configuration acks: String must be one of: all, -1, 0, 1"
        );
    }
}

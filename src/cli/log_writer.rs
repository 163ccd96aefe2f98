//! Writes the log of a node to standard error, as text or as JSON.

use std::io::{self, IsTerminal, Write};

use tracing::Metadata;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt, reload};

use super::log_names;
use vltava_protocol::text::OnOneLine;
use vltava_runtime::logging;

/// Starts logging to standard error, filtered by `RUST_LOG` or else by `log`. `as_json` selects JSON lines.
pub(super) fn start_logging(log: &str, as_json: bool) {
    let from_variable =
        std::env::var("RUST_LOG").ok().filter(|text| EnvFilter::try_new(text).is_ok());
    let base = from_variable.unwrap_or_else(|| log.to_owned());
    let (filter, handle) = reload::Layer::new(parse_filter(&base));

    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let colors = io::stderr().is_terminal() && !no_color;
    // One of the two layers is `None`, which does nothing.
    let text_layer = (!as_json)
        .then(|| fmt::layer().fmt_fields(Escaped).with_ansi(colors).with_writer(StandardError));
    let json_layer =
        as_json.then(|| fmt::layer().json().flatten_event(true).with_writer(StandardError));
    let layers = tracing_subscriber::registry().with(filter).with(text_layer).with(json_layer);

    // A second call in one process (tests) keeps the first logger.
    if layers.try_init().is_ok() {
        logging::start(&base, move |directives| {
            // Fails only when nothing writes the log any more.
            let _ = handle.reload(parse_filter(directives));
        });
    }
}

fn parse_filter(directives: &str) -> EnvFilter {
    EnvFilter::new(log_names::for_targets(directives))
}

/// Prints the message and the fields of an event on one line. Clients choose the names of groups and
/// of much else, and such a name may contain line breaks.
struct Escaped;

impl<'w> FormatFields<'w> for Escaped {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(out, "{}", OnOneLine(&text))
    }
}

/// Creates a `LineWriter` to standard error for each log line.
struct StandardError;

/// Writes one log line, replacing the tracing target by the module's user-facing name.
struct LineWriter {
    /// The target of the event, and the name that replaces it.
    renamed: Option<(String, String)>,
}

impl MakeWriter<'_> for StandardError {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter { renamed: None }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LineWriter {
        let target = event.target();
        LineWriter { renamed: log_names::shown(target).map(|name| (target.to_owned(), name)) }
    }
}

impl Write for LineWriter {
    /// Writes one log line; the formatter always passes a whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match &self.renamed {
            Some((target, name)) => io::stderr()
                .write_all(String::from_utf8_lossy(line).replacen(target, name, 1).as_bytes())?,
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

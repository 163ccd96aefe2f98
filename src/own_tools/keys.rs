//! `vltava keys`: names the heaviest keys of a topic or a partition. `vltava_operations::keys`
//! counts them.

use std::fmt::Write as _;
use std::pin::pin;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::command::{self, Failure};
use super::mirrors::report::columns;
use super::units::size;
use vltava_client::{ClientError, Cluster};
use vltava_operations::keys::{Count, HeavyKey, Question, Report, TOP_MAX, Weight};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::{OnOneLine, is_unprintable};
use vltava_schemas::catalog::{Catalog, Part, Readers, Style};
use vltava_schemas::framing::Frame;
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry::Registry;
use vltava_tools::clients::registry_choice;
use vltava_tools::help::commands::topics::KEYS as TOOL;
use vltava_tools::progress::Progress;
use vltava_tools::{complain, say, tool};

const TOP: usize = 10;
/// How many characters of each end of a long key a table shows.
const END_CHARS: usize = 40;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        let question = read_question(parsed)?;
        let catalog = registry_choice::of_client_file(parsed).await?;
        let mut count = match Count::begin(cluster, &question).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Err(Failure::unknown_topic(cluster, &question.topic).await);
            }
            begun => begun?,
        };
        let code = read_all(cluster, &mut count).await?;

        let report = count.report();
        let decoded = decode(catalog.as_ref(), &question.topic, &report).await;
        if parsed.has("json") {
            let keys = report.heavy_keys().zip(decoded);
            let rows =
                keys.map(|(heavy, decoded)| json!({"key": key_json(heavy), "decoded": decoded}));
            say(&format!("{}\n", report.json(rows.collect())));
        } else {
            say(&text(&report, &decoded));
        }
        Ok(code)
    })
}

fn read_question(parsed: &Parsed) -> Result<Question, Failure> {
    let [topic] = parsed.arguments.as_slice() else {
        return Err(Failure::misread("name one TOPIC"));
    };
    let partition = parsed.value("partition").map(|text| {
        let partition = text.parse().ok().filter(|partition| *partition >= 0);
        partition.ok_or_else(|| Failure::misread(format!("'{text}' is not a partition's number")))
    });
    let top = command::number(parsed, "top")?.map_or(TOP, |top| top as usize);
    if top > TOP_MAX {
        return Err(Failure::misread(format!("--top takes at most {TOP_MAX}, not {top}")));
    }

    let last = command::number(parsed, "last")?.map(i64::unsigned_abs);
    Ok(Question { topic: topic.clone(), partition: partition.transpose()?, last, top })
}

/// Reads to the end, or until a signal comes. Returns the exit code.
async fn read_all(cluster: &mut Cluster, count: &mut Count) -> Result<i32, ClientError> {
    let mut progress = Progress::in_large_steps("offsets", count.offsets().planned);
    let mut interrupted = pin!(tool::interrupted());
    let mut outcome = Ok(0);
    while !count.is_done() && matches!(outcome, Ok(0)) {
        outcome = tokio::select! {
            code = &mut interrupted => Ok(code),
            stepped = count.step(cluster) => stepped.map(|()| 0),
        };
        progress.at(count.offsets().read);
    }
    progress.end();
    outcome
}

/// Returns each of the report's keys as a text in JSON, if it has a schema in the registry.
async fn decode(
    catalog: Option<&Catalog<Registry>>,
    topic: &str,
    report: &Report,
) -> Vec<Option<String>> {
    let mut decoded = vec![None; report.heavy_keys().count()];
    // The keys of the coordinators' topics begin like the id of a schema.
    let Some(catalog) = catalog.filter(|_| !topic.starts_with("__")) else { return decoded };

    let mut readers = Readers::default();
    for (heavy, meaning) in report.heavy_keys().zip(&mut decoded) {
        let header = heavy.schema_header.as_deref();
        let Ok(frame) = Frame::read(header, &heavy.key) else { continue };
        match readers.learn(catalog, (topic, Part::Key), frame.id).await {
            Ok(()) if !heavy.is_cut() => {
                let key = readers.decode((topic, Part::Key), header, &heavy.key, Style::Readable);
                *meaning = key.ok().map(|key| key.value);
            }
            Err(refusal) if refusal.status == 0 => {
                complain(&format!("Keys are not decoded: {}\n", refusal.message));
                break;
            }
            // The bytes of a key, such as a small number, may only look like an id.
            _ => {}
        }
    }
    decoded
}

/// The key as text, unless it is binary.
fn key_text(heavy: &HeavyKey) -> Option<&str> {
    let chunk = heavy.key.utf8_chunks().next();
    // The cut may have split the last character.
    let text = chunk.map_or("", |chunk| chunk.valid());
    let lost_bytes_max = if heavy.is_cut() { 3 } else { 0 };
    let is_text = heavy.key.len() - text.len() <= lost_bytes_max;
    (is_text && !text.contains(is_unprintable)).then_some(text)
}

fn key_json(heavy: &HeavyKey) -> Value {
    key_text(heavy).map_or_else(|| json!({"base64": STANDARD.encode(&heavy.key)}), Value::from)
}

/// A key on one line: decoded, as text, or in hexadecimal. A long one loses its middle.
fn key_cell(heavy: &HeavyKey, decoded: Option<&str>) -> String {
    let whole = match (decoded, key_text(heavy)) {
        (Some(decoded), _) => decoded.to_owned(),
        (None, Some("")) => "(empty)".to_owned(),
        (None, Some(text)) => text.to_owned(),
        (None, None) => heavy.key.iter().fold("0x".to_owned(), |mut digits, byte| {
            let _ = write!(digits, "{byte:02x}");
            digits
        }),
    };

    let letters = Vec::from_iter(OnOneLine(&whole).to_string().chars());
    if letters.len() <= 2 * END_CHARS {
        return String::from_iter(letters);
    }
    let start = String::from_iter(&letters[..END_CHARS]);
    let end = if heavy.is_cut() { &[][..] } else { &letters[letters.len() - END_CHARS..] };
    format!("{start}…{} ({} bytes)", String::from_iter(end), heavy.key_size)
}

/// Formats the report for a person: how far it can be trusted, and then both lists.
fn text(report: &Report, decoded: &[Option<String>]) -> String {
    // Writing to a `String` cannot fail, so the results of `writeln!` are ignored.
    let mut text = format!("{}\n", report.headline());
    for remark in report.remarks() {
        let _ = writeln!(text, "{remark}");
    }
    if report.by_records.is_empty() {
        return text;
    }

    let mut decoded = decoded.iter();
    let mut table = |keys: &[HeavyKey], share: &str, figure: fn(Weight) -> u64| {
        let total = figure(report.total()).max(1) as f64;
        let rows = keys.iter().zip(&mut decoded).map(|(heavy, decoded)| {
            vec![
                heavy.weight.records.to_string(),
                size(heavy.weight.bytes),
                format!("{:.1} %", 100.0 * figure(heavy.weight) as f64 / total),
                heavy.partition.to_string(),
                heavy.offset.to_string(),
                key_cell(heavy, decoded.as_deref()),
            ]
        });
        let heads = ["RECORDS", "BYTES", share, "PARTITION", "LAST-OFFSET", "KEY"];
        columns(&heads, &Vec::from_iter(rows))
    };
    let by_records = table(&report.by_records, "OF-RECORDS", |weight| weight.records);
    let by_bytes = table(&report.by_bytes, "OF-BYTES", |weight| weight.bytes);
    format!("{text}\nBy records:\n{by_records}\nBy bytes, before compression:\n{by_bytes}")
}

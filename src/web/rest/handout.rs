//! Turns fetched chunks into the JSON of one answer to a consumer, and records how much of each chunk it holds.
//!
//! An unreadable record ends the response before it. The next response reports its error; it is never skipped.

use std::ops::ControlFlow;

use base64::Engine;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::failure::Failure;
use super::payload::{BASE64, Embedded};
use crate::local_registry::Schemas;
use vltava_client::consumer::Chunk;
use vltava_network::http::Job;
use vltava_operations::search::framed;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::Record;
use vltava_schemas::catalog::{Part, Readers, Refusal, Source as _, Style};
use vltava_schemas::framing::{Frame, SchemaId};

/// The most that a batch may decompress to: on a node with 512 MiB of memory, and on any node.
const UNPACKED_BYTES: usize = 16 << 20;
const UNPACKED_BYTES_MAX: usize = 64 << 20;
/// The most JSON of one record on a node with 512 MiB of memory.
const RECORD_BYTES: usize = 24 << 20;
/// How many schemas the records of one answer may have.
const SCHEMAS_MAX: usize = 64;

/// The records of one answer to a consumer.
#[derive(Debug, Default)]
pub(super) struct Handout {
    /// The records with commas between them; empty without any.
    pub(super) records: Vec<u8>,
    /// For each chunk that was used, the offset after its last used record.
    pub(super) ends: Vec<Offset>,
    /// The error of the first record that could not be included.
    pub(super) stop: Option<Failure>,
}

/// The limits of one answer, in bytes.
#[derive(Clone, Copy)]
struct Limits {
    /// The limit for all records of a response together, unless there is only one.
    answer: usize,
    /// The limit for one decompressed batch.
    unpacked: usize,
    /// The limit for the JSON of one record. Its key and its value get half each.
    record: usize,
}

/// Builds a response from those records of `chunks` that fit into `bytes_max`, and from at least
/// one. The schemas are looked up first, then the JSON is written on a worker thread.
pub(super) async fn make(
    schemas: &Schemas,
    chunks: Vec<Chunk>,
    form: Embedded,
    bytes_max: usize,
) -> Result<Handout, Failure> {
    let budget = schemas.source.registry.budget();
    let unpacked = budget.scaled(UNPACKED_BYTES).min(UNPACKED_BYTES_MAX);
    let limits = Limits { answer: bytes_max, unpacked, record: budget.scaled(RECORD_BYTES) };

    let mut readers = Readers::default();
    if matches!(form, Embedded::Schema(_)) {
        let chunks = chunks.clone();
        for (topic, part, id) in schemas.source.compute(move || schema_ids(&chunks, limits)).await?
        {
            if readers.learn(schemas, (&topic, part), id).await.is_err() || readers.is_full() {
                break;
            }
        }
    }

    Ok(schemas.source.work(move |job| write(&chunks, form, &readers, limits, job)).await?)
}

/// Returns the distinct schema ids of the records that may fit into the response, in order, each
/// with its topic and whether it is for the key or the value. Their schemas are fetched before the
/// response is written. `limits` has the sizes of a response and of a decompressed batch.
fn schema_ids(chunks: &[Chunk], limits: Limits) -> Vec<(String, Part, SchemaId)> {
    let mut ids: Vec<(&str, Part, SchemaId)> = Vec::new();
    let mut bytes = 0;
    for chunk in chunks {
        // A damaged chunk is reported later, when the answer is written.
        let _ = chunk.records_within(limits.unpacked, |_, record| {
            for part in [Part::Key, Part::Value] {
                let frame =
                    framed(record, part).and_then(|(header, data)| Frame::read(header, data).ok());
                let entry = frame.map(|frame| (&*chunk.partition.topic, part, frame.id));
                if let Some(entry) = entry.filter(|entry| !ids.contains(entry)) {
                    ids.push(entry);
                }
            }
            bytes += record.size_in_bytes;
            if ids.len() >= SCHEMAS_MAX || bytes > limits.answer {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        if ids.len() >= SCHEMAS_MAX || bytes > limits.answer {
            break;
        }
    }
    ids.into_iter().map(|(topic, part, id)| (topic.to_owned(), part, id)).collect()
}

/// Writes the records of `chunks` as JSON, until the response is full, the time of `job` is up, or
/// a record cannot be read. The first record is written whatever its size.
///
/// The result also has, in `ends`, the offset up to which each chunk that was reached is in the
/// response, and in `stop` the error for a record that cannot be read.
fn write(
    chunks: &[Chunk],
    form: Embedded,
    readers: &Readers,
    limits: Limits,
    job: &Job,
) -> Handout {
    let mut handout = Handout::default();
    for chunk in chunks {
        let place = &chunk.partition;
        let topic = json!(chunk.partition.topic);
        // The offset up to which this chunk is in the response.
        let mut end = chunk.position;
        let mut is_cut = false;

        let read = chunk.records_within(limits.unpacked, |_, record| {
            let offset = record.offset;
            match record_to_json(chunk, &topic, record, form, readers, limits) {
                Ok(text) if handout.records.is_empty() => handout.records = text.into_bytes(),
                Ok(text)
                    if handout.records.len() + text.len() < limits.answer && !job.is_over() =>
                {
                    handout.records.push(b',');
                    handout.records.extend_from_slice(text.as_bytes());
                }
                // The response is full, time is up, or the record cannot be read. Only the last is
                // an error.
                left_out => {
                    handout.stop = left_out.err();
                    is_cut = true;
                    end = offset;
                    return ControlFlow::Break(());
                }
            }
            end = offset + 1;
            ControlFlow::Continue(())
        });

        match read {
            // The chunk may end with records that are never handed out, such as control records.
            Ok(chunk_end) if !is_cut => end = chunk_end,
            Ok(_) => {}
            Err(error) => {
                let why = format!("The batch at offset {end} of {place} cannot be read: {error}");
                handout.stop = Some(Failure::new(50002, why));
                is_cut = true;
            }
        }
        handout.ends.push(end);
        if is_cut {
            break;
        }
    }
    handout
}

/// Returns the JSON of one record of `chunk`. `topic` is the chunk's topic as JSON.
fn record_to_json(
    chunk: &Chunk,
    topic: &Value,
    record: &Record<'_>,
    form: Embedded,
    readers: &Readers,
    limits: Limits,
) -> Result<String, Failure> {
    let partition = chunk.partition.partition;
    let offset = record.offset;
    let to_json = |part| {
        part_to_json(record, &chunk.partition.topic, part, form, readers, limits.record / 2)
            .map_err(|why| unreadable(chunk, part, offset, &why))
    };
    let key = to_json(Part::Key)?;
    let value = to_json(Part::Value)?;
    Ok(format!(
        r#"{{"topic":{topic},"key":{key},"value":{value},"partition":{partition},"offset":{offset}}}"#
    ))
}

/// Returns a record's key or value as JSON in the embedded format `form`. Fails if that has more
/// than `bytes_max` bytes.
fn part_to_json(
    record: &Record<'_>,
    topic: &str,
    part: Part,
    form: Embedded,
    readers: &Readers,
    bytes_max: usize,
) -> Result<String, Refusal> {
    let Some((header, data)) = framed(record, part) else { return Ok("null".to_owned()) };
    let check_size = |bytes: usize| {
        if bytes <= bytes_max {
            Ok(())
        } else {
            Err(Refusal::invalid(format!("its JSON has more than {} MiB", bytes_max >> 20)))
        }
    };

    // Allow for escaping: a control character takes six bytes in a JSON string.
    let may_be_text =
        form == Embedded::Text || matches!((form, part), (Embedded::Schema(_), Part::Key));
    let controls = if may_be_text { data.iter().filter(|byte| **byte < b' ').count() } else { 0 };
    check_size(data.len() + 5 * controls)?;

    let json = match form {
        Embedded::Binary => format!("\"{}\"", BASE64.encode(data)),
        Embedded::Json => {
            let json = serde_json::from_slice::<&RawValue>(data);
            json.map_err(|error| Refusal::invalid(format!("it is not JSON: {error}")))?
                .get()
                .to_owned()
        }
        Embedded::Text => {
            json!(str::from_utf8(data).map_err(|_| Refusal::invalid("it is not UTF-8"))?)
                .to_string()
        }
        // Keys are often plain text while values have a schema. So a key without a schema id, which
        // would be in a header or begin with the magic byte 0 or 1, is returned as a string.
        Embedded::Schema(_) => match (part, header, str::from_utf8(data)) {
            (Part::Key, None, Ok(text)) if !text.starts_with(['\0', '\u{1}']) => {
                json!(text).to_string()
            }
            _ => readers.decode((topic, part), header, data, Style::Exact)?.value,
        },
    };
    check_size(json.len()).map(|()| json)
}

fn unreadable(chunk: &Chunk, part: Part, offset: Offset, why: &Refusal) -> Failure {
    let message = format!(
        "The {} at offset {offset} of {} cannot be read: {why}.",
        part.name(),
        chunk.partition
    );
    match why.status {
        401 | 403 => Failure::new(Failure::DENIED, message),
        500.. => Failure::transient(message),
        _ => Failure::new(
            50002,
            format!("{message} To skip it, set the position to {}.", offset + 1),
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_protocol::types::TopicPartition;
    use vltava_protocol::wire::records::BatchBuilder;

    fn chunk(position: Offset, values: &[&str]) -> Chunk {
        let mut batch = BatchBuilder::new();
        values.iter().for_each(|value| batch.append(1, None, Some(value.as_bytes())));
        Chunk::new(TopicPartition::new("t", 0), position, batch.build())
    }

    fn json(chunks: &[Chunk], bytes_max: usize) -> Handout {
        shown(chunks, Embedded::Json, bytes_max)
    }

    fn shown(chunks: &[Chunk], form: Embedded, answer: usize) -> Handout {
        let limits = Limits { answer, unpacked: 1 << 20, record: 2_000 };
        write(chunks, form, &Readers::default(), limits, &Job::lasting(Duration::from_secs(3_600)))
    }

    #[test]
    fn a_record_that_grows_too_much_is_not_skipped() {
        let made =
            shown(&[chunk(0, &[&"a".repeat(900), &"\0".repeat(900)])], Embedded::Text, 1 << 20);
        assert_eq!(made.ends, [1]);
        assert!(made.stop.expect("it is too large").message.contains("its JSON has more than"));
    }

    #[test]
    fn an_answer_reaches_only_as_far_as_its_records() {
        let chunks = [chunk(1, &["0", "1.10", "2"]), chunk(0, &["3"])];
        assert_eq!(json(&chunks, 1 << 20).ends, [3, 1]);
        let first = json(&chunks, 1);
        assert_eq!(
            first.records,
            br#"{"topic":"t","key":null,"value":1.10,"partition":0,"offset":1}"#
        );
        assert_eq!((first.ends, first.stop), (vec![2], None));
    }

    #[test]
    fn a_record_that_cannot_be_read_is_not_skipped() {
        let values = ["0", "1},{", "2"];
        assert_eq!(json(&[chunk(0, &values), chunk(0, &["3"])], 1 << 20).ends, [1]);
        let stuck = json(&[chunk(1, &values)], 1 << 20);
        assert_eq!((stuck.records.len(), stuck.ends), (0, vec![1]));
        assert!(stuck.stop.expect("it is not JSON").message.ends_with("set the position to 2."));
    }
}

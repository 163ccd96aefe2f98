//! Producing in version 2: a list of records in one form, which the `Content-Type` names. If one of them cannot be
//! encoded, none is written.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use crate::local_registry::Schemas;
use crate::rest::body_limits::BoundedList;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use crate::rest::payload::{Embedded, Encoder, EncodingMemory, run_encoding};
use crate::rest::producer::{Outgoing, Written};
use vltava_network::http::Job;
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_schemas::catalog::{Choice, Naming, Part};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    records: BoundedList<Record>,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

/// A record in a request. Unknown fields are refused: a typo must not turn a record into a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    partition: Option<PartitionId>,
}

#[derive(Serialize)]
struct Response {
    offsets: Vec<Outcome>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

/// The place of one record, or its error.
#[derive(Default, Serialize)]
struct Outcome {
    partition: Option<PartitionId>,
    offset: Option<Offset>,
    error_code: Option<u32>,
    error: Option<String>,
}

/// Encodes and writes the records of a call, and answers with the offset or the error of each.
/// `partition` is the one in the path, for records that name none.
pub(super) async fn produce(
    call: &Call<'_>,
    topic: &str,
    partition: Option<PartitionId>,
) -> Result<Answer, Failure> {
    // The embedded format that the `Content-Type` names: binary, JSON, text, or a type of schema.
    let form = form(call)?;
    let Request {
        records: BoundedList(records),
        key_schema,
        key_schema_id,
        value_schema,
        value_schema_id,
    } = call.read()?;
    if records.is_empty() {
        return Err(Failure::new(422, "The list of records is empty."));
    }

    let mut client = call.client().await?;
    let target = client.target(topic).await?;
    for partition in records.iter().filter_map(|record| record.partition.or(partition)) {
        target.check_partition(partition)?;
    }

    let schemas = call.shared.schemas(call.caller);
    let keys = encoder(&schemas, topic, Part::Key, form, key_schema, key_schema_id).await?;
    let values = encoder(&schemas, topic, Part::Value, form, value_schema, value_schema_id).await?;
    let [key_id, value_id] =
        [&keys, &values].map(|encoder| encoder.writer().map(|writer| writer.id));
    let now = call.shared.timestamp();
    let mut memory = EncodingMemory::begin(call.ticket.share.answers());
    let has_schema = key_id.or(value_id).is_some();
    // `_memory` keeps the memory of the encoded records reserved, within the user's share, until
    // they are written.
    let (records, _memory) = run_encoding(&schemas, has_schema, move |job| {
        (encode(&records, &keys, &values, partition, now, &mut memory, job), memory)
    })
    .await?;
    let records = records?;

    let outcomes = client.send(&target, &records).await;
    let is_denied = outcomes
        .iter()
        .any(|outcome| outcome.as_ref().is_err_and(|failure| failure.code == Failure::DENIED));
    let offsets = outcomes.into_iter().map(|outcome| match outcome {
        Ok(Written { partition, offset, .. }) => {
            Outcome { partition: Some(partition), offset: Some(offset), ..Outcome::default() }
        }
        Err(Failure { code, message }) => {
            // A record's error is 40301 (denied), 50003 (retriable) or 50002 (any other error of
            // Kafka).
            let code = if matches!(code, Failure::DENIED | 50003) { code } else { 50002 };
            Outcome { error_code: Some(code), error: Some(message), ..Outcome::default() }
        }
    });
    let answer =
        Response { offsets: offsets.collect(), key_schema_id: key_id, value_schema_id: value_id };
    Ok(Answer::json(if is_denied { 403 } else { 200 }, &answer))
}

/// The embedded format that the call's `Content-Type` names.
fn form(call: &Call<'_>) -> Result<Embedded, Failure> {
    let media_type = call.content_type().unwrap_or_default();
    let plain = (media_type == "application/vnd.kafka.v2+json").then_some(Embedded::Binary);
    Embedded::mentioned_in(&media_type).next().or(plain).ok_or_else(|| {
        Failure::new(
            415,
            "The Content-Type must be application/vnd.kafka.FORM.v2+json, where FORM is binary, json, string, avro, \
             protobuf or jsonschema.",
        )
    })
}

/// Returns the encoder for the keys or the values of a call. A schema given as `text` is registered
/// under the topic's subject. An `id` takes precedence over it.
async fn encoder(
    schemas: &Schemas,
    topic: &str,
    part: Part,
    form: Embedded,
    text: Option<String>,
    id: Option<i32>,
) -> Result<Encoder, Failure> {
    let choice = match (form, id, text) {
        (_, None, None) => return Ok(Encoder::Plain(form)),
        (Embedded::Schema(_), Some(id), _) => Choice::Id(id),
        (Embedded::Schema(format), None, Some(text)) => {
            let described = json!({"schema": text, "schemaType": format.name()});
            Choice::Given { described, registers: true, normalizes: false }
        }
        _ => {
            return Err(Failure::new(
                422,
                "A schema needs the Content-Type of avro, protobuf or jsonschema.",
            ));
        }
    };
    Ok(Encoder::Schema(Arc::new(
        schemas.writer((topic, part), &Naming::Topic, &choice, None).await?,
    )))
}

/// Encodes all records, or fails with the position, counted from 1, of the first that cannot be
/// encoded.
fn encode(
    records: &[Record],
    keys: &Encoder,
    values: &Encoder,
    partition: Option<PartitionId>,
    timestamp: Millis,
    memory: &mut EncodingMemory,
    job: &Job,
) -> Result<Vec<Outgoing>, Failure> {
    let encoded = (1..).zip(records).map(|(number, record): (usize, _)| {
        let with_number = |failure: Failure| {
            Failure::new(failure.code, format!("Record {number}: {}", failure.message))
        };
        // Fail if the records so far are too large together, or the time of `job` is up.
        memory.check(job).map_err(with_number)?;
        Ok(Outgoing {
            partition: record.partition.or(partition),
            timestamp,
            key: keys.encode(Part::Key, record.key.as_deref(), memory).map_err(with_number)?,
            value: values
                .encode(Part::Value, record.value.as_deref(), memory)
                .map_err(with_number)?,
            headers: Vec::new(),
        })
    });
    encoded.collect()
}

//! Producing in version 2: a list of records in one form, which the `Content-Type` names. If one of them cannot be
//! encoded, none is written.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::local_registry::Schemas;
use crate::rest::body_limits::Few;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use crate::rest::payload::{Effort, Embedded, Encoder};
use crate::rest::producer::{Outgoing, Target, Written};
use vltava_network::http::Job;
use vltava_protocol::types::{Millis, PartitionId};
use vltava_schemas::catalog::{Choice, Naming, Part};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    records: Few<Record>,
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

pub(super) async fn produce(
    call: &Call<'_>,
    topic: &str,
    partition: Option<PartitionId>,
) -> Result<Answer, Failure> {
    let form = form(call)?;
    let Request { records: Few(records), key_schema, key_schema_id, value_schema, value_schema_id } =
        call.read()?;
    if records.is_empty() {
        return Err(Failure::new(422, "The list of records is empty."));
    }
    let mut client = call.client().await?;
    let (cluster, producer) = client.parts();
    let target = Target::find(cluster, topic).await?;
    for partition in records.iter().filter_map(|record| record.partition.or(partition)) {
        target.check_partition(partition)?;
    }
    let schemas = call.shared.schemas(call.caller);
    let keys = encoder(&schemas, (topic, Part::Key), form, key_schema, key_schema_id).await?;
    let values =
        encoder(&schemas, (topic, Part::Value), form, value_schema, value_schema_id).await?;
    let [key_id, value_id] =
        [&keys, &values].map(|encoder| encoder.writer().map(|writer| writer.id));
    let now = call.shared.timestamp();
    let mut effort = Effort::begin(call.ticket.share.answers());
    let encoding = move |job: &Job| {
        (encode(&records, [keys, values], (partition, now), &mut effort, job), effort)
    };
    let (records, _effort) = schemas.source.work(encoding).await?;
    let records = records?;
    let outcomes = producer.send(cluster, &target, &records).await;
    let is_denied =
        outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|it| it.code == Failure::DENIED));
    let offsets = outcomes.into_iter().map(|outcome| match outcome {
        Ok(Written { partition, offset, .. }) => {
            json!({"partition": partition, "offset": offset, "error_code": null, "error": null})
        }
        Err(Failure { code, message }) => {
            let code = if matches!(code, Failure::DENIED | 50003) { code } else { 50002 };
            json!({"partition": null, "offset": null, "error_code": code, "error": message})
        }
    });
    let answer = json!({"offsets": offsets.collect::<Vec<_>>(), "key_schema_id": key_id, "value_schema_id": value_id});
    Ok(Answer::json(if is_denied { 403 } else { 200 }, &answer))
}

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

async fn encoder(
    schemas: &Schemas,
    of: (&str, Part),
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
    Ok(Encoder::Schema(Arc::new(schemas.writer(of, &Naming::Topic, &choice, None).await?)))
}

fn encode(
    records: &[Record],
    [keys, values]: [Encoder; 2],
    (partition, timestamp): (Option<PartitionId>, Millis),
    effort: &mut Effort,
    job: &Job,
) -> Result<Vec<Outgoing>, Failure> {
    let encoded = (1..).zip(records).map(|(number, record): (usize, _)| {
        let named = |it: Failure| Failure::new(it.code, format!("Record {number}: {}", it.message));
        effort.check(job).map_err(named)?;
        Ok(Outgoing {
            partition: record.partition.or(partition),
            timestamp,
            key: keys.encode(Part::Key, record.key.as_deref(), effort).map_err(named)?,
            value: values.encode(Part::Value, record.value.as_deref(), effort).map_err(named)?,
            headers: Vec::new(),
        })
    });
    encoded.collect()
}

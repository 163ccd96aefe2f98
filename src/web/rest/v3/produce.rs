//! Producing in version 3: a stream of records with an answer for each, or a batch of them.
//!
//! Each record names its own form and schema, and fails independently. The records of a stream that arrive together are
//! written together. A stream reads more only when their answers are being sent, so a client that reads slowly slows
//! its own sending.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use bytes::{Buf, Bytes};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::splitter::Splitter;
use crate::access::logins::Login;
use crate::access::ticket::{cost, wait_for};
use crate::local_registry::Schemas;
use crate::rest::body_limits::{self, BODY_MAX, Few};
use crate::rest::call::{Answer, Call, STREAM_MAX, from_json, no_body};
use crate::rest::failure::Failure;
use crate::rest::payload::{BASE64, Effort, Embedded, Encoder};
use crate::rest::producer::{Outgoing, Target, Written};
use crate::rest::time::{self, Time};
use crate::rest::{CALL_MAX, Shared};
use vltava_network::http::{Held, Job, Share, Upload, check_start, make_room};
use vltava_protocol::types::{Millis, PartitionId};
use vltava_requests::api::schemas::Caller;
use vltava_runtime::task;
use vltava_schemas::catalog::{Choice, HELD_BYTES_MAX, Naming, Part};

/// The most records and bytes of a stream that are written together, and how long the first waits for more.
const GROUP_RECORDS: usize = 1_000;
const GROUP_BYTES: usize = 1 << 20;
const LINGER: Duration = Duration::from_millis(2);
/// How many groups of per-record responses may be queued for a client that is still sending.
const GROUPS_AHEAD: usize = 16;
/// The most bytes of responses queued for a streaming client. Errors can be far longer than their records.
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// How long a stream may be silent between two records.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// The longest id of an entry in a batch.
const ID_BYTES_MAX: usize = 80;

/// A record in a request. Unknown fields are refused: a typo must not turn a record into a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    /// The id of the entry; only in a batch.
    id: Option<String>,
    partition_id: Option<PartitionId>,
    /// The headers. Parsed, they take many times their JSON, so they are parsed for one record at a time.
    headers: Option<Box<RawValue>>,
    key: Option<Data>,
    value: Option<Data>,
    timestamp: Option<Time>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    name: String,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Data {
    r#type: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i64>,
    schema: Option<String>,
    data: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Batch {
    entries: Few<Record>,
}

pub(super) async fn batch(call: &Call<'_>, topic: &str) -> Result<Answer, Failure> {
    let records = call.read::<Batch>()?.entries.0;
    let ids: Vec<_> = records.iter().filter_map(|record| record.id.clone()).collect();
    let valid: HashSet<_> =
        ids.iter().filter(|id| (1..=ID_BYTES_MAX).contains(&id.len())).collect();
    if records.is_empty() || valid.len() < records.len() {
        return Err(Failure::new(
            42208,
            format!(
                "A batch needs entries, each with an id of its own of 1 to {ID_BYTES_MAX} bytes."
            ),
        ));
    }
    let mut successes = Vec::new();
    let mut failures = Vec::new();
    let outcomes =
        write(call.shared, call.caller, topic, records.into_iter().map(Ok).collect()).await?;
    for (id, outcome) in ids.into_iter().zip(outcomes) {
        let (list, mut entry) = match outcome {
            Ok(entry) => (&mut successes, entry),
            Err(failure) => (&mut failures, failure.to_json()),
        };
        entry["id"] = id.into();
        list.push(entry);
    }
    Ok(Answer::json(207, &json!({"successes": successes, "failures": failures})))
}

/// Handles a streaming produce call: responds after the first records, and continues in a task of its own.
pub(in crate::rest) async fn stream(
    call: &Call<'_>,
    topic: &str,
    upload: Upload,
) -> Result<Answer, Failure> {
    let mut stream = Stream {
        shared: call.shared.clone(),
        caller: call.caller.clone(),
        login: call.login.clone(),
        share: call.ticket.share.clone(),
        topic: topic.to_owned(),
        upload,
        splitter: Splitter::default(),
        unread: Bytes::new(),
        has_begun: false,
        end: Instant::now() + STREAM_MAX,
    };
    // Read before answering: only a read sends `100 Continue` to a client that expects it.
    let first = stream.group(BODY_MAX).await;
    if first.objects.is_empty() {
        return Err(first.end.and_then(Result::err).unwrap_or_else(no_body));
    }
    let (pieces, answer) = mpsc::channel(GROUPS_AHEAD);
    let access = call.shared.access.clone();
    let caller = call.caller.clone();
    task::spawn(async move { access.in_turns(&caller, stream.run(first, pieces)).await });
    Ok(Answer::streamed(answer))
}

struct Stream {
    shared: Rc<Shared>,
    caller: Caller,
    login: Rc<Login>,
    share: Share,
    topic: String,
    upload: Upload,
    splitter: Splitter,
    /// The unprocessed rest of the latest piece of the body.
    unread: Bytes,
    has_begun: bool,
    end: Instant,
}

/// Records of a stream that are written together.
struct Group {
    objects: Vec<Vec<u8>>,
    room: Held,
    /// How the stream has ended after these records, if it has.
    end: Option<Result<(), Failure>>,
}

impl Stream {
    async fn run(mut self, mut group: Group, pieces: mpsc::Sender<Vec<u8>>) {
        // The bytes of answers queued since the client last caught up, and their memory.
        let mut ahead = 0;
        let mut room = self.share.answers();
        loop {
            let count = group.objects.len();
            let written = self.write(&mut group).await;
            let outcomes = written.unwrap_or_else(|failure| vec![Err(failure); count]);
            let last = group.end.clone().and_then(Result::err).map(Err);
            let lines = outcomes.into_iter().chain(last).map(|outcome| match outcome {
                Ok(mut written) => {
                    written["error_code"] = 200.into();
                    format!("{written}\r\n")
                }
                Err(failure) => format!("{}\r\n", failure.to_json()),
            });
            let text: String = lines.collect();
            let has_ended = group.end.is_some();
            drop(group);
            if pieces.capacity() == GROUPS_AHEAD {
                ahead = 0;
                room = self.share.answers();
            }
            ahead += text.len();
            let has_room = ahead <= AHEAD_BYTES_MAX && room.try_grow_to(ahead);
            if !text.is_empty() && pieces.send(text.into_bytes()).await.is_err() {
                return;
            }
            if has_ended || !has_room {
                // All slots of the channel are free when the client has taken all answers.
                let is_taken = pieces.reserve_many(GROUPS_AHEAD).await.is_ok();
                if has_ended || !is_taken {
                    return;
                }
                ahead = 0;
                room = self.share.answers();
            }
            group = self.group(SILENCE_MAX).await;
        }
    }

    /// Writes the records of a group if the login is still valid. Otherwise they fail, and the stream ends.
    async fn write(&self, group: &mut Group) -> Result<Vec<Result<Value, Failure>>, Failure> {
        if let Err(refusal) = self.shared.access.holds(&self.login, self.caller.address).await {
            group.end = Some(Ok(()));
            return Err(refusal.into());
        }
        let mut parsed = self.share.parsed();
        let bytes = group.objects.iter().map(Vec::len).sum();
        if !wait_for(&mut parsed, cost(bytes, 2 * group.objects.len())).await {
            return Err(Failure::busy());
        }
        let records = group.objects.drain(..).map(|object| from_json(&object)).collect();
        let late = |_| {
            Failure::passing("The record has taken too long. It may or may not have been written.")
        };
        timeout(CALL_MAX, write(&self.shared, &self.caller, &self.topic, records))
            .await
            .map_err(late)?
    }

    /// Waits for a record, at most for `time_limit`, and takes those that follow it at once.
    async fn group(&mut self, time_limit: Duration) -> Group {
        let mut group = Group { objects: Vec::new(), room: self.share.bodies(), end: None };
        group.end = self
            .fill(&mut group, time_limit)
            .await
            .map(|has_ended| has_ended.then_some(()))
            .transpose();
        group
    }

    /// Reads records from the body into `group`. Returns whether the body has ended.
    async fn fill(&mut self, group: &mut Group, time_limit: Duration) -> Result<bool, Failure> {
        let mut until = self.end.min(Instant::now() + time_limit);
        let mut bytes = 0;
        while group.objects.len() < GROUP_RECORDS && bytes < GROUP_BYTES {
            if Instant::now() >= self.end {
                return Err(Failure::new(
                    408,
                    "A stream lasts at most an hour. Send the unanswered records in a new one.",
                ));
            }
            let mut rest = &self.unread[..];
            let object = self.splitter.take(&mut rest)?;
            self.unread.advance(self.unread.len() - rest.len());
            bytes += object.as_ref().map_or(0, Vec::len);
            let held = bytes + self.splitter.open_bytes();
            let growing = make_room(&mut group.room, held, 2 * GROUP_BYTES);
            timeout(BODY_MAX, growing).await.map_err(|_| Failure::busy())??;
            if let Some(object) = object {
                until = until.min(Instant::now() + LINGER);
                group.objects.push(object);
                continue;
            }
            if self.splitter.open_bytes() > 0 {
                until = until.min(Instant::now() + BODY_MAX);
            }
            match body_limits::piece(&mut self.upload, until).await.transpose()? {
                Some(Some(piece)) => {
                    if !std::mem::replace(&mut self.has_begun, true) {
                        check_start(&piece)?;
                    }
                    self.unread = piece;
                }
                Some(None) if self.splitter.open_bytes() > 0 => {
                    return Err(Failure::wrong("The last record is incomplete."));
                }
                Some(None) => return Ok(true),
                None if group.objects.is_empty() => return Err(body_limits::too_slow()),
                None => break,
            }
        }
        Ok(false)
    }
}

/// Writes records, and returns the answer for each.
async fn write(
    shared: &Shared,
    caller: &Caller,
    topic: &str,
    records: Vec<Result<Record, Failure>>,
) -> Result<Vec<Result<Value, Failure>>, Failure> {
    if records.iter().all(Result::is_err) {
        return Ok(records.into_iter().filter_map(Result::err).map(Err).collect());
    }
    let mut client = shared.clients.lease(caller).await?;
    let (cluster, producer) = client.parts();
    let target = Target::find(cluster, topic).await?;
    let mut outgoing = Vec::new();
    let (encoded, _effort) = encode_all(shared, caller, topic, records).await?;
    let encoded: Vec<_> = encoded
        .into_iter()
        .map(|encoded| {
            encoded.map(|(record, parts)| {
                outgoing.push(record);
                parts
            })
        })
        .collect();
    let mut outcomes = producer.send(cluster, &target, &outgoing).await.into_iter();
    let answers = encoded.into_iter().map(|parts| {
        let parts = parts?;
        let Written { partition, offset, timestamp } =
            outcomes.next().expect("each record has an outcome")?;
        let mut answer = json!({
            "cluster_id": shared.registry.cluster_id(),
            "topic_name": topic,
            "partition_id": partition,
            "offset": offset,
            "timestamp": time::text(timestamp),
        });
        parts.into_iter().for_each(|(part, described)| answer[part.name()] = described);
        Ok(answer)
    });
    Ok(answers.collect())
}

/// The record to write, and the descriptions of its key and value for the answer.
type Encoded = (Outgoing, Vec<(Part, Value)>);

/// Encodes records in groups, each limited by how many schemas may be held in memory at once.
async fn encode_all(
    shared: &Shared,
    caller: &Caller,
    topic: &str,
    records: Vec<Result<Record, Failure>>,
) -> Result<(Vec<Result<Encoded, Failure>>, Effort), Failure> {
    let mut records = records.into_iter().peekable();
    let mut encoded = Vec::new();
    let mut effort = Effort::begin(shared.registry.share(caller).answers());
    while records.peek().is_some() {
        let schemas = shared.schemas(caller);
        let mut encoders = Encoders { schemas, topic, known: HashMap::new(), held_bytes: 0 };
        let mut prepared = Vec::new();
        while let Some(record) = records.next_if(|_| encoders.held_bytes < HELD_BYTES_MAX) {
            prepared.push(encoders.prepare(record).await);
        }
        let now = shared.timestamp();
        let encoding = move |job: &Job| {
            let run: Vec<Result<Encoded, Failure>> = prepared
                .into_iter()
                .map(|prepared| encode(prepared?, now, &mut effort, job))
                .collect();
            (run, effort)
        };
        let (run, spent) = encoders.schemas.source.work(encoding).await?;
        encoded.extend(run);
        effort = spent;
    }
    Ok((encoded, effort))
}

/// A record with the encoders of its key and its value.
type Prepared = (Record, [Option<Encoder>; 2]);

/// The encoders for one group of records. Each schema is looked up once.
struct Encoders<'a> {
    schemas: Schemas,
    topic: &'a str,
    known: HashMap<(bool, Naming, Choice), Result<Encoder, Failure>>,
    /// The maximum memory that the held schemas may take.
    held_bytes: usize,
}

impl Encoders<'_> {
    async fn prepare(&mut self, record: Result<Record, Failure>) -> Result<Prepared, Failure> {
        let record = record?;
        let key = self.of(Part::Key, record.key.as_ref()).await?;
        let value = self.of(Part::Value, record.value.as_ref()).await?;
        Ok((record, [key, value]))
    }

    async fn of(&mut self, part: Part, data: Option<&Data>) -> Result<Option<Encoder>, Failure> {
        let Some(data) = data else { return Ok(None) };
        let form = data.r#type.as_deref().map(Embedded::named).transpose()?;
        let names_subject = data.subject.is_some() || data.subject_name_strategy.is_some();
        let choice = match (form, data.schema_id, data.schema_version, &data.schema) {
            (Some(Embedded::Schema(format)), None, None, Some(text)) => {
                let described = json!({"schema": text, "schemaType": format.name()});
                Choice::Given { described, registers: true, normalizes: false }
            }
            (Some(Embedded::Schema(_)) | None, Some(id), None, None) => Choice::Id(id),
            (Some(Embedded::Schema(_)) | None, None, version, None) => {
                Choice::Version(version.unwrap_or(-1))
            }
            (Some(form), None, None, None) if !names_subject => {
                return Ok(Some(Encoder::Plain(form)));
            }
            _ => {
                return Err(Failure::wrong(
                    "Give one of schema_id, schema_version and schema. A schema needs the type AVRO, PROTOBUF or \
                     JSONSCHEMA, and the other types have neither a schema nor a subject.",
                ));
            }
        };
        let naming = match (&data.subject, data.subject_name_strategy.as_deref()) {
            (Some(subject), None) => Naming::Subject(subject.clone()),
            (None, None | Some("TOPIC_NAME")) => Naming::Topic,
            (None, Some("RECORD_NAME")) => Naming::Record,
            (None, Some("TOPIC_RECORD_NAME")) => Naming::TopicRecord,
            _ => {
                return Err(Failure::wrong(
                    "Give a subject, or as subject_name_strategy TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME.",
                ));
            }
        };
        let key = (part == Part::Key, naming, choice);
        if let Some(known) = self.known.get(&key) {
            return known.clone().map(Some);
        }
        let writer = self.schemas.writer((self.topic, part), &key.1, &key.2, None).await;
        self.held_bytes += writer.as_ref().map_or(0, |writer| writer.bytes_max());
        let encoder = writer.map(|writer| Encoder::Schema(Arc::new(writer))).map_err(Failure::from);
        self.known.entry(key).or_insert(encoder).clone().map(Some)
    }
}

fn encode(
    (record, encoders): Prepared,
    now: Millis,
    effort: &mut Effort,
    job: &Job,
) -> Result<Encoded, Failure> {
    effort.check(job)?;
    let headers = record
        .headers
        .map(|json| from_json::<Few<Header>>(json.get().as_bytes()))
        .transpose()?
        .map(|all| all.0)
        .unwrap_or_default();
    effort.count_headers(headers.len())?;
    let headers = headers
        .into_iter()
        .map(|Header { name, value }| {
            let value = value.map(|value| BASE64.decode(value)).transpose();
            Ok((
                name,
                value.map_err(|_| Failure::wrong("The value of a header is not in base64."))?,
            ))
        })
        .collect::<Result<_, Failure>>()?;
    let mut bytes = [None, None];
    let mut described = Vec::new();
    for (at, (part, data)) in
        [(Part::Key, record.key), (Part::Value, record.value)].into_iter().enumerate()
    {
        let (Some(encoder), Some(data)) = (&encoders[at], data) else { continue };
        bytes[at] = encoder.encode(part, data.data.as_deref(), effort)?;
        let mut about = json!({"type": encoder.form().names().0, "size": bytes[at].as_ref().map_or(0, Vec::len)});
        if let Some(writer) = encoder.writer() {
            about["subject"] = writer.subject.as_str().into();
            (about["schema_id"], about["schema_version"]) =
                (writer.id.into(), writer.version.into());
        }
        described.push((part, about));
    }
    let ([key, value], timestamp) = (bytes, record.timestamp.map_or(now, |time| time.0));
    Ok((Outgoing { partition: record.partition_id, timestamp, key, value, headers }, described))
}

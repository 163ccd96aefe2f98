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
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::splitter::Splitter;
use crate::access::logins::Login;
use crate::access::ticket::{cost, wait_for};
use crate::local_registry::Schemas;
use crate::rest::body_limits::{self, BODY_MAX, BoundedList};
use crate::rest::call::{Answer, Call, STREAM_MAX, from_json, no_body};
use crate::rest::failure::Failure;
use crate::rest::payload::{BASE64, Embedded, Encoder, EncodingMemory, run_encoding};
use crate::rest::producer::{Outgoing, Written};
use crate::rest::time::{self, Time};
use crate::rest::{CALL_MAX, Shared};
use vltava_network::http::{Job, Reservation, Share, Upload, check_start, make_room};
use vltava_protocol::types::{Millis, Offset, PartitionId};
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
    entries: BoundedList<Record>,
}

/// The answer for a record that is written.
#[derive(Clone, Serialize)]
struct Receipt<'a> {
    cluster_id: &'a str,
    topic_name: &'a str,
    partition_id: PartitionId,
    offset: Offset,
    timestamp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Described>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Described>,
    /// The id of the entry; only in a batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// 200; only in a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<u16>,
}

/// What an answer says about a key or a value.
#[derive(Clone, Serialize)]
struct Described {
    r#type: &'static str,
    size: usize,
    #[serde(flatten)]
    schema: Option<UsedSchema>,
}

#[derive(Clone, Serialize)]
struct UsedSchema {
    subject: String,
    schema_id: i32,
    schema_version: Option<i64>,
}

/// Writes a batch of records, and answers with the successes and the failures by their entries'
/// ids.
pub(super) async fn batch(call: &Call<'_>, topic: &str) -> Result<Answer, Failure> {
    let records = call.read::<Batch>()?.entries.0;
    // The set is smaller than the batch if an id is missing, invalid or repeated.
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
        match outcome {
            Ok(receipt) => successes.push(Receipt { id: Some(id), ..receipt }),
            Err(failure) => {
                let mut entry = failure.to_json();
                entry["id"] = id.into();
                failures.push(entry);
            }
        }
    }
    Ok(Answer::json(207, &json!({"successes": successes, "failures": failures})))
}

/// Handles a streaming produce call: responds once the first records have arrived, and writes them
/// and all later ones in a task of its own. A *group* is the records that are written together.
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
    let mut first = stream.next_group(BODY_MAX).await;
    if first.objects.is_empty() {
        return Err(first.end.and_then(Result::err).unwrap_or_else(no_body));
    }
    // The status can tell the fate of a single record, and many callers look at nothing else.
    if first.objects.len() == 1 && matches!(first.end, Some(Ok(()))) {
        let written = stream.write(&mut first).await?.pop().ok_or_else(no_body)??;
        return Ok(Answer::json(200, &success(written)));
    }

    let (pieces, answer) = mpsc::channel(GROUPS_AHEAD);
    let access = call.shared.access.clone();
    let caller = call.caller.clone();
    task::spawn(async move { access.in_turns(&caller, stream.run(first, pieces)).await });
    Ok(Answer::streamed(answer))
}

/// The answer for a record of a stream that is written.
fn success(receipt: Receipt<'_>) -> Receipt<'_> {
    Receipt { error_code: Some(200), ..receipt }
}

/// A request body that is a sequence of records in JSON.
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
    /// Whether the first piece of the body has arrived.
    has_begun: bool,
    /// When the stream has lasted for `STREAM_MAX`.
    end: Instant,
}

/// Records of a stream that are written together.
struct Group {
    /// The JSON of each record.
    objects: Vec<Vec<u8>>,
    /// The memory reserved for `objects`.
    room: Reservation,
    /// How the stream has ended after these records, if it has.
    end: Option<Result<(), Failure>>,
}

impl Stream {
    /// Writes `group`, the records that have arrived together, and then each following group. Sends
    /// a line for each record to `pieces`, the channel of the response body, until the request body
    /// ends or the client leaves. If too many bytes of answers are queued, it reads no more until
    /// the client has taken them.
    async fn run(mut self, mut group: Group, pieces: mpsc::Sender<Vec<u8>>) {
        // `ahead` counts the bytes of answers queued since the client last caught up. `room`
        // reserves their memory in the user's share, and replacing it releases that memory.
        let mut ahead = 0;
        let mut room = self.share.answers();
        loop {
            // Write the group, and make a line for each record, and one for an error that ends the
            // stream.
            let count = group.objects.len();
            let written = self.write(&mut group).await;
            let outcomes = written.unwrap_or_else(|failure| vec![Err(failure); count]);
            let final_error = group.end.clone().and_then(Result::err).map(Err);
            let mut text = Vec::new();
            for outcome in outcomes.into_iter().chain(final_error) {
                match outcome {
                    Ok(receipt) => serde_json::to_writer(&mut text, &success(receipt)),
                    Err(failure) => serde_json::to_writer(&mut text, &failure.to_json()),
                }
                .expect("the keys of an answer are strings");
                text.extend(b"\r\n");
            }
            let has_ended = group.end.is_some();
            drop(group);

            // An empty channel means that the client has taken all answers.
            if pieces.capacity() == GROUPS_AHEAD {
                ahead = 0;
                room = self.share.answers();
            }
            ahead += text.len();
            let has_room = ahead <= AHEAD_BYTES_MAX && room.try_grow_to(ahead);
            if !text.is_empty() && pieces.send(text).await.is_err() {
                return;
            }
            if has_ended || !has_room {
                // Wait until the client has taken all answers: only then are all slots of the
                // channel free.
                let is_taken = pieces.reserve_many(GROUPS_AHEAD).await.is_ok();
                if has_ended || !is_taken {
                    return;
                }
                ahead = 0;
                room = self.share.answers();
            }

            group = self.next_group(SILENCE_MAX).await;
        }
    }

    /// Writes the records of a group if the login is still valid. Otherwise they fail, and the stream ends.
    async fn write(&self, group: &mut Group) -> Result<Vec<Result<Receipt<'_>, Failure>>, Failure> {
        if let Err(refusal) = self.shared.access.check_login(&self.login, self.caller.address).await
        {
            group.end = Some(Ok(()));
            return Err(refusal.into());
        }

        let mut parsed = self.share.parsed();
        let bytes = group.objects.iter().map(Vec::len).sum();
        if !wait_for(&mut parsed, cost(bytes, 2 * group.objects.len())).await {
            return Err(Failure::busy());
        }

        let records = group.objects.drain(..).map(|object| from_json(&object)).collect();
        match timeout(CALL_MAX, write(&self.shared, &self.caller, &self.topic, records)).await {
            Ok(outcomes) => outcomes,
            Err(_) => Err(Failure::transient(
                "The record has taken too long. It may or may not have been written.",
            )),
        }
    }

    /// Waits for a record, at most for `time_limit`, and takes those that follow it at once.
    async fn next_group(&mut self, time_limit: Duration) -> Group {
        let mut group = Group { objects: Vec::new(), room: self.share.bodies(), end: None };
        group.end = match self.fill(&mut group, time_limit).await {
            Ok(false) => None,
            Ok(true) => Some(Ok(())),
            Err(failure) => Some(Err(failure)),
        };
        group
    }

    /// Reads records from the body into `group`, until the group is full or `LINGER` has passed
    /// since its first record. Waits at most `time_limit` for that record. Returns whether the body
    /// has ended.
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

            // Take the next record from the bytes that have arrived, and reserve its memory.
            // `open_bytes` is the size of a record that has begun but is not complete.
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

            // Those bytes are used up. A record that has begun must be complete within `BODY_MAX`.
            if self.splitter.open_bytes() > 0 {
                until = until.min(Instant::now() + BODY_MAX);
            }
            match body_limits::piece(&mut self.upload, until).await.transpose()? {
                // The outer `None` is a timeout, and the inner one the end of the body.
                Some(Some(piece)) => {
                    if !self.has_begun {
                        self.has_begun = true;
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

/// Encodes and writes records, and returns the answer for each, in order. An entry of `records`
/// that could not be parsed keeps its failure.
async fn write<'a>(
    shared: &'a Shared,
    caller: &Caller,
    topic: &'a str,
    records: Vec<Result<Record, Failure>>,
) -> Result<Vec<Result<Receipt<'a>, Failure>>, Failure> {
    // If no record could be parsed, the cluster is not needed.
    if records.iter().all(Result::is_err) {
        return Ok(records.into_iter().filter_map(Result::err).map(Err).collect());
    }

    let mut client = shared.clients.lease(caller).await?;
    let target = client.target(topic).await?;
    // `_memory` keeps the memory of the encoded records reserved until they are written.
    let (encoded, _memory) = encode_all(shared, caller, topic, records).await?;

    // Send the records that could be encoded. `descriptions` keeps an entry for every record: its
    // failure, or what the answer says about its key and its value.
    let mut outgoing = Vec::new();
    let mut descriptions = Vec::with_capacity(encoded.len());
    for result in encoded {
        match result {
            Ok((record, parts)) => {
                outgoing.push(record);
                descriptions.push(Ok(parts));
            }
            Err(failure) => descriptions.push(Err(failure)),
        }
    }
    let mut outcomes = client.send(&target, &outgoing).await.into_iter();

    let answers = descriptions.into_iter().map(|parts| {
        let [key, value] = parts?;
        let Written { partition, offset, timestamp } =
            outcomes.next().expect("each record has an outcome")?;
        Ok(Receipt {
            cluster_id: shared.registry.cluster_id(),
            topic_name: topic,
            partition_id: partition,
            offset,
            timestamp: time::text(timestamp),
            key,
            value,
            id: None,
            error_code: None,
        })
    });
    Ok(answers.collect())
}

/// The record to write, and the descriptions of its key and value for the answer.
type Encoded = (Outgoing, [Option<Described>; 2]);

/// Encodes records in several runs. Each run first fetches the schemas of its records, and ends
/// when these take `HELD_BYTES_MAX`, so that not all schemas are in memory at once. The returned
/// `EncodingMemory` keeps the memory of the encoded records reserved.
async fn encode_all(
    shared: &Shared,
    caller: &Caller,
    topic: &str,
    records: Vec<Result<Record, Failure>>,
) -> Result<(Vec<Result<Encoded, Failure>>, EncodingMemory), Failure> {
    let mut records = records.into_iter().peekable();
    let mut encoded = Vec::new();
    let mut memory = EncodingMemory::begin(shared.registry.share(caller).answers());
    while records.peek().is_some() {
        let schemas = shared.schemas(caller);
        let mut encoders = Encoders { schemas, topic, cache: HashMap::new(), held_bytes: 0 };
        let mut prepared = Vec::new();
        while encoders.held_bytes < HELD_BYTES_MAX
            && let Some(record) = records.next()
        {
            prepared.push(encoders.prepare(record).await);
        }

        // A worker thread takes the memory's reservation along, and gives it back.
        let now = shared.timestamp();
        let encoding = move |job: &Job| {
            let run: Vec<Result<Encoded, Failure>> = prepared
                .into_iter()
                .map(|prepared| encode(prepared?, now, &mut memory, job))
                .collect();
            (run, memory)
        };
        let has_schema = !encoders.cache.is_empty();
        let (run, spent) = run_encoding(&encoders.schemas, has_schema, encoding).await?;
        encoded.extend(run);
        memory = spent;
    }
    Ok((encoded, memory))
}

/// A record with the encoders of its key and its value.
type Prepared = (Record, [Option<Encoder>; 2]);

/// The encoders for one group of records. Each schema is looked up once.
struct Encoders<'a> {
    schemas: Schemas,
    topic: &'a str,
    /// The encoders by whether they are for keys, their subject and their schema.
    cache: HashMap<(bool, Naming, Choice), Result<Encoder, Failure>>,
    /// The maximum memory that the held schemas may take.
    held_bytes: usize,
}

impl Encoders<'_> {
    async fn prepare(&mut self, record: Result<Record, Failure>) -> Result<Prepared, Failure> {
        let record = record?;
        let key = self.encoder_for(Part::Key, record.key.as_ref()).await?;
        let value = self.encoder_for(Part::Value, record.value.as_ref()).await?;
        Ok((record, [key, value]))
    }

    /// Returns the encoder that the fields of `data` ask for, or `None` if the record lacks this
    /// key or value. `data` may have a schema's text, which is then registered, or its id, or its
    /// version, or a type without a schema, such as BINARY. With none of these, the subject's
    /// latest schema is used.
    async fn encoder_for(
        &mut self,
        part: Part,
        data: Option<&Data>,
    ) -> Result<Option<Encoder>, Failure> {
        let Some(data) = data else { return Ok(None) };
        let form = data.r#type.as_deref().map(Embedded::from_name).transpose()?;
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

        // Failures are cached too, so that the registry is asked once for all records of a run.
        let key = (part == Part::Key, naming, choice);
        if let Some(cached) = self.cache.get(&key) {
            return cached.clone().map(Some);
        }
        let (_, naming, choice) = &key;
        // The future is large, and each record would copy it.
        let writer = Box::pin(self.schemas.writer((self.topic, part), naming, choice, None)).await;
        self.held_bytes += writer.as_ref().map_or(0, |writer| writer.bytes_max());
        let encoder = writer.map(|writer| Encoder::Schema(Arc::new(writer))).map_err(Failure::from);
        self.cache.entry(key).or_insert(encoder).clone().map(Some)
    }
}

/// Encodes one record, and describes its key and its value for the answer. `now` is the timestamp
/// of a record that has none.
fn encode(
    (record, encoders): Prepared,
    now: Millis,
    memory: &mut EncodingMemory,
    job: &Job,
) -> Result<Encoded, Failure> {
    // Fail if the records so far are too large together, or the time of `job` is up.
    memory.check(job)?;
    let headers = record
        .headers
        .map(|json| from_json::<BoundedList<Header>>(json.get().as_bytes()))
        .transpose()?
        .map(|list| list.0)
        .unwrap_or_default();
    memory.count_headers(headers.len())?;
    let headers = headers
        .into_iter()
        .map(|Header { name, value }| {
            let value = value
                .map(|value| BASE64.decode(value))
                .transpose()
                .map_err(|_| Failure::wrong("The value of a header is not in base64."))?;
            Ok((name, value))
        })
        .collect::<Result<_, Failure>>()?;

    // `bytes` and `encoders` have the key's entry first, and the value's second.
    let mut bytes = [None, None];
    let mut described = [None, None];
    for (index, (part, data)) in
        [(Part::Key, record.key), (Part::Value, record.value)].into_iter().enumerate()
    {
        let (Some(encoder), Some(data)) = (&encoders[index], data) else { continue };
        bytes[index] = encoder.encode(part, data.data.as_deref(), memory)?;
        let size = bytes[index].as_ref().map_or(0, Vec::len);
        let schema = encoder.writer().map(|writer| UsedSchema {
            subject: writer.subject.clone(),
            schema_id: writer.id,
            schema_version: writer.version,
        });
        described[index] = Some(Described { r#type: encoder.form().name(), size, schema });
    }

    let [key, value] = bytes;
    let timestamp = record.timestamp.map_or(now, |time| time.0);
    Ok((Outgoing { partition: record.partition_id, timestamp, key, value, headers }, described))
}

//! The parts of Iceberg tables that handlers use. A broker can copy a topic into an Apache Iceberg
//! table, with a writer from the crate `tables`. Here are the writers' reads and commits, and their
//! reports.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;

use super::context::{Call, Context};
use super::table_orders;
use super::{forward, permissions};
use vltava_client::ClientError;
use vltava_client::admin::settings::alter_request;
use vltava_metadata::Image;
use vltava_metadata::tables::{self, Mode};
use vltava_objects::lake::Lake;
use vltava_objects::object_store::Found;
use vltava_protocol::advice::Command;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::encode;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::tables::{CLIENT_ID, Count, Entry, SUCCEEDS, Status, Writing, swapped};
use vltava_protocol::types::{Millis, TopicId, list_items};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_replicas::partition::replica::Replica;

/// How long a commit may take to be stored, and then to be in this broker's metadata.
const COMMIT_MS: u16 = 10_000;
/// How long a command waits for the store.
const STORE_MAX: Duration = Duration::from_secs(3);
/// How long a loss or a rejected record is reported.
const REPORTED_MS: Millis = 24 * 3_600_000;
/// The lag beyond its interval at which a table is reported.
const LAG_MAX_MS: Millis = 15 * 60_000;

/// A broker's part of the tables.
#[derive(Default)]
pub struct Tables {
    /// The store of `iceberg.location`, if that is set.
    pub lake: OnceLock<Lake>,
    /// The reports of the writers on this broker, by topic.
    pub writers: Mutex<BTreeMap<TopicId, Writing>>,
    /// The operators' orders.
    pub orders: table_orders::Orders,
}

impl Call {
    /// Whether the caller is a broker that writes a table. It reads by the right of a follower, and its records are
    /// masked as their topic's settings say, even if the broker is a super user.
    pub(super) fn is_table_writer(&self) -> bool {
        self.client_id.as_deref() == Some(CLIENT_ID)
    }
}

/// Whether a partition's records must stay out of tables. A log stays encrypted when its setting only disappears.
pub(super) async fn is_encrypted(replica: &Arc<Replica>) -> Result<bool, ErrorCode> {
    let has_keys = replica.view().await?.has_data_keys();
    let log = replica.settings().log.clone();
    Ok(log.encryption_key.is_some() || (has_keys && !log.encryption_off))
}

/// Passes the change of a table's entry to the controller: a broker's commit, or an operator's
/// command. The entry, in the cluster's metadata, names the table's current metadata file.
///
/// A request may instead carry an operator's order for the table's writer, such as to erase values.
/// That is answered here, and not forwarded.
pub(super) async fn alter(
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> Result<IncrementalAlterConfigsResponse, ApiError> {
    if let Some(order) = request.unknown_tags.get(tag::TABLES)
        && let Some(resource) = request.resources.first()
    {
        let outcome = table_orders::answer(call, &resource.resource_name, order).await?;
        let mut response = IncrementalAlterConfigsResponse::default();
        response.unknown_tags.push(tag::TABLES, encode(&outcome).as_bytes());
        return Ok(response);
    }

    // A broker has the first of these permissions, and an operator the second.
    if !call.may_cluster(&permissions::COMMIT_TABLE).await {
        call.check_cluster(&permissions::ALTER_TABLE).await?;
    }

    // Brokers send their commits straight to a controller. So on a broker's listener, an operator
    // has typed the name of the metadata file, and it may be wrong. `swapped` returns the entries
    // before and after the change. A table in an external catalog is not checked.
    if let Some([_, Some(entry)]) = request.resources.first().and_then(swapped)
        && !entry.is_external
        && !call.session.is_on_controller_listener()
        && has_metadata_file(&call.context, &entry).await != Some(true)
    {
        let why = "The broker does not find this metadata file in its iceberg.location.";
        return Err(ApiError::new(ErrorCode::InvalidRequest, why));
    }
    Ok(forward::ask(call, request, None).await?)
}

/// Whether the store has the metadata file of `entry`. Returns `None` if this broker has no store,
/// or the entry names no file in it.
async fn has_metadata_file(context: &Context, entry: &Entry) -> Option<bool> {
    let lake = context.tables.lake.get()?;
    let key = lake.key(entry.metadata.as_ref()?)?;
    let found = timeout(STORE_MAX, lake.store.find(&key, Some(0..1), 1)).await;
    Some(matches!(found, Ok(Ok(Found::Object(_)))))
}

/// Replaces a table's entry if it is still `before`, and waits until this broker's metadata shows that.
pub async fn swap(
    context: &Context,
    name: &str,
    before: Option<&Entry>,
    after: &Entry,
) -> Result<(), ClientError> {
    let request = alter_request(vec![vltava_protocol::tables::swap(name, before, Some(after))]);
    let answer =
        context.controller.send_with(request, context.own_request(1, COMMIT_MS.into())).await;
    for result in answer.map_err(|code| ClientError::Api(code.into()))?.responses {
        ClientError::check(result.error_code, result.error_message)?;
    }

    let mut shown = context.shown.subscribe();
    let changed = shown.wait_for(|_| tables::entry(&context.image(), name).as_ref() != before);
    timeout(Duration::from_millis(COMMIT_MS.into()), changed)
        .await
        .map(drop)
        .map_err(|_| ClientError::Timeout("this broker's metadata does not show it".to_owned()))
}

/// The status of each table, with the report of its writer if that runs on this broker.
pub(super) fn statuses(context: &Context) -> Vec<Status> {
    let image = context.image();
    let mut writers = context.tables.writers.lock().clone();

    let mut superseded = superseded_problems(&image, &writers);
    let mut statuses = Vec::new();
    for (name, entry) in tables::entries(&image) {
        let writer = writers.remove(&entry.topic_id);
        let mut status = topic_status(context, &image, entry.topic_id, &entry.topic, writer);
        status.problems.extend(missing_tail_problem(context, &entry));
        status.problems.extend(superseded.remove(name).unwrap_or_default());
        statuses.push(Status { name: name.to_owned(), entry: Some(entry), ..status });
    }

    // The remaining writers belong to topics whose table has no entry yet.
    for (id, writer) in writers {
        if let Some(topic) = image.topics.name(id) {
            statuses.push(topic_status(context, &image, id, topic, Some(writer)));
        }
    }
    statuses
}

/// The part of a table's status that follows from its topic and its writer.
fn topic_status(
    context: &Context,
    image: &Image,
    id: TopicId,
    topic: &str,
    writer: Option<Writing>,
) -> Status {
    let existing = image.topics.by_id(id);
    let (mode, broker) = match existing {
        None => ("deleted", None),
        Some(existing) => {
            // The leader of partition 0 writes the table.
            let leader = existing.partition(0).and_then(|partition| partition.leader());
            match tables::mode(image, topic) {
                Some(Mode::Bytes) => ("bytes", leader),
                Some(Mode::Schema) => ("schema", leader),
                Some(Mode::Last) => ("last", leader),
                None => ("off", None),
            }
        }
    };
    let problems =
        writer.iter().flat_map(|writer| writer_problems(context, image, topic, writer)).collect();
    Status {
        topic: topic.to_owned(),
        mode: mode.to_owned(),
        broker,
        problems,
        writer,
        ..Status::default()
    }
}

/// The problems of this broker's writers, and of the tables that lack the end of a deleted topic.
/// Of the brokers that have noted such a lack, the one with the lowest id reports it.
pub(super) fn problems(context: &Context) -> Vec<Problem> {
    let image = context.image();
    let writers = context.tables.writers.lock();
    let named = writers.iter().filter_map(|(id, writer)| Some((image.topics.name(*id)?, writer)));
    let entries = tables::entries(&image).map(|(_, entry)| entry);
    let lacking = entries.filter(|entry| entry.lacking.keys().next() == Some(&context.node_id));
    let written = named.flat_map(|(topic, writer)| writer_problems(context, &image, topic, writer));
    written
        .chain(lacking.filter_map(|entry| missing_tail_problem(context, &entry)))
        .chain(superseded_problems(&image, &writers).into_values().flatten())
        .collect()
}

/// The problems, by the names of the new tables, that one of the `writers` puts the rows of a topic
/// into a new table, while queries may still read the table of a deleted topic of that name.
fn superseded_problems(
    image: &Image,
    writers: &BTreeMap<TopicId, Writing>,
) -> BTreeMap<String, Vec<Problem>> {
    let mut problems = BTreeMap::<String, Vec<Problem>>::new();
    for (old, entry) in tables::entries(image) {
        let Some(id) = image.topics.id(&entry.topic) else { continue };
        // A writer knows the table's properties once it knows its lag.
        let Some(writer) = writers.get(&id).filter(|writer| writer.lag.is_some()) else { continue };
        let kept = Vec::from_iter(list_items(writer.succeeds.as_deref().unwrap_or_default()));
        if id == entry.topic_id || kept.contains(&old) {
            continue;
        }
        let Some((new, _)) = tables::table_of_topic(image, id) else { continue };
        let property = format!("{SUCCEEDS}={}", [&kept[..], &[old]].concat().join(","));
        let keep = Command::new("vltava tables")
            .option("--alter", new)
            .option("--set", &property)
            .flag("--execute");
        let text = format!(
            "has a new name: {old} belongs to a deleted topic, and the new rows go to {new}. Point \
             your queries there. Then drop {old}, or keep it with `{keep}`"
        );
        let found = problem(Code::TableDiffers, &entry.topic, &text);
        problems.entry(new.to_owned()).or_default().push(found);
    }
    problems
}

/// The problem that a table lacks the last records of its deleted topic, if that was noted
/// recently.
fn missing_tail_problem(
    context: &Context,
    Entry { topic, lacking, .. }: &Entry,
) -> Option<Problem> {
    let is_recent =
        lacking.values().any(|count| count.last > Some(context.clock.now() - REPORTED_MS));
    if !is_recent {
        return None;
    }
    let total = lacking.values().map(|count| count.total).fold(0, i64::saturating_add);
    Some(problem(
        Code::TableDiffers,
        topic,
        &format!("lacks the last {total} offsets of its deleted topic"),
    ))
}

/// Makes a problem of the table of `topic`. `text` is its state, optionally followed by `: ` and
/// details.
fn problem(code: Code, topic: &str, text: &str) -> Problem {
    let text = text.replace(char::is_control, " ");
    // The summary must not name the topic, and the details may have paths with its name.
    let state = text.split(": ").next().unwrap_or_default();
    code.problem(format!("the table of {topic} (docs/lake/tables.md) {text}"))
        .with_topic(topic, format!("a table {state}"))
}

/// Turns the report of the `writer` of the table of `topic` into problems for the operator: the
/// table is behind, differs from the topic, shows fields that should be masked, or has records that
/// fit no columns.
fn writer_problems(
    context: &Context,
    image: &Image,
    topic: &str,
    writer: &Writing,
) -> Vec<Problem> {
    let now = context.clock.now();
    let mut problems = Vec::new();
    let mut add = |code: Code, text: String| problems.push(problem(code, topic, &text));
    // A count is reported only for some time after it last grew.
    let recent = |count: Count| {
        count.last.is_some_and(|last| last > now - REPORTED_MS).then_some(count.total)
    };

    // `current_at` is the last time at which the table had caught up with its topic.
    let lag_ms = now - writer.current_at;
    if let Some(why) = &writer.failure {
        add(Code::TableBehind, format!("is not kept up: {why}"));
    } else if lag_ms > LAG_MAX_MS + Millis::from(context.config.load().iceberg_commit_interval_ms())
    {
        add(Code::TableBehind, format!("has not caught up for {} minutes", lag_ms / 60_000));
    }

    if let Some(total) = recent(writer.missed) {
        add(
            Code::TableDiffers,
            format!("lacks {total} offsets that were deleted before it got them"),
        );
    }
    if let Some(total) = recent(writer.diverged) {
        add(
            Code::TableDiffers,
            format!("has {total} offsets that the topic has lost, and may use again"),
        );
    }
    if let Some(why) = &writer.stale {
        add(Code::TableDiffers, format!("may differ from its source: {why}"));
    }
    if let Some(url) = writer.damaged.first() {
        add(Code::TableDiffers, format!("has a data file that is damaged or missing: {url}"));
    }

    // `writer.masked` has the tags that are masked in all rows. A tag that the topic masks now, and
    // that is not among them, is readable in earlier rows.
    let is_unmasked = |tag: &&str| writer.masked.as_ref().is_some_and(|tags| !tags.contains(*tag));
    if let Some(tag) = tables::masked_tags(image, topic).find(is_unmasked) {
        add(Code::TableUnmasked, format!("has earlier rows in which the tag {tag} is not masked"));
    }

    if let Some(total) = recent(writer.rejected) {
        add(
            Code::TableRejects,
            format!("has {total} records that fit no columns: _kafka.error says why"),
        );
    }
    problems
}

/// Returns a warning if tables may have records of any topic that had the name `topic`. The files
/// of a dropped table count too.
pub(super) async fn warn_of_remaining_records(context: &Context, topic: &str) -> Option<String> {
    let image = context.image();
    let entries = tables::entries(&image).filter(|(_, entry)| entry.topic == topic);
    let mut places =
        Vec::from_iter(entries.map(|(name, entry)| format!("{name} in {}", entry.folder)));
    places.extend(tables::unreadable_of(&image, topic).map(str::to_owned));
    if places.is_empty() {
        let folder = format!("{}/{topic}/", context.config.load().iceberg_namespace());
        let Ok(Ok(listed)) = timeout(STORE_MAX, context.tables.lake.get()?.list(&folder)).await
        else {
            return Some(format!("iceberg.location cannot be searched for a table of {topic}"));
        };
        places = listed;
    }

    if places.is_empty() {
        return None;
    }
    Some(format!("a table may have records of {topic}, and is not erased: {}", places.join(", ")))
}

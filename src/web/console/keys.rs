//! The heaviest keys of a topic, as `vltava keys` counts them.
//!
//! A count may take longer than a call, and is too large to travel with one. So the node keeps it
//! while the page asks for further steps. Each step reads with the rights of its call.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::fault::Fault;
use super::records::{piece, to_decode};
use super::routes::Call;
use super::schemas::decode;
use vltava_client::Cluster;
use vltava_operations::keys::{Count, HeavyKey, Question};
use vltava_protocol::principal::Principal;
use vltava_protocol::types::Uuid;
use vltava_schemas::framing::Frame;

/// A call begins no further fetch after this time, so that the page can show progress.
const CALL_TIME: Duration = Duration::from_millis(700);
/// How long a count is kept after its last call.
const KEPT: Duration = Duration::from_secs(30);
/// How many bytes of a key the page gets.
const SHOWN_BYTES: usize = 300;

/// Names a count that has begun.
#[derive(Deserialize)]
pub(super) struct Begun {
    id: String,
}

struct Entry {
    id: String,
    user: Principal,
    called_at: Instant,
    count: Rc<Mutex<Count>>,
}

/// The unfinished counts of all users, the oldest first.
#[derive(Default)]
pub(super) struct Counts(RefCell<Vec<Entry>>);

impl Counts {
    /// Keeps a count, and returns its id. There is room for `room` counts. A user has at most half
    /// of them, and a further one takes the place of that user's oldest.
    fn keep(&self, user: &Principal, count: Count, room: usize) -> Option<String> {
        self.forget_old();
        let mut entries = self.0.borrow_mut();
        let own_count = entries.iter().filter(|entry| entry.user == *user).count();
        if entries.len() >= room || own_count >= room.div_ceil(2) {
            let oldest_own = entries.iter().position(|entry| entry.user == *user)?;
            entries.remove(oldest_own);
        }

        let id = Uuid::random().to_string();
        let count = Rc::new(Mutex::new(count));
        entries.push(Entry {
            id: id.clone(),
            user: user.clone(),
            called_at: Instant::now(),
            count,
        });
        Some(id)
    }

    fn find(&self, user: &Principal, id: &str) -> Option<Rc<Mutex<Count>>> {
        let mut entries = self.0.borrow_mut();
        let entry = entries.iter_mut().find(|entry| entry.id == id && entry.user == *user)?;
        entry.called_at = Instant::now();
        Some(entry.count.clone())
    }

    fn forget(&self, user: &Principal, id: &str) {
        self.0.borrow_mut().retain(|entry| entry.id != id || entry.user != *user);
    }

    /// Frees the counts whose pages are gone.
    pub(super) fn forget_old(&self) {
        let is_in_call = |entry: &Entry| Rc::strong_count(&entry.count) > 1;
        self.0.borrow_mut().retain(|entry| is_in_call(entry) || entry.called_at.elapsed() < KEPT);
    }
}

/// Begins a count. Unless the first call finishes it, the answer has the `id` for further steps.
pub(super) async fn begin(
    call: &Call<'_>,
    cluster: &mut Cluster,
    question: &Question,
) -> Result<Value, Fault> {
    let mut count = Count::begin(cluster, question).await?;
    let mut answer = advance(call, cluster, &mut count).await?;
    if count.is_done() {
        return Ok(answer);
    }

    // One count for each 512 MiB of the node's memory.
    let room = call.node.registry.budget().scaled(1);
    match call.node.key_counts.keep(call.user, count, room) {
        Some(id) => answer["id"] = id.into(),
        None => {
            let why = "Other users are counting keys, and this node has no memory for more. \
                       Try again later, or use `vltava keys`.";
            answer["failure"] = why.into();
        }
    }
    Ok(answer)
}

/// Goes on with a count. The answer has its `id` for as long as it is unfinished.
pub(super) async fn step(
    call: &Call<'_>,
    cluster: &mut Cluster,
    Begun { id }: Begun,
) -> Result<Value, Fault> {
    let counts = &call.node.key_counts;
    let count = counts.find(call.user, &id).ok_or_else(|| {
        Fault::unknown("The count has ended: it has paused too long, or you have begun another.")
    })?;
    let mut count = count.lock().await;

    let mut answer = advance(call, cluster, &mut count).await;
    match &mut answer {
        Ok(answer) if !count.is_done() => answer["id"] = id.into(),
        _ => counts.forget(call.user, &id),
    }
    answer
}

/// Frees a count that its page no longer wants.
pub(super) fn stop(call: &Call<'_>, Begun { id }: &Begun) -> Value {
    call.node.key_counts.forget(call.user, id);
    json!({})
}

/// Reads for a while, and returns the report on all that the count has read.
async fn advance(
    call: &Call<'_>,
    cluster: &mut Cluster,
    count: &mut Count,
) -> Result<Value, Fault> {
    let deadline = Instant::now() + CALL_TIME;
    // A count that has read everything is finished in the same call.
    let has_read_all = |count: &Count| count.offsets().read == count.offsets().planned;
    while !count.is_done() && (Instant::now() < deadline || has_read_all(count)) {
        Box::pin(count.step(cluster)).await?;
    }

    let report = count.report();
    // The keys of the coordinators' topics begin like the id of a schema.
    let schemas = call.schemas.filter(|_| !count.topic().starts_with("__"));
    let as_record = |heavy| json!({"key": key_piece(heavy, schemas.is_some())});
    let mut records = Vec::from_iter(report.heavy_keys().map(as_record));
    if let Some(schemas) = schemas {
        records = decode(schemas, count.topic(), records, SHOWN_BYTES).await?;
    }
    Ok(report.json(records))
}

/// A key as the pages get it in a record.
fn key_piece(heavy: &HeavyKey, has_registry: bool) -> Value {
    let mut shown = piece(&heavy.key, SHOWN_BYTES);
    shown["size"] = heavy.key_size.into();
    let header = heavy.schema_header.as_deref();
    if has_registry && !heavy.is_cut() && Frame::read(header, &heavy.key).is_ok() {
        shown["framed"] = to_decode(header, &heavy.key);
    }
    shown
}

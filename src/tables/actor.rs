//! Follows the metadata, and runs a writer for each topic with a table whose first partition this broker leads.
//!
//! A topic can be copied into an Apache Iceberg *table* in object storage. Its *writer* wakes at
//! intervals, and in each *turn* reads the new records, writes a Parquet file, and commits it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::catalog::Catalog;
use crate::{Remote, Result, idle, writer};
use vltava_client::{Pool, Settings};
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, tables};
use vltava_network::http::Workers;
use vltava_network::transport::Admission;
use vltava_objects::lake::Lake;
use vltava_objects::ownership::Ownership;
use vltava_protocol::tables::CLIENT_ID;
use vltava_protocol::types::TopicId;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::partition::replica::Replica;
use vltava_requests::api::context::Context;
use vltava_runtime::task;

/// The memory of a writer that makes a file: a fetch, schemas, a row group in both forms, and a part of the upload.
const BUFFER_BYTES: i64 = 128 << 20;
/// The most writers in their turns. Those without a buffer have only the metadata of their tables.
const TURNS_MAX: usize = 16;
/// The shortest time between two looks at the metadata.
const PAUSE: Duration = Duration::from_millis(100);

/// The parts that all writers of a broker use.
pub(crate) struct Shared {
    pub(crate) catalog: Catalog<Arc<Context>>,
    /// Whether the tables belong to this cluster, and not to one whose disks it has a copy of.
    pub(crate) ownership: Arc<Ownership>,
    /// Connections to the brokers that lead the partitions.
    pub(crate) peers: Peers,
    /// A permit for each writer that may be in its turn: see [`TURNS_MAX`].
    pub(crate) turns: Semaphore,
    /// A permit for each writer that may build a file: see [`BUFFER_BYTES`].
    pub(crate) buffers: Semaphore,
}

impl Shared {
    /// The broker's state.
    pub(crate) const fn context(&self) -> &Arc<Context> {
        &self.catalog.entries
    }

    /// The parts for the writers of the broker with this `context`.
    fn new(
        context: &Arc<Context>,
        lake: Lake,
        remote: Option<Arc<Remote>>,
        ownership: Arc<Ownership>,
    ) -> Self {
        let connections = Arc::new(Pool::new(Settings {
            client_id: CLIENT_ID.to_owned(),
            connect_timeout_ms: 2_000,
            request_timeout_ms: 30_000,
            in_flight_max: TURNS_MAX,
            route: context.schemas.route.clone(),
            ..Settings::default()
        }));
        let buffers = context.config.load().iceberg_buffer_bytes() / BUFFER_BYTES;
        Self {
            catalog: Catalog { entries: context.clone(), lake, remote },
            ownership,
            peers: Peers {
                config: context.config.clone(),
                image: context.image.clone(),
                connections,
            },
            turns: Semaphore::new(TURNS_MAX),
            buffers: Semaphore::new((buffers as usize).clamp(1, TURNS_MAX)),
        }
    }
}

/// Runs the CPU-heavy `work` of a writer that has a buffer, on threads of its own. On the blocking
/// pool, each of that pool's threads would keep a buffer's worth of memory.
pub(crate) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    static WORKERS: LazyLock<Workers> = LazyLock::new(Workers::default);
    let done = WORKERS.run((), Duration::ZERO, |_| work()).await;
    Ok(done.ok_or("the work on a file has failed: see the broker's log")?)
}

/// A running writer, which is aborted when this is dropped. It may end at any point of its turn.
struct Running {
    context: Arc<Context>,
    topic_id: TopicId,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        self.context.tables.writers.lock().remove(&self.topic_id);
    }
}

/// The partitions of a topic that this broker leads. After its deletion, only they know where it ended.
fn led_replicas(context: &Context, topic: &TopicImage) -> Vec<Arc<Replica>> {
    topic
        .registrations()
        .filter(|(_, partition)| partition.leader == context.node_id)
        .filter_map(|(id, _)| context.partitions.get(&id))
        .collect()
}

/// Keeps one writer running for each topic with a table whose partition 0 this broker leads. When a
/// topic with a table is deleted, records how many of its records the table has never got.
///
/// Runs for as long as the node does. A writer that has panicked is started again, and disturbs no
/// other.
///
/// `lake` is the object storage with the tables, and `remote` the external catalog, if any.
pub async fn run(
    context: Arc<Context>,
    mut admission: watch::Receiver<Admission>,
    lake: Lake,
    remote: Option<Arc<Remote>>,
    ownership: Arc<Ownership>,
) {
    let mut other_tasks = JoinSet::new();
    // The claim begins with the first table, so that a cluster without one leaves the store alone.
    // The metadata does not know the tables of an external catalog.
    let mut claim = Some(ownership.clone().keep(lake.store.clone(), String::new()));
    let has_external_catalog = remote.is_some();

    // Until the broker serves, the metadata may be old, and name tables that were turned off since.
    let _ = admission.wait_for(|state| *state == Admission::Serve).await;
    let shared = Rc::new(Shared::new(&context, lake, remote, ownership));

    let mut metadata_changes = context.shown.subscribe();
    let mut previous_image = Arc::<Image>::default();
    let mut topics_with_tables = BTreeSet::new();
    let mut writers: BTreeMap<TopicId, Running> = BTreeMap::new();
    // The replicas that this broker led in the last image, by topic.
    let mut led_before: Vec<(TopicId, Vec<Arc<Replica>>)> = Vec::new();
    // This task looks after the tables without a writer: turned off, or of a deleted topic.
    other_tasks.spawn_local(idle::run(shared.clone()));

    loop {
        let image = context.image();
        // Remove the finished tasks from the set.
        while other_tasks.try_join_next().is_some() {}

        // The end offsets of a deleted topic are known only to its former leaders. So this broker
        // notes for the partitions that it has led how many of their records the table lacks.
        for (id, led) in led_before.drain(..) {
            let is_deleted = image.topics.name(id).is_none();
            if is_deleted && !led.is_empty() {
                let ends = led.iter().map(|replica| {
                    (replica.id.partition, replica.shared_view().last_stable_offset())
                });
                other_tasks.spawn_local(idle::note_lack(shared.clone(), id, ends.collect()));
            }
        }

        // Only a topic whose settings have changed can have got a table.
        topics_with_tables.extend(image.configs.differing_topics(&previous_image.configs));
        topics_with_tables.retain(|name| tables::mode(&image, name).is_some());
        let may_have_tables = || {
            has_external_catalog
                || !topics_with_tables.is_empty()
                || tables::entries(&image).next().is_some()
        };
        if let Some(keeping) = claim.take_if(|_| may_have_tables()) {
            other_tasks.spawn_local(keeping);
        }

        let mut to_write = BTreeSet::new();
        for topic in topics_with_tables.iter().filter_map(|name| image.topics.by_name(name)) {
            led_before.push((topic.id, led_replicas(&context, topic)));
            if topic.partition(0).is_some_and(|first| first.leader == context.node_id) {
                to_write.insert(topic.id);
            }
        }

        // Dropping a `Running` stops its writer. One that has ended is started again below.
        writers.retain(|id, running| to_write.contains(id) && !running.task.is_finished());
        for topic_id in to_write {
            writers.entry(topic_id).or_insert_with(|| Running {
                context: context.clone(),
                topic_id,
                task: task::spawn(writer::run(shared.clone(), topic_id)),
            });
        }

        previous_image = image;
        // Limit how often this runs while the metadata changes quickly.
        if !topics_with_tables.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
        // Cannot fail: the context owns the channel's sender.
        let _ = metadata_changes.changed().await;
    }
}

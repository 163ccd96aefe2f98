//! Follows the metadata, and runs a writer for each topic with a table whose first partition this broker leads.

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
use vltava_protocol::tables::CLIENT_ID;
use vltava_protocol::types::{TopicId, TopicIdPartition};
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
    pub(crate) peers: Peers,
    pub(crate) turns: Semaphore,
    pub(crate) buffers: Semaphore,
}

impl Shared {
    pub(crate) const fn context(&self) -> &Arc<Context> {
        &self.catalog.entries
    }
}

/// Runs the work of a writer that has a buffer. On the blocking pool, each of its threads would keep that much memory.
pub(crate) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    static WORKERS: LazyLock<Workers> = LazyLock::new(Workers::default);
    let done = WORKERS.run((), Duration::ZERO, |_| work()).await;
    Ok(done.ok_or("the work on a file has failed: see the broker's log")?)
}

/// A writer, which ends when this is dropped. It may end at any point of its turn.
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
    let led = topic.partitions.iter().filter(|(_, it)| it.leader == context.node_id);
    led.filter_map(|(partition, _)| {
        context.partitions.get(&TopicIdPartition { topic_id: topic.id, partition })
    })
    .collect()
}

/// Runs for as long as the node does. A writer that has panicked begins again by itself, and disturbs no other.
pub async fn run(
    context: Arc<Context>,
    mut admission: watch::Receiver<Admission>,
    lake: Lake,
    remote: Option<Arc<Remote>>,
) {
    // Until then the metadata may be old, and name tables that were turned off since.
    let _ = admission.wait_for(|now| *now == Admission::Serve).await;
    let connections = Arc::new(Pool::new(Settings {
        client_id: CLIENT_ID.to_owned(),
        connect_timeout_ms: 2_000,
        request_timeout_ms: 30_000,
        in_flight_max: TURNS_MAX,
        route: context.schemas.route.clone(),
        ..Settings::default()
    }));
    let buffers = context.config.load().iceberg_buffer_bytes() / BUFFER_BYTES;
    let shared = Rc::new(Shared {
        catalog: Catalog { entries: context.clone(), lake, remote },
        peers: Peers { config: context.config.clone(), image: context.image.clone(), connections },
        turns: Semaphore::new(TURNS_MAX),
        buffers: Semaphore::new((buffers as usize).clamp(1, TURNS_MAX)),
    });
    let mut shown = context.shown.subscribe();
    let mut before = Arc::<Image>::default();
    let mut topics = BTreeSet::new();
    let mut writers: BTreeMap<TopicId, Running> = BTreeMap::new();
    let mut replicas: Vec<(TopicId, Vec<Arc<Replica>>)> = Vec::new();
    let mut others = JoinSet::new();
    others.spawn_local(idle::run(shared.clone()));
    loop {
        let image = context.image();
        while others.try_join_next().is_some() {}
        for (id, led) in replicas
            .drain(..)
            .filter(|(id, led)| !led.is_empty() && image.topics.name(*id).is_none())
        {
            let ends =
                led.iter().map(|it| (it.id.partition, it.shared_view().last_stable_offset()));
            others.spawn_local(idle::note_lack(shared.clone(), id, ends.collect()));
        }
        topics.extend(image.configs.topics_unlike(&before.configs));
        topics.retain(|name| tables::mode(&image, name).is_some());
        let all = topics.iter().filter_map(|name| image.topics.by_name(name));
        replicas.extend(all.clone().map(|topic| (topic.id, led_replicas(&context, topic))));
        let led =
            all.filter(|topic| topic.partition(0).is_some_and(|it| it.leader == context.node_id));
        let led = BTreeSet::from_iter(led.map(|topic| topic.id));
        writers.retain(|id, running| led.contains(id) && !running.task.is_finished());
        for topic_id in led {
            writers.entry(topic_id).or_insert_with(|| Running {
                context: context.clone(),
                topic_id,
                task: task::spawn(writer::run(shared.clone(), topic_id)),
            });
        }
        before = image;
        if !topics.is_empty() {
            tokio::time::sleep(PAUSE).await;
        }
        // Cannot fail: the context owns the channel's sender.
        let _ = shown.changed().await;
    }
}

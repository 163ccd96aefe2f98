//! Samples the counters for the [`History`], also while no page is open, with the node's own login.
//!
//! Each broker may have a console. Those that nobody looks at sample so seldom that together they cost as much as one.
//!
//! The offsets of this node's in-sync replicas are read from memory, so a single node without groups sends no request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::counters::{Counters, behind};
use super::history::History;
use super::lacks::Lacks;
use super::load::Load;
use super::progress::{self, Offsets};
use super::topics::offsets;
use crate::access::Access;
use vltava_client::admin::topics::refresh;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{Cluster, Route, Settings};
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, Offset, TopicPartition, host_port};
use vltava_requests::api::context::Context;

/// The pause between two samples grows with the node's age within these bounds, so that a new node
/// has a plot soon.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A console samples at its full pace for so long after somebody has looked at a plot.
const WATCHED_FOR: Duration = Duration::from_secs(3_600);
/// The time limit of each question to the brokers.
const ASKING_MAX: Duration = Duration::from_secs(10);

/// Adds samples to `history` and `load` until the console ends. `route` leads to the inter-broker listener.
/// `looked_at` is when a user last asked for a plot.
pub(super) async fn run(
    access: &Access,
    route: Route,
    history: &RefCell<History>,
    load: &Load,
    looked_at: &Cell<Option<Instant>>,
) -> io::Result<()> {
    let context = access.spec.registry.context();
    let began = Instant::now();
    let mut cluster = None;
    loop {
        // Before the broker serves, its metadata may lack topics, whose records would then look newly written.
        if access.is_served().await {
            cluster = cluster.or_else(|| inter_broker_client(context, &route));
            if let Some(cluster) = &mut cluster {
                let (counters, has_lags) = Box::pin(sample(context, cluster)).await;
                history.borrow_mut().add(context.clock.monotonic(), counters, has_lags);
                // The load always takes requests, which a single node spares until somebody looks.
                if context.image().cluster.brokers.len() > 1 || is_watched(looked_at) {
                    let _ =
                        timeout(ASKING_MAX, Box::pin(load.sample(cluster, &context.clock))).await;
                }
            }
        }
        let pause = (began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX);
        wait(pause, || context.image().cluster.brokers.len(), looked_at).await;
    }
}

/// Waits one `pause` for each broker, or only one if a user has recently asked for a plot. Brokers
/// that join meanwhile count too.
async fn wait(pause: Duration, brokers: impl Fn() -> usize, looked_at: &Cell<Option<Instant>>) {
    for pauses in 1.. {
        sleep(pause).await;
        if pauses >= brokers() || is_watched(looked_at) {
            break;
        }
    }
}

/// Whether a user has recently asked for a plot.
fn is_watched(looked_at: &Cell<Option<Instant>>) -> bool {
    looked_at.get().is_some_and(|time| time.elapsed() < WATCHED_FOR)
}

/// A client with the node's own login; none until the node has registered its listeners.
pub(super) fn inter_broker_client(context: &Context, route: &Route) -> Option<Cluster> {
    let image = context.image();
    let listener = context.config.load().inter_broker_listener_name();
    let endpoint = image.cluster.endpoint(context.node_id, &listener)?;
    let client_id = format!("console-history-{}", context.node_id);
    let settings = Settings { client_id, route: route.clone(), ..Settings::default() };
    Some(Cluster::new(&host_port(&endpoint.host, endpoint.port), settings, ASKING_MAX))
}

/// Takes one sample. The flag is false if the coordinators did not answer, so that lags are
/// missing.
async fn sample(context: &Context, cluster: &mut Cluster) -> (Counters, bool) {
    let mut lacks = Lacks::default();
    let committed = match context.image().topics.id(OFFSETS_TOPIC) {
        Some(_) => timeout(ASKING_MAX, progress::of_all(cluster, &mut lacks))
            .await
            .ok()
            .and_then(Result::ok),
        None => Some(BTreeMap::new()),
    };
    let committed = committed.filter(|_| lacks.is_whole());
    let has_lags = committed.is_some();
    let committed = committed.unwrap_or_default();

    // Ask the leaders only for what this node does not know.
    let (mut ends, mut starts) = local_offsets(context);
    let unknown_ends = ends.iter().filter(|(_, end)| end.is_none()).map(|(place, _)| place.clone());
    let remote_ends = ask_leaders(cluster, unknown_ends.collect(), LATEST).await;
    for (place, end) in remote_ends {
        ends.insert(place, Some(end));
    }
    let unknown_starts =
        behind(&ends, &committed).into_iter().filter(|place| !starts.contains_key(*place));
    let remote_starts = ask_leaders(cluster, unknown_starts.cloned().collect(), EARLIEST).await;
    starts.extend(remote_starts);

    (Counters::new(&ends, &starts, &committed), has_lags)
}

/// Returns every partition of the cluster, with its end offset if this node has an in-sync replica
/// of it, and the start offsets of those replicas whose logs are open.
fn local_offsets(context: &Context) -> (BTreeMap<TopicPartition, Option<Offset>>, Offsets) {
    let image = context.image();
    let mut ends = BTreeMap::new();
    let mut starts = Offsets::new();
    for topic in image.topics.iter() {
        for (id, state) in topic.registrations() {
            let place = TopicPartition::new(&*topic.name, id.partition);
            let is_here = state.leader().is_some() && state.is_in_sync(context.node_id);
            let replica =
                context.partitions.get(&id).filter(|replica| is_here && !replica.is_offline());
            let end = replica.zip(context.logs.as_ref()).map(|(replica, logs)| {
                let Some(view) = replica.open_view() else {
                    // A log without a checkpoint was never written to. A request for its end would open it.
                    return logs.high_watermark_at_rest(replica.log_dir(), &place).unwrap_or(0);
                };
                starts.insert(place.clone(), view.log_start_offset());
                view.high_watermark()
            });
            ends.insert(place, end);
        }
    }
    (ends, starts)
}

/// Asks the partitions' leaders for their offsets at `time`. Returns no offsets at all on an error
/// or a timeout.
async fn ask_leaders(cluster: &mut Cluster, places: Vec<TopicPartition>, time: Millis) -> Offsets {
    if places.is_empty() {
        return Offsets::new();
    }
    let asking = async {
        refresh(cluster, &places).await.ok()?;
        Some(offsets(cluster, places.iter().cloned(), time, &mut Lacks::default()).await)
    };
    timeout(ASKING_MAX, asking).await.ok().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn brokers_that_join_lengthen_the_wait_unless_somebody_watches() {
        for (looked_at, pauses) in [(None, 30), (Some(Instant::now()), 1)] {
            let began = Instant::now();
            let brokers = || if began.elapsed().is_zero() { 4 } else { 30 };
            wait(PAUSE_MIN, brokers, &Cell::new(looked_at)).await;
            assert_eq!(began.elapsed(), PAUSE_MIN * pauses);
        }
    }
}

//! Measures a broker's disks and replicas for the healer, and leaves the report for the next heartbeat.
//! It opens no log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, WrapFuture};

use crate::healer_actor::settings_of;
use crate::parts::NodeParts;
use vltava_healer::load::{Load, ReplicaLoad, Smoothed};
use vltava_healer::settings::Level;
use vltava_healer::view::journal_of;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::supervision::{Child, DeathWatch, Handle, Stop};

/// A closed log changes only if it is opened between two reports. Its files are measured again after this long.
const AT_REST_MS: Millis = 900_000;

/// The latest readings of a replica.
#[derive(Clone, Copy, Default)]
struct Readings {
    /// The replica's size, and when it was measured.
    size: Option<(u64, Millis)>,
    rate_in: Smoothed,
    rate_out: Smoothed,
}

type Known = HashMap<TopicIdPartition, Readings>;

struct LoadActor {
    parts: Arc<NodeParts>,
    _watch: DeathWatch,
}

impl NodeParts {
    pub(super) fn load_child(self: &Arc<Self>, name: &str) -> Child {
        let parts = self.clone();
        Child::new(name, 16, &Handle::default(), move |watch| LoadActor {
            parts: parts.clone(),
            _watch: watch,
        })
    }
}

impl Actor for LoadActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(run(self.parts.clone()).into_actor(self));
    }
}

impl Handler<Stop> for LoadActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

async fn run(parts: Arc<NodeParts>) {
    let mut known = Known::new();
    loop {
        let pause_ms = settings_of(&parts).interval_ms.unsigned_abs();
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let (settings, image) = (settings_of(&parts), parts.image.load_full());
        let is_wanted = settings.level != Level::Off || !journal_of(&image).is_empty();
        if !is_wanted || image.cluster.brokers.len() < 2 {
            known.clear();
            continue;
        }
        // A weak reference: the blocking pool must not keep a stopped node alive, with the locks of its directories.
        let weak = Arc::downgrade(&parts);
        let measuring = spawn_blocking(move || {
            weak.upgrade().map(|parts| report(&parts, &known, settings.window_ms))
        });
        known = measuring.await.ok().flatten().unwrap_or_default();
    }
}

/// Leaves a report for the next heartbeat, and returns its readings.
fn report(parts: &NodeParts, before: &Known, window_ms: Millis) -> Known {
    let (now, fullest) = (parts.clock.monotonic(), fullest(parts));
    let (_, total, used) = fullest.unwrap_or_default();
    let (mut load, mut known) = (Load { total, used, ..Load::default() }, Known::new());
    for replica in parts.table.all().iter().filter(|replica| !replica.is_offline()) {
        let mut readings = before.get(&replica.id).copied().unwrap_or_default();
        let size = match replica.open_view() {
            Some(view) => Some((view.size(), now)),
            None => readings.size.filter(|(_, at)| now - at < AT_REST_MS),
        };
        readings.size = size.or_else(|| {
            if replica.device().is_stuck() {
                return readings.size;
            }
            Some((parts.logs.size_at_rest(replica.log_dir(), &replica.name).ok()?, now))
        });
        let (bytes_in, bytes_out) = match replica.traffic().bytes_in_and_out() {
            // Followers replicate only references, so all traffic is counted as outgoing: like that of consumers, it
            // loads only the leader.
            (bytes_in, bytes_out) if replica.is_diskless() => (0, bytes_in + bytes_out),
            both => both,
        };
        let one = ReplicaLoad {
            bytes: readings.size.map_or(0, |(bytes, _)| bytes),
            rate_in: readings.rate_in.read(bytes_in, now, window_ms),
            rate_out: readings.rate_out.read(bytes_out, now, window_ms),
            is_on_fullest: fullest.is_some_and(|(index, ..)| index == replica.log_dir()),
        };
        if one.bytes + one.rate_in + one.rate_out > 0 {
            load.replicas.insert(replica.name.clone(), one);
        }
        known.insert(replica.id, readings);
    }
    parts.context.healer.offer_report(parts.config.node_id(), &load.encode(), now);
    known
}

/// The index of the log directory on the fullest volume, with the volume's size and used bytes.
fn fullest(parts: &NodeParts) -> Option<(usize, u64, u64)> {
    // The directories of a simulation are not those of this machine.
    if matches!(parts.clock, Clock::Simulated(_)) {
        return None;
    }
    let (own, mut volumes) = (parts.config.log_dirs(), Vec::new());
    for (index, dir) in parts.logs.dirs().iter().enumerate() {
        if dir.is_offline() || dir.device().is_stuck() || own.iter().all(|one| one != dir.path()) {
            continue;
        }
        let Ok(volume) = rustix::fs::statvfs(dir.path()) else { continue };
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        let free = if dir.room().look_whether_full() { 0 } else { bytes(volume.f_bavail) };
        // As df counts: the blocks that only root may use are neither used nor free.
        let total =
            bytes(volume.f_blocks.saturating_sub(volume.f_bfree.saturating_sub(volume.f_bavail)));
        volumes.push((index, total, total.saturating_sub(free)));
    }
    volumes.into_iter().max_by_key(|(_, total, used)| used / (total / 1000).max(1))
}

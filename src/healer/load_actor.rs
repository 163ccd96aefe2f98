//! Measures a broker's disks and replicas for the healer, which moves replicas off full disks and
//! busy brokers. Leaves the report for the next heartbeat to the controller. It opens no log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::actor::current_settings;
use crate::load::{Load, ReplicaLoad, Smoothed};
use crate::settings::Level;
use vltava_log::manager::LogManager;
use vltava_metadata::healer_journal::journal_of;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_requests::api::context::Context;
use vltava_runtime::blocking::spawn_blocking;

/// How often a closed log's files are measured again. It changes only if it is opened between two reports.
const AT_REST_MS: Millis = 900_000;

/// The latest size and traffic measurements of a replica.
#[derive(Clone, Copy, Default)]
struct Readings {
    /// The replica's size, and when it was measured.
    size: Option<(u64, Millis)>,
    rate_in: Smoothed,
    rate_out: Smoothed,
}

type ReadingsByReplica = HashMap<TopicIdPartition, Readings>;

/// Measures the broker once per healer interval, as long as the healer can use the report.
pub async fn run(context: Arc<Context>) {
    let mut readings = ReadingsByReplica::new();
    loop {
        let pause_ms = current_settings(&context).interval_ms.unsigned_abs();
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let settings = current_settings(&context);
        let image = context.image.load_full();
        let is_wanted = settings.level != Level::Off || !journal_of(&image).is_empty();
        if !is_wanted || image.cluster.brokers.len() < 2 {
            readings.clear();
            continue;
        }

        // A weak reference: the blocking pool must not keep a stopped node alive, with the locks of its directories.
        let weak = Arc::downgrade(&context);
        let measuring = spawn_blocking(move || {
            let context = weak.upgrade()?;
            Some(report(&context, context.logs.as_ref()?, &readings, settings.window_ms))
        });
        readings = measuring.await.ok().flatten().unwrap_or_default();
    }
}

/// Stores a load report for the next heartbeat: the usage of the fullest disk, and each replica's
/// size and traffic, smoothed over `window_ms`. Returns the measurements behind it, which the next
/// call needs as `before` to compute rates.
fn report(
    context: &Context,
    logs: &LogManager,
    before: &ReadingsByReplica,
    window_ms: Millis,
) -> ReadingsByReplica {
    let now = context.clock.monotonic();
    let fullest = fullest(context, logs);
    let (_, total, used) = fullest.unwrap_or_default();
    let mut load = Load { total, used, ..Load::default() };

    let mut measured = ReadingsByReplica::new();
    for replica in context.partitions.all().iter().filter(|replica| !replica.is_offline()) {
        let mut readings = before.get(&replica.id).copied().unwrap_or_default();

        // An open log knows its size. The files of a closed log are measured only now and then, and
        // never on a stuck device.
        let size = match replica.open_view() {
            Some(view) => Some((view.size(), now)),
            None => readings.size.filter(|(_, measured_at)| now - measured_at < AT_REST_MS),
        };
        readings.size = size.or_else(|| {
            if replica.device().is_stuck() {
                return readings.size;
            }
            Some((logs.size_at_rest(replica.log_dir(), &replica.name).ok()?, now))
        });

        let (bytes_in, bytes_out) = match replica.traffic().bytes_in_and_out() {
            // Followers of a diskless topic replicate only references, so all traffic counts as outgoing: like consumer
            // traffic, it loads only the leader.
            (bytes_in, bytes_out) if replica.is_diskless() => (0, bytes_in + bytes_out),
            both => both,
        };
        let replica_load = ReplicaLoad {
            bytes: readings.size.map_or(0, |(bytes, _)| bytes),
            rate_in: readings.rate_in.read(bytes_in, now, window_ms),
            rate_out: readings.rate_out.read(bytes_out, now, window_ms),
            is_on_fullest: fullest.is_some_and(|(index, ..)| index == replica.log_dir()),
        };
        // Empty and idle replicas are left out, to keep the report small.
        if replica_load.bytes + replica_load.rate_in + replica_load.rate_out > 0 {
            load.replicas.insert(replica.name.clone(), replica_load);
        }
        measured.insert(replica.id, readings);
    }

    context.healer.offer_report(context.node_id, &load.encode(), now);
    measured
}

/// Finds the fullest volume. Returns the index of its log directory, its size and its used bytes.
fn fullest(context: &Context, logs: &LogManager) -> Option<(usize, u64, u64)> {
    // The directories of a simulation are not those of this machine.
    if matches!(context.clock, Clock::Simulated(_)) {
        return None;
    }

    let configured = context.config.load().log_dirs();
    let mut volumes = Vec::new();
    for (index, dir) in logs.dirs().iter().enumerate() {
        // The metadata log may have a directory of its own, which is not among those of `log.dirs`.
        if dir.is_offline()
            || dir.device().is_stuck()
            || configured.iter().all(|path| path != dir.path())
        {
            continue;
        }
        let Ok(volume) = rustix::fs::statvfs(dir.path()) else { continue };
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        // `f_bavail` counts the free blocks that any user may take, and `f_bfree` all free blocks.
        let free = if dir.room().check_whether_full() { 0 } else { bytes(volume.f_bavail) };
        // As `df` counts: the blocks that only root may use are neither used nor free.
        let total =
            bytes(volume.f_blocks.saturating_sub(volume.f_bfree.saturating_sub(volume.f_bavail)));
        volumes.push((index, total, total.saturating_sub(free)));
    }

    // Compare the used shares, in thousandths.
    volumes.into_iter().max_by_key(|(_, total, used)| used / (total / 1000).max(1))
}

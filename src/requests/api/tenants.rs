//! Holds tenants to their limits of disk space, and tells them what they use. A tenant is the set
//! of topics whose names begin with one prefix, and its limit applies to each broker.
//!
//! A leader refuses records while any broker with a replica is at the limit, because a follower cannot refuse them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;

use super::context::{Call, Context};
use super::permissions;
use vltava_client::internal_topic::for_each_record;
use vltava_metadata::{Image, tenants};
use vltava_protocol::tenants::{DISK, Tenant};
use vltava_protocol::types::{NodeId, host_port};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::together::together;

/// The longest wait for another broker, and for the removal of deleted segments.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The longest time for which the first measurement delays requests, since a disk may hang.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most that is unpacked to find out whether a batch helps to free space.
const UNPACKED_MAX: usize = 1 << 20;
/// The longest key that is parsed to find out whether its record is a note of `vltava apply`.
const NOTE_KEY_BYTES_MAX: usize = 4 << 10;

/// A broker's knowledge of the tenants.
#[derive(Default)]
pub struct Tenants {
    /// What each tenant uses on this broker.
    local: Mutex<Vec<Tenant>>,
    /// The last answer of each other broker.
    others: Mutex<BTreeMap<NodeId, Vec<Tenant>>>,
    /// The replicas that refuse records.
    refusing: Mutex<Vec<Arc<Replica>>>,
    /// The tenants that are at their limit on some broker, each with the bytes that it may still write to free space.
    full: Mutex<BTreeMap<String, u64>>,
    /// Held during a measurement, so that an older one cannot overwrite a newer one.
    measuring: tokio::sync::Mutex<()>,
    /// Set by the measurement that precedes the broker's first request.
    first_measurement: tokio::sync::OnceCell<()>,
}

impl Tenants {
    /// What each tenant used on this broker at the last measurement.
    pub fn usage(&self) -> Vec<Tenant> {
        self.local.lock().clone()
    }

    /// Returns the message with which `replica` refuses `batches`, if its tenant is at its limit.
    ///
    /// A compacted topic still takes a bounded amount of the records with which the tenant frees
    /// space: see [`helps_to_free_space`].
    #[inline]
    pub fn refusal(&self, replica: &Replica, batches: &[u8]) -> Option<String> {
        if !replica.is_over_quota.load(Relaxed) {
            return None;
        }

        let frees_space = replica.settings().log.compact && helps_to_free_space(batches);
        let mut full = self.full.lock();
        let (prefix, allowance) =
            full.iter_mut().find(|(prefix, _)| replica.name.topic.starts_with(*prefix))?;
        if frees_space && *allowance > 0 {
            *allowance = allowance.saturating_sub(batches.len() as u64);
            return None;
        }
        Some(format!(
            "The topics that begin with '{prefix}' have reached {DISK}{prefix}: see `vltava tenants`."
        ))
    }
}

/// Whether each record in `batches` is a tombstone, or a note that `vltava apply` must write
/// before it can shorten a retention. Returns `false` if they cannot be read.
fn helps_to_free_space(batches: &[u8]) -> bool {
    // A producer may give its batch any offset.
    let mut from = i64::MIN;
    let first_other = for_each_record(batches, &mut from, UNPACKED_MAX, |record| {
        let is_tombstone = record.value.is_none();
        if is_tombstone || record.key.is_some_and(is_key_of_note) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    matches!(first_other, Ok(None))
}

/// Whether `key` is that of a note of `vltava apply`, such as `["OWNER",{"topic":"NAME"}]`. The
/// tenant chooses the name of the topic for these notes, so only their keys identify them.
fn is_key_of_note(key: &[u8]) -> bool {
    type OwnerAndItem = (String, BTreeMap<String, serde_json::Value>);
    key.len() <= NOTE_KEY_BYTES_MAX && serde_json::from_slice::<OwnerAndItem>(key).is_ok()
}

/// The tenants for whose prefix the caller may describe topics; all for operators and other brokers.
pub(super) async fn visible(call: &Call) -> Vec<Tenant> {
    let mut tenants = call.context.tenants.usage();
    let hidden = call
        .denied(&permissions::TENANT, tenants.iter().map(|tenant| tenant.prefix.as_str()))
        .await;
    if !hidden.is_empty()
        && !call.may_cluster(&permissions::TENANTS_FOR_BROKER).await
        && !call.may_cluster(&permissions::ALL_TENANTS).await
    {
        tenants.retain(|tenant| !hidden.contains(&tenant.prefix));
    }
    tenants
}

/// Enforces the limits once before a broker serves its first request, so that a restart lifts none.
pub(crate) async fn enforce_limits_at_start(context: &Arc<Context>) {
    let measure = || async {
        // After a timeout, the regular measurements set the limits.
        let _ = timeout(FIRST_WAIT_MAX, enforce_limits(context)).await;
    };
    context.tenants.first_measurement.get_or_init(measure).await;
}

/// Measures the tenants, and decides which partitions refuse records.
pub async fn enforce_limits(context: &Arc<Context>) {
    let _measuring = context.tenants.measuring.lock().await;
    let image = context.image();
    let limits = tenants::limits(&image);
    // If the last limit has just been removed, `local` still lists its tenant. One more round must
    // then run, so that its replicas stop refusing.
    if limits.is_empty() && context.tenants.local.lock().is_empty() {
        return;
    }

    // A limit of space also needs the usage on the other brokers.
    if limits.iter().any(|tenant| tenant.bytes_max.is_some()) {
        ask_others(context, &image).await;
    }
    let shared = context.clone();
    drop(spawn_blocking(move || apply_limits(&shared, &image, limits)).await);

    // Remove the segments whose records a tenant has deleted. It would otherwise wait minutes for
    // the next round of retention.
    let due: Vec<_> = context
        .tenants
        .refusing
        .lock()
        .iter()
        .filter(|replica| has_deleted_segment(replica))
        .cloned()
        .collect();
    let now = context.clock.now();
    for replica in &due {
        // Automatic deletions may be paused on this node.
        if !context.partitions.deletions().is_paused() {
            // A failure or a timeout is ignored: the next round tries again.
            drop(
                timeout(WAIT_MAX, replica.with_log_blocking(move |log| log.drop_deleted(now)))
                    .await,
            );
        }
    }
}

/// Whether the first segment of an open log lies wholly before the log's start.
fn has_deleted_segment(replica: &Arc<Replica>) -> bool {
    replica.open_view().is_some_and(|view| {
        let first_end =
            view.segments().get(1).map_or(view.log_end_offset(), |next| next.base_offset());
        view.size() > 0 && first_end <= view.log_start_offset()
    })
}

/// Asks the other live brokers what the tenants use there. A broker that does not answer keeps its
/// last answer.
async fn ask_others(context: &Context, image: &Image) {
    let listener = context.config.load().inter_broker_listener_name();
    let others =
        Vec::from_iter(image.cluster.alive_brokers().filter(|broker| broker.id != context.node_id));
    let asking = others.iter().map(|broker| {
        timeout(WAIT_MAX, async {
            let endpoint = broker.endpoint(&listener)?;
            let connection = context
                .brokers
                .connections
                .connection(&host_port(&endpoint.host, endpoint.port))
                .await
                .ok()?;
            Some((broker.id, vltava_client::tenants::ask(&connection).await.ok()?))
        })
    });
    let answers = together(asking).await;

    let mut last_answers = context.tenants.others.lock();
    last_answers.extend(answers.into_iter().flatten().flatten());
    last_answers.retain(|id, _| others.iter().any(|broker| broker.id == *id));
}

/// The bytes of a replica's log. May wait for the disk, if the log is closed.
fn size(context: &Context, replica: &Replica) -> u64 {
    let in_view = replica.shared_view().size();
    if in_view > 0 || replica.open_view().is_some() {
        return in_view;
    }

    let on_disk = || {
        if replica.is_offline() || replica.device().is_stuck() {
            return None;
        }
        replica.read_at_rest(context.logs.as_ref()?)
    };
    replica.at_rest().or_else(on_disk).map_or(0, |log| log.size)
}

/// Measures what each tenant in `limits` uses on this broker, and marks the replicas that must
/// refuse records: those of the partitions with a replica on a broker where their tenant is at its
/// limit.
fn apply_limits(context: &Context, image: &Image, mut limits: Vec<Tenant>) {
    let state = &context.tenants;
    let mut refusing = BTreeMap::new();
    let mut new_allowances = BTreeMap::new();
    for tenant in &mut limits {
        let replicas: Vec<_> = tenants::topics(image, &tenant.prefix)
            .flat_map(|topic| topic.registrations())
            .filter_map(|(id, registration)| Some((context.partitions.get(&id)?, registration)))
            .collect();
        tenant.bytes = replicas.iter().map(|(replica, _)| size(context, replica)).sum();
        tenant.partitions = tenants::partitions(image, &tenant.prefix);
        let Some(limit) = tenant.bytes_max else { continue };

        // Find the brokers where the tenant is at its limit: this one, or others by their reports.
        let mut full_brokers = BTreeSet::new();
        if tenant.bytes >= limit {
            full_brokers.insert(context.node_id);
        }
        for (broker, usages) in state.others.lock().iter() {
            if usages.iter().any(|usage| usage.prefix == tenant.prefix && usage.bytes >= limit) {
                full_brokers.insert(*broker);
            }
        }
        if full_brokers.is_empty() {
            continue;
        }

        // In order to free space, a full tenant may still write a tenth of its limit, or at least 1 MiB.
        new_allowances.insert(tenant.prefix.clone(), (limit / 10).max(1 << 20));
        for (replica, registration) in replicas {
            if full_brokers.iter().any(|broker| registration.is_replica(*broker)) {
                refusing.insert(replica.id, replica);
            }
        }
    }

    // A tenant that was full already keeps what is left of its allowance.
    let mut allowances = state.full.lock();
    allowances.retain(|prefix, _| new_allowances.contains_key(prefix));
    for (prefix, allowance) in new_allowances {
        allowances.entry(prefix).or_insert(allowance);
    }
    drop(allowances);

    // Set the flag on the replicas that must refuse now, and clear it on those that did before.
    let refused_before =
        std::mem::replace(&mut *state.refusing.lock(), refusing.values().cloned().collect());
    for replica in refused_before.iter().chain(refusing.values()) {
        replica.is_over_quota.store(refusing.contains_key(&replica.id), Relaxed);
    }
    *state.local.lock() = limits;
}

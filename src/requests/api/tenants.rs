//! Holds tenants to their limits of disk space, and tells them what they use.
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
use vltava_client::internal_topic::each_record;
use vltava_metadata::{Image, tenants};
use vltava_protocol::tenants::{DISK, Tenant};
use vltava_protocol::types::{NodeId, host_port};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::together::together;

/// The longest wait for another broker, and for the removal of deleted segments.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The most that is unpacked to find out whether a batch has only tombstones.
const UNPACKED_MAX: usize = 1 << 20;

/// A broker's knowledge of the tenants.
#[derive(Default)]
pub struct Tenants {
    own: Mutex<Vec<Tenant>>,
    /// The last answer of each other broker.
    others: Mutex<BTreeMap<NodeId, Vec<Tenant>>>,
    /// The replicas that refuse records.
    refusing: Mutex<Vec<Arc<Replica>>>,
    /// The tenants that are at their limit on some broker, each with the bytes of tombstones that it may still write.
    full: Mutex<BTreeMap<String, u64>>,
}

impl Tenants {
    /// The use on this broker, as it was at the last look.
    pub fn usage(&self) -> Vec<Tenant> {
        self.own.lock().clone()
    }

    /// The reason why a partition does not take these batches.
    #[inline]
    pub fn refusal(&self, replica: &Replica, batches: &[u8]) -> Option<String> {
        if !replica.is_over_quota.load(Relaxed) {
            return None;
        }
        let finds_value = || {
            // A producer may give its batch any offset.
            let mut from = i64::MIN;
            each_record(batches, &mut from, UNPACKED_MAX, |record| match record.value {
                Some(_) => ControlFlow::Break(()),
                None => ControlFlow::Continue(()),
            })
        };
        let deletes = replica.settings().log.compact && matches!(finds_value(), Ok(None));
        let mut full = self.full.lock();
        let (prefix, left) =
            full.iter_mut().find(|(prefix, _)| replica.name.topic.starts_with(*prefix))?;
        if deletes && *left > 0 {
            *left = left.saturating_sub(batches.len() as u64);
            return None;
        }
        Some(format!(
            "The topics that begin with '{prefix}' have reached {DISK}{prefix}: see `vltava tenants`."
        ))
    }
}

/// The tenants for whose prefix the caller may describe topics; all for operators and other brokers.
pub(super) async fn visible(call: &Call) -> Vec<Tenant> {
    let mut all = call.context.tenants.usage();
    let hidden = call.denied(&permissions::TENANT, all.iter().map(|it| it.prefix.as_str())).await;
    if !hidden.is_empty()
        && !call.may_cluster(&permissions::TENANTS_FOR_BROKER).await
        && !call.may_cluster(&permissions::ALL_TENANTS).await
    {
        all.retain(|tenant| !hidden.contains(&tenant.prefix));
    }
    all
}

/// Measures the tenants, and decides which partitions refuse records.
pub async fn look(context: &Arc<Context>) {
    let image = context.image();
    let limits = tenants::limits(&image);
    if limits.is_empty() && context.tenants.own.lock().is_empty() {
        return;
    }
    if limits.iter().any(|tenant| tenant.bytes_max.is_some()) {
        ask_others(context, &image).await;
    }
    let shared = context.clone();
    drop(spawn_blocking(move || decide(&shared, &image, limits)).await);
    // Otherwise a tenant that has deleted records would wait minutes for the next round of retention.
    let has_deleted = |replica: &&Arc<Replica>| {
        replica.open_view().is_some_and(|view| {
            let first_end =
                view.segments().get(1).map_or(view.log_end_offset(), |next| next.base_offset());
            view.size() > 0 && first_end <= view.log_start_offset()
        })
    };
    let due = Vec::from_iter(context.tenants.refusing.lock().iter().filter(has_deleted).cloned());
    let now = context.clock.now();
    for replica in due.iter().filter(|_| !context.partitions.deletions().is_paused()) {
        drop(timeout(WAIT_MAX, replica.with_log_blocking(move |log| log.drop_deleted(now))).await);
    }
}

async fn ask_others(context: &Context, image: &Image) {
    let listener = context.config.load().inter_broker_listener_name();
    let others =
        Vec::from_iter(image.cluster.alive_brokers().filter(|it| it.id != context.node_id));
    let asking = others.iter().map(|broker| {
        timeout(WAIT_MAX, async {
            let at = broker.endpoint(&listener)?;
            let connection =
                context.brokers.connections.connection(&host_port(&at.host, at.port)).await.ok()?;
            Some((broker.id, vltava_client::tenants::ask(&connection).await.ok()?))
        })
    });
    let answers = together(asking).await;
    let mut known = context.tenants.others.lock();
    known.extend(answers.into_iter().flatten().flatten());
    known.retain(|id, _| others.iter().any(|broker| broker.id == *id));
}

fn decide(context: &Context, image: &Image, mut all: Vec<Tenant>) {
    let state = &context.tenants;
    let mut refusing = BTreeMap::new();
    let mut full = BTreeMap::new();
    for tenant in &mut all {
        let partitions =
            tenants::topics(image, &tenant.prefix).flat_map(|topic| topic.registrations());
        let here = Vec::from_iter(
            partitions.filter_map(|(id, known)| Some((context.partitions.get(&id)?, known))),
        );
        tenant.bytes = here.iter().map(|(replica, _)| replica.shared_view().size()).sum();
        tenant.partitions = tenants::partitions(image, &tenant.prefix);
        let Some(limit) = tenant.bytes_max else { continue };
        let is_full = |it: &Tenant| it.prefix == tenant.prefix && it.bytes >= limit;
        let mut brokers = BTreeSet::from_iter(is_full(tenant).then_some(context.node_id));
        brokers.extend(
            state.others.lock().iter().filter(|it| it.1.iter().any(is_full)).map(|it| *it.0),
        );
        full.extend(brokers.first().map(|_| (tenant.prefix.clone(), (limit / 10).max(1 << 20))));
        let over =
            here.into_iter().filter(|(_, known)| brokers.iter().any(|id| known.is_replica(*id)));
        refusing.extend(over.map(|(replica, _)| (replica.id, replica)));
    }
    let mut allowances = state.full.lock();
    allowances.retain(|prefix, _| full.remove(prefix).is_some());
    allowances.extend(full);
    drop(allowances);
    let before =
        std::mem::replace(&mut *state.refusing.lock(), refusing.values().cloned().collect());
    for replica in before.iter().chain(refusing.values()) {
        replica.is_over_quota.store(refusing.contains_key(&replica.id), Relaxed);
    }
    *state.own.lock() = all;
}

//! The fetchers of a broker, which copy partitions from their leaders. Kafka counts by fetcher thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::{Column, Family, Meter, Sample, StripedCounter, Table};
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId};

/// A follower's lag: the number of the leader's committed records that it lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: PartitionId,
    /// The number of records.
    pub records: Offset,
}

/// The counts of one fetcher.
#[derive(Debug, Default)]
pub struct FetcherCounts {
    requests: Meter,
    streamed: AtomicU64,
    bytes: Meter,
    /// Whether the fetcher's actor is running.
    is_up: AtomicBool,
    /// Partitions that get no records because of errors.
    failed: AtomicUsize,
    lags: Mutex<Vec<Lag>>,
}

impl FetcherCounts {
    /// Counts a response from the leader.
    pub fn answered(&self, is_streamed: bool) {
        self.streamed.fetch_add(is_streamed.into(), Ordering::Relaxed);
        self.requests.add(1);
    }

    /// Counts bytes appended to follower replicas.
    pub fn appended(&self, bytes: usize) {
        self.bytes.add(bytes as u64);
    }

    /// Sets the lags of the fetcher's partitions, and the number of failed ones.
    pub fn report(&self, lags: Vec<Lag>, failed: usize) {
        self.failed.store(failed, Ordering::Relaxed);
        *self.lags.lock() = lags;
    }

    /// Records whether the fetcher is running.
    pub fn set_up(&self, is_up: bool) {
        self.is_up.store(is_up, Ordering::Relaxed);
        self.report(Vec::new(), 0);
    }
}

/// The counts of all fetchers.
#[derive(Debug, Default)]
pub struct ReplicationMetrics {
    /// The counts of each fetcher, by leader id and fetcher number.
    fetchers: RwLock<BTreeMap<(NodeId, usize), Arc<FetcherCounts>>>,
    /// Bytes of records replicated from leaders, including those of fetchers that are gone.
    bytes_in: AtomicU64,
    /// Bytes of records sent to followers.
    bytes_out: StripedCounter,
    /// How often an in-sync set has lost a replica.
    shrinks: AtomicU64,
    /// How often an in-sync set has gained a replica.
    expansions: AtomicU64,
    /// How often the controller has refused an in-sync set.
    refusals: AtomicU64,
}

impl ReplicationMetrics {
    pub fn fetcher(&self, leader: NodeId, number: usize) -> Arc<FetcherCounts> {
        self.fetchers.write().entry((leader, number)).or_default().clone()
    }

    /// Removes the series of a fetcher that is not needed any more.
    pub fn forget(&self, leader: NodeId, number: usize) {
        if let Some(counts) = self.fetchers.write().remove(&(leader, number)) {
            self.bytes_in.fetch_add(counts.bytes.count(), Ordering::Relaxed);
        }
    }

    /// Counts bytes of records sent to followers.
    pub fn sent(&self, bytes: usize) {
        self.bytes_out.add(bytes as u64);
    }

    /// Counts ISR shrinks and expansions of partitions led by this broker.
    pub fn in_sync_changed(&self, shrinks: u64, expansions: u64) {
        self.shrinks.fetch_add(shrinks, Ordering::Relaxed);
        self.expansions.fetch_add(expansions, Ordering::Relaxed);
    }

    /// Counts ISR changes that the controller has refused.
    pub fn in_sync_refused(&self, refusals: u64) {
        self.refusals.fetch_add(refusals, Ordering::Relaxed);
    }

    /// The broker's totals. `fetcher_bytes` is what the present fetchers have received.
    fn counters(&self, fetcher_bytes: u64) -> [Family; 5] {
        [
            counter(
                "brokertopicmetrics_replicationbytesin",
                "Bytes of records from the leaders of followed partitions.",
                // `bytes_in` has only the bytes of fetchers that are gone.
                fetcher_bytes + read(&self.bytes_in),
            ),
            counter(
                "brokertopicmetrics_replicationbytesout",
                "Bytes of records for followers.",
                self.bytes_out.sum(),
            ),
            counter(
                "replicamanager_isrshrinks",
                "ISR shrinks of partitions that this broker leads.",
                read(&self.shrinks),
            ),
            counter(
                "replicamanager_isrexpands",
                "ISR expansions of partitions that this broker leads.",
                read(&self.expansions),
            ),
            counter(
                "replicamanager_failedisrupdates",
                "ISR changes by this broker that the controller has refused.",
                read(&self.refusals),
            ),
        ]
    }

    /// The series of Kafka's `ReplicaFetcherManager`, those of each fetcher, and the broker's
    /// totals.
    pub(super) fn families(&self, now: Millis) -> Vec<Family> {
        let fetchers = self.fetchers.read();
        let lag_max = fetchers
            .values()
            .filter_map(|fetcher| fetcher.lags.lock().iter().map(|lag| lag.records).max())
            .max();
        let rate_min =
            fetchers.values().map(|fetcher| fetcher.requests.rate(now)).min_by(f64::total_cmp);

        let dead =
            fetchers.values().filter(|fetcher| !fetcher.is_up.load(Ordering::Relaxed)).count();
        let failed: usize =
            fetchers.values().map(|fetcher| fetcher.failed.load(Ordering::Relaxed)).sum();
        let bytes_in: u64 = fetchers.values().map(|fetcher| fetcher.bytes.count()).sum();

        let mut families = vec![
            manager_gauge(
                "maxlag",
                "Largest lag of a follower replica on this broker, in committed records.",
                lag_max.unwrap_or(0) as f64,
            ),
            manager_gauge(
                "minfetchrate",
                "Requests per second of the slowest fetcher.",
                rate_min.unwrap_or(0.0),
            ),
            manager_gauge("deadthreadcount", "Fetchers whose actor is down.", dead as f64),
            manager_gauge(
                "failedpartitionscount",
                "Follower replicas on this broker that get no records because of errors.",
                failed as f64,
            ),
            per_fetcher(&fetchers, "requests", "Fetches that a leader has answered.", |fetcher| {
                fetcher.requests.count()
            }),
            per_fetcher(&fetchers, "bytes", "Bytes of records from a leader.", |fetcher| {
                fetcher.bytes.count()
            }),
            // A leader may stream its responses to a follower, without waiting for each fetch.
            Family::counter(
                "vltava_replica_streamed_fetches_total",
                "Fetches of this follower that were part of a stream.",
                fetchers.values().map(|fetcher| read(&fetcher.streamed)).sum::<u64>() as f64,
            ),
        ];
        families.extend(self.counters(bytes_in));
        families
    }

    /// The lag of each partition that is followed here.
    pub(super) fn lags(&self) -> Table {
        const COLUMNS: &[Column] = &[(
            "kafka_server_fetcherlagmetrics_consumerlag",
            "Lag of a follower replica on this broker, in committed records.",
        )];
        let mut table = Table::new(COLUMNS);
        for (&(leader, number), counts) in self.fetchers.read().iter() {
            let client_id = client_id(leader, number);
            for Lag { topic, partition, records } in counts.lags.lock().iter() {
                table.add(
                    &[("clientId", &client_id), ("topic", topic), ("partition", partition)],
                    [Some(*records as f64)],
                );
            }
        }
        table
    }
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn counter(name: &str, help: &'static str, value: u64) -> Family {
    Family::counter(&format!("kafka_server_{name}_total"), help, value as f64)
}

/// A gauge of Kafka's `ReplicaFetcherManager`.
fn manager_gauge(name: &str, help: &'static str, value: f64) -> Family {
    // Dashboards use both spellings of the label.
    let labels = ["clientId", "clientid"].map(|name| (name, "Replica".to_owned())).into();
    let name = format!("kafka_server_replicafetchermanager_{name}");
    Family { name, help, is_counter: false, samples: vec![Sample { labels, value }] }
}

/// A counter of Kafka's `FetcherStats`, with the `count` of each fetcher.
fn per_fetcher(
    fetchers: &BTreeMap<(NodeId, usize), Arc<FetcherCounts>>,
    name: &str,
    help: &'static str,
    count: fn(&FetcherCounts) -> u64,
) -> Family {
    let samples = fetchers.iter().map(|(&(leader, number), fetcher)| {
        Sample::labelled("clientId", client_id(leader, number), count(fetcher) as f64)
    });
    Family::counters(&format!("kafka_server_fetcherstats_{name}_total"), help, samples)
}

/// Kafka's name of a fetcher.
fn client_id(leader: NodeId, number: usize) -> String {
    format!("ReplicaFetcherThread-{number}-{leader}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_counts_and_sums_never_shrink() {
        let metrics = ReplicationMetrics::default();
        let value = |name: &str| {
            let families = metrics.families(0);
            families.iter().find(|one| one.name.ends_with(name)).unwrap().samples[0].value
        };
        let one = metrics.fetcher(2, 0);
        let other = metrics.fetcher(3, 0);
        one.set_up(true);
        one.appended(100);
        other.appended(10);
        let lag = |records| Lag { topic: "t".into(), partition: 0, records };
        one.report(vec![lag(5), lag(7)], 1);
        other.report(vec![lag(6)], 2);
        assert_eq!((value("_maxlag"), value("_failedpartitionscount")), (7.0, 3.0));
        assert_eq!((value("_deadthreadcount"), value("_replicationbytesin_total")), (1.0, 110.0));
        metrics.forget(2, 0);
        assert_eq!((value("_maxlag"), value("_replicationbytesin_total")), (6.0, 110.0));
        metrics.in_sync_changed(2, 1);
        assert_eq!((value("_isrshrinks_total"), value("_isrexpands_total")), (2.0, 1.0));
        metrics.in_sync_refused(3);
        assert_eq!(value("_failedisrupdates_total"), 3.0);
        let stats = metrics.families(0).remove(5);
        assert_eq!(stats.samples[0].labels[0].1, "ReplicaFetcherThread-0-3");
    }
}

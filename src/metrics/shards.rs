//! The shards of a coordinator: their states, the duration of their loads, the requests that wait for them.
//! A shard serves one partition of the coordinator's topic, such as `__consumer_offsets`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::held::Held;
use crate::{Family, Sample};
use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// How long a load counts towards the metrics, in ms: the window of Kafka's sensors.
const WINDOW_MS: Millis = 30_000;
/// The most loads that are remembered.
const LOADS_MAX: usize = 1_024;

/// The state of a coordinator shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardState {
    /// The shard's partition is being read.
    Loading,
    /// The shard answers requests.
    Active,
    /// The shard's partition could not be read.
    Failed,
}

/// Kafka's label values for the shard states, in the order of `ShardState`.
const STATES: [&str; 3] = ["loading", "active", "failed"];

/// One load of a coordinator shard: its end time and its duration.
#[derive(Clone, Copy, Debug)]
struct Load {
    ended: Millis,
    took_ms: Millis,
}

/// The metrics of all shards of one coordinator.
#[derive(Debug, Default)]
pub struct ShardMetrics {
    by_state: [AtomicUsize; 3],
    queued: AtomicUsize,
    loads: Mutex<VecDeque<Load>>,
    /// The start offsets of partitions whose redundant records were pruned.
    pruned: Mutex<BTreeMap<TopicPartition, Offset>>,
    /// Where long decisions are recorded, and under which name.
    pub held: OnceLock<(Arc<Held>, &'static str)>,
}

/// A guard that counts as one in a gauge until it is dropped.
#[derive(Debug)]
pub struct Counted {
    metrics: Arc<ShardMetrics>,
    counter: fn(&ShardMetrics) -> &AtomicUsize,
}

impl Drop for Counted {
    fn drop(&mut self) {
        (self.counter)(&self.metrics).fetch_sub(1, Ordering::Relaxed);
    }
}

impl ShardMetrics {
    fn count(self: &Arc<Self>, counter: fn(&Self) -> &AtomicUsize) -> Counted {
        counter(self).fetch_add(1, Ordering::Relaxed);
        Counted { metrics: Arc::clone(self), counter }
    }

    /// Counts a shard in this state until the returned guard is dropped.
    pub fn count_shard(self: &Arc<Self>, state: ShardState) -> Counted {
        self.count(match state {
            ShardState::Loading => |metrics| &metrics.by_state[0],
            ShardState::Active => |metrics| &metrics.by_state[1],
            ShardState::Failed => |metrics| &metrics.by_state[2],
        })
    }

    /// The number of shards whose last load has failed.
    pub fn failed(&self) -> usize {
        self.by_state[2].load(Ordering::Relaxed)
    }

    /// Counts a waiting request until the returned guard is dropped.
    pub fn queue(self: &Arc<Self>) -> Counted {
        self.count(|metrics| &metrics.queued)
    }

    /// Records a finished shard load.
    pub fn loaded(&self, ended: Millis, took_ms: Millis) {
        let mut loads = self.loads.lock();
        if loads.len() == LOADS_MAX {
            loads.pop_front();
        }
        loads.push_back(Load { ended, took_ms });
    }

    /// Records that a partition's redundant records before `offset` were deleted.
    pub fn pruned(&self, partition: &TopicPartition, offset: Offset) {
        self.pruned.lock().insert(partition.clone(), offset);
    }

    /// Forgets the pruned offsets of partitions that this node no longer leads: their new leaders report them.
    pub fn keep_pruned(&self, leads: impl Fn(&TopicPartition) -> bool) {
        self.pruned.lock().retain(|partition, _| leads(partition));
    }

    fn last_pruned(&self, name: String) -> Option<Family> {
        let samples: Vec<_> = self
            .pruned
            .lock()
            .iter()
            .map(|(partition, offset)| Sample {
                labels: vec![
                    ("topic", partition.topic.to_string()),
                    ("partition", partition.partition.to_string()),
                ],
                value: *offset as f64,
            })
            .collect();
        let help = "The first offset of the coordinator's partitions after the last deletion of redundant records.";
        (!samples.is_empty()).then_some(Family { name, help, is_counter: false, samples })
    }

    /// The average and the longest duration of the recent loads, in ms; 0 without any.
    fn recent_load_times(&self, now: Millis) -> (f64, Millis) {
        let mut loads = self.loads.lock();
        loads.retain(|load| now.saturating_sub(load.ended) < WINDOW_MS);
        let sum: Millis = loads.iter().map(|load| load.took_ms).sum();
        let max = loads.iter().map(|load| load.took_ms).fold(0, Millis::max);
        let average = if loads.is_empty() { 0.0 } else { sum as f64 / loads.len() as f64 };
        (average, max)
    }

    /// All series, under Kafka's group of metrics, such as `group_coordinator_metrics`.
    pub fn families(&self, group: &str, now: Millis) -> Vec<Family> {
        let name = |what: &str| format!("kafka_server_{group}_{what}");
        let (average, max) = self.recent_load_times(now);
        let by_state = STATES.into_iter().zip(&self.by_state).map(|(state, count)| {
            Sample::labelled("state", state, count.load(Ordering::Relaxed) as f64)
        });

        let mut families = vec![
            Family::gauges(
                &name("num_partitions"),
                "Partitions of the coordinator's topic that are in use here.",
                by_state,
            ),
            Family::gauge(
                &name("partition_load_time_max"),
                "The longest time to read a partition in the last 30 seconds, in ms.",
                max as f64,
            ),
            Family::gauge(
                &name("partition_load_time_avg"),
                "The average time to read a partition in the last 30 seconds, in ms.",
                average,
            ),
            Family::gauge(
                &name("event_queue_size"),
                "Requests that wait for the coordinator.",
                self.queued.load(Ordering::Relaxed) as f64,
            ),
        ];
        // Where each partition starts after the last deletion of its redundant records, if any.
        families.extend(self.last_pruned(name("last_pruned_offset")));
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_counted_by_state_and_loads_for_a_while() {
        let metrics = Arc::new(ShardMetrics::default());
        let value = |name: &str, now: Millis| {
            let families = metrics.families("group_coordinator_metrics", now);
            let name = format!("kafka_server_group_coordinator_metrics_{name}");
            let found = families.into_iter().find(|family| family.name == name);
            found.map(|family| family.samples.iter().map(|one| one.value).collect::<Vec<_>>())
        };
        let loading = metrics.count_shard(ShardState::Loading);
        let waiting = metrics.queue();
        assert_eq!(value("num_partitions", 0), Some(vec![1.0, 0.0, 0.0]));
        assert_eq!(value("event_queue_size", 0), Some(vec![1.0]));
        drop((loading, waiting));
        let _active = metrics.count_shard(ShardState::Active);
        assert_eq!(value("num_partitions", 0), Some(vec![0.0, 1.0, 0.0]));
        assert_eq!(value("event_queue_size", 0), Some(vec![0.0]));
        metrics.loaded(1_000, 20);
        metrics.loaded(2_000, 40);
        assert_eq!(value("partition_load_time_max", 3_000), Some(vec![40.0]));
        assert_eq!(value("partition_load_time_avg", 3_000), Some(vec![30.0]));
        assert_eq!(value("partition_load_time_avg", 31_500), Some(vec![40.0]));
        assert_eq!(value("partition_load_time_max", 60_000), Some(vec![0.0]));
    }
}

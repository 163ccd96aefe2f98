//! The brokers' traffic and the use of their disks over the last hour, for the overview's plots.
//!
//! These figures concern the whole cluster, so only users who may describe the cluster get them.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::may_describe_cluster;
use super::fault::Fault;
use vltava_client::Cluster;
use vltava_operations::clients::is_clusters_own;
use vltava_protocol::clock::Clock;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, NodeId};
use vltava_protocol::usage::{Question, Report};
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribeLogDirsRequest, DescribeLogDirsResponse,
};

/// How long a sample is kept.
const KEPT_MS: Millis = 60 * 60 * 1000;
/// The shortest time between two samples, which bounds their number however many pages ask.
const APART_MS: Millis = 4_000;
/// The time that each broker has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The bytes that a broker has exchanged with clients since its start.
#[derive(Clone, Copy, Default)]
struct Traffic {
    bytes_in: u64,
    bytes_out: u64,
}

/// The figures of all brokers at one time.
#[derive(Default)]
struct Sample {
    time_ms: Millis,
    /// The traffic of each running broker; none if it has not told.
    traffic: BTreeMap<NodeId, Option<Traffic>>,
    /// The used share of each broker's fullest disk, in percent.
    disk_percent: BTreeMap<NodeId, f64>,
}

/// The samples of the last hour, the oldest first.
#[derive(Default)]
pub(super) struct Load {
    samples: RefCell<VecDeque<Sample>>,
}

impl Load {
    /// Takes a sample, unless the last one is recent.
    pub(super) async fn sample(&self, cluster: &mut Cluster, clock: &Clock) {
        if !self.is_due(clock.monotonic()) {
            return;
        }
        let Ok(brokers) = cluster.node_ids().await else { return };
        let mut sample = Sample::default();

        // Both requests name no partitions, so their cost does not grow with the topics.
        let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
        for (broker, answer) in cluster.ask_each(&brokers, &request, ANSWER_MAX).await {
            if let Some(percent) = answer.ok().as_ref().and_then(fullest_disk_percent) {
                sample.disk_percent.insert(broker, percent);
            }
        }
        request.unknown_tags.push(tag::CLIENTS, encode(&Question::default()).as_bytes());
        for (broker, answer) in cluster.ask_each(&brokers, &request, ANSWER_MAX).await {
            sample.traffic.insert(broker, answer.ok().as_ref().and_then(client_traffic));
        }

        sample.time_ms = clock.monotonic();
        self.add(sample);
    }

    /// Whether the last sample is old enough for another one.
    fn is_due(&self, now_ms: Millis) -> bool {
        self.samples.borrow().back().is_none_or(|last| now_ms - last.time_ms >= APART_MS)
    }

    /// Adds a sample, unless another call has just done so, and drops those that are too old.
    fn add(&self, sample: Sample) {
        if !self.is_due(sample.time_ms) {
            return;
        }
        let mut samples = self.samples.borrow_mut();
        samples.retain(|old| sample.time_ms - old.time_ms <= KEPT_MS);
        samples.push_back(sample);
    }

    /// Answers the call `load`. Each point has its age in ms, the bytes a second since the point
    /// before it, and the use of each broker's disk.
    pub(super) async fn points(
        &self,
        cluster: &mut Cluster,
        clock: &Clock,
    ) -> Result<Value, Fault> {
        if !may_describe_cluster(cluster).await? {
            return Err(Fault::denied("These plots are for users who may describe the cluster."));
        }
        self.sample(cluster, clock).await;

        let now_ms = clock.monotonic();
        let samples = self.samples.borrow();
        let mut points = Vec::new();
        let mut previous = None;
        for sample in samples.iter() {
            let rates = previous.and_then(|previous| per_second(previous, sample));
            points.push(json!({
                "age": now_ms - sample.time_ms,
                "bytesIn": rates.map(|rates| rates.bytes_in),
                "bytesOut": rates.map(|rates| rates.bytes_out),
                "disks": sample.disk_percent,
            }));
            previous = Some(sample);
        }
        Ok(json!({"points": points}))
    }
}

/// The traffic of all brokers in each second between two samples. It is unknown if a running broker
/// has not told its own, because the sum of the others would look like a fall.
fn per_second(earlier: &Sample, later: &Sample) -> Option<Traffic> {
    let mut sum = Traffic::default();
    for (broker, now) in &later.traffic {
        let now = (*now)?;
        // A broker that has just started counts from the next sample on.
        let Some(before) = earlier.traffic.get(broker) else { continue };
        let before = (*before)?;
        sum.bytes_in += now.bytes_in.saturating_sub(before.bytes_in);
        sum.bytes_out += now.bytes_out.saturating_sub(before.bytes_out);
    }

    let elapsed_ms = (later.time_ms - earlier.time_ms).max(1).unsigned_abs();
    Some(Traffic {
        bytes_in: sum.bytes_in.saturating_mul(1_000) / elapsed_ms,
        bytes_out: sum.bytes_out.saturating_mul(1_000) / elapsed_ms,
    })
}

/// The used share of the fullest disk in a broker's response, rounded to a tenth of a percent.
fn fullest_disk_percent(answer: &DescribeLogDirsResponse) -> Option<f64> {
    let disks = answer.results.iter().filter(|dir| dir.total_bytes > 0);
    let shares = disks.map(|dir| 1.0 - dir.usable_bytes as f64 / dir.total_bytes as f64);
    shares.reduce(f64::max).map(|share| (share * 1_000.0).round() / 10.0)
}

/// Sums the traffic in a broker's report of its clients. Kafka's brokers send no such report.
fn client_traffic(answer: &DescribeLogDirsResponse) -> Option<Traffic> {
    let report: Report = decode(answer.unknown_tags.get(tag::CLIENTS)?).ok()?;
    let mut sum = Traffic::default();
    for client in &report.clients {
        // The cluster's own traffic would make an idle cluster look busy.
        if !is_clusters_own(&client.identity) {
            sum.bytes_in += client.bytes_in;
            sum.bytes_out += client.bytes_out;
        }
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample in which the brokers from 0 on have received these bytes.
    fn sample(time_ms: Millis, received: &[Option<u64>]) -> Sample {
        let traffic =
            received.iter().map(|bytes| bytes.map(|bytes_in| Traffic { bytes_in, bytes_out: 0 }));
        Sample { time_ms, traffic: (0..).zip(traffic).collect(), ..Sample::default() }
    }

    #[test]
    fn a_restart_or_a_silent_broker_gives_no_wrong_rate() {
        let rate = |earlier: &[Option<u64>], later: &[Option<u64>]| {
            per_second(&sample(0, earlier), &sample(10_000, later)).map(|rates| rates.bytes_in)
        };
        assert_eq!(rate(&[Some(0), Some(500)], &[Some(100), Some(700)]), Some(30));
        assert_eq!(rate(&[Some(0), Some(500)], &[Some(100), Some(7)]), Some(10), "a restart");
        assert_eq!(rate(&[Some(0)], &[Some(100), Some(9_000)]), Some(10), "a new broker");
        assert_eq!(rate(&[Some(0), Some(500)], &[Some(100), None]), None);
    }

    #[test]
    fn the_samples_are_bounded() {
        let load = Load::default();
        for second in 0..10_000 {
            load.add(sample(second * 1_000, &[]));
        }
        assert_eq!(load.samples.borrow().len() as Millis, KEPT_MS / APART_MS + 1);
    }
}

//! A broker's report for the healer: its fullest disk, and the size and the traffic of its replicas.
//!
//! The load report travels as a tagged field of a heartbeat, because a controller may have no login for the listeners
//! of brokers. Kafka's controllers skip the field, and Kafka's brokers send none.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use vltava_protocol::types::{Millis, TopicPartition};

/// The most replicas in a report. The largest and busiest come first.
const REPLICAS_MAX: usize = 20_000;

/// One replica. Rates are in bytes a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaLoad {
    /// The replica's size in bytes.
    pub bytes: u64,
    /// The rate at which producers write to the partition.
    pub rate_in: u64,
    /// The rate at which consumers read from the replica.
    pub rate_out: u64,
    /// Whether the replica is on the broker's fullest disk.
    pub is_on_fullest: bool,
}

/// One broker's report of its fullest disk and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// The size of the fullest disk; 0 if it is not known.
    pub total: u64,
    /// The used bytes of the broker's fullest disk.
    pub used: u64,
    /// The replicas that have bytes or traffic.
    pub replicas: BTreeMap<TopicPartition, ReplicaLoad>,
}

impl Load {
    /// The report as a line for the disk, and one for each replica.
    pub(crate) fn encode(&self) -> String {
        let mut replicas: Vec<_> = self.replicas.iter().collect();
        if replicas.len() > REPLICAS_MAX {
            // An hour of traffic weighs as much as the same bytes on the disk.
            replicas.sort_by_key(|(_, replica)| {
                Reverse(replica.bytes / 3600 + replica.rate_in + replica.rate_out)
            });
            replicas.truncate(REPLICAS_MAX);
        }
        let mut lines = vec![format!("{} {}", self.total, self.used)];
        lines.extend(replicas.into_iter().map(|(topic_partition, replica)| {
            let ReplicaLoad { bytes, rate_in, rate_out, is_on_fullest } = *replica;
            let flag = u8::from(is_on_fullest);
            format!(
                "{} {} {bytes} {rate_in} {rate_out} {flag}",
                topic_partition.topic, topic_partition.partition
            )
        }));
        lines.join("\n")
    }

    /// Parses a report. Returns `None` for a text of another form. Extra fields of a line are
    /// ignored, since they are reserved for later releases.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let mut disk = lines.next()?.split(' ');
        let total = parse_capped(disk.next(), 56)?;
        let used = parse_capped(disk.next(), 56)?;
        let replicas = lines.take(REPLICAS_MAX).map(parse_replica).collect::<Option<_>>()?;
        Some(Self { total, used, replicas })
    }
}

/// Parses a number and caps it at 2 to the power of `bits`, so that no sum overflows.
fn parse_capped(text: Option<&str>, bits: u32) -> Option<u64> {
    Some(text?.parse::<u64>().ok()?.min(1 << bits))
}

fn parse_replica(line: &str) -> Option<(TopicPartition, ReplicaLoad)> {
    let mut parts = line.split(' ');
    let topic_partition = TopicPartition::new(parts.next()?, parts.next()?.parse().ok()?);
    let load = ReplicaLoad {
        bytes: parse_capped(parts.next(), 44)?,
        rate_in: parse_capped(parts.next(), 34)?,
        rate_out: parse_capped(parts.next(), 34)?,
        is_on_fullest: parts.next()? == "1",
    };
    Some((topic_partition, load))
}

/// The rate of a byte counter, smoothed so that it reflects most of a change after one window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Smoothed {
    /// The time and the value of the last reading of the byte counter.
    last: Option<(Millis, u64)>,
    rate: f64,
}

impl Smoothed {
    /// Takes a reading, and returns the rate in bytes a second.
    pub(crate) fn read(&mut self, count: u64, now: Millis, window_ms: Millis) -> u64 {
        if let Some((then, before)) = self.last.replace((now, count)) {
            let passed_ms = (now - then).max(1) as f64;
            let rate = count.saturating_sub(before) as f64 * 1000.0 / passed_ms;
            let weight = 1.0 - (-3.0 * passed_ms / window_ms.max(1) as f64).exp();
            self.rate += (rate - self.rate) * weight;
        }
        self.rate as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_round_trips_and_other_texts_are_refused() {
        let one = ReplicaLoad { bytes: 5, rate_in: 6, rate_out: 7, is_on_fullest: true };
        let load =
            Load { total: 9, used: 8, replicas: [(TopicPartition::new("t", 1), one)].into() };
        assert_eq!(Load::decode(&load.encode()), Some(load));
        for text in ["", "1", "1 x", "1 2\nt", "1 2\nt 1 -5 0 0 0"] {
            assert_eq!(Load::decode(text), None, "{text}");
        }
    }

    #[test]
    fn a_smoothed_rate_converges_within_its_window() {
        let mut smoothed = Smoothed::default();
        let read =
            |second: u32| smoothed.read(u64::from(second) * 1000, i64::from(second) * 1000, 60_000);
        let rates: Vec<u64> = (0..=60).map(read).collect();
        assert!(rates[1] < 100 && (940..=1000).contains(&rates[60]), "{rates:?}");
    }
}

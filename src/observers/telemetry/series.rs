//! The pushed metrics, in a limited number of series: the latest value of each, or the sum of its changes.

use std::collections::BTreeMap;

use super::otlp::{Point, TEXT_BYTES_MAX};
use super::subscriptions::Client;
use vltava_metrics::{Family, Sample};
use vltava_protocol::types::{Millis, Uuid};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    name: String,
    instance: Uuid,
    attributes: String,
}

#[derive(Debug)]
struct StoredSeries {
    client_id: String,
    software: String,
    value: f64,
    is_counter: bool,
    /// The time at which the series is removed, unless the client pushes again.
    keep_until: Millis,
}

/// The series of all clients.
#[derive(Debug)]
pub(super) struct Series {
    max: usize,
    stored: BTreeMap<Key, StoredSeries>,
}

impl Series {
    pub(super) fn new(max: usize) -> Self {
        Self { max, stored: BTreeMap::new() }
    }

    /// Stores the metrics of a client. Series beyond the limit are dropped.
    pub(super) fn store(&mut self, client: &Client<'_>, points: Vec<Point>, keep_until: Millis) {
        if client.client_id.len() > TEXT_BYTES_MAX {
            return;
        }
        for point in points {
            let Point { name, attributes, value, is_delta, is_counter } = point;
            let key = Key { name: series_name(&name), instance: client.instance, attributes };
            if let Some(stored) = self.stored.get_mut(&key) {
                stored.value = if is_delta { stored.value + value } else { value };
                stored.keep_until = keep_until;
            } else if self.stored.len() < self.max {
                let (software, version) = client.software;
                let stored = StoredSeries {
                    client_id: client.client_id.to_owned(),
                    software: format!("{software} {version}"),
                    value,
                    is_counter,
                    keep_until,
                };
                self.stored.insert(key, stored);
            }
        }
    }

    /// Removes expired series, and returns the others grouped by their name.
    pub(super) fn families(&mut self, now: Millis) -> Vec<Family> {
        self.stored.retain(|_, stored| stored.keep_until > now);

        let mut families: Vec<Family> = Vec::new();
        // The map is sorted by name, so the series of one family are adjacent.
        for (key, stored) in &self.stored {
            if families.last().is_none_or(|family| family.name != key.name) {
                families.push(Family {
                    name: key.name.clone(),
                    help: "Pushed by clients.",
                    is_counter: stored.is_counter,
                    samples: Vec::new(),
                });
            }
            let labels = vec![
                ("client_instance_id", key.instance.to_string()),
                ("client_id", stored.client_id.clone()),
                ("client_software", stored.software.clone()),
                ("attributes", key.attributes.clone()),
            ];
            if let Some(family) = families.last_mut() {
                family.samples.push(Sample { labels, value: stored.value });
            }
        }
        families
    }
}

/// A metric's name in Prometheus's alphabet, with a prefix that none of the node's own metrics has.
fn series_name(name: &str) -> String {
    format!("client_telemetry_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
}

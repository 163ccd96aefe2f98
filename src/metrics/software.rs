//! The software of connected clients: how many connections each name and version has, by listener.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Family, Sample};

/// The most distinct kinds of software that are tracked, since clients choose their own names.
const KINDS_MAX: usize = 1_000;

/// Listener, name and version.
type Kind = (Arc<str>, String, String);

/// Connections by listener, client name and version. Each connection holds a clone of its entry's
/// `Arc`, so the reference count is the metric.
#[derive(Debug, Default)]
pub struct SoftwareMetrics(Mutex<BTreeMap<Kind, Arc<()>>>);

impl SoftwareMetrics {
    /// Counts a connection until the returned `Arc` is dropped; none if too many distinct clients are tracked.
    pub fn count(&self, listener: &Arc<str>, name: &str, version: &str) -> Option<Arc<()>> {
        let mut kinds = self.0.lock();
        let kind = (listener.clone(), or_unknown(name), or_unknown(version));
        if !kinds.contains_key(&kind) && kinds.len() >= KINDS_MAX {
            kinds.retain(|_, token| Arc::strong_count(token) > 1);
            if kinds.len() >= KINDS_MAX {
                return None;
            }
        }
        Some(kinds.entry(kind).or_default().clone())
    }

    /// The number of connections of each kind of software. The map holds one reference of each
    /// entry itself.
    pub(super) fn families(&self) -> Vec<Family> {
        let mut kinds = self.0.lock();
        kinds.retain(|_, token| Arc::strong_count(token) > 1);
        let samples = kinds.iter().map(|((listener, name, version), token)| Sample {
            labels: vec![
                ("clientSoftwareName", name.clone()),
                ("clientSoftwareVersion", version.clone()),
                ("listener", listener.to_string()),
                ("networkProcessor", "0".to_owned()),
            ],
            value: (Arc::strong_count(token) - 1) as f64,
        });
        let name = "kafka_server_socket_server_metrics_connections";
        let help = "Connections by the software of their clients.";
        vec![Family::gauges(name, help, samples)]
    }
}

/// Old clients do not report their software.
fn or_unknown(text: &str) -> String {
    if text.is_empty() { "unknown" } else { text }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_count_while_they_live() {
        let metrics = SoftwareMetrics::default();
        let listener: Arc<str> = "A".into();
        let count = |version: &str| metrics.count(&listener, "librdkafka", version);
        let values = || {
            let samples = metrics.families().remove(0).samples;
            samples.iter().map(|sample| sample.value).collect::<Vec<_>>()
        };
        let marks = [count("1"), count("1"), count("2")];
        assert_eq!(values(), [2.0, 1.0]);
        drop(marks);
        assert!(values().is_empty());
        let all: Vec<_> = (0..KINDS_MAX).map(|version| count(&version.to_string())).collect();
        assert!(all.iter().all(Option::is_some) && count("one more").is_none());
    }
}

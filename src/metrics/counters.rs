//! Counters that the `prometheus` package holds, with one series for each combination of their labels' values.
//!
//! Counting looks the labels up, so this is for events that are rare beside records: logins and dead letters.

use prometheus::core::Collector;
use prometheus::proto::Metric;
use prometheus::{IntCounterVec, Opts};

use crate::{Family, Sample};

/// The counters of one name, with `N` labels.
#[derive(Debug)]
pub(super) struct Counters<const N: usize> {
    name: &'static str,
    help: &'static str,
    labels: [&'static str; N],
    counts: IntCounterVec,
}

impl<const N: usize> Counters<N> {
    /// Creates the counters. Each series appears with its first event.
    pub(super) fn new(name: &'static str, labels: [&'static str; N], help: &'static str) -> Self {
        let counts = IntCounterVec::new(Opts::new(name, help), &labels);
        Self { name, help, labels, counts: counts.expect("the names are constants") }
    }

    pub(super) fn add(&self, values: [&str; N], events: u64) {
        self.counts.with_label_values(&values).inc_by(events);
    }

    pub(super) fn family(&self) -> Family {
        let collected = self.counts.collect();
        let samples = collected
            .iter()
            .flat_map(|family| family.get_metric())
            .map(|metric| self.sample(metric))
            .collect();
        Family { name: self.name.to_owned(), help: self.help, is_counter: true, samples }
    }

    fn sample(&self, metric: &Metric) -> Sample {
        // The `prometheus` crate sorts labels by name, but users' scripts expect the order of
        // Kafka's exporters.
        let labels = self.labels.into_iter().filter_map(|name| {
            let label = metric.get_label().iter().find(|label| label.name() == name)?;
            Some((name, label.value().to_owned()))
        });
        Sample { labels: labels.collect(), value: metric.get_counter().get_value() }
    }
}

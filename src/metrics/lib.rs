//! Counters and gauges, under the names that Kafka's dashboards ask for, and their text exposition.
//!
//! Events are counted where they happen. The present state (partitions, connections, offsets) is read at the time of a
//! scrape, by collectors that the owners register. No decision depends on a metric.
//!
//! Most series are a [`Family`]. Those of topics and partitions are in a [`Table`], since a node may have ten thousand.
//! `text` writes both, and `spellings` has the names that some dashboards have for the same series.

mod authentication;
mod cleaner;
mod counters;
mod dead_letters;
mod groups;
mod held;
mod histogram;
mod logs;
mod meter;
mod partitions;
mod quorum;
mod recent;
mod replication;
mod request_series;
mod requests;
mod shards;
mod share_state;
mod software;
mod spellings;
mod stripes;
mod table;
mod text;
mod throughput;
mod tiering;
mod topics;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use vltava_protocol::types::Millis;

pub use authentication::AuthenticationMetrics;
pub use cleaner::{Cleaned, CleanerMetrics};
pub use dead_letters::DeadLetterMetrics;
pub use groups::GroupMetrics;
pub use held::Held;
pub use logs::LogMetrics;
pub use meter::{Meter, Rate};
pub use partitions::PartitionCounts;
pub use quorum::{Leading, QuorumMetrics};
pub use replication::{FetcherCounts, Lag, ReplicationMetrics};
pub use requests::{ApiSlot, RequestMetrics, RequestTimings};
pub use shards::{Counted, ShardMetrics, ShardState};
pub use share_state::ShareStateMetrics;
pub use software::SoftwareMetrics;
pub use stripes::{StripedCounter, choose_stripe};
pub use table::{Column, Table, labels};
pub use text::Exposition;
pub use tiering::{RemoteEvent, TieringMetrics};
pub use topics::{TopicCounts, TopicMetrics};
pub use transactions::{TransactionMetrics, Waiting};

/// One value with its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Label names and values.
    pub labels: Vec<(&'static str, String)>,
    pub value: f64,
}

impl Sample {
    /// A value without labels.
    pub fn plain(value: f64) -> Self {
        Self { labels: Vec::new(), value }
    }

    pub fn labelled(label: &'static str, text: impl ToString, value: f64) -> Self {
        Self { labels: vec![(label, text.to_string())], value }
    }
}

/// One series name and its values.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The name as it is exposed.
    pub name: String,
    /// The one-sentence help text.
    pub help: &'static str,
    /// Whether the series is a counter, and not a gauge.
    pub is_counter: bool,
    /// The values.
    pub samples: Vec<Sample>,
}

impl Family {
    /// Gauges of one name.
    pub fn gauges(
        name: &str,
        help: &'static str,
        samples: impl IntoIterator<Item = Sample>,
    ) -> Self {
        Self { name: name.to_owned(), help, is_counter: false, samples: Vec::from_iter(samples) }
    }

    /// Counters of one name.
    pub fn counters(
        name: &str,
        help: &'static str,
        samples: impl IntoIterator<Item = Sample>,
    ) -> Self {
        Self { is_counter: true, ..Self::gauges(name, help, samples) }
    }

    /// A gauge with one value and no labels.
    pub fn gauge(name: &str, help: &'static str, value: f64) -> Self {
        Self::gauges(name, help, [Sample::plain(value)])
    }

    /// A counter with one value and no labels.
    pub fn counter(name: &str, help: &'static str, value: f64) -> Self {
        Self::counters(name, help, [Sample::plain(value)])
    }
}

/// The series that one collector returns for a scrape.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// Series with a few values each.
    pub families: Vec<Family>,
    /// Series with many rows, such as topics or partitions.
    pub tables: Vec<Table>,
}

impl Page {
    /// Adds the series of `other`.
    pub fn extend(&mut self, other: Self) {
        self.families.extend(other.families);
        self.tables.extend(other.tables);
    }

    /// Drops each metric with more than `max_series` series, since a part of them would give wrong
    /// sums. Adds a gauge that names the dropped metrics.
    fn limit(&mut self, max_series: usize) {
        let mut left_out = BTreeMap::new();
        for family in self.families.extract_if(.., |family| family.samples.len() > max_series) {
            left_out.insert(family.name, family.samples.len());
        }
        for table in self.tables.extract_if(.., |table| table.row_count() > max_series) {
            for (name, _) in table.columns() {
                left_out.insert((*name).to_owned(), table.row_count());
            }
        }

        let samples = left_out
            .into_iter()
            .map(|(name, count)| Sample::labelled("metric", name, count as f64));
        let help = "The series of each metric that metrics.series.max leaves out.";
        self.families.push(Family::gauges("vltava_metrics_left_out_series", help, samples));
    }

    /// The page in Prometheus' text format.
    pub fn to_text(&self) -> String {
        Exposition::new(self.clone()).into_text()
    }
}

impl From<Vec<Family>> for Page {
    fn from(families: Vec<Family>) -> Self {
        Self { families, tables: Vec::new() }
    }
}

type Collect = dyn Fn() -> Page + Send + Sync;
/// Data collected from actors, as a closure that turns it into series on another thread.
pub type Found = Box<dyn FnOnce() -> Page + Send>;
type Asked = Pin<Box<dyn Future<Output = Found>>>;
type Ask = dyn Fn() -> Asked + Send + Sync;

/// A node's metrics.
#[derive(Default)]
pub struct Metrics {
    /// Traffic, in all and by topic.
    pub topics: TopicMetrics,
    /// Requests, by API.
    pub requests: RequestMetrics,
    /// Long work on the serving threads.
    pub held: Arc<Held>,
    /// Background work on logs.
    pub logs: LogMetrics,
    /// Logins and TLS handshakes.
    pub authentication: AuthenticationMetrics,
    /// The software of connected clients.
    pub software: SoftwareMetrics,
    /// The log cleaner.
    pub cleaner: CleanerMetrics,
    /// Events of groups.
    pub groups: Arc<GroupMetrics>,
    /// Writes of the state of share partitions.
    pub share_state: Arc<ShareStateMetrics>,
    /// The dead letters of share groups.
    pub dead_letters: DeadLetterMetrics,
    /// The fetchers of followed partitions.
    pub replication: ReplicationMetrics,
    /// Tiered storage.
    pub tiering: TieringMetrics,
    /// Transactions that wait for verification or for their end markers.
    pub transactions: TransactionMetrics,
    /// Leaders that were elected without being in sync, since the start of this node.
    pub unclean_elections: AtomicU64,
    /// Leaders that were elected as eligible leader replicas (KIP-966), since the start of this node.
    pub eligible_elections: AtomicU64,
    /// How often fetches have read a partition.
    pub fetched_partitions: StripedCounter,
    /// How often the metadata log could not be applied.
    pub metadata_errors: AtomicU64,
    /// `metrics.series.max`, if it is set.
    pub series_max: OnceLock<usize>,
    /// The callbacks of [`Self::on_scrape`].
    collectors: RwLock<Vec<Arc<Collect>>>,
    /// The callbacks of [`Self::on_scrape_ask`].
    askers: RwLock<Vec<Arc<Ask>>>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

impl Metrics {
    /// Creates the metrics with all counts at 0.
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// Registers `collect` to be called at each scrape, on a thread that may block.
    pub fn on_scrape<P: Into<Page>>(&self, collect: impl Fn() -> P + Send + Sync + 'static) {
        self.collectors.write().push(Arc::new(move || collect().into()));
    }

    /// Registers `ask` to be called at each scrape, for data that must be awaited from actors.
    pub fn on_scrape_ask(&self, ask: impl Fn() -> Asked + Send + Sync + 'static) {
        self.askers.write().push(Arc::new(ask));
    }

    /// The series of the event counters.
    fn event_series(&self, now: Millis) -> Page {
        let Page { mut families, mut tables } = self.topics.page();
        tables.push(self.topics.rates(now));
        tables.push(self.replication.lags());
        families.push(Family::counter(
            "vltava_fetch_partition_reads_total",
            "Partition reads by fetches. An idle partition of a fetch session counts once every five seconds.",
            self.fetched_partitions.sum() as f64,
        ));

        families.extend(self.requests.families(now));
        families.push(self.held.family(now));
        families.extend(self.authentication.families());
        families.extend(self.software.families());
        families.extend(self.logs.families());
        families.extend(self.cleaner.families(now));
        families.extend(self.replication.families(now));
        families.extend(self.groups.families(now));
        families.extend(self.share_state.families(now));
        families.extend(self.dead_letters.families());
        families.extend(self.transactions.families(now));
        Page { families, tables }
    }

    /// Reads all series, for a scraper.
    pub async fn scrape(self: &Arc<Self>, now: Millis) -> Exposition {
        self.read(now, Exposition::new).await
    }

    /// Like [`scrape`](Self::scrape), with the names of Strimzi's metrics reporter.
    pub async fn scrape_like_reporter(self: &Arc<Self>, now: Millis) -> Exposition {
        self.read(now, Exposition::like_reporter).await
    }

    /// Reads all series for a scrape, and returns what `finish` makes of them. The other names that
    /// some dashboards have for them (`spellings`) are not added yet. `finish` runs on a thread
    /// that may block. If that thread panics, the result is `T::default()`.
    pub async fn read<T: Default + Send + 'static>(
        self: &Arc<Self>,
        now: Millis,
        finish: fn(Page) -> T,
    ) -> T {
        let collectors = self.collectors.read().clone();
        let askers = self.askers.read().clone();

        // The `collectors` read state directly. The `askers` must ask actors, so await them first.
        // Each answer is a closure that turns the actor's data into series.
        let mut answers = Vec::with_capacity(askers.len());
        for ask in askers {
            answers.push(ask().await);
        }

        let metrics = self.clone();
        // Runs on the blocking pool: with ten thousand partitions, collecting would stall this async thread.
        let reading = vltava_runtime::blocking::spawn_blocking(move || {
            let mut page = metrics.event_series(now);
            for to_page in answers {
                page.extend(to_page());
            }
            for collect in &collectors {
                page.extend(collect());
            }
            // Drop each metric that has more series than `metrics.series.max`.
            if let Some(&max_series) = metrics.series_max.get() {
                page.limit(max_series);
            }
            finish(page)
        });
        reading.await.unwrap_or_default()
    }

    /// All series in Prometheus' text format.
    pub async fn render(self: &Arc<Self>, now: Millis) -> String {
        self.scrape(now).await.into_text()
    }
}

#[cfg(test)]
mod tests {
    use crate::*;

    #[tokio::test]
    async fn a_metric_with_too_many_series_is_left_out_and_named() {
        let metrics = Metrics::new();
        metrics.series_max.get_or_init(|| 5);
        (0..6).for_each(|n| metrics.topics.counts(&format!("t{n}")).records_in(100, 3));
        let text = metrics.render(0).await;
        assert!(
            !text.contains("topic=\"t0\"") && text.contains("vltava_fetch_partition_reads_total")
        );
        assert!(
            text.contains(
                "left_out_series{metric=\"kafka_server_brokertopicmetrics_bytesin_total\"}"
            ),
            "{text}"
        );
    }

    #[tokio::test]
    async fn series_have_the_names_of_the_dashboards() {
        let metrics = Metrics::new();
        metrics.topics.counts("t").records_in(100, 3);
        metrics.on_scrape(|| {
            vec![Family::gauge(
                "kafka_server_replicamanager_partitioncount",
                "Partitions here.",
                2.0,
            )]
        });
        let text = metrics.render(0).await;
        assert!(
            text.contains("kafka_server_brokertopicmetrics_bytesin_total{topic=\"t\"} 100"),
            "{text}"
        );
        assert!(text.contains("kafka_server_brokertopicmetrics_messagesin_total 3"), "{text}");
        assert!(text.contains("kafka_server_replicamanager_partitioncount 2"), "{text}");
    }
}

//! Gives the partitions of one link that this broker leads to one fetcher for each broker of the source.
//!
//! A *link* describes another cluster, the *source*, from which this one mirrors topics. A fetcher
//! is a task that copies partitions from one source broker, and a [`Job`] is one such partition.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::actor::join_next_task;
use crate::fetching::{self, Job, Shared};
use crate::holding::{self, Holds};
use crate::leading::{self, Halt, LedPartition};
use crate::source::{self, Missing};
use crate::stale_epochs;
use vltava_client::{Cluster, Security};
use vltava_metadata::Image;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_protocol::mirrors::link::{Link, REFRESH_MS, THROTTLE};
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{TopicId, host_port};
use vltava_protocol::wire::messages::metadata::MetadataResponse;
use vltava_replicas::replication::quota::ReplicationQuota;
use vltava_requests::api::context::Context;

/// The minimum interval between metadata requests to the source.
const METADATA_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The backoff after a metadata request that has failed, or has not found a partition's leader.
const METADATA_BACKOFF: Duration = Duration::from_secs(1);
/// The interval between checks whether the link's certificate files have changed.
const SETTINGS_PAUSE: Duration = Duration::from_secs(5);
/// The longest refresh interval, so that a deadline cannot overflow the clock.
const REFRESH_MS_MAX: i64 = 86_400_000;

/// The partitions of `link` that are to be fetched.
fn partitions_to_fetch(context: &Context, link: &Link) -> Vec<LedPartition> {
    let mut partitions = leading::led_partitions(context, &context.image(), |mirror| {
        mirror.link == link.name && matches!(mirror.phase, Phase::Mirroring | Phase::Draining)
    });
    partitions.retain(|led| {
        led.stored.keep.is_none() && led.stored.failure.is_none() && led.stored.stop.is_none()
    });
    partitions
}

/// The interval between refreshes of the source's metadata.
pub(super) fn refresh_interval(link: &Link) -> Duration {
    Duration::from_millis(link.number(REFRESH_MS).min(REFRESH_MS_MAX).unsigned_abs())
}

/// Loads the link's connection settings, and retries until that succeeds. Meanwhile its partitions
/// show the problem.
async fn load_settings(context: &Context, link: &Link) -> vltava_client::Settings {
    loop {
        match source::settings(context, link).await {
            Ok(settings) => return settings,
            Err(why) => {
                for led in partitions_to_fetch(context, link) {
                    led.record_halt(Halt::Problem(why.clone()), &mut Vec::new());
                }
            }
        }
        sleep(SETTINGS_PAUSE).await;
    }
}

/// Reads the trust store and the certificate again when their files change, for all connections of the link on this
/// broker. A keytab is read at each login.
async fn watch_files(link: &Link, security: Security) -> Infallible {
    if !link.protocol().ends_with("SSL") {
        return std::future::pending().await;
    }
    let mut last_failure = None;
    loop {
        sleep(SETTINGS_PAUSE).await;
        let shared = security.clone();
        let read = vltava_runtime::blocking::spawn_blocking(move || shared.reload()).await;
        let failure = read.ok().and_then(Result::err);
        if let Some(why) = failure.as_ref()
            && failure != last_failure
        {
            tracing::warn!(link = %link.name, %why, "cannot reload a mirror's certificates; the old ones stay in use");
        }
        last_failure = failure;
    }
}

struct SourceMetadata {
    source: Cluster,
    /// The source's last Metadata response, with its topics and partitions sorted.
    metadata: MetadataResponse,
    /// The error of the last metadata request. The known leaders may still answer.
    failure: Option<String>,
    /// The topics of the last metadata request, each with the id that it must have.
    topics: BTreeSet<(String, TopicId)>,
    asked_at: Instant,
    due_at: Instant,
}

impl SourceMetadata {
    /// Asks the source for the metadata of the topics of `partitions`, if a refresh is due or one of
    /// the topics was not in the last request. The next refresh is due after `interval`, or sooner
    /// after a failure.
    async fn refresh(&mut self, partitions: &[LedPartition], interval: Duration) {
        let topics: BTreeSet<_> = partitions
            .iter()
            .map(|led| (led.source_name().to_owned(), led.mirror.source_topic))
            .collect();
        let has_new_topic = !topics.is_subset(&self.topics);
        if !has_new_topic && Instant::now() < self.due_at {
            return;
        }

        let unique_names: BTreeSet<_> = topics.iter().map(|(name, _)| name.clone()).collect();
        let names: Vec<_> = unique_names.into_iter().collect();
        if names.is_empty() {
            self.topics = topics;
            self.due_at = Instant::now() + interval;
            return;
        }

        let may_create_topics = false;
        let answer = self.source.metadata(Some(&names), may_create_topics).await;
        let pause = if answer.is_ok() { interval } else { METADATA_BACKOFF };
        match answer {
            Ok(mut metadata) => {
                // Kafka 2.1 to 2.3 may report leader epochs that are too low.
                Box::pin(stale_epochs::correct(&mut self.source, &mut metadata)).await;
                // Sorted, so that `find_leader` can use a binary search.
                metadata.topics.sort_by(|a, b| a.name.cmp(&b.name));
                for topic in &mut metadata.topics {
                    topic.partitions.sort_by_key(|partition| partition.partition_index);
                }
                self.metadata = metadata;
                self.failure = None;
            }
            Err(error) => {
                let error = self.source.with_cause(error);
                self.failure = Some(format!("The source does not answer: {error}"));
                if has_new_topic {
                    // The old metadata may describe an earlier topic of the same name.
                    self.metadata = MetadataResponse::default();
                }
            }
        }

        self.asked_at = Instant::now();
        self.due_at = self.asked_at + pause;
        self.topics = topics;
    }

    /// Schedules a refresh of the metadata `pause` after the last one, unless it is due earlier.
    fn refresh_soon(&mut self, pause: Duration) {
        self.due_at = self.due_at.min(self.asked_at + pause);
    }

    /// The halt for a partition whose leader is not found. If the last refresh has failed, that error
    /// is the real cause, and takes the place of `why`.
    fn problem(&self, why: String) -> Halt {
        Halt::Problem(self.failure.clone().unwrap_or(why))
    }

    /// Finds the partition's leader in the source's metadata. Returns that broker's address, and the
    /// job for its fetcher.
    fn find_leader(&self, image: &Image, led: &LedPartition) -> Result<(String, Job), Halt> {
        let metadata = &self.metadata;
        let name = led.source_name();
        let index =
            metadata.topics.binary_search_by(|topic| topic.name.as_deref().cmp(&Some(name)));
        let topic = index.ok().and_then(|index| metadata.topics.get(index));
        // Check that this is still the cluster and the topic from which the mirror has started.
        let topic = match source::identify(metadata, topic, name, &led.mirror) {
            Ok(topic) => topic,
            Err(Missing::Transient(why)) => return Err(self.problem(why)),
            Err(Missing::Permanent(why)) => return Err(led.fail(why)),
        };

        let leaderless = || self.problem("The partition has no leader at the source.".to_owned());
        let index = topic
            .partitions
            .binary_search_by_key(&led.replica.id.partition, |partition| partition.partition_index);
        let partition = index
            .ok()
            .and_then(|index| topic.partitions.get(index))
            .filter(|partition| partition.leader_epoch >= 0)
            .ok_or_else(leaderless)?;
        let broker = metadata
            .brokers
            .iter()
            .find(|broker| broker.node_id == partition.leader_id)
            .ok_or_else(leaderless)?;

        let source_topic = topic.topic_id;
        let source_epoch = partition.leader_epoch;
        let stores_in_clear = holding::stores_in_clear(image, led);
        let job = Job { led: led.clone(), source_topic, source_epoch, stores_in_clear };
        Ok((host_port(&broker.host, broker.port), job))
    }
}

/// The running fetchers by their source broker's address, each with the channel for its jobs.
type Fetchers = BTreeMap<String, (watch::Sender<Vec<Job>>, AbortHandle)>;

/// The task of a link that runs its fetchers, and reloads its certificates.
pub(super) async fn run(context: Arc<Context>, link: Link) {
    let settings = load_settings(&context, &link).await;
    let security = settings.route.security.clone();
    tokio::select! {
        biased;
        () = dispatch(context, &link, settings) => {}
        never = watch_files(&link, security) => match never {},
    }
}

/// Assigns the link's partitions to one fetcher for each source broker. The assignment is repeated
/// whenever the metadata of either cluster may have changed.
async fn dispatch(context: Arc<Context>, link: &Link, settings: vltava_client::Settings) {
    let mut metadata_changes = context.shown.subscribe();
    let interval = refresh_interval(link);
    let source = source::cluster(link, settings.clone());
    let now = Instant::now();
    let metadata = MetadataResponse::default();
    let topics = BTreeSet::new();
    let mut source_metadata =
        SourceMetadata { source, metadata, failure: None, topics, asked_at: now, due_at: now };

    let shared = Arc::new(Shared {
        context: context.clone(),
        link: link.name.clone(),
        settings,
        leaders_in_doubt: Notify::new(),
        quota: ReplicationQuota::default(),
        rate: link.number(THROTTLE),
        // Whether the link copies the topic setting `masked.tags`. Only then does a topic here show
        // whether the source hides fields of its records.
        copies_tags: link.filter("topic.properties").matches(MASKED_TAGS),
    });

    let mut holds = Holds::new(shared.copies_tags);
    let mut fetchers = Fetchers::new();
    let mut tasks = JoinSet::new();
    loop {
        let partitions = partitions_to_fetch(&context, link);
        source_metadata.refresh(&partitions, interval).await;
        let is_source_up = source_metadata.failure.is_none();
        if is_source_up {
            holds.refresh(&context, link, &mut source_metadata.source, &partitions).await;
        }

        let image = context.image();
        let mut jobs = BTreeMap::<String, Vec<Job>>::new();
        let mut reports = Vec::new();
        for led in &partitions {
            let found = source_metadata.find_leader(&image, led).and_then(|(address, job)| {
                holds.check(&image, &job)?;
                Ok((address, job))
            });
            match found {
                Ok((address, job)) => jobs.entry(address).or_default().push(job),
                Err(halt) => {
                    led.record_halt(halt, &mut reports);
                    source_metadata.refresh_soon(METADATA_BACKOFF);
                }
            }
        }

        drop(image);
        assign(&shared, jobs, &mut fetchers, &mut tasks);
        // Have the controller store the failures that `find_leader` has found.
        leading::send_reports(&context, reports).await;

        tokio::select! {
            biased;
            () = join_next_task(&mut tasks) => {}
            // A fetcher suspects that a leader at the source has changed.
            () = shared.leaders_in_doubt.notified() => source_metadata.refresh_soon(METADATA_INTERVAL_MIN),
            changed = metadata_changes.changed() => if changed.is_err() { return },
            () = sleep_until(source_metadata.due_at) => {}
            () = sleep_until(holds.due_at), if is_source_up && !partitions.is_empty() => {}
        }
    }
}

/// Passes the `jobs` for each source address to its fetcher. Starts missing fetchers, and aborts
/// those without jobs.
fn assign(
    shared: &Arc<Shared>,
    jobs: BTreeMap<String, Vec<Job>>,
    fetchers: &mut Fetchers,
    tasks: &mut JoinSet<()>,
) {
    fetchers.retain(|address, (_, task)| {
        let has_jobs = jobs.contains_key(address);
        if !has_jobs {
            task.abort();
        }
        has_jobs
    });

    for (address, jobs) in jobs {
        if let Some((sender, _)) = fetchers.get(&address) {
            // Always store the new jobs, but wake the fetcher only if they differ.
            sender.send_if_modified(|current| {
                let is_same = current.len() == jobs.len()
                    && current.iter().zip(&jobs).all(|(current, job)| current.is_same(job));
                *current = jobs;
                !is_same
            });
        } else {
            let (sender, receiver) = watch::channel(jobs);
            let task = tasks.spawn_local(fetching::run(shared.clone(), address.clone(), receiver));
            fetchers.insert(address, (sender, task));
        }
    }
}

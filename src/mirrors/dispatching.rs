//! Gives the partitions of one link that this broker leads to one fetcher for each broker of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::actor::watch_over;
use crate::fetching::{self, Job, Shared};
use crate::leading::{self, Halt, Led};
use crate::source::{self, Missing};
use crate::stale_epochs;
use vltava_client::{Cluster, Security};
use vltava_metadata::masks::MASKED_TAGS;
use vltava_protocol::mirrors::link::{Link, REFRESH_MS, THROTTLE};
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::{TopicId, host_port};
use vltava_protocol::wire::messages::metadata::MetadataResponse;
use vltava_replicas::replication::quota::ReplicationQuota;
use vltava_requests::api::context::Context;

/// The minimum interval between metadata requests to the source, and the backoff after a failed one.
const METADATA_INTERVALS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// The interval between checks whether the link's certificate files have changed.
const SETTINGS_PAUSE: Duration = Duration::from_secs(5);
/// The longest refresh interval, so that a deadline cannot overflow the clock.
const REFRESH_MS_MAX: i64 = 86_400_000;

/// The partitions of `link` that are to be fetched.
fn wanted(context: &Context, link: &Link) -> Vec<Led> {
    let mut all = leading::led(context, &context.image(), |mirror| {
        mirror.link == link.name && matches!(mirror.phase, Phase::Mirroring | Phase::Draining)
    });
    all.retain(|led| {
        led.stored.keep.is_none() && led.stored.failure.is_none() && led.stored.stop.is_none()
    });
    all
}

/// The interval between refreshes of the source's metadata.
pub(super) fn refresh_interval(link: &Link) -> Duration {
    Duration::from_millis(link.number(REFRESH_MS).min(REFRESH_MS_MAX).unsigned_abs())
}

async fn load_settings(context: &Context, link: &Link) -> vltava_client::Settings {
    loop {
        match source::settings(context, link).await {
            Ok(settings) => return settings,
            Err(why) => {
                for led in wanted(context, link) {
                    led.note(Halt::Problem(why.clone()), &mut Vec::new());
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
    let mut known = None;
    loop {
        sleep(SETTINGS_PAUSE).await;
        let shared = security.clone();
        let read = vltava_runtime::blocking::spawn_blocking(move || shared.reload()).await;
        let failure = read.ok().and_then(Result::err);
        if let Some(why) = failure.as_ref()
            && failure != known
        {
            tracing::warn!(link = %link.name, %why, "cannot reload a mirror's certificates; the old ones stay in use");
        }
        known = failure;
    }
}

/// The source's metadata.
struct View {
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

impl View {
    /// Refreshes the metadata if that is due, or if the set of topics has changed.
    async fn refresh(&mut self, all: &[Led], interval: Duration) {
        let topic = |led: &Led| (led.source_name().to_owned(), led.mirror.source_topic);
        let topics: BTreeSet<_> = all.iter().map(topic).collect();
        let is_covered = topics.is_subset(&self.topics);
        if is_covered && Instant::now() < self.due_at {
            return;
        }
        let names: BTreeSet<_> = topics.iter().map(|(name, _)| name.clone()).collect();
        let names: Vec<_> = names.into_iter().collect();
        if names.is_empty() {
            self.topics = topics;
            self.due_at = Instant::now() + interval;
            return;
        }
        let answer = self.source.metadata(Some(&names), false).await;
        let pause = if answer.is_ok() { interval } else { METADATA_INTERVALS[1] };
        match answer {
            Ok(mut metadata) => {
                Box::pin(stale_epochs::correct(&mut self.source, &mut metadata)).await;
                metadata.topics.sort_by(|one, other| one.name.cmp(&other.name));
                for topic in &mut metadata.topics {
                    topic.partitions.sort_by_key(|partition| partition.partition_index);
                }
                self.metadata = metadata;
                self.failure = None;
            }
            Err(error) => {
                let error = self.source.with_cause(error);
                self.failure = Some(format!("The source does not answer: {error}"));
                if !is_covered {
                    // The old metadata may describe an earlier topic of the same name.
                    self.metadata = MetadataResponse::default();
                }
            }
        }
        self.asked_at = Instant::now();
        self.due_at = self.asked_at + pause;
        self.topics = topics;
    }

    /// Schedules an early refresh of the metadata.
    fn doubt(&mut self, pause: Duration) {
        self.due_at = self.due_at.min(self.asked_at + pause);
    }

    /// The address of the partition's leader at the source, and the work for its fetcher.
    fn place(&self, led: &Led) -> Result<(String, Job), Halt> {
        // If the last refresh failed, that error is the real cause, not the stale metadata.
        let problem = |why: String| Halt::Problem(self.failure.clone().unwrap_or(why));
        let metadata = &self.metadata;
        let name = led.source_name();
        let at = metadata.topics.binary_search_by(|it| it.name.as_deref().cmp(&Some(name)));
        let topic = at.ok().and_then(|at| metadata.topics.get(at));
        let topic = match source::identify(metadata, topic, name, &led.mirror) {
            Ok(topic) => topic,
            Err(Missing::Transient(why)) => return Err(problem(why)),
            Err(Missing::Permanent(why)) => return Err(led.fail(why)),
        };
        let leaderless = || problem("The partition has no leader at the source.".to_owned());
        let at = topic
            .partitions
            .binary_search_by_key(&led.replica.id.partition, |it| it.partition_index);
        let partition = at
            .ok()
            .and_then(|at| topic.partitions.get(at))
            .filter(|it| it.leader_epoch >= 0)
            .ok_or_else(leaderless)?;
        let broker = metadata
            .brokers
            .iter()
            .find(|broker| broker.node_id == partition.leader_id)
            .ok_or_else(leaderless)?;
        let source_topic = topic.topic_id;
        let source_epoch = partition.leader_epoch;
        let job = Job { led: led.clone(), source_topic, source_epoch };
        Ok((host_port(&broker.host, broker.port), job))
    }
}

type Fetchers = BTreeMap<String, (watch::Sender<Vec<Job>>, AbortHandle)>;

pub(super) async fn run(context: Arc<Context>, link: Link) {
    let settings = load_settings(&context, &link).await;
    let security = settings.route.security.clone();
    tokio::select! {
        biased;
        () = dispatch(context, &link, settings) => {}
        never = watch_files(&link, security) => match never {},
    }
}

async fn dispatch(context: Arc<Context>, link: &Link, settings: vltava_client::Settings) {
    let mut shown = context.shown.subscribe();
    let interval = refresh_interval(link);
    let source = source::cluster(link, settings.clone());
    let now = Instant::now();
    let metadata = MetadataResponse::default();
    let topics = BTreeSet::new();
    let mut view = View { source, metadata, failure: None, topics, asked_at: now, due_at: now };
    let shared = Arc::new(Shared {
        context: context.clone(),
        link: link.name.clone(),
        settings,
        doubt: Notify::new(),
        quota: ReplicationQuota::default(),
        rate: link.number(THROTTLE),
        copies_tags: link.filter("topic.properties").matches(MASKED_TAGS),
    });
    let mut fetchers = Fetchers::new();
    let mut tasks = JoinSet::new();
    loop {
        let all = wanted(&context, link);
        view.refresh(&all, interval).await;
        let mut jobs = BTreeMap::<String, Vec<Job>>::new();
        let mut reports = Vec::new();
        for led in &all {
            match view.place(led) {
                Ok((address, job)) => jobs.entry(address).or_default().push(job),
                Err(halt) => {
                    led.note(halt, &mut reports);
                    view.doubt(METADATA_INTERVALS[1]);
                }
            }
        }
        assign(&shared, jobs, &mut fetchers, &mut tasks);
        leading::send(&context, reports).await;
        tokio::select! {
            biased;
            () = watch_over(&mut tasks) => {}
            () = shared.doubt.notified() => view.doubt(METADATA_INTERVALS[0]),
            changed = shown.changed() => if changed.is_err() { return },
            () = sleep_until(view.due_at) => {}
        }
    }
}

fn assign(
    shared: &Arc<Shared>,
    jobs: BTreeMap<String, Vec<Job>>,
    fetchers: &mut Fetchers,
    tasks: &mut JoinSet<()>,
) {
    fetchers.retain(|address, (_, task)| {
        let stays = jobs.contains_key(address);
        if !stays {
            task.abort();
        }
        stays
    });
    for (address, jobs) in jobs {
        if let Some((sender, _)) = fetchers.get(&address) {
            sender.send_if_modified(|known| {
                let is_same = known.len() == jobs.len()
                    && known.iter().zip(&jobs).all(|(known, job)| known.is_same(job));
                *known = jobs;
                !is_same
            });
        } else {
            let (sender, receiver) = watch::channel(jobs);
            let task = tasks.spawn_local(fetching::run(shared.clone(), address.clone(), receiver));
            fetchers.insert(address, (sender, task));
        }
    }
}

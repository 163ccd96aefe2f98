//! Gives the partitions of one link that this broker leads to one fetcher for each broker of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::actor::watch_over;
use super::fetching::{self, Job, Shared};
use super::leading::{self, Halt, Led};
use super::source::{self, Missing};
use crate::api::context::Context;
use crate::client::mirrors::link::{Link, REFRESH_MS, THROTTLE};
use crate::client::mirrors::state::Phase;
use crate::client::{self, Cluster};
use crate::replication::quota::ReplicationQuota;
use crate::types::{TopicId, host_port};
use crate::wire::messages::metadata::MetadataResponse;

/// The least time between two questions for the source's leaders, and the time after a failed one.
const ASKING_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// The time before files of the link that could not be read are read again.
const SETTINGS_PAUSE: Duration = Duration::from_secs(5);
/// Keeps a deadline within the range of the clock.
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

/// The time between two looks at the source's metadata.
pub(super) fn refresh_interval(link: &Link) -> Duration {
    Duration::from_millis(link.number(REFRESH_MS).min(REFRESH_MS_MAX).unsigned_abs())
}

async fn load_settings(context: &Context, link: &Link) -> client::Settings {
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

/// The source's metadata.
struct View {
    source: Cluster,
    /// The last answer, or the reason why there is none.
    metadata: Result<MetadataResponse, String>,
    /// The topics of the last question, each with the id that it must have.
    topics: BTreeSet<(String, TopicId)>,
    asked_at: Instant,
    due_at: Instant,
}

impl View {
    /// Asks again if it is time, or if the topics are others.
    async fn refresh(&mut self, all: &[Led], interval: Duration) {
        let topic = |led: &Led| (led.replica.name.topic.clone(), led.mirror.source_topic);
        let topics: BTreeSet<_> = all.iter().map(topic).collect();
        let is_covered = topics.is_subset(&self.topics);
        if is_covered && Instant::now() < self.due_at {
            return;
        }
        let names: BTreeSet<_> = topics.iter().map(|(name, _)| name.clone()).collect();
        let names: Vec<_> = names.into_iter().collect();
        if names.is_empty() {
            (self.topics, self.due_at) = (topics, Instant::now() + interval);
            return;
        }
        let answer = self.source.metadata(Some(&names), false).await;
        self.asked_at = Instant::now();
        self.due_at = self.asked_at + if answer.is_ok() { interval } else { ASKING_PAUSES[1] };
        // The known leaders may still answer.
        if answer.is_ok() || self.metadata.is_err() || !is_covered {
            self.metadata = answer.map_err(|error| format!("The source does not answer: {error}"));
        }
        self.topics = topics;
    }

    /// Asks again soon.
    fn doubt(&mut self, pause: Duration) {
        self.due_at = self.due_at.min(self.asked_at + pause);
    }

    /// The address of the partition's leader at the source, and the work for its fetcher.
    fn place(&self, led: &Led) -> Result<(String, Job), Halt> {
        if led.replica.is_tiered() {
            return Err(led.fail("A topic with tiered storage cannot be mirrored into.".to_owned()));
        }
        let metadata = self.metadata.as_ref().map_err(|why| Halt::Problem(why.clone()))?;
        let name = &led.replica.name;
        let topic = match source::find(metadata, &name.topic, &led.mirror) {
            Ok(topic) => topic,
            Err(Missing::ForNow(why)) => return Err(Halt::Problem(why)),
            Err(Missing::ForGood(why)) => return Err(led.fail(why)),
        };
        let leaderless = || Halt::Problem("The partition has no leader at the source.".to_owned());
        let partition = topic.partitions.iter().find(|it| it.partition_index == name.partition);
        let partition = partition.filter(|it| it.leader_epoch >= 0).ok_or_else(leaderless)?;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id);
        let broker = broker.ok_or_else(leaderless)?;
        let (source_topic, source_epoch) = (topic.topic_id, partition.leader_epoch);
        let job = Job { led: led.clone(), source_topic, source_epoch };
        Ok((host_port(&broker.host, broker.port), job))
    }
}

type Fetchers = BTreeMap<String, (watch::Sender<Vec<Job>>, AbortHandle)>;

pub(super) async fn run(context: Arc<Context>, link: Link) {
    let (mut shown, interval) = (context.shown.subscribe(), refresh_interval(&link));
    let settings = load_settings(&context, &link).await;
    let (source, now) = (source::cluster(&link, settings.clone()), Instant::now());
    let (metadata, topics) = (Err(String::new()), BTreeSet::new());
    let mut view = View { source, metadata, topics, asked_at: now, due_at: now };
    let shared = Arc::new(Shared {
        context: context.clone(),
        settings,
        doubt: Notify::new(),
        quota: ReplicationQuota::default(),
        rate: link.number(THROTTLE),
    });
    let (mut fetchers, mut tasks) = (Fetchers::new(), JoinSet::new());
    loop {
        let all = wanted(&context, &link);
        view.refresh(&all, interval).await;
        let (mut jobs, mut reports) = (BTreeMap::<String, Vec<Job>>::new(), Vec::new());
        for led in &all {
            match view.place(led) {
                Ok((address, job)) => jobs.entry(address).or_default().push(job),
                Err(halt) => {
                    led.note(halt, &mut reports);
                    view.doubt(ASKING_PAUSES[1]);
                }
            }
        }
        assign(&shared, jobs, &mut fetchers, &mut tasks);
        leading::send(&context, reports).await;
        tokio::select! {
            biased;
            () = watch_over(&mut tasks) => {}
            () = shared.doubt.notified() => view.doubt(ASKING_PAUSES[0]),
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

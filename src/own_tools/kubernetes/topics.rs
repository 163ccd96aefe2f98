//! Creates the topics of the plan, gives them their partitions and settings, and takes back the settings that have left
//! it. Never deletes a topic.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::Known;
use super::plan::{Settings, Topic};
use super::{Job, all_of, ensure};
use crate::command::Failure;
use crate::declared::overrides::{Change, LATE, Overrides};
use crate::declared::present::{own_settings, with_source};
use vltava_client::admin::settings::{self, Scope};
use vltava_client::admin::{TIMEOUT_MS, topics};
use vltava_client::{ClientError, Cluster};
use vltava_config::describe::ConfigSource;
use vltava_config::topic_rules::{self, TopicRules};
use vltava_config::{Config, Overlay, dynamic, validate_topic_values};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_tools::{complain, say};

pub(super) const MIN_IN_SYNC: &str = "min.insync.replicas";
/// The most topics that one request describes.
pub(super) const REQUEST_MAX: usize = 500;

/// The state of the cluster's topics.
#[derive(Default)]
struct Present {
    /// The partitions and the replicas of each topic.
    sizes: BTreeMap<String, (usize, usize)>,
    /// The own settings of the topics that are in the plan or in the record.
    own: BTreeMap<String, Settings>,
    /// The dynamic settings of all brokers.
    of_cluster: Settings,
}

impl Present {
    async fn read(job: &Job, cluster: &mut Cluster) -> Result<Self, ClientError> {
        let mut present = Self { of_cluster: of_broker(cluster, "").await?, ..Self::default() };
        for topic in cluster.metadata(None, false).await?.topics {
            // A partition that moves has more replicas for a while.
            let replicas =
                topic.partitions.iter().map(|one| one.replica_nodes.len()).min().unwrap_or(0);
            present
                .sizes
                .insert(topic.name.unwrap_or_default(), (topic.partitions.len(), replicas));
        }
        let named: BTreeSet<_> = job
            .plan
            .topics
            .iter()
            .map(|topic| topic.name.clone())
            .chain(job.record().topics.into_keys())
            .filter(|name| present.sizes.contains_key(name))
            .collect();
        present.own = own_settings(cluster, &Vec::from_iter(named)).await?;
        Ok(present)
    }

    /// The configuration that nodes will have, unless a setting that begins with `needed` is unknown.
    fn config(&self, job: &Job, known: Option<&Known>, needed: &str) -> Option<Config> {
        let known =
            known.filter(|known| !known.left_out.iter().any(|key| key.starts_with(needed)))?;
        let mut of_cluster = self.of_cluster.clone();
        of_cluster.extend(
            next_min_in_sync(job, &self.of_cluster)
                .map(|it| (MIN_IN_SYNC.to_owned(), it.to_string())),
        );
        Some(known.config.with_overlay(Overlay::new(Some(&of_cluster), None)))
    }

    /// The change of each topic that is in the plan, or is in the record and still exists.
    fn changes(&self, job: &Job) -> BTreeMap<String, Change> {
        let defaults = self.config(job, Known::of_brokers(&job.plan).as_ref(), "log.");
        let recorded = job.record().topics;
        let none = Settings::new();
        let wanted: BTreeMap<_, _> =
            job.plan.topics.iter().map(|topic| (&topic.name, &topic.config)).collect_map();
        let change = |name: &String| {
            let now = self.own.get(name);
            let wanted = wanted.get(name).copied();
            let first = |now| Overrides::of_existing(now, wanted.unwrap_or(&none));
            let overrides =
                now.map(|now| recorded.get(name).cloned().unwrap_or_else(|| first(now)));
            (
                name.clone(),
                overrides.unwrap_or_default().change(
                    now.unwrap_or(&none),
                    wanted,
                    defaults.as_ref(),
                ),
            )
        };
        self.own
            .keys()
            .chain(wanted.keys().copied())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(change)
            .collect_map()
    }
}

/// The dynamic settings of one broker, or without an id those of all.
pub(super) async fn of_broker(cluster: &mut Cluster, id: &str) -> Result<Settings, ClientError> {
    let source = if id.is_empty() {
        ConfigSource::DynamicDefaultBroker
    } else {
        ConfigSource::DynamicBroker
    };
    Ok(with_source(settings::describe(cluster, settings::BROKER, id, Scope::All).await?, source))
}

/// Fails if the cluster would refuse a topic of the plan. A cluster that is not given is taken to have no topics.
pub(super) async fn check(job: &Job, cluster: Option<&mut Cluster>) -> Result<(), Failure> {
    let present = match cluster.filter(|_| !job.plan.topics.is_empty()) {
        Some(cluster) => {
            Some(cluster.retry(async |cluster| Present::read(job, cluster).await).await?)
        }
        None => None,
    };
    let is_seen = present.is_some();
    let present = present.unwrap_or_default();
    let config = present.config(job, Known::of_brokers(&job.plan).as_ref(), "");
    let deciding = Known::of_controllers(&job.plan);
    // A topic that is older than a rule need not meet it.
    let rules = present
        .config(job, deciding.as_ref(), "")
        .filter(|_| is_seen)
        .and_then(|it| TopicRules::of(&it));
    let number = |given: Option<i32>, key| {
        given
            .and_then(|it| usize::try_from(it).ok())
            .or_else(|| deciding.as_ref()?.number(key))
            .unwrap_or(1)
    };
    let changes = present.changes(job);
    let none = Settings::new();
    let mut names: BTreeMap<_, _> =
        present.sizes.keys().map(|name| (name.replace('.', "_"), name.clone())).collect_map();
    let mut check = |Topic { name, partitions, replicas, config: given }: &Topic| {
        validate_topic_values(given)?;
        if let Some(other) =
            names.insert(name.replace('.', "_"), name.clone()).filter(|other| other != name)
        {
            return Err(format!("its name differs from {other} only in dots and underscores"));
        }
        let (Some(config), Some(change)) = (&config, changes.get(name)) else { return Ok(()) };
        let now = present.own.get(name);
        let settings = &change.applied_to(now.unwrap_or(&none));
        dynamic::validate_topic_change(config, now.unwrap_or(settings), settings)
            .map_err(|it| it.text().to_string())?;
        let new = topic_rules::Topic {
            name,
            partitions: number(*partitions, "num.partitions"),
            replicas: number(replicas.map(i32::from), "default.replication.factor"),
            settings,
        };
        let broken = rules.as_ref().and_then(|rules| match now.zip(present.sizes.get(name)) {
            Some((settings, &(count, factor))) => {
                let old =
                    topic_rules::Topic { name, partitions: count, replicas: factor, settings };
                let partitions = partitions.map_or(count, |_| new.partitions.max(count));
                let replicas = replicas.map_or(new.replicas.max(factor), |_| new.replicas);
                rules.newly_broken(rules, old, topic_rules::Topic { partitions, replicas, ..new })
            }
            None => rules.broken_by(new),
        });
        broken.map_or(Ok(()), |rule| Err(format!("it would break {rule}")))
    };
    all_of(job.plan.topics.iter().map(|topic| check(topic).map_err(|why| about(&topic.name, why))))
}

fn about(topic: &str, why: impl std::fmt::Display) -> Failure {
    Failure::new(format!("topic {topic}: {why}"))
}

/// The `min.insync.replicas` in the nodes' files.
pub(super) fn planned_min_in_sync(job: &Job) -> Option<usize> {
    let given = || job.plan.settings.iter().find(|(name, _)| name == MIN_IN_SYNC)?.1.parse().ok();
    given().or_else(|| Known::of_controllers(&job.plan)?.number(MIN_IN_SYNC))
}

/// The `min.insync.replicas` for the cluster; none if a person has set it, and the values do not.
fn next_min_in_sync(job: &Job, of_cluster: &Settings) -> Option<usize> {
    let now = of_cluster.get(MIN_IN_SYNC).and_then(|text| text.parse().ok());
    let is_own = now.is_some_and(|now| job.record().min_in_sync.contains(&now));
    let is_given = job.plan.settings.iter().any(|(name, _)| name == MIN_IN_SYNC);
    planned_min_in_sync(job).filter(|planned| is_own || is_given || now == Some(*planned))
}

/// Sets the cluster's `min.insync.replicas`. The controller copies it into the metadata at the first start, and from
/// then on the nodes' files have no effect on it. Only after the moves it `may_rise`: a partition that is getting its
/// second replica would refuse records.
pub(super) async fn apply_default(
    job: &Job,
    cluster: &mut Cluster,
    may_rise: bool,
) -> Result<(), Failure> {
    let of_cluster = cluster.retry(async |cluster| of_broker(cluster, "").await).await?;
    let next = next_min_in_sync(job, &of_cluster);
    if !may_rise && next > of_cluster.get(MIN_IN_SYNC).and_then(|text| text.parse().ok()) {
        return Ok(());
    }
    if let Some(value) = next {
        job.note(|record| record.min_in_sync.extend(next)).await?;
        let change =
            settings::change(settings::BROKER, "", [(MIN_IN_SYNC, Some(value.to_string()))]);
        cluster.retry(async |cluster| settings::alter(cluster, change.clone()).await).await?;
    }
    job.note(|record| record.min_in_sync.retain(|value| !may_rise || Some(*value) == next)).await
}

/// Applies all topics that it can. The error names each of the others. Unless it `may_place` replicas, it changes only
/// settings.
pub(super) async fn apply(
    job: &Job,
    cluster: &mut Cluster,
    may_place: bool,
) -> Result<(), Failure> {
    let present = cluster.retry(async |cluster| Present::read(job, cluster).await).await?;
    let changes = present.changes(job);
    let mut recorded: BTreeMap<_, _> =
        changes.iter().map(|(name, it)| (name.clone(), it.during.clone())).collect_map();
    job.note(|record| record.topics.clone_from(&recorded)).await?;
    let mut outcomes = Vec::new();
    for (name, change) in changes.into_iter().filter(|(name, _)| present.sizes.contains_key(name)) {
        for key in &change.kept {
            complain(&format!(
                "topic {name} keeps {key}, which protects its records: give another value to change it\n"
            ));
        }
        match alter(cluster, &name, change.values).await {
            Ok(()) => drop(recorded.insert(name, change.after)),
            Err(error) => outcomes.push(Err(about(&name, error))),
        }
    }
    for topic in &job.plan.topics {
        let count = present
            .sizes
            .get(&topic.name)
            .map(|(count, _)| i32::try_from(*count).unwrap_or(i32::MAX));
        outcomes.push(
            place(cluster, topic, count, may_place).await.map_err(|it| about(&topic.name, it.why)),
        );
    }
    job.note(|record| record.topics = recorded).await?;
    all_of(outcomes)
}

/// Sets settings of a topic, and deletes those without a value.
pub(super) async fn alter(
    cluster: &mut Cluster,
    name: &str,
    values: impl IntoIterator<Item = (String, Option<String>)>,
) -> Result<(), ClientError> {
    let change = settings::change(settings::TOPIC, name, values);
    if change.configs.is_empty() {
        return Ok(());
    }
    cluster.retry(async |cluster| settings::alter(cluster, change.clone()).await).await
}

/// Creates a topic, or adds to the `count` of its partitions.
async fn place(
    cluster: &mut Cluster,
    topic: &Topic,
    count: Option<i32>,
    may_place: bool,
) -> Result<(), Failure> {
    let Topic { name, partitions, replicas, config } = topic;
    if let Some(count) = count.filter(|count| Some(*count) >= *partitions) {
        // The values of an earlier revision cannot be edited, so a failure would make a rollback impossible.
        if partitions.is_some_and(|wanted| wanted < count) {
            complain(&format!("topic {name} keeps its {count} partitions: it cannot get fewer\n"));
        }
        return Ok(());
    }
    ensure(may_place, || "it lacks partitions".to_owned())?;
    let (late, first): (Settings, Settings) =
        config.clone().into_iter().partition(|(key, _)| LATE.contains(&&**key));
    let new = topics::new(name, partitions.unwrap_or(-1), replicas.unwrap_or(-1), first);
    let request = topics::create_request(vec![new], TIMEOUT_MS);
    match cluster.retry(async |cluster| cluster.call(&request).await).await {
        Ok(_) => {
            say(&format!("topic {name} is created\n"));
            let given = config.clone().into_iter().filter(|_| !late.is_empty());
            return Ok(alter(cluster, name, given.map(|(key, value)| (key, Some(value)))).await?);
        }
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    // A client may have created it a moment ago.
    alter(cluster, name, config.clone().into_iter().map(|(key, value)| (key, Some(value)))).await?;
    let found = cluster.retry(async |cluster| topics::find(cluster, name).await).await?.partitions;
    if let Some(wanted) =
        partitions.filter(|wanted| usize::try_from(*wanted).is_ok_and(|it| it > found.len()))
    {
        topics::add_partitions(cluster, [(name.clone(), None)], wanted, TIMEOUT_MS).await?;
        say(&format!("topic {name} has {wanted} partitions now\n"));
    }
    Ok(())
}

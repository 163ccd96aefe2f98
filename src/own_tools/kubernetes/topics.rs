//! Creates the topics of the plan, gives them their partitions and settings, and takes back the settings that have left
//! it. Never deletes a topic.
//!
//! This runs in the Helm chart's Jobs around an upgrade. The *plan* is the state that the chart's
//! values ask for, and the *record* is what earlier Jobs have noted of their changes.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::Known;
use super::plan::{Settings, Topic};
use super::{Job, combine_failures, ensure};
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
    cluster_wide: Settings,
}

impl Present {
    /// Reads the sizes of all topics, and the settings of those in the plan or in the record.
    async fn read(job: &Job, cluster: &mut Cluster) -> Result<Self, ClientError> {
        // The empty broker id stands for all brokers.
        let cluster_wide = dynamic_settings(cluster, "").await?;
        let mut present = Self { cluster_wide, ..Self::default() };
        // Ask for all topics, and create none.
        for topic in cluster.metadata(None, false).await?.topics {
            // Take the smallest count, because a partition that moves has more replicas for a while.
            let replicas = topic
                .partitions
                .iter()
                .map(|partition| partition.replica_nodes.len())
                .min()
                .unwrap_or(0);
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
        let known = known?;
        if known.left_out.iter().any(|key| key.starts_with(needed)) {
            return None;
        }

        let mut cluster_wide = self.cluster_wide.clone();
        if let Some(min_in_sync) = next_min_in_sync(job, &self.cluster_wide) {
            cluster_wide.insert(MIN_IN_SYNC.to_owned(), min_in_sync.to_string());
        }
        Some(known.config.with_overlay(Overlay::new(Some(&cluster_wide), None)))
    }

    /// The change of each topic that is in the plan, or is in the record and still exists.
    fn changes(&self, job: &Job) -> BTreeMap<String, Change> {
        let defaults = self.config(job, Known::for_brokers(&job.plan).as_ref(), "log.");
        let recorded = job.record().topics;
        let none = Settings::new();
        let wanted: BTreeMap<_, _> =
            job.plan.topics.iter().map(|topic| (&topic.name, &topic.config)).collect_map();

        let names: BTreeSet<_> = self.own.keys().chain(wanted.keys().copied()).collect();
        let mut changes = BTreeMap::new();
        for name in names {
            let current = self.own.get(name);
            let wanted = wanted.get(name).copied();
            let overrides = match (current, recorded.get(name)) {
                (None, _) => Overrides::default(),
                (Some(_), Some(recorded)) => recorded.clone(),
                (Some(current), None) => Overrides::for_existing(current, wanted.unwrap_or(&none)),
            };
            let change = overrides.change(current.unwrap_or(&none), wanted, defaults.as_ref());
            changes.insert(name.clone(), change);
        }
        changes
    }
}

/// The dynamic settings of one broker, or without an id those of all.
pub(super) async fn dynamic_settings(
    cluster: &mut Cluster,
    id: &str,
) -> Result<Settings, ClientError> {
    let source = if id.is_empty() {
        ConfigSource::DynamicDefaultBroker
    } else {
        ConfigSource::DynamicBroker
    };
    Ok(with_source(settings::describe(cluster, settings::BROKER, id, Scope::All).await?, source))
}

/// Fails if the cluster would refuse a topic of the plan: for its settings, its name, or a rule for
/// topics. Without a `cluster`, there are taken to be no topics yet, and rules are not checked.
pub(super) async fn check(job: &Job, cluster: Option<&mut Cluster>) -> Result<(), Failure> {
    let present = match cluster {
        Some(cluster) if !job.plan.topics.is_empty() => {
            Some(cluster.retry(async |cluster| Present::read(job, cluster).await).await?)
        }
        _ => None,
    };
    let knows_topics = present.is_some();
    let present = present.unwrap_or_default();

    // The configuration that the brokers will have. It is `None` if the Job does not know one of the
    // settings that begin with the given prefix, which here is empty and so covers all of them.
    let config = present.config(job, Known::for_brokers(&job.plan).as_ref(), "");
    let controllers = Known::for_controllers(&job.plan);
    // A topic that is older than a rule need not meet it, so rules can be checked only if the
    // existing topics are known.
    let rules = if knows_topics {
        present
            .config(job, controllers.as_ref(), "")
            .and_then(|config| TopicRules::from_config(&config))
    } else {
        None
    };

    let mut checker = Checker {
        changes: present.changes(job),
        // Kafka refuses a topic whose name differs from another's only in dots and underscores.
        names: present
            .sizes
            .keys()
            .map(|name| (name.replace('.', "_"), name.clone()))
            .collect_map(),
        present,
        config,
        controllers,
        rules,
    };
    let outcomes = job
        .plan
        .topics
        .iter()
        .map(|topic| checker.check(topic).map_err(|why| topic_failure(&topic.name, why)));
    combine_failures(outcomes)
}

/// Checks the topics of a plan, one after the other.
struct Checker {
    present: Present,
    /// How each topic's settings will change.
    changes: BTreeMap<String, Change>,
    /// The names of the existing topics and of those checked so far, by their form with underscores
    /// for dots. Kafka refuses two topics with the same such form.
    names: BTreeMap<String, String>,
    /// The configuration that the brokers will have, if the Job can know it.
    config: Option<Config>,
    controllers: Option<Known>,
    rules: Option<TopicRules>,
}

impl Checker {
    /// Fails with the reason why the cluster would refuse `topic`. Checks the values of its
    /// settings and its name. Then, as far as the Job knows the nodes' configuration, checks that
    /// the brokers would accept the change of settings, and that it breaks no rule for topics.
    fn check(&mut self, topic: &Topic) -> Result<(), String> {
        let name = &topic.name;
        validate_topic_values(&topic.config)?;
        let colliding = self.names.insert(name.replace('.', "_"), name.clone());
        if let Some(other) = colliding
            && other != *name
        {
            return Err(format!("its name differs from {other} only in dots and underscores"));
        }

        let (Some(config), Some(change)) = (&self.config, self.changes.get(name)) else {
            return Ok(());
        };
        let current = self.present.own.get(name);
        let settings = &change.applied_to(current.unwrap_or(&Settings::new()));
        // A new topic has no earlier settings, so its planned ones stand in for them.
        dynamic::validate_topic_change(config, current.unwrap_or(settings), settings)
            .map_err(|error| error.text().to_string())?;

        let Some(rules) = &self.rules else { return Ok(()) };
        let new = topic_rules::Topic {
            name,
            partitions: self.count_or_default(topic.partitions, "num.partitions"),
            replicas: self
                .count_or_default(topic.replicas.map(i32::from), "default.replication.factor"),
            settings,
        };
        let broken = match current.zip(self.present.sizes.get(name)) {
            Some((settings, &(count, factor))) => {
                let old =
                    topic_rules::Topic { name, partitions: count, replicas: factor, settings };
                // An existing topic never loses partitions, and is taken to lose replicas only if
                // the plan states their number.
                let partitions =
                    if topic.partitions.is_some() { new.partitions.max(count) } else { count };
                let replicas =
                    if topic.replicas.is_some() { new.replicas } else { new.replicas.max(factor) };
                // It may go on breaking a rule that it breaks already.
                rules.newly_broken(rules, old, topic_rules::Topic { partitions, replicas, ..new })
            }
            None => rules.broken_by(new),
        };
        broken.map_or(Ok(()), |rule| Err(format!("it would break {rule}")))
    }

    /// The count that the plan gives, or else the controllers' setting `key`, or else 1.
    fn count_or_default(&self, given: Option<i32>, key: &str) -> usize {
        given
            .and_then(|count| usize::try_from(count).ok())
            .or_else(|| self.controllers.as_ref()?.number(key))
            .unwrap_or(1)
    }
}

fn topic_failure(topic: &str, why: impl std::fmt::Display) -> Failure {
    Failure::new(format!("topic {topic}: {why}"))
}

/// The `min.insync.replicas` in the nodes' files.
pub(super) fn planned_min_in_sync(job: &Job) -> Option<usize> {
    let given = job.plan.settings.iter().find(|(name, _)| name == MIN_IN_SYNC);
    let parsed = given.and_then(|(_, value)| value.parse().ok());
    parsed.or_else(|| Known::for_controllers(&job.plan)?.number(MIN_IN_SYNC))
}

/// The `min.insync.replicas` for the cluster; none if a person has set it, and the values do not.
fn next_min_in_sync(job: &Job, cluster_wide: &Settings) -> Option<usize> {
    let current = cluster_wide.get(MIN_IN_SYNC).and_then(|text| text.parse().ok());
    let is_charts = current.is_some_and(|current| job.record().min_in_sync.contains(&current));
    let is_given = job.plan.settings.iter().any(|(name, _)| name == MIN_IN_SYNC);
    planned_min_in_sync(job).filter(|planned| is_charts || is_given || current == Some(*planned))
}

/// Sets the cluster's `min.insync.replicas`. The controller copies it into the metadata at the first
/// start, and from then on the nodes' files have no effect on it.
///
/// `may_rise` must be set only after the moves, because a partition that is still getting its second
/// replica would refuse records.
pub(super) async fn apply_default(
    job: &Job,
    cluster: &mut Cluster,
    may_rise: bool,
) -> Result<(), Failure> {
    let cluster_wide = cluster.retry(async |cluster| dynamic_settings(cluster, "").await).await?;
    let next = next_min_in_sync(job, &cluster_wide);
    if !may_rise && next > cluster_wide.get(MIN_IN_SYNC).and_then(|text| text.parse().ok()) {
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

/// Gives the topics of the plan their settings and partitions. A topic that fails holds up no other,
/// and all failures are reported at the end.
///
/// Unless `may_create` is set, it only changes settings, and fails for a topic or partition that is missing.
pub(super) async fn apply(
    job: &Job,
    cluster: &mut Cluster,
    may_create: bool,
) -> Result<(), Failure> {
    let present = cluster.retry(async |cluster| Present::read(job, cluster).await).await?;
    let changes = present.changes(job);

    // Record the changes first. A topic's entry becomes final when its change has succeeded.
    let mut recorded: BTreeMap<_, _> =
        changes.iter().map(|(name, change)| (name.clone(), change.during.clone())).collect_map();
    job.note(|record| record.topics.clone_from(&recorded)).await?;

    // First change the settings of the topics that exist. `kept` are the settings that stay although
    // they have left the plan.
    let mut outcomes = Vec::new();
    for (name, change) in changes.into_iter().filter(|(name, _)| present.sizes.contains_key(name)) {
        for key in &change.kept {
            complain(&format!(
                "topic {name} keeps {key}, which protects its records: give another value to change it\n"
            ));
        }
        match alter(cluster, &name, change.values).await {
            Ok(()) => {
                recorded.insert(name, change.after);
            }
            Err(error) => outcomes.push(Err(topic_failure(&name, error))),
        }
    }

    for topic in &job.plan.topics {
        let count = present
            .sizes
            .get(&topic.name)
            .map(|(count, _)| i32::try_from(*count).unwrap_or(i32::MAX));
        outcomes.push(
            create_or_grow(cluster, topic, count, may_create)
                .await
                .map_err(|failure| topic_failure(&topic.name, failure.why)),
        );
    }

    job.note(|record| record.topics = recorded).await?;
    combine_failures(outcomes)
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

/// Creates a topic, or adds partitions to it. `count` is its present number of partitions, if it
/// exists.
async fn create_or_grow(
    cluster: &mut Cluster,
    topic: &Topic,
    count: Option<i32>,
    may_create: bool,
) -> Result<(), Failure> {
    let Topic { name, partitions, replicas, config } = topic;
    // The topic exists, and has enough partitions, or the plan states no number.
    if let Some(count) = count.filter(|count| Some(*count) >= *partitions) {
        // A topic with too many partitions only gets a warning. A failure would make it impossible
        // to roll back to a revision with fewer partitions, whose values cannot be edited.
        if partitions.is_some_and(|wanted| wanted < count) {
            complain(&format!("topic {name} keeps its {count} partitions: it cannot get fewer\n"));
        }
        return Ok(());
    }

    ensure(may_create, || "it lacks partitions".to_owned())?;

    // Some settings can only be set once the topic exists. -1 asks for the brokers' default.
    let (late, initial): (Settings, Settings) =
        config.clone().into_iter().partition(|(key, _)| LATE.contains(&&**key));
    let new = topics::new(name, partitions.unwrap_or(-1), replicas.unwrap_or(-1), initial);
    let request = topics::create_request(vec![new], TIMEOUT_MS);
    let all_settings = config.clone().into_iter().map(|(key, value)| (key, Some(value)));

    match cluster.retry(async |cluster| cluster.call(&request).await).await {
        Ok(_) => {
            say(&format!("topic {name} is created\n"));
            if !late.is_empty() {
                alter(cluster, name, all_settings).await?;
            }
            return Ok(());
        }
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }

    // The topic exists: either it only lacks partitions, or a client has created it a moment ago,
    // without the settings.
    alter(cluster, name, all_settings).await?;
    let existing =
        cluster.retry(async |cluster| topics::find(cluster, name).await).await?.partitions;
    if let Some(wanted) = *partitions
        && usize::try_from(wanted).is_ok_and(|wanted| wanted > existing.len())
    {
        topics::add_partitions(cluster, [(name.clone(), None)], wanted, TIMEOUT_MS).await?;
        say(&format!("topic {name} has {wanted} partitions now\n"));
    }
    Ok(())
}

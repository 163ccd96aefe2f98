//! Reads what a cluster has. It asks only for the kinds that are needed, so that a tenant's permissions may suffice.
//!
//! `vltava apply` makes a cluster match YAML files. An [`Item`] is one thing that they can declare,
//! such as a topic, an ACL, or a *link*, over which topics are mirrored from another cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::Settings;
use super::model::{DEFAULT, Item, Items, Topic};
use vltava_client::admin::settings::{self, Scope};
use vltava_client::admin::{acls, quotas, users};
use vltava_client::{ClientError, Cluster, identity, mirrors};
use vltava_config::describe::ConfigSource;
use vltava_config::keys::{self, Mark};
use vltava_config::topic_rules::is_rule;
use vltava_metadata::masks;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::{Filter, Link};
use vltava_protocol::mirrors::state::{Mirror, Phase};
use vltava_protocol::tenants;

/// The most topics that one request describes.
const REQUEST_MAX: usize = 500;

/// What a cluster has, in the terms of the files.
#[derive(Default)]
pub(super) struct Present {
    /// All topics. Those that were asked for have their own settings.
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) items: Items,
    /// The topics that are or were mirrored.
    pub(super) mirrors: BTreeMap<String, Mirror>,
    /// Each link, with the settings of topics that its sync copies.
    pub(super) links: BTreeMap<String, (Link, Filter)>,
    /// A broker's defaults for topics, if the user may see them.
    pub(super) defaults: Option<Settings>,
    pub(super) is_vltava: bool,
    pub(super) has_acls: bool,
}

/// Reads the settings that each of these topics has of its own, without inherited ones.
pub(crate) async fn own_settings(
    cluster: &mut Cluster,
    names: &[String],
) -> Result<BTreeMap<String, Settings>, ClientError> {
    let mut by_topic = BTreeMap::new();
    for batch in names.chunks(REQUEST_MAX) {
        let request = settings::describe_request(settings::TOPIC, batch, Scope::All);
        for topic in cluster.call(&request).await?.results {
            by_topic.insert(
                topic.resource_name,
                with_source(topic.configs, ConfigSource::DynamicTopic),
            );
        }
    }
    Ok(by_topic)
}

/// Picks the settings whose values come from `source`.
pub(crate) fn with_source(described: Vec<settings::Setting>, source: ConfigSource) -> Settings {
    described
        .into_iter()
        .filter(|setting| setting.config_source == source.code())
        .filter_map(|setting| Some((setting.name, setting.value?)))
        .collect()
}

/// Whether `named` has an item of a kind, or is `None`, which stands for everything.
fn needs_kind(named: Option<&BTreeSet<&Item>>, is_of_kind: fn(&Item) -> bool) -> bool {
    named.is_none_or(|items| items.iter().any(|item| is_of_kind(item)))
}

impl Present {
    /// Reads the cluster's topics, and the kinds of items that occur in `named`. Reads everything if
    /// `named` is `None`.
    pub(super) async fn read(
        cluster: &mut Cluster,
        named: Option<&BTreeSet<&Item>>,
    ) -> Result<Self, ClientError> {
        let mut present = Self {
            is_vltava: identity::is_vltava(&*cluster.any().await?).await?,
            ..Self::default()
        };

        present.read_topics(cluster, named).await?;

        // A user who may not describe the cluster can still manage topics and users. So ignore a
        // denial, unless limits, links or quotas are needed.
        if let Err(error) = present.read_cluster(cluster).await {
            let is_denied = error.code() == Some(ErrorCode::ClusterAuthorizationFailed);
            let is_needed = needs_kind(named, |item| {
                matches!(item, Item::Limit(_) | Item::Link(_) | Item::Quota(..))
            });
            if !is_denied || is_needed {
                return Err(error);
            }
        }

        // ACLs and passwords only exist or not, so their value is empty.
        if needs_kind(named, |item| matches!(item, Item::Acl(_) | Item::Password(..))) {
            // This is `None` if the cluster has no authorizer.
            let described = acls::all(cluster).await?;
            present.has_acls = described.is_some();
            for acl in described.into_iter().flatten() {
                present.items.insert(Item::Acl(acl), String::new());
            }
        }
        if needs_kind(named, |item| matches!(item, Item::Password(..))) {
            for (user, mechanisms) in users::all(cluster).await? {
                for mechanism in &mechanisms {
                    present.items.insert(
                        Item::Password(user.clone(), mechanism.name().into()),
                        String::new(),
                    );
                }
            }
        }
        Ok(present)
    }

    /// Reads the size of all topics, and the own settings of those in `named`, or of all if it is `None`.
    async fn read_topics(
        &mut self,
        cluster: &mut Cluster,
        named: Option<&BTreeSet<&Item>>,
    ) -> Result<(), ClientError> {
        // Ask for all topics, and create none.
        for topic in cluster.metadata(None, false).await?.topics {
            // Take the smallest count, because a partition that moves has more replicas for a while.
            let replicas = topic
                .partitions
                .iter()
                .filter_map(|partition| partition.replica_nodes.len().try_into().ok())
                .min();
            let partitions = topic.partitions.len().try_into().ok();
            if let Some(name) = topic.name {
                self.topics.insert(name, Topic { partitions, replicas, ..Topic::default() });
            }
        }

        let mut names: Vec<_> = self.topics.keys().cloned().collect();
        if let Some(items) = named {
            names.retain(|name| items.contains(&Item::Topic(name.clone())));
        }
        for (name, config) in own_settings(cluster, &names).await? {
            self.topics.entry(name).or_default().config = config;
        }
        Ok(())
    }

    /// Reads what needs DescribeConfigs on the cluster: the brokers' defaults, the quotas, and on
    /// Vltava also the rules, tenants' limits, links and mirrors.
    async fn read_cluster(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        // Ask the first broker for the settings from which topics take their defaults.
        let broker_id = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
        let topic_defaults = keys::TOPIC
            .iter()
            .flat_map(|key| keys::topic_synonyms(key.name))
            .map(|synonym| synonym.name);
        let names = Vec::from_iter(topic_defaults);
        let defaults = settings::values(cluster, settings::BROKER, &broker_id, &names).await?;
        self.defaults =
            Some(defaults.into_iter().filter_map(|(key, value)| Some((key, value?))).collect());

        for quota in quotas::describe(cluster, &Default::default()).await? {
            let names =
                quota.entity.into_iter().map(|(kind, name)| (kind, name.unwrap_or(DEFAULT.into())));
            let entity = Settings::from_iter(names);
            for (key, value) in quota.values {
                self.items.insert(Item::Quota(entity.clone(), key), value.to_string());
            }
        }
        if !self.is_vltava {
            return Ok(());
        }

        // Rules for topics and tenants' limits are stored as dynamic settings of all brokers.
        let cluster_wide = settings::describe(cluster, settings::BROKER, "", Scope::All).await?;
        for (key, value) in with_source(cluster_wide, ConfigSource::DynamicDefaultBroker) {
            if is_rule(&key) || tenants::prefix_in(&key).is_some() {
                self.items.insert(Item::Limit(key), value.trim().to_owned());
            }
        }

        for link in mirrors::list(cluster).await? {
            let name = link.name.clone();
            // The settings that mirrored topics copy from their source.
            let synced = link.filter("topic.properties");
            for (key, value) in &link.settings {
                self.items.insert(Item::LinkSetting(name.clone(), key.clone()), value.clone());
            }
            self.items.insert(Item::Link(name.clone()), String::new());
            self.links.insert(name, (link, synced));
        }
        for stored in mirrors::stored(cluster, None).await? {
            self.mirrors.insert(stored.topic, stored.mirror);
        }
        Ok(())
    }

    /// The state of a topic that is mirrored now.
    pub(super) fn running(&self, topic: &str) -> Option<&Mirror> {
        self.mirrors.get(topic).filter(|mirror| mirror.phase != Phase::Stopped)
    }

    /// Whether the cluster itself changes this setting of a topic: a mirror's sync, or a move of replicas.
    pub(super) fn is_automatic(&self, topic: &str, key: &str) -> bool {
        let synced = self.running(topic).and_then(|mirror| self.links.get(&mirror.link));
        key.ends_with(".throttled.replicas")
            || (key != masks::MASKED_TAGS
                && keys::is_marked(keys::TOPIC, key, Mark::Mirrored)
                && synced.is_some_and(|(_, filter)| filter.matches(key)))
    }
}

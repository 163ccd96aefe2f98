//! Reads what a cluster has. It asks only for the kinds that are needed, so that a tenant's permissions may suffice.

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

/// The settings of topics that they do not inherit.
pub(crate) async fn own_settings(
    cluster: &mut Cluster,
    names: &[String],
) -> Result<BTreeMap<String, Settings>, ClientError> {
    let mut all = BTreeMap::new();
    for some in names.chunks(REQUEST_MAX) {
        for topic in cluster
            .call(&settings::describe_request(settings::TOPIC, some, Scope::All))
            .await?
            .results
        {
            all.insert(topic.resource_name, with_source(topic.configs, ConfigSource::DynamicTopic));
        }
    }
    Ok(all)
}

pub(crate) fn with_source(all: Vec<settings::Setting>, source: ConfigSource) -> Settings {
    let own = all.into_iter().filter(|setting| setting.config_source == source.code());
    own.filter_map(|setting| Some((setting.name, setting.value?))).collect()
}

impl Present {
    /// Reads the kinds of the `named` items, or else everything.
    pub(super) async fn read(
        cluster: &mut Cluster,
        named: Option<&BTreeSet<&Item>>,
    ) -> Result<Self, ClientError> {
        let needs = |is_of_kind: fn(&Item) -> bool| {
            named.is_none_or(|all| all.iter().any(|it| is_of_kind(it)))
        };
        let mut all = Self {
            is_vltava: identity::is_vltava(&*cluster.any().await?).await?,
            ..Self::default()
        };
        for topic in cluster.metadata(None, false).await?.topics {
            // A partition that moves has more replicas for a while.
            let replicas = topic
                .partitions
                .iter()
                .filter_map(|it| it.replica_nodes.len().try_into().ok())
                .min();
            let partitions = topic.partitions.len().try_into().ok();
            all.topics.extend(
                topic.name.map(|name| (name, Topic { partitions, replicas, ..Topic::default() })),
            );
        }
        let is_named =
            |name: &&String| named.is_none_or(|all| all.contains(&Item::Topic((*name).clone())));
        for (name, config) in
            own_settings(cluster, &Vec::from_iter(all.topics.keys().filter(is_named).cloned()))
                .await?
        {
            all.topics.entry(name).or_default().config = config;
        }
        match all.read_cluster(cluster).await {
            Err(error)
                if error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
                    && !needs(|it| {
                        matches!(it, Item::Limit(_) | Item::Link(_) | Item::Quota(..))
                    }) => {}
            read => read?,
        }
        if needs(|it| matches!(it, Item::Acl(_) | Item::Password(..))) {
            let found = acls::all(cluster).await?;
            all.has_acls = found.is_some();
            all.items
                .extend(found.into_iter().flatten().map(|acl| (Item::Acl(acl), String::new())));
        }
        if needs(|it| matches!(it, Item::Password(..))) {
            for (user, mechanisms) in users::all(cluster).await? {
                all.items.extend(
                    mechanisms
                        .iter()
                        .map(|it| (Item::Password(user.clone(), it.name().into()), String::new())),
                );
            }
        }
        Ok(all)
    }

    /// Reads all that needs DescribeConfigs on the cluster.
    async fn read_cluster(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let id = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
        let inherited =
            keys::TOPIC.iter().flat_map(|key| keys::topic_synonyms(key.name)).map(|it| it.name);
        let names =
            Vec::from_iter(inherited.chain(["num.partitions", "default.replication.factor"]));
        let defaults = settings::values(cluster, settings::BROKER, &id, &names).await?;
        self.defaults =
            Some(defaults.into_iter().filter_map(|(key, value)| Some((key, value?))).collect());
        for quota in quotas::describe(cluster, &Default::default()).await? {
            let of = Settings::from_iter(
                quota.entity.into_iter().map(|(kind, it)| (kind, it.unwrap_or(DEFAULT.into()))),
            );
            self.items.extend(
                quota
                    .values
                    .into_iter()
                    .map(|(key, it)| (Item::Quota(of.clone(), key), it.to_string())),
            );
        }
        if !self.is_vltava {
            return Ok(());
        }
        let of_all = settings::describe(cluster, settings::BROKER, "", Scope::All).await?;
        for (key, value) in with_source(of_all, ConfigSource::DynamicDefaultBroker) {
            if is_rule(&key) || tenants::prefix_in(&key).is_some() {
                self.items.insert(Item::Limit(key), value.trim().to_owned());
            }
        }
        for link in mirrors::list(cluster).await? {
            let name = link.name.clone();
            let synced = link.filter("topic.properties");
            let each = link
                .settings
                .iter()
                .map(|(key, it)| (Item::LinkSetting(name.clone(), key.clone()), it.clone()));
            self.items.extend(each.chain([(Item::Link(name.clone()), String::new())]));
            self.links.insert(name, (link, synced));
        }
        self.mirrors.extend(
            mirrors::stored(cluster, None).await?.into_iter().map(|it| (it.topic, it.mirror)),
        );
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

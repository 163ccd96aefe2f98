//! The table of the abilities that a node may lack, because it runs Kafka or an earlier release, or
//! because of its settings.
//!
//! A node names its abilities as features in its registration, so the metadata has them even while it is down.
//! Registrations, changes of settings, elections, `cluster status`, `takeover check --back` and the manual read this
//! table. A feature that needs the other nodes gets a row here.

use crate::cluster::{SupportedFeatures, VersionRange};
use crate::configs::{ConfigMap, ResourceType};
use crate::image::Image;
use crate::own_settings::{self, ENCRYPTION_KEY};
use crate::{captures, features, masks, mirrors, switches, tables};
use vltava_config::{Config, DISKLESS_ENABLE, is_true, master_key};
use vltava_protocol::extensions::feature;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::tenants;
use vltava_protocol::types::NodeId;

/// The levels of each of our features. None is ever finalized, so 0 must be among them.
pub const LEVELS: VersionRange = VersionRange { min: 0, max: 1 };

/// An ability of nodes.
#[derive(Debug)]
pub struct Ability {
    /// A short name, as `takeover check` prints it.
    pub name: &'static str,
    /// The feature that a node with this ability names in its registration.
    feature: &'static str,
    /// Which nodes lack the ability, as words for a message.
    pub lacked_by: &'static str,
    /// How to tell that a cluster uses the ability.
    pub usage: Usage,
    /// What happens to a node that lacks the ability while it is in use.
    pub rule: Rule,
    /// The harm that such a node does, as the end of a sentence about it.
    pub harm: &'static str,
    /// How an operator stops using the ability, as words for a message.
    pub remedy: &'static str,
}

/// The sign that a cluster uses an ability.
#[derive(Clone, Copy, Debug)]
pub enum Usage {
    /// The settings of a topic, or the brokers' defaults for them, pass this test.
    Topic(fn(&ConfigMap) -> bool),
    /// The settings of a group pass this test.
    Group(fn(&ConfigMap) -> bool),
    /// A topic is mirrored.
    Mirror,
    /// A switch is under way, a topic is fenced, or the clients are sent on.
    Switch,
    /// A link renames topics, gives them settings, or is opened by its source.
    Link,
    /// The cluster has a capture.
    Capture,
    /// An ACL denies something to a group or a role.
    GroupDenial,
    /// It is used wherever the nodes have it.
    Automatic,
}

/// The treatment of a node that lacks an ability in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// It cannot register.
    RefusesNodes,
    /// It cannot register as a broker.
    RefusesBrokers,
    /// It joins, and `cluster status` names it.
    Warns,
    /// It joins, and Kafka's rules apply.
    FallsBack,
}

const KAFKA: &str = "Apache Kafka";

/// Encryption at rest.
pub const ENCRYPTION: Ability = Ability {
    name: "encryption",
    feature: feature::NODE,
    lacked_by: KAFKA,
    usage: Usage::Topic(|settings| {
        let keys = [ENCRYPTION_KEY, "log.encryption.key"];
        keys.iter().filter_map(|key| settings.get(*key)).any(|name| master_key(name).is_some())
    }),
    rule: Rule::RefusesBrokers,
    harm: "cannot read encrypted records, and would store new ones unencrypted",
    remedy: "set encryption.key=none, and wait until retention has removed the encrypted segments; or copy the \
             records to a topic without encryption, and delete this one",
};

const MIRRORS: Ability = Ability {
    name: "mirror",
    feature: feature::NODE,
    lacked_by: KAFKA,
    usage: Usage::Mirror,
    rule: Rule::RefusesNodes,
    harm: "has no cluster mirrors: it would copy nothing, and accept writes",
    remedy: "stop the mirror of each topic",
};

/// Switches between clusters, and fences.
pub const SWITCH: Ability = Ability {
    name: "switch",
    feature: feature::SWITCH,
    lacked_by: KAFKA,
    usage: Usage::Switch,
    rule: Rule::RefusesNodes,
    harm: "would accept writes to a fenced topic, and send no client on",
    remedy: "finish the switch and switch back, or see `vltava cluster-mirrors --unfence`",
};

const VALIDATION: Ability = Ability {
    name: "validation",
    feature: feature::NODE,
    lacked_by: KAFKA,
    usage: Usage::Topic(|settings| {
        let mut validations = settings.iter().filter(|(key, _)| key.ends_with(".validation"));
        validations
            .any(|(key, value)| own_settings::is_own(ResourceType::TOPIC, key) && is_true(value))
    }),
    rule: Rule::Warns,
    harm: "checks no schema ids, and would accept records without a schema",
    remedy: "delete the topic's settings that end in .validation when you can do without them",
};

const DISKLESS: Ability = Ability {
    name: "diskless",
    feature: feature::NODE,
    lacked_by: KAFKA,
    usage: Usage::Topic(|settings| settings.get(DISKLESS_ENABLE).is_some_and(|text| is_true(text))),
    rule: Rule::RefusesNodes,
    harm: "cannot read the records of a diskless topic",
    remedy: "copy them into an ordinary topic, and delete this one",
};

/// Masked fields.
pub const MASKS: Ability = Ability {
    name: "masks",
    feature: feature::MASKS,
    lacked_by: "Apache Kafka, or has no authorizer",
    usage: Usage::Topic(|settings| masks::tags_in(settings).next().is_some()),
    rule: Rule::RefusesNodes,
    harm: "masks no fields: every reader would see them",
    remedy: "take Read on the topic from those who may not see the fields, and delete masked.tags",
};

/// Pseudonyms, and lists of what readers get.
pub const PSEUDONYMS: Ability = Ability {
    name: "pseudonyms",
    feature: feature::PLATFORMS,
    lacked_by: KAFKA,
    usage: Usage::Topic(masks::has_details),
    rule: Rule::RefusesNodes,
    harm: "makes no pseudonyms, and would show keys, headers and unlisted fields",
    remedy: "take Read on the topic from those who may not see them, and delete masked.except and pseudonym.*",
};

/// Links that rename topics, give them settings, or are opened by their source.
pub const LINKS: Ability = Ability {
    name: "link",
    feature: feature::PLATFORMS,
    lacked_by: KAFKA,
    usage: Usage::Link,
    rule: Rule::RefusesNodes,
    harm: "knows no link that renames topics, gives them settings, or is opened by its source",
    remedy: "stop the link's topics, and delete it",
};

const TENANTS: Ability = Ability {
    name: "tenants",
    feature: feature::PLATFORMS,
    lacked_by: KAFKA,
    usage: Usage::Topic(|settings| settings.keys().any(|key| tenants::prefix_in(key).is_some())),
    rule: Rule::Warns,
    harm: "holds no tenant to its limits of disk and partitions",
    remedy: "delete quota.disk.* and quota.partitions.* from the settings of all brokers",
};

/// ACLs for groups and roles.
pub const GROUPS: Ability = Ability {
    name: "groups",
    feature: feature::GROUPS,
    lacked_by: "Apache Kafka, or lacks authorizer.groups.enable=true",
    usage: Usage::GroupDenial,
    rule: Rule::RefusesNodes,
    harm: "knows no groups or roles, and would ignore their denials",
    remedy: "add the same ACLs for each user, and remove these: `vltava acls --list --principal NAME` shows them",
};

const QUEUES: Ability = Ability {
    name: "own-setting",
    feature: feature::NODE,
    lacked_by: KAFKA,
    usage: Usage::Group(|settings| {
        settings.keys().any(|key| own_settings::is_own(ResourceType::GROUP, key))
    }),
    rule: Rule::Warns,
    harm: "would deliver records without regard to share.filter and our other settings of groups",
    remedy: "delete them with `vltava configs --alter --entity-type groups`",
};

/// Tables of last values, and writers that wait for the schemas of masked records themselves.
pub const LAST_VALUES: Ability = Ability {
    name: "last-values",
    feature: feature::PLATFORMS,
    lacked_by: KAFKA,
    usage: Usage::Topic(|settings| tables::mode_in(settings) == Some(tables::Mode::Last)),
    rule: Rule::Warns,
    harm: "writes no tables of last values, so these fall behind",
    remedy: TABLES.remedy,
};

/// Iceberg tables.
pub const TABLES: Ability = Ability {
    name: "table",
    feature: feature::TABLES,
    lacked_by: "Apache Kafka, or has no iceberg.location",
    usage: Usage::Topic(|settings| tables::mode_in(settings).is_some()),
    rule: Rule::Warns,
    harm: "writes no Iceberg tables, so these fall behind",
    remedy: "set iceberg.mode=off; the table stays as it is",
};

/// Captures of databases.
pub const CAPTURES: Ability = Ability {
    name: "capture",
    feature: feature::CAPTURES,
    lacked_by: KAFKA,
    usage: Usage::Capture,
    rule: Rule::RefusesNodes,
    harm: "runs no captures, so their slots would fill the disks of their databases",
    remedy: "delete each capture with `vltava captures --delete`",
};

/// Reports of log ends, and the election of the best copy.
pub const RECOVERY: Ability = Ability {
    name: "recovery",
    feature: feature::RECOVERY,
    lacked_by: KAFKA,
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "reports no log ends, so its partitions may elect a worse copy, and keeps no records that it cuts",
    remedy: "nothing",
};

/// Keeping what is deleted.
pub const UNDO: Ability = Ability {
    name: "undo",
    feature: feature::UNDO,
    lacked_by: KAFKA,
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "keeps nothing for `vltava undo`, and as the active controller records no act",
    remedy: "nothing",
};

/// Streamed replication.
pub const STREAM: Ability = Ability {
    name: "stream",
    feature: feature::STREAM,
    lacked_by: KAFKA,
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "replicates with one fetch at a time, which is slower over a distance",
    remedy: "nothing",
};

/// The comparison of replicas, and the wait of compaction for those that lag.
pub const COMPARISON: Ability = Ability {
    name: "comparison",
    feature: feature::COMPARISON,
    lacked_by: KAFKA,
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "is not compared with other replicas, removes tombstones that they lack, and may miss tombstones itself",
    remedy: "nothing",
};

/// Keeping leaders in chosen racks. Only the active controller needs it.
pub const LEADER_RACKS: Ability = Ability {
    name: "leader-racks",
    feature: feature::LEADER_RACKS,
    lacked_by: KAFKA,
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "as the active controller ignores leader.racks, and prefers the first replica",
    remedy: "nothing",
};

/// Noting when topics are written and read.
pub const TOPIC_USAGE: Ability = Ability {
    name: "topic-usage",
    feature: feature::TOPIC_USAGE,
    lacked_by: "Apache Kafka, or Vltava up to 0.5.0",
    usage: Usage::Automatic,
    rule: Rule::FallsBack,
    harm: "notes no use of topics, so `vltava topic-usage` calls none unused while it is a broker",
    remedy: "nothing",
};

pub const ALL: [&Ability; 20] = [
    &ENCRYPTION,
    &MIRRORS,
    &SWITCH,
    &VALIDATION,
    &DISKLESS,
    &MASKS,
    &PSEUDONYMS,
    &LINKS,
    &TENANTS,
    &GROUPS,
    &QUEUES,
    &TABLES,
    &LAST_VALUES,
    &CAPTURES,
    &RECOVERY,
    &UNDO,
    &STREAM,
    &COMPARISON,
    &LEADER_RACKS,
    &TOPIC_USAGE,
];

/// The features in the registration of a node with these settings: Kafka's, and ours.
pub fn registered(config: &Config) -> impl Iterator<Item = (&'static str, VersionRange)> + use<> {
    let own = [
        (feature::NODE, true),
        (feature::RECOVERY, true),
        (feature::UNDO, true),
        (feature::STREAM, true),
        (feature::SWITCH, true),
        (feature::PLATFORMS, true),
        (feature::COMPARISON, true),
        (feature::LEADER_RACKS, true),
        (feature::CAPTURES, true),
        (feature::TOPIC_USAGE, true),
        (feature::GROUPS, config.authorizer_groups_enable()),
        (feature::MASKS, config.has_authorizer()),
        (feature::TABLES, !config.iceberg_location().is_empty()),
    ];
    let available =
        own.into_iter().filter(|(_, is_available)| *is_available).map(|(name, _)| (name, LEVELS));
    features::supported().chain(available)
}

impl Ability {
    /// Whether a feature of this name proves the ability.
    pub fn is_proved_by(&self, name: &str) -> bool {
        name == self.feature
    }

    fn is_among(&self, features: &SupportedFeatures) -> bool {
        features.iter().any(|(name, _)| self.is_proved_by(name))
    }

    /// Whether the broker is registered with this ability.
    pub fn is_on_broker(&self, image: &Image, id: NodeId) -> bool {
        image.cluster.broker(id).is_some_and(|node| self.is_among(&node.supported_features))
    }

    /// Whether the controller is registered with this ability.
    pub fn is_on_controller(&self, image: &Image, id: NodeId) -> bool {
        image
            .cluster
            .controllers
            .get(&id)
            .is_some_and(|node| self.is_among(&node.supported_features))
    }

    /// A registered broker without this ability.
    pub fn broker_without(&self, image: &Image) -> Option<NodeId> {
        image.cluster.brokers.keys().copied().find(|id| !self.is_on_broker(image, *id))
    }

    /// A registered node without this ability, as the active controller with `config` sees it: `broker 3`.
    pub fn node_without(&self, image: &Image, config: &Config) -> Option<String> {
        if let Some(id) = self.broker_without(image) {
            return Some(format!("broker {id}"));
        }
        // A controller that has left a static quorum stays registered.
        let voters = config.controller_quorum_voters();
        let is_voter = |id: NodeId| voters.is_empty() || voters.iter().any(|voter| voter.id == id);
        self.controller_without(image, |id| id != config.node_id() && is_voter(id))
    }

    /// One of the registered controllers that `counts` accepts, and that lacks this ability: `controller 3`.
    pub fn controller_without(
        &self,
        image: &Image,
        counts: impl Fn(NodeId) -> bool,
    ) -> Option<String> {
        let id = image
            .cluster
            .controllers
            .keys()
            .find(|id| counts(**id) && !self.is_on_controller(image, **id))?;
        Some(format!("controller {id}"))
    }

    /// Names something in the cluster that needs this ability, such as `topic 'orders'`. `None` if
    /// the ability is not in use, or is used automatically.
    ///
    /// The ability's `usage` says by which sign its use is recognized. For topics and groups that
    /// is a test of their settings, `needs`.
    pub fn user(&self, image: &Image, config: &Config) -> Option<String> {
        match self.usage {
            Usage::Topic(needs) => {
                if let Some(topic) = first_resource(image, ResourceType::TOPIC, needs) {
                    return Some(format!("topic '{topic}'"));
                }
                // The broker with the empty name stands for the defaults of all brokers.
                let defaults = image.configs.whole(ResourceType::BROKER, "")?;
                needs(&defaults).then(|| "the brokers' defaults".to_owned())
            }
            Usage::Group(needs) => {
                let group = first_resource(image, ResourceType::GROUP, needs)?;
                Some(format!("group '{}'", group.escape_debug()))
            }

            // A mirror copies topics from another cluster, over a link.
            Usage::Mirror => Some(format!("topic '{}'", mirrors::any_mirrored(image)?)),
            // A link counts if it renames topics, gives them settings, or is opened by its source.
            Usage::Link => {
                let link = mirrors::links(image).into_iter().find(Link::needs_platforms_feature)?;
                Some(format!("the cluster mirror '{}'", link.name))
            }

            Usage::Capture => Some(format!("the capture '{}'", captures::texts(image).next()?.0)),

            // A switch moves clients to the other cluster of a link. It fences topics against
            // writes meanwhile, and redirects the clients afterwards.
            Usage::Switch => {
                if let Some((topic, _)) = switches::fences(image).next() {
                    return Some(format!("topic '{}'", topic.name));
                }
                let switch = switches::moved(image)
                    .or_else(|| switches::under_way(image).map(|(_, switch)| switch))?;
                Some(format!("the switch of the cluster mirror '{}'", switch.link))
            }

            // An ACL that denies something to a group of users (not of consumers), or to a role.
            Usage::GroupDenial if config.authorizer_groups_enable() => {
                let denial = image.acls.by_id().values().find(|acl| acl.is_group_denial())?;
                Some(format!("the ACLs of {}", denial.principal.escape_debug()))
            }
            Usage::GroupDenial | Usage::Automatic => None,
        }
    }
}

/// The name of the first resource of this `kind` whose settings pass the test `needs`.
fn first_resource(
    image: &Image,
    kind: ResourceType,
    needs: fn(&ConfigMap) -> bool,
) -> Option<&str> {
    image.configs.resources(kind).find(|(_, settings)| needs(settings)).map(|(name, _)| &**name)
}

/// A line for each ability that is in use although a registered broker lacks it.
pub fn warnings(image: &Image, config: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    for ability in ALL {
        if let Some(id) = ability.broker_without(image)
            && let Some(user) = ability.user(image, config)
        {
            let Ability { lacked_by, harm, .. } = ability;
            lines.push(format!(
                "{user} may be unsafe on broker {id}, which runs {lacked_by}: Kafka {harm}"
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_each_row() {
        let row = |Ability { lacked_by, rule, harm, remedy, .. }: &Ability| {
            let rule = match rule {
                Rule::RefusesNodes => "cannot join",
                Rule::RefusesBrokers => "cannot join as a broker",
                Rule::Warns => "is named by `cluster status`",
                Rule::FallsBack => "joins",
            };
            format!("| {lacked_by} | {harm} | {rule} | {remedy} |\n")
        };
        let table = ALL.map(row).concat();
        let page = std::fs::read_to_string("../../docs/run/upgrading.md").unwrap();
        assert!(page.contains(&table), "docs/run/upgrading.md must have:\n{table}");
    }
}

//! The findings of a switch's plan about what stays behind at the source, or exists only at the
//! destination ("this cluster"). `inventory` lists all that a cluster stores, and which check here or
//! elsewhere names it.

use std::collections::{BTreeMap, BTreeSet};

use super::settings;
use crate::takeover::check::report::{Findings, Level, list_some};
use vltava_client::admin::settings::{BROKER, Scope, describe};
use vltava_client::admin::{groups, topics, users};
use vltava_client::mirrors::{self, questions};
use vltava_client::offsets::{self, EARLIEST};
use vltava_client::{ClientError, Cluster, release};
use vltava_config::describe::ConfigSource;
use vltava_operations::switch::{Order, Sides};
use vltava_protocol::captures::{TOPIC_DELIMITER, TOPIC_PREFIX, setting};
use vltava_protocol::mirrors::link::{Link, SCHEMAS};
use vltava_protocol::mirrors::questions::SchemasQuestion;
use vltava_protocol::mirrors::switch::Stage;
use vltava_protocol::types::{APPLIED_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use vltava_registry::State;

const READ_UNCOMMITTED: i8 = 0;

/// The two clusters of a planned switch, and the findings so far.
pub(super) struct Comparison<'a> {
    pub(super) findings: &'a mut Findings,
    pub(super) source: &'a mut Cluster,
    pub(super) destination: &'a mut Cluster,
    pub(super) sides: &'a Sides,
    pub(super) order: &'a Order,
}

impl Comparison<'_> {
    /// Compares what belongs to the topics that move.
    pub(super) async fn judge_moving_topics(&mut self) {
        let topics = &self.order.topics;
        let compared =
            settings::judge_topic_settings(self.findings, self.source, self.destination, topics);
        let outcome = compared.await;
        self.note("the settings of topics", outcome);

        let outcome = self.judge_log_starts().await;
        self.note("the starts of the logs", outcome);
    }

    /// Compares what belongs to the whole cluster, for a switch that moves all clients over `link`.
    pub(super) async fn judge_whole_cluster(&mut self, link: &Link) {
        let outcome =
            settings::judge_broker_settings(self.findings, self.source, self.destination).await;
        self.note("the settings of brokers", outcome);
        let outcome =
            settings::judge_surplus_group_settings(self.findings, self.source, self.destination)
                .await;
        self.note("the settings of groups", outcome);
        let outcome =
            settings::judge_client_metrics(self.findings, self.source, self.destination).await;
        self.note("the subscriptions to client metrics", outcome);
        let outcome = settings::judge_features(self.findings, self.source, self.destination).await;
        self.note("the feature levels", outcome);

        let outcome = self.judge_logins().await;
        self.note("users", outcome);
        let outcome = self.judge_tokens().await;
        self.note("delegation tokens", outcome);
        let outcome = self.judge_share_groups(link).await;
        self.note("share groups", outcome);
        let outcome = self.judge_registry().await;
        self.note("the schema registry", outcome);
        let outcome = self.judge_work_of_operators().await;
        self.note("other links, and the notes of vltava apply", outcome);
        let outcome = self.judge_captures().await;
        self.note("the captures of databases", outcome);
        let outcome = self.judge_releases().await;
        self.note("the brokers' releases", outcome);
        self.judge_earlier_switches();
    }

    /// Reports a comparison that has failed. It does not stop the switch, because an operator may
    /// lack the rights for it.
    fn note(&mut self, what: &str, outcome: Result<(), ClientError>) {
        if let Err(error) = outcome {
            let next = "ask while all brokers answer, as a user who may describe them; or compare them by hand";
            self.findings.unchecked("leftovers", what, error, next);
        }
    }

    /// Adds a difference that is about `names`, unless there are none.
    fn name<T: ToString>(
        &mut self,
        kind: &'static str,
        names: impl IntoIterator<Item = T>,
        cause: &str,
        next: &str,
    ) {
        let names = list_some(names);
        if !names.is_empty() {
            self.findings.difference(kind, names, cause, next);
        }
    }

    async fn judge_log_starts(&mut self) -> Result<(), ClientError> {
        let mut times = BTreeMap::new();
        for name in &self.order.topics {
            let count = self.sides.destination.topics.get(name).map_or(0, |topic| topic.partitions);
            times.extend(
                (0..).take(count).map(|index| (TopicPartition::new(name, index), EARLIEST)),
            );
        }
        let at_source = offsets::list_offsets(self.source, &times, READ_UNCOMMITTED).await?;
        let here = offsets::list_offsets(self.destination, &times, READ_UNCOMMITTED).await?;

        let mut longer = BTreeSet::new();
        let mut shorter = BTreeSet::new();
        for (partition, start_here) in here {
            // `link check` has reported a partition whose leader does not answer.
            let (Ok(start_here), Some(Ok(start_at_source))) =
                (start_here, at_source.get(&partition))
            else {
                continue;
            };
            if start_here < *start_at_source {
                longer.insert(partition.topic);
            } else if start_here > *start_at_source {
                shorter.insert(partition.topic);
            }
        }

        let cause = "this cluster still has records that the source has deleted";
        self.name(
            "records",
            longer,
            cause,
            "delete them with vltava delete-records, if they must go",
        );
        let cause = "this cluster lacks the source's oldest records";
        self.name("records", shorter, cause, "nothing, unless clients still read these records");
        Ok(())
    }

    async fn judge_logins(&mut self) -> Result<(), ClientError> {
        let at_source = users::all(self.source).await?;
        let mut only_here = Vec::new();
        for (user, mechanisms) in users::all(self.destination).await? {
            let original = at_source.iter().find(|(name, _)| *name == user);
            let is_at_source = |mechanism| original.is_some_and(|(_, all)| all.contains(mechanism));
            if !mechanisms.iter().all(is_at_source) {
                only_here.push(user);
            }
        }
        let next =
            "delete those that have been deleted at the source: vltava configs --alter --user";
        self.name("users", only_here, "these users can log in only here", next);
        Ok(())
    }

    async fn judge_tokens(&mut self) -> Result<(), ClientError> {
        if let Some(owners) = token_owners(self.source).await? {
            let mut cause = "the source gives out such tokens, and none is valid here".to_owned();
            if !owners.is_empty() {
                cause += &format!("; their owners include {}", list_some(owners));
            }
            let next = "create new ones here for their holders";
            self.name("users", ["delegation tokens"], &cause, next);
        }

        let owners_here = token_owners(self.destination).await?.unwrap_or_default();
        let cause = "these users have delegation tokens that are valid only here";
        let next = "expire those that are no longer wanted: vltava delegation-tokens --expire";
        self.name("users", owners_here, cause, next);
        Ok(())
    }

    async fn judge_share_groups(&mut self, link: &Link) -> Result<(), ClientError> {
        let at_source = share_groups(self.source).await?;
        let here = share_groups(self.destination).await?;

        let filter = link.filter("groups");
        let (copied, left_out): (Vec<_>, Vec<_>) =
            at_source.iter().partition(|group| filter.matches(group));
        let cause = "these share groups take only their start offsets along: later records are delivered \
                     again, and their delivery counts begin anew";
        self.name("offsets", copied, cause, "nothing, if their consumers tolerate that");
        let cause = "the link copies no offsets of these share groups: share.auto.offset.reset would decide";
        self.name("offsets", left_out, cause, "see mirror.groups.include");

        let cause = "these share groups exist only here, and keep their offsets";
        let next =
            "delete those that have been deleted at the source: vltava share-groups --delete";
        self.name("offsets", here.difference(&at_source), cause, next);
        Ok(())
    }

    async fn judge_registry(&mut self) -> Result<(), ClientError> {
        let at_source = registry(self.source).await?;
        let here = registry(self.destination).await?;

        if at_source.subject_count() > 0 {
            // `link check` compares registries only by their addresses, and may have had none.
            self.findings
                .retain(|finding| finding.level != Level::Unchecked || finding.place != "schemas");
        }

        let next = format!("set {SCHEMAS}=true on the link");
        if !self.order.terms.moves_schemas && at_source.subject_count() > 0 {
            let cause =
                "it stays behind with its settings and modes, and goes on taking new schemas";
            self.name("schemas", ["the source's schema registry"], cause, &next);
        }
        let cause = "this cluster's registry lacks versions of these subjects, or has other schemas \
                     under their ids";
        self.name("schemas", at_source.incomplete_in(&here), cause, &next);

        let cause = "this cluster's registry has versions or aliases of these that the source's lacks, \
                     and the reverse link may copy them there";
        let next =
            "delete those that have been deleted for good at the source: vltava schemas delete";
        self.name("schemas", here.missing_in(&at_source), cause, next);
        Ok(())
    }

    async fn judge_work_of_operators(&mut self) -> Result<(), ClientError> {
        let here = mirrors::list(self.destination).await?;
        let mut links = mirrors::list(self.source).await?;
        links.retain(|link| {
            link.name != self.order.reverse_link && here.iter().all(|other| other.name != link.name)
        });
        let cause = "only the source has these links to other clusters";
        let next = "create them here too, if this cluster is to take over their work";
        self.name("link", links.into_iter().map(|link| link.name), cause, next);

        if topics::names(self.source).await?.iter().any(|name| name == APPLIED_TOPIC) {
            let cause =
                "the notes in which vltava apply remembers what it has made stay at the source";
            let next = "apply the same files here before you remove anything from them";
            self.name("apply", [APPLIED_TOPIC], cause, next);
        }
        Ok(())
    }

    /// A capture whose topics are fenced would stand still, and its slot would fill its database's disk.
    async fn judge_captures(&mut self) -> Result<(), ClientError> {
        for capture in vltava_client::captures::list(self.source).await? {
            let prefix = [TOPIC_PREFIX, TOPIC_DELIMITER].map(|key| setting(&capture.settings, key));
            let prefix = prefix.concat();
            // A capture that renames its topics may write to any.
            let renames = capture.settings.values().any(|value| value.contains(".RegexRouter"));
            if self.order.topics.iter().any(|topic| renames || topic.starts_with(&prefix)) {
                let cause = "this capture may write to topics that move, and cannot move with them";
                let next = "delete it, and after the switch create it here and repair it";
                self.findings.obstacle("capture", &capture.name, cause, next);
            }
        }
        Ok(())
    }

    async fn judge_releases(&mut self) -> Result<(), ClientError> {
        let mut outdated = release::outdated_brokers(self.source).await?;
        outdated.extend(release::outdated_brokers(self.destination).await?);
        if !outdated.is_empty() {
            let cause = "these brokers run a Vltava older than 0.5.0, so a switch may lose changes";
            self.findings.obstacle("release", list_some(outdated), cause, release::ADVICE);
        }
        Ok(())
    }

    fn judge_earlier_switches(&mut self) {
        let Sides { source, destination } = self.sides;
        let earlier = source.switches.iter().filter(|(peer, switch)| {
            **peer != destination.id && switch.stage == Stage::Serving && switch.terms.moves_clients
        });
        let cause = "these clusters send their clients to the source, and some libraries, such as KafkaJS \
                     and kafka-go, do not follow twice";
        let next = "give the clients that still use these clusters a newer address";
        self.name("clients", earlier.map(|(peer, _)| peer), cause, next);

        let fenced = destination.topics.iter().filter(|(_, topic)| topic.fence.is_some());
        let cause = "these topics are fenced here, so their producers would time out";
        let next = "delete them if the source has, or else mirror them with --start";
        self.name("topics", fenced.map(|(name, _)| name), cause, next);
    }
}

/// The owners of a cluster's delegation tokens; `None` if it gives out none. A cluster lists only the
/// tokens that the operator may see, and none without a login, so an empty list proves nothing.
async fn token_owners(cluster: &mut Cluster) -> Result<Option<BTreeSet<String>>, ClientError> {
    let id = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
    let key = Scope::Keys(&["delegation.token.secret.key"]);
    let described = describe(cluster, BROKER, &id, key).await?;
    if described.iter().all(|setting| setting.config_source == ConfigSource::Default.code()) {
        return Ok(None);
    }

    let request = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    let tokens = cluster.ask(&request).await?.tokens;
    Ok(Some(tokens.into_iter().map(|token| token.principal_name).collect()))
}

async fn share_groups(cluster: &mut Cluster) -> Result<BTreeSet<String>, ClientError> {
    let mut listed = groups::every_group(cluster).await?;
    listed.retain(|group| group.group_type.eq_ignore_ascii_case("share"));
    Ok(listed.into_iter().map(|group| group.group_id).collect())
}

/// The versions and aliases in a cluster's own schema registry.
async fn registry(cluster: &mut Cluster) -> Result<State, ClientError> {
    let listing = questions::ask(cluster, &SchemasQuestion).await?.schemas;
    State::from_listing(&listing).map_err(ClientError::Protocol)
}

//! The rights of a client of the registry, by [the ACLs for subjects](vltava_security::subjects) or by a policy.
//!
//! A policy cannot tell a denial from a missing permission, so it is asked about one resource: the subject's topic if
//! there is one.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::by_policy::Asker;
use crate::effort::{CLIENT_ID, Effort, LIGHT_WEIGHT_MAX, WEIGHT_MAX};
use crate::{Asked, Caller};
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::mirrors;
use vltava_metadata::{Image, masks};
use vltava_network::http::Job;
use vltava_protocol::acl::{SUBJECTS, tag_resource};
use vltava_protocol::mirrors::link::SCHEMAS;
use vltava_registry::{Need, Rights, TopicMasks};
use vltava_requests::api::authorize::{AuditLine, java_host_address};
use vltava_requests::api::context::Context;
use vltava_requests::api::masks::strategies;
use vltava_requests::api::permissions::AuditLevel;
use vltava_security::authorizer::{Action, Authorizer, Rule, Subject};
use vltava_security::groups::Membership;
use vltava_security::subjects;
use vltava_security::vocabulary::{CLUSTER_NAME, Operation, ResourceType};

/// The rights of one request's sender.
pub(crate) struct Acls<'a> {
    context: &'a Context,
    call: &'a Asked,
    image: Arc<Image>,
    host: String,
    membership: Option<Membership>,
    effort: Effort<'a>,
    /// The memory of the schemas that the request has parsed so far.
    spent: Cell<usize>,
    asker: Option<Asker<'a>>,
    /// Whether a decision of the policy was missing, and has counted as a denial.
    is_incomplete: Cell<bool>,
    /// The topics with masks, and their settings. They are looked up only if the request needs them.
    guarded: OnceCell<Vec<(String, ConfigMap)>>,
}

impl<'a> Acls<'a> {
    pub(crate) fn new(context: &'a Context, call: &'a Asked, effort: Effort<'a>) -> Self {
        let image = context.image();
        let host = java_host_address(call.caller.address);
        let authorizer = context.authorizer.as_ref();
        let membership = authorizer
            .and_then(|authorizer| authorizer.membership(&image, &call.caller.principal, &host));
        let asker = Asker::new(context, &call.caller, CLIENT_ID);
        Self {
            context,
            call,
            image,
            host,
            membership,
            effort,
            spent: Cell::new(0),
            asker,
            is_incomplete: Cell::new(false),
            guarded: OnceCell::new(),
        }
    }

    /// Whether the request's outcome is invalid, because it has lacked a decision of the policy.
    pub(crate) const fn is_incomplete(&self) -> bool {
        self.is_incomplete.get()
    }

    fn guarded(&self) -> &[(String, ConfigMap)] {
        self.guarded.get_or_init(|| self.context.guarded_topics())
    }

    fn sender(&self) -> Subject<'_> {
        let principal = self.call.caller.principal.as_str();
        Subject { principal, host: &self.host, membership: self.membership.as_ref() }
    }

    /// Decides about `action`. For a subject, the permissions of its topic count too.
    fn decide(&self, authorizer: &Authorizer, action: Action<'_>) -> Rule<'_> {
        let topic = subjects::governing_topic_in(&self.image, action);
        let Some(asker) = &self.asker else {
            return subjects::decide(authorizer, &self.image, self.sender(), action, topic);
        };
        let action = Action { name: topic.unwrap_or(action.name), ..action };
        asker.known(self.call, action).unwrap_or_else(|| {
            self.is_incomplete.set(true);
            Rule::NotReady
        })
    }

    /// Records a decision in the authorizer's log and the audit log, and counts it in the metrics
    /// of the policy (Open Policy Agent), if one is in use.
    ///
    /// The evaluation of a request cannot wait for the policy. If it needs a decision that is not
    /// known yet, it is repeated later. Such an incomplete evaluation records nothing.
    fn record(&self, action: Action<'_>, rule: &Rule<'_>) {
        if self.is_incomplete() {
            return;
        }
        if let Some(policy) = &self.context.policy {
            policy.count(Some(*rule));
        }

        let topic = subjects::governing_topic_in(&self.image, action);
        let needs = topic.map(|topic| {
            format!("{} on Topic:{topic}, or on the subject", action.operation.name())
        });
        let line = AuditLine {
            subject: self.sender(),
            listener: "registry",
            client_id: "",
            request: "SchemaRegistry",
            action,
            references: 1,
            rule,
            needs: needs.as_deref(),
        };
        line.report(self.context, AuditLevel::Decisive);
    }
}

/// Whether `caller` may do `operation` to the topic `name`. Returns `None` if the policy gives no
/// decision.
pub(crate) async fn may_use_topic(
    context: &Context,
    caller: &Caller,
    client_id: &str,
    operation: Operation,
    name: &str,
) -> Option<bool> {
    let Some(authorizer) = &context.authorizer else { return Some(true) };
    let action = Action { operation, resource_type: ResourceType::Topic, name };
    if let Some(asker) = Asker::new(context, caller, client_id) {
        return asker.ask(action).await.map(|rule| rule.is_allowed());
    }

    let image = context.image();
    let host = java_host_address(caller.address);
    let membership = authorizer.membership(&image, &caller.principal, &host);
    let principal = caller.principal.as_str();
    let sender = Subject { principal, host: &host, membership: membership.as_ref() };
    Some(authorizer.decide(&image, sender, action).is_allowed())
}

fn topic_masks(settings: &ConfigMap) -> TopicMasks {
    (masks::tags_in(settings).map(str::to_owned).collect(), strategies(settings))
}

fn resource(subject: &str) -> String {
    format!("{SUBJECTS}{subject}")
}

impl Rights for Acls<'_> {
    /// Whether the sender may do what `need` says to `subject`, or to the whole registry if that is
    /// `None`. Decides by the ACLs or the policy, and records the decision.
    fn may(&self, need: Need, subject: Option<&str>) -> bool {
        let Some(authorizer) = &self.context.authorizer else { return true };
        // Anybody may read about the whole registry. Changing it needs AlterConfigs on the cluster.
        let Some(subject) = subject else {
            if need == Need::Read {
                return true;
            }
            let operation = Operation::AlterConfigs;
            let resource_type = ResourceType::Cluster;
            let action = Action { operation, resource_type, name: CLUSTER_NAME };
            let rule = self.decide(authorizer, action);
            self.record(action, &rule);
            return rule.is_allowed();
        };

        let operation = match need {
            Need::Read => Operation::Describe,
            Need::Write => Operation::Write,
            Need::Delete => Operation::Delete,
            Need::Configure => Operation::AlterConfigs,
        };
        let name = &resource(subject);
        let action = Action { operation, resource_type: ResourceType::Topic, name };
        let rule = self.decide(authorizer, action);
        self.record(action, &rule);
        rule.is_allowed()
    }

    fn sees(&self, subject: &str) -> bool {
        let Some(authorizer) = &self.context.authorizer else { return true };
        let name = &resource(subject);
        let resource_type = ResourceType::Topic;
        let action = Action { operation: Operation::Describe, resource_type, name };
        self.decide(authorizer, action).is_allowed()
    }

    fn may_unmask(&self, subject: &str) -> bool {
        let Some(authorizer) = &self.context.authorizer else { return true };
        let may_see = |tag: &str, topic: &str| {
            let name = &tag_resource(tag, topic);
            let resource_type = ResourceType::Topic;
            let action = Action { operation: Operation::Read, resource_type, name };
            let rule = self.decide(authorizer, action);
            self.record(action, &rule);
            rule.is_allowed()
        };
        self.guarded()
            .iter()
            .filter(|(topic, settings)| masks::depends_on(topic, settings, subject))
            .all(|(topic, settings)| masks::tags_in(settings).all(|tag| may_see(tag, topic)))
    }

    fn masks_of(&self, topic: &str) -> Option<TopicMasks> {
        self.image.topics.id(topic)?;
        Some(topic_masks(&masks::settings_of(&self.image, topic).cloned().unwrap_or_default()))
    }

    fn topics_masked_by(&self, subjects: &[&str]) -> Vec<(String, TopicMasks)> {
        self.guarded()
            .iter()
            .filter(|(topic, settings)| {
                subjects.iter().any(|subject| masks::depends_on(topic, settings, subject))
            })
            .map(|(topic, settings)| (topic.clone(), topic_masks(settings)))
            .collect()
    }

    fn has_foreign_ids(&self, topic: &str) -> bool {
        let image = &self.image;
        let mirror = image.topics.id(topic).and_then(|id| mirrors::mirror_of(image, id));
        let link = mirror.and_then(|mirror| mirrors::link(image, &mirror.link));
        mirrors::is_mirrored(image, topic)
            && link.is_some_and(|link| link.prefix().is_some() || !link.is_on(SCHEMAS))
    }

    fn has_mirrored_topics(&self) -> bool {
        mirrors::mirrors(&self.image).next().is_some()
    }

    fn weight_max(&self) -> usize {
        self.context.schemas.budget.scaled(WEIGHT_MAX)
    }

    fn may_spend(&self, weight: usize) -> bool {
        let spent = self.spent.get().saturating_add(weight);
        self.spent.set(spent);
        self.call.is_heavy.fetch_or(spent > LIGHT_WEIGHT_MAX, Ordering::Relaxed);
        spent <= self.effort.weight_max && !self.effort.job.is_some_and(Job::is_over)
    }
}

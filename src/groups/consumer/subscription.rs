//! Handles changes of subscriptions: resolves regular expressions, and raises the group's epoch if its topics or their
//! partitions have changed.
//!
//! Assigns nothing. The new epoch shows that an assignment is due.

use tracing::debug;

use super::heartbeat::Inputs;
use super::member::{Member, Subscription};
use super::protocol::ConsumerGroup;
use super::regex::{self, Resolved, TopicFilter};
use crate::modern::hash::hash_of;
use crate::request::RequestContext;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::wire::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

impl ConsumerGroup {
    /// Stores a member's subscription, and raises the group's epoch if its topics or its assignor change. Returns
    /// whether the member's topics have changed.
    pub(super) fn resubscribe(
        &mut self,
        before: &Member,
        subscription: Subscription,
        filter: &TopicFilter,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> bool {
        let names_changed = subscription.topics != before.profile.topics;
        let regex_changed = subscription.regex != before.profile.regex;
        // If the topic names have changed too, the expression waits for the next heartbeat. Kafka resolves expressions
        // on another thread, and clients' tests expect the two steps.
        let later = (regex_changed && names_changed && !subscription.topics.is_empty())
            .then(|| subscription.regex.clone());
        let default = inputs.settings.assignor();
        let assignor = (subscription.assignor != before.profile.assignor)
            .then(|| self.preferred_assignor(default));
        self.store_profile(&before.id, subscription, step);
        let is_other_assignor =
            assignor.is_some_and(|former| former != self.preferred_assignor(default));
        if regex_changed {
            self.write_unused_regexes(&mut step.out.records);
        }
        let (resolved_again, is_complete) = self.resolve(later.as_deref(), filter, inputs, step);
        let changed = names_changed || regex_changed;
        let must = changed || resolved_again || is_other_assignor || self.epochs.group == 0;
        self.bump_if(must, inputs.image, step);
        self.is_fresh = is_complete;
        changed
    }

    /// Resolves expressions that are new, except for `later`, or whose topics may have changed. Returns whether any
    /// topics have changed, and whether no expression has to wait for a permission.
    fn resolve(
        &mut self,
        later: Option<&str>,
        filter: &TopicFilter,
        inputs: Inputs<'_>,
        step: &mut Step,
    ) -> (bool, bool) {
        let refresh_ms = inputs.settings.regex_refresh_interval_ms;
        let is_due = |expression: &str, known: Option<&Resolved>| match known {
            None => later != Some(expression),
            Some(known) => {
                step.now >= known.timestamp.saturating_add(refresh_ms)
                    || (!self.is_fresh && known.version < inputs.image.provenance.offset)
            }
        };
        let due: Vec<String> = self
            .own
            .regexes
            .keys()
            .filter(|expression| is_due(expression, self.own.resolved.get(*expression)))
            .cloned()
            .collect();
        self.volatile.candidates.retain(|expression, _| self.own.regexes.contains_key(expression));
        let mut changed = false;
        let mut is_complete = true;
        for expression in due {
            let candidates = self.volatile.candidates.entry(expression.clone()).or_default();
            let Some(topics) = regex::resolve(&expression, candidates, filter, inputs.image) else {
                is_complete = false;
                continue;
            };
            let known = self.own.resolved.get(&expression);
            let is_same = known.is_some_and(|known| known.topics == topics);
            let is_old =
                known.is_none_or(|known| step.now >= known.timestamp.saturating_add(refresh_ms));
            changed |= !is_same;
            if !is_same || is_old {
                let version = inputs.image.provenance.offset;
                let timestamp = step.now;
                let resolved = Resolved { topics, version, timestamp };
                self.write_regex(expression, resolved, &mut step.out.records);
            }
        }
        (changed, is_complete)
    }

    /// Raises the group's epoch if `must` is set, or if its topics have changed.
    pub(super) fn bump_if(&mut self, must: bool, image: &Image, step: &mut Step) {
        if !must && self.is_fresh {
            return;
        }
        let hash = hash_of(self.subscribed().into_iter(), image);
        if must || hash != self.epochs.metadata_hash {
            // In Kafka a new group begins with epoch 2.
            let epoch = self.epochs.group.max(1).saturating_add(1);
            self.write_epoch(epoch, hash, &mut step.out.records);
            self.changed_at = step.now;
            step.metrics.consumer_rebalances.add(1);
            if !must {
                step.tell_cause(&self.id, "its topics have changed");
            }
            debug!(group = %self.id, epoch = self.epochs.group, "the group's epoch was raised: it needs a new assignment");
        }
    }
}

/// The subscription after this request. Missing fields keep their value.
pub(super) fn updated(
    before: &Subscription,
    request: &ConsumerGroupHeartbeatRequest,
    context: &RequestContext,
) -> Subscription {
    let mut subscription = before.clone();
    if let Some(instance) = &request.instance_id {
        subscription.instance_id = Some(instance.as_str().into());
    }
    if request.rack_id.is_some() {
        subscription.rack_id.clone_from(&request.rack_id);
    }
    if request.rebalance_timeout_ms != -1 {
        subscription.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if request.server_assignor.is_some() {
        subscription.assignor.clone_from(&request.server_assignor);
    }
    if let Some(names) = &request.subscribed_topic_names {
        subscription.topics = names.iter().cloned().collect();
    }
    if let Some(regex) = &request.subscribed_topic_regex {
        subscription.regex.clone_from(regex);
    }
    subscription.client_id.clone_from(&context.client_id);
    subscription.client_host.clone_from(&context.client_host);
    subscription.classic = None;
    subscription
}

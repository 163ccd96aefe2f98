//! Computes the target assignment of a consumer group. Moving the members is for `reconcile`.
//!
//! The target assignment is computed in the heartbeat that finds it due. It starts from the previous target, not from
//! the members' current partitions, so that few partitions move even if one rebalance follows another.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::assign::Assignor;
use super::heartbeat::Inputs;
use super::member::Subscription;
use super::protocol::ConsumerGroup;
use crate::modern::assign::{Spec, SpecMember, Target, java_order};
use crate::modern::java::java_set_of_names;
use crate::settings::ConsumerSettings;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::types::{Millis, TopicId};

/// How long a small group waits for more members to leave before the next assignment, in milliseconds.
const LEAVE_WAIT_MS: Millis = 60;

impl ConsumerGroup {
    /// Notes that a member has left, and that more may follow.
    pub(super) fn expect_more_to_leave(&mut self, now: Millis) {
        if self.members.is_empty() {
            self.volatile.leaving = None;
            return;
        }
        let first = self.volatile.leaving.map_or(now, |(first, _)| first);
        self.volatile.leaving = Some((first, now));
    }

    /// Whether more members may be about to leave. Applications stop their consumers one after the other, and an
    /// assignment between two of them would give partitions to members that are about to leave. Large groups do not
    /// wait, and neither does a group whose clock was set back.
    fn is_emptying(&self, now: Millis) -> bool {
        // The wait shrinks by 1 ms for every two members. It restarts with each member that leaves,
        // up to five times its length in all.
        let half = Millis::try_from(self.members.len() / 2).unwrap_or(LEAVE_WAIT_MS);
        let wait_ms = LEAVE_WAIT_MS - half.min(LEAVE_WAIT_MS);
        self.volatile.leaving.is_some_and(|(first, last)| {
            (last..last + wait_ms).contains(&now) && (first..first + 5 * wait_ms).contains(&now)
        })
    }

    /// Whether a new target assignment is due, and the last one is not too recent. Until then the group stays between
    /// two epochs, and a later heartbeat computes the assignment.
    pub(super) fn can_assign(&self, settings: ConsumerSettings, now: Millis) -> bool {
        let interval_ms = settings.common.assignment_ms(self.members.len());
        self.epochs.is_assignment_due()
            && !self.epochs.is_assignment_recent(interval_ms, now)
            && (settings.common.assignment_interval_ms.is_overridden || !self.is_emptying(now))
    }

    /// Computes the target assignment for the current epoch, unless the last one is too recent.
    pub(super) fn assign_if_due(&mut self, inputs: Inputs<'_>, step: &mut Step) {
        if !self.can_assign(inputs.settings, step.now) {
            return;
        }

        let assignor = self.preferred_assignor(inputs.settings.assignor());
        let empty = Target::new();
        let spec = self.spec(inputs.image, &empty);
        let ids: Vec<Arc<str>> = spec.members.iter().map(|member| member.id.into()).collect();
        let targets = assignor.assign(&spec);
        self.store_targets(ids.into_iter().zip(targets), assignor.name(), step);
        self.volatile.leaving = None;
    }

    /// The name of the assignor that most members prefer.
    pub(super) fn assignor_name(&self) -> Option<&'static str> {
        self.voted_assignor().map(Assignor::name)
    }

    /// The assignor that most members prefer; the default one if none has said which.
    pub(super) fn preferred_assignor(&self, default: Assignor) -> Assignor {
        self.voted_assignor().unwrap_or(default)
    }

    fn voted_assignor(&self) -> Option<Assignor> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for name in self.members.values().filter_map(|member| member.profile.assignor.as_deref()) {
            *votes.entry(name).or_default() += 1;
        }
        // `max_by_key` returns the last of equal elements. In reverse order that is the first by name.
        let most = votes.iter().rev().max_by_key(|(_, count)| **count);
        most.and_then(|(name, _)| Assignor::find(name))
    }

    /// The names of all topics that a member subscribes to.
    pub(super) fn subscribed_topics<'a>(
        &'a self,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = &'a String> {
        let resolved = self.specific.resolved.get(&subscription.regex).into_iter();
        subscription.topics.iter().chain(resolved.flat_map(|resolved| &resolved.topics))
    }

    /// Builds the assignor's input: each member with its topics and its previous target, and each
    /// topic's number of partitions. `empty` stands in for the target of a member that has none yet.
    ///
    /// Members and topics are put in the order of Java's hash tables, so that the result equals Kafka's.
    fn spec<'a>(&'a self, image: &Image, empty: &'a Target) -> Spec<'a> {
        let mut partitions = HashMap::new();
        let mut topic_ids: HashMap<&str, Option<TopicId>> = HashMap::new();
        for name in self.subscribed() {
            let topic = image.topics.by_name(name);
            topic_ids.insert(name, topic.map(|topic| topic.id));
            if let Some(topic) = topic {
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                partitions.insert(topic.id, count);
            }
        }

        let mut members = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            // A topic can match both a name and the regular expression.
            let mut seen = BTreeSet::new();
            let topics: Vec<TopicId> = java_set_of_names(self.subscribed_topics(&member.profile))
                .into_iter()
                .filter_map(|name| topic_ids.get(name).copied().flatten())
                .filter(|topic| seen.insert(*topic))
                .collect();
            members.push(SpecMember {
                id: &member.id,
                instance_id: member.profile.instance_id.as_deref(),
                topics,
                current: self.target(&member.id).unwrap_or(empty),
            });
        }
        java_order(&mut members);
        Spec { members, is_homogeneous: self.is_homogeneous(), partitions }
    }
}

//! Answers a question about the cluster's history with the events that its sender may see.
//!
//! An event about topics or a group needs `Describe` on each of them, and a changed setting needs
//! `DescribeConfigs` too. The topics that the sender may not see are left out of the event.
//!
//! Any other event needs the same permissions on the cluster. A sender who has them also sees the
//! events about nodes and leaders whose topics are all hidden, without the topics' names.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::context::Call;
use super::events_of_topic::AskedTopic;
use super::permissions::{self, Permission};
use vltava_protocol::calendar::iso;
use vltava_protocol::events::{Answer, Class, Event, HIDDEN, Kind, Question};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::decode;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_security::vocabulary::CLUSTER_NAME;

/// The longest wait for the active controller's latest events.
const REFRESH_MAX: Duration = Duration::from_secs(3);
/// The most bytes of events in an answer.
const ANSWER_BYTES_MAX: usize = 4 << 20;

impl Call {
    /// Records a change that the caller has made on this node.
    pub(super) fn record_change(&self, event: Event) {
        self.context.history.recorder.record(event.by(self.session.principal()));
    }

    /// Whether a request that consumers or producers send too comes from an administrator: from an
    /// admin client, or with the tagged field that says so among its `tags`.
    pub(super) fn is_by_admin(&self, tags: &UnknownTags) -> bool {
        self.client_id.as_deref().is_some_and(|id| id.starts_with("adminclient-"))
            || tags.get(tag::BY_ADMIN).is_some()
    }
}

/// The caller's permissions on each type of resource that an event can concern.
struct CallerRights<'a> {
    cluster: Rights<'a>,
    topics: Rights<'a>,
    groups: Rights<'a>,
}

impl<'a> CallerRights<'a> {
    fn new(call: &'a Call) -> Self {
        let rights = |permissions| Rights { call, permissions, decided: Default::default() };
        Self {
            cluster: rights([&permissions::EVENTS, &permissions::EVENTS_OF_CONFIGS]),
            topics: rights([&permissions::TOPIC_EVENTS, &permissions::TOPIC_CONFIG_EVENTS]),
            groups: rights([&permissions::GROUP_EVENTS, &permissions::GROUP_CONFIG_EVENTS]),
        }
    }
}

/// Checks the caller's permissions on one type of resource, and remembers the results.
struct Rights<'a> {
    call: &'a Call,
    /// `Describe` and `DescribeConfigs`.
    permissions: [&'static Permission; 2],
    /// For each of `permissions`, the results so far by the name of the resource.
    decided: [HashMap<String, bool>; 2],
}

impl Rights<'_> {
    /// Whether the caller may see events of `kind` about the resource `name`.
    async fn allow(&mut self, name: &str, kind: &Kind) -> bool {
        let needs_configs = matches!(kind, Kind::Setting | Kind::Other(_));
        let needed = if needs_configs { 2 } else { 1 };
        for (permission, decided) in self.permissions.iter().zip(&mut self.decided).take(needed) {
            if !decided.contains_key(name) {
                decided.insert(name.to_owned(), self.call.may(permission, name).await);
            }
            if !decided[name] {
                return false;
            }
        }
        true
    }
}

/// Returns the events that match `question` and that the caller may see, oldest first. The answer's
/// `gaps` are sentences that explain to the user what may be missing.
///
/// This node first refreshes its copy of the history. `is_current` tells whether that succeeded.
pub(super) async fn answer(call: &Call, question: &Question) -> Answer {
    let history = &call.context.history;
    let mut answer = Answer { is_current: history.refresh(REFRESH_MAX).await, ..Answer::default() };
    let mut rights = CallerRights::new(call);
    add_events(call, question, &mut rights, &mut answer).await;

    // Events about nodes need only `Describe` on the cluster.
    let may_describe_cluster = rights.cluster.allow(CLUSTER_NAME, &Kind::Node).await;
    if !may_describe_cluster {
        let text = "This user lacks Describe on the cluster, and sees only the events of its own topics and groups.";
        answer.gaps.push(text.to_owned());
    }
    if !answer.is_current {
        let text = "No active controller with a history has answered, so the latest events may be missing.";
        answer.gaps.push(text.to_owned());
    }

    // Tell in which periods the history lacks the events of a broker or controller.
    let mut nodes = BTreeSet::new();
    if may_describe_cluster && answer.is_current {
        nodes.extend(call.context.image().cluster.brokers.keys());
        nodes.extend(call.context.quorum.voters().iter().map(|voter| voter.key.id));
    }
    answer.gaps.extend(history.gaps(question.since, nodes));
    answer
}

/// Adds to `answer` the latest events that match `question` and that the caller may see, oldest
/// first, and the sentences that explain which events or names are left out.
async fn add_events(
    call: &Call,
    question: &Question,
    rights: &mut CallerRights<'_>,
    answer: &mut Answer,
) {
    let mut topic =
        question.topic.as_deref().map(|name| AskedTopic::new(name, call.context.image()));

    // Only the JSON of a matching event is kept. The events that reach the answer are decoded again.
    let mut has_unnamed_groups = false;
    let mut matching = Vec::new();
    for json in call.context.history.since(question.since) {
        let Ok(event) = decode::<Event>(&*json) else { continue };
        // The events of encrypted groups are stored without the group's name.
        has_unnamed_groups |= event.is_private && event.group == HIDDEN;
        if let Some(topic) = &mut topic {
            topic.note(&event);
        }
        if is_wanted(&event, question, topic.as_ref()) {
            // The sort key: the time, the process that recorded the event, and its sequence number.
            matching.push(((event.time, event.run, event.number), json));
        }
    }
    if has_unnamed_groups {
        let text = "Groups are encrypted, so their events from before a restart have no names.";
        answer.gaps.push(text.to_owned());
    }

    // Begin with the latest event, so that an answer that is too large loses the oldest ones.
    // Events that the caller may not see do not count towards the size.
    matching.sort_unstable();
    let mut bytes = 0;
    for ((time, ..), json) in matching.into_iter().rev() {
        let Ok(event) = decode(&*json) else { continue };
        let Some(event) = redact(event, topic.as_ref(), rights).await else { continue };
        bytes += json.len();
        if bytes > ANSWER_BYTES_MAX {
            // Round up to the next second, so that the next question includes this event.
            let until = iso(time / 1_000 + 1);
            answer.gaps.push(format!(
                "These are only the latest events. Ask for those until {until} to see more."
            ));
            break;
        }
        answer.events.push(event);
    }
    answer.events.reverse();
}

/// Whether `event` passes the filters of `question`, whose topic is `asked`. Any change of a setting
/// of brokers passes the filter of the topic, because only [`redact`] can tell whether it applies.
fn is_wanted(event: &Event, question: &Question, asked: Option<&AskedTopic<'_>>) -> bool {
    // A gap may be noticed long after it has begun.
    if event.kind == Kind::Gap {
        return true;
    }

    let is_user =
        |user: &String| *user == event.user || event.user.strip_prefix("User:") == Some(user);
    let may_concern = |topic: &AskedTopic<'_>| {
        event.topics.keys().any(|name| topic.is_meant_by(name, &event.kind))
            || event.lacks_topics()
            || (event.topics.is_empty() && event.change.is_some())
    };
    asked.is_none_or(may_concern)
        && question.group.as_ref().is_none_or(|group| *group == event.group)
        && question.broker.is_none_or(|id| event.brokers.contains(&id))
        && question.user.as_ref().is_none_or(is_user)
        && question.until.is_none_or(|until| event.time <= until)
}

/// Removes from `event` the topics that the caller may not see or has not asked for. Returns `None`
/// if the whole event is hidden.
async fn redact(
    mut event: Event,
    asked: Option<&AskedTopic<'_>>,
    rights: &mut CallerRights<'_>,
) -> Option<Event> {
    let CallerRights { cluster, topics, groups } = rights;
    let has_group = !event.group.is_empty();
    if has_group && !groups.allow(&event.group, &event.kind).await {
        return None;
    }

    let sees_cluster = cluster.allow(CLUSTER_NAME, &event.kind).await;
    // These texts may contain further names, which cannot be checked. The condition of a topic or a
    // group has all its names in fields.
    let may_have_names = match event.kind {
        Kind::Condition => event.topics.is_empty(),
        Kind::Other(_) => true,
        _ => false,
    };
    if may_have_names && !sees_cluster {
        return None;
    }
    // Whether a topic inherits a changed default tells something about the topic's settings.
    if let Some(topic) = asked
        && event.topics.is_empty()
        && event.change.is_some()
    {
        let is_shown =
            sees_cluster && topic.inherits(&event) && topics.allow(topic.name, &event.kind).await;
        return is_shown.then_some(event);
    }
    // An event without topics is about a group, which was checked above, or about the cluster.
    // Everybody may see that the history has a gap.
    if event.topics.is_empty() {
        return (has_group || sees_cluster || event.kind == Kind::Gap).then_some(event);
    }

    // A decision of the cluster itself, such as an election, is shown even if all its topics are
    // hidden. A changed setting does not count as such a decision.
    let is_cluster_decision =
        sees_cluster && event.class() == Class::Decisions && event.change.is_none();
    // A large event names only some of its topics. The topic in the question may be among the rest.
    let may_concern_question = asked.is_none() || event.lacks_topics();

    // Put back only the topics that are shown. `more` counts the partitions that are not named.
    for (name, partitions) in std::mem::take(&mut event.topics) {
        if asked.is_none_or(|topic| topic.is_meant_by(&name, &event.kind))
            && topics.allow(&name, &event.kind).await
        {
            event.topics.insert(name, partitions);
        } else {
            event.more += partitions.len();
        }
    }

    if event.topics.is_empty() {
        let has_unnamed_partitions = event.more > 0;
        return (is_cluster_decision && may_concern_question && has_unnamed_partitions)
            .then_some(event);
    }
    // The number of unnamed partitions covers other topics too. So it is left out for a caller who
    // asks about one topic, or may not see the cluster.
    if asked.is_some() || !sees_cluster {
        event.forget_unnamed();
    }
    Some(event)
}

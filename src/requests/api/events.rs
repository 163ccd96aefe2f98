//! Answers a question about the cluster's history with the events that its sender may see.
//!
//! | an event of | needs |
//! |---|---|
//! | topics or a group | `Describe` on each, and for a setting `DescribeConfigs` too. Other topics are left out |
//! | anything else | the same on the cluster. With that, nodes and leaders show even without their topics' names |

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use super::context::Call;
use super::permissions::{self as rows, Permission};
use vltava_protocol::calendar::iso;
use vltava_protocol::events::{Answer, Class, Event, HIDDEN, Kind, Question};
use vltava_protocol::json::decode;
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
}

/// The caller's permissions on one type of resource, each of them checked once.
struct Rights<'a> {
    call: &'a Call,
    /// `Describe` and `DescribeConfigs`.
    rows: [&'static Permission; 2],
    known: [HashMap<String, bool>; 2],
}

impl Rights<'_> {
    async fn allow(&mut self, name: &str, kind: &Kind) -> bool {
        let needed = if matches!(kind, Kind::Setting | Kind::Other(_)) { 2 } else { 1 };
        for (row, known) in self.rows.iter().zip(&mut self.known).take(needed) {
            if !known.contains_key(name) {
                known.insert(name.to_owned(), self.call.may(row, name).await);
            }
            if !known[name] {
                return false;
            }
        }
        true
    }
}

pub(super) async fn answer(call: &Call, question: &Question) -> Answer {
    let history = &call.context.history;
    let mut answer = Answer { is_current: history.refresh(REFRESH_MAX).await, ..Answer::default() };
    let mut rights = [
        [&rows::EVENTS, &rows::EVENTS_OF_CONFIGS],
        [&rows::TOPIC_EVENTS, &rows::TOPIC_CONFIG_EVENTS],
        [&rows::GROUP_EVENTS, &rows::GROUP_CONFIG_EVENTS],
    ]
    .map(|rows| Rights { call, rows, known: Default::default() });
    let stored = history.since(question.since).into_iter();
    let mut lacks_groups = false;
    let mut wanted = Vec::from_iter(stored.filter_map(|json| {
        let event: Event = decode(&*json).ok()?;
        lacks_groups |= event.is_private && event.group == HIDDEN;
        is_wanted(&event, question).then_some(((event.time, event.run, event.number), json))
    }));
    if lacks_groups {
        let text = "Groups are encrypted, so their events from before a restart have no names.";
        answer.gaps.push(text.to_owned());
    }
    wanted.sort_unstable();
    let mut bytes = 0;
    for ((time, ..), json) in wanted.into_iter().rev() {
        let Ok(event) = decode(&*json) else { continue };
        let Some(event) = visible(event, question, &mut rights).await else { continue };
        bytes += json.len();
        if bytes > ANSWER_BYTES_MAX {
            let until = iso(time / 1_000 + 1);
            answer.gaps.push(format!(
                "These are only the latest events. Ask for those until {until} to see more."
            ));
            break;
        }
        answer.events.push(event);
    }
    answer.events.reverse();
    let mut nodes = BTreeSet::new();
    if !rights[0].allow(CLUSTER_NAME, &Kind::Node).await {
        let text = "This user lacks Describe on the cluster, and sees only the events of its own topics and groups.";
        answer.gaps.push(text.to_owned());
    } else if answer.is_current {
        nodes.extend(call.context.image().cluster.brokers.keys());
        nodes.extend(call.context.quorum.voters().iter().map(|voter| voter.key.id));
    }
    if !answer.is_current {
        let text = "No active controller with a history has answered, so the latest events may be missing.";
        answer.gaps.push(text.to_owned());
    }
    answer.gaps.extend(history.gaps(question.since, nodes));
    answer
}

fn is_wanted(event: &Event, question: &Question) -> bool {
    let is_user =
        |user: &String| *user == event.user || event.user.strip_prefix("User:") == Some(user);
    let has_names = question
        .topic
        .as_ref()
        .is_none_or(|it| event.topics.contains_key(it) || event.lacks_topics())
        && question.group.as_ref().is_none_or(|group| *group == event.group)
        && question.broker.is_none_or(|id| event.brokers.contains(&id))
        && question.user.as_ref().is_none_or(is_user);
    // A gap may be noticed long after it has begun.
    event.kind == Kind::Gap || (has_names && question.until.is_none_or(|until| event.time <= until))
}

/// The event as the caller may see it.
async fn visible(
    mut event: Event,
    question: &Question,
    rights: &mut [Rights<'_>; 3],
) -> Option<Event> {
    let [cluster, topics, groups] = rights;
    let has_group = !event.group.is_empty();
    if has_group && !groups.allow(&event.group, &event.kind).await {
        return None;
    }
    let sees_cluster = cluster.allow(CLUSTER_NAME, &event.kind).await;
    // The texts of these may have further names.
    if matches!(event.kind, Kind::Condition | Kind::Other(_)) && !sees_cluster {
        return None;
    }
    if event.topics.is_empty() {
        return (has_group || sees_cluster || event.kind == Kind::Gap).then_some(event);
    }
    let is_of_cluster = sees_cluster && event.class() == Class::Decisions && event.change.is_none();
    let stays = is_of_cluster && (question.topic.is_none() || event.lacks_topics());
    for (name, partitions) in std::mem::take(&mut event.topics) {
        if question.topic.as_ref().is_none_or(|it| *it == name)
            && topics.allow(&name, &event.kind).await
        {
            event.topics.insert(name, partitions);
        } else {
            event.more += partitions.len();
        }
    }
    if event.topics.is_empty() {
        return (stays && event.more > 0).then_some(event);
    }
    if question.topic.is_some() || !sees_cluster {
        event.forget_unnamed();
    }
    Some(event)
}

//! The events that go with an answer. A cluster without a history gets its answer without them.

use super::answer::Answer;
use vltava_client::{Cluster, events};
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{Event, Kind, Question};
use vltava_protocol::text::span;
use vltava_protocol::types::Millis;

/// How far back the history is read.
const WINDOW_MS: Millis = 24 * 3_600_000;
/// The most events of one kind in an answer, so that rebalances do not displace a changed setting.
const OF_A_KIND_MAX: usize = 3;

/// Returns the last day's events that match one of `questions` and pass `is_wanted`, oldest first.
/// Gaps in the history are always included. If a request fails, returns what was read so far.
pub async fn recall(
    cluster: &mut Cluster,
    questions: Vec<Question>,
    is_wanted: impl Fn(&Event) -> bool,
) -> Vec<Event> {
    let since = Clock::System.now() - WINDOW_MS;
    let mut events = Vec::new();
    for question in questions {
        let is_of_topic = question.topic.is_some();
        let Ok(answer) = events::read(cluster, &Question { since, ..question }).await else {
            break;
        };
        for event in answer.events {
            // An event that had no room to name all its topics matches a question for any topic,
            // and then comes without topics. Leave it out, since it may not concern this topic.
            // A change of a default comes without topics too, but only if the topic inherits it.
            let is_sure = !is_of_topic || !event.topics.is_empty() || event.change.is_some();
            if event.kind == Kind::Gap || (is_sure && is_wanted(&event)) {
                events.push(event);
            }
        }
    }

    // Several questions can return the same event. An event is identified by the process that has
    // recorded it (`run`), and its number within that process.
    events.sort_by_key(|event| (event.time, event.run, event.number));
    events.dedup_by_key(|event| (event.run, event.number));
    events
}

impl Answer {
    /// Adds the latest few events of each kind as history. They do not count as causes, because
    /// what they report may be over.
    pub fn after(mut self, events: &[Event]) -> Self {
        let mut latest = Vec::<&Event>::new();
        for event in events.iter().rev() {
            if latest.iter().filter(|taken| taken.kind == event.kind).count() < OF_A_KIND_MAX {
                latest.push(event);
            }
        }
        let now = Clock::System.now();
        self.history.extend(
            latest.iter().rev().map(|event| format!("{} ago: {event}", span(now - event.time))),
        );
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_events_do_not_displace_a_rare_one() {
        let mut events = vec![Kind::Setting.event("set")];
        events.extend((0..9).map(|number| Kind::Rebalance.event(number.to_string())));
        let answer = Answer::new("").after(&events);
        let texts = answer.history.iter().filter_map(|line| line.split(" ago: ").nth(1));
        assert_eq!(Vec::from_iter(texts), ["set", "6", "7", "8"]);
    }
}

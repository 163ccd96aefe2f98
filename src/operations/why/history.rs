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

/// The last day's events that match one of the questions and are wanted, the oldest first.
pub async fn recall(
    cluster: &mut Cluster,
    questions: Vec<Question>,
    is_wanted: impl Fn(&Event) -> bool,
) -> Vec<Event> {
    let since = Clock::System.now() - WINDOW_MS;
    let mut found = Vec::new();
    for question in questions {
        let is_of_topic = question.topic.is_some();
        let Ok(answer) = events::read(cluster, &Question { since, ..question }).await else {
            break;
        };
        // An event that had no room for all of its topics may not concern this one.
        let is_sure = |event: &Event| !is_of_topic || !event.topics.is_empty();
        let counts =
            |event: &Event| event.kind == Kind::Gap || (is_sure(event) && is_wanted(event));
        found.extend(answer.events.into_iter().filter(counts));
    }
    found.sort_by_key(|event| (event.time, event.run, event.number));
    found.dedup_by_key(|event| (event.run, event.number));
    found
}

impl Answer {
    /// Adds the latest few events of each kind. They are no causes: what they tell may be over.
    pub fn after(mut self, events: &[Event]) -> Self {
        let mut latest = Vec::<&Event>::new();
        for event in events.iter().rev() {
            if latest.iter().filter(|it| it.kind == event.kind).count() < OF_A_KIND_MAX {
                latest.push(event);
            }
        }
        let now = Clock::System.now();
        self.history
            .extend(latest.iter().rev().map(|it| format!("{} ago: {it}", span(now - it.time))));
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

//! Collects the facts for each question from a cluster.

mod acls;
mod generations;
mod groups;
mod partitions;

pub(super) use acls::acl;
pub(super) use groups::{group, lag};
pub(super) use partitions::{isr, leader};

use std::time::Duration;

use crate::command::Failure;
use vltava_client::Cluster;
use vltava_client::admin::topics;
use vltava_operations::why::{self, Answer, TRANSACTION_USUAL_MS, recall};
use vltava_protocol::events::{Event, Kind, Question};
use vltava_protocol::types::{Millis, TopicPartition};

/// Answers `why lso` for one partition. A transaction may be open for the `usual` time.
pub(super) async fn lso(
    cluster: &mut Cluster,
    subject: &str,
    usual: Option<Duration>,
) -> Result<Answer, Failure> {
    let place = place(subject)?;
    topics::refresh(cluster, [&place]).await?;
    if !cluster.has(&place) {
        return Err(Failure::new(format!("there is no partition {place}")));
    }
    let usual_ms = usual
        .map_or(TRANSACTION_USUAL_MS, |time| time.as_millis().try_into().unwrap_or(Millis::MAX));
    let answer = why::lso(cluster, &place, usual_ms).await?;
    let events = recall(cluster, vec![topic_question(&place)], |event| {
        matches!(event.kind, Kind::Data | Kind::Leader | Kind::Condition) && concerns(event, &place)
    });
    Ok(answer.after(&events.await))
}

/// Answers `why healer`.
pub(super) async fn healer(cluster: &mut Cluster) -> Result<Answer, Failure> {
    let answer = super::healer::answer(&vltava_client::healer::ask(cluster).await?);
    let events = recall(cluster, vec![Question::default()], |event| {
        matches!(event.kind, Kind::Node | Kind::Reassignment)
            || event.change.as_ref().is_some_and(|change| change.name.starts_with("healer."))
    });
    Ok(answer.after(&events.await))
}

fn topic_question(place: &TopicPartition) -> Question {
    Question { topic: Some(place.topic.clone()), ..Question::default() }
}

/// Whether an event is about this partition, or about its topic as a whole.
fn concerns(event: &Event, place: &TopicPartition) -> bool {
    event.group.is_empty()
        && event.topics.get(&place.topic).is_some_and(|partitions| {
            partitions.is_empty() || partitions.contains(&place.partition)
        })
}

/// Parses a partition given as `TOPIC-P`.
fn place(text: &str) -> Result<TopicPartition, Failure> {
    let parts = text
        .rsplit_once('-')
        .and_then(|(topic, number)| {
            let number = number.parse().ok().filter(|number| *number >= 0)?;
            Some(TopicPartition::new(topic, number))
        })
        .filter(|place| !place.topic.is_empty());
    parts.ok_or_else(|| Failure::misread(format!("'{text}' is not a partition, such as orders-3")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_follow_the_last_dash() {
        assert_eq!(place("a-b-12").ok(), Some(TopicPartition::new("a-b", 12)));
        assert!(["a", "a-", "-1", "a-b", "a--1x"].iter().all(|wrong| place(wrong).is_err()));
    }
}

//! Collects the facts for each question from a cluster.

mod acls;
mod groups;
mod history;
mod partitions;
mod transactions;

pub(super) use acls::acl;
pub(super) use groups::{group, lag};
pub(super) use partitions::{isr, leader};
pub(super) use transactions::lso;

use crate::own::command::Failure;
use vltava_protocol::types::TopicPartition;

/// Parses a partition given as `TOPIC-P`.
fn place(text: &str) -> Result<TopicPartition, Failure> {
    let parts = text.rsplit_once('-').and_then(|(topic, number)| {
        let number = number.parse().ok().filter(|number| *number >= 0)?;
        Some(TopicPartition::new(topic, number))
    });
    let parts = parts.filter(|place| !place.topic.is_empty());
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

//! The topics that Kafka Streams makes for a group: repartitions and changelogs.

use crate::consumer_groups::print_error;
use vltava_protocol::wire::messages::streams_group_describe::{DescribedGroup, Subtopology};

/// The suffixes of internal topics' names.
const ENDINGS: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];
/// Name fragments of the internal topics of foreign-key joins. A number and `-topic` follow.
const JOINS: [&str; 2] =
    ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-"];

/// Returns the repartition and changelog topics in a group's topology, which may be deleted with
/// the group. As a safeguard, a topic that is not named as Kafka Streams names such topics is
/// reported and left out.
pub(super) fn find_for_group(group: &DescribedGroup) -> Vec<String> {
    let topology = group.topology.as_ref();
    let parts: &[Subtopology] =
        topology.and_then(|topology| topology.subtopologies.as_deref()).unwrap_or_default();

    // A topic that the application reads as a source belongs to its user, even if it is a changelog
    // too.
    let sources: Vec<_> = parts.iter().flat_map(|subtopology| &subtopology.source_topics).collect();
    let mut topics: Vec<_> = parts
        .iter()
        .flat_map(|subtopology| {
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
        })
        .map(|topic| topic.name.clone())
        .filter(|topic| !sources.contains(&topic))
        .collect();

    let name = &group.group_id;
    topics.retain(|topic| {
        let is_internal = is_internal(name, topic);
        if !is_internal {
            print_error(&format!(
                "The topic '{topic}' stays: its name does not mark it as internal to the group '{name}'."
            ));
        }
        is_internal
    });
    topics
}

/// Whether `topic` is named like an internal Kafka Streams topic of `group`.
pub(crate) fn is_internal(group: &str, topic: &str) -> bool {
    let Some(rest) = topic.strip_prefix(group).filter(|rest| rest.starts_with('-')) else {
        return false;
    };
    let is_join = |join: &str| {
        let number = rest.split_once(join).and_then(|(_, end)| end.strip_suffix("-topic"));
        number.is_some_and(|number| {
            !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit())
        })
    };
    ENDINGS.iter().any(|ending| rest.ends_with(ending)) || JOINS.iter().any(|join| is_join(join))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_are_recognised_by_their_names() {
        for (topic, is_one) in [
            ("app-counts-changelog", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000012-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE--topic", false),
            ("app-orders", false),
            ("application-counts-changelog", false),
        ] {
            assert_eq!(is_internal("app", topic), is_one, "{topic}");
        }
    }
}

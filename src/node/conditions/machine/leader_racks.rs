//! Finds the reasons why leaders cannot be in their chosen racks (`leader.racks`), as far as only an
//! operator can remove them. A rack that is merely down is no such reason. Pure.

use std::collections::BTreeSet;

use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::leader_racks::{
    self, Brokers, DEFAULT_LEADER_RACKS, LEADER_RACKS, LeaderRule,
};
use vltava_metadata::support;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::text::{OnOneLine, counted, did_you_mean};
use vltava_protocol::types::NodeId;

/// Returns the problems that the node `me` is to report, so that only one node reports each.
/// `default` is the node's `default.leader.racks`.
pub(in crate::conditions) fn check(
    image: &Image,
    default: &[String],
    me: NodeId,
    active_controller: NodeId,
) -> Vec<Problem> {
    if me != active_controller {
        return Vec::from_iter(check_controller(image, default, me, active_controller));
    }
    if image.cluster.brokers.is_empty() || !leader_racks::is_in_use(image, default) {
        return Vec::new();
    }

    let brokers = image.cluster.brokers.values();
    let known: BTreeSet<&str> = brokers.filter_map(|broker| broker.rack.as_deref()).collect();
    let problems = [
        check_default(image, default, &known),
        check_topics(image, &known),
        check_replicas(image, default),
    ];
    problems.into_iter().flatten().collect()
}

/// Reports an active controller that does not know chosen racks. It cannot say so itself, so the
/// first working broker that knows them does.
fn check_controller(
    image: &Image,
    default: &[String],
    me: NodeId,
    active_controller: NodeId,
) -> Option<Problem> {
    let ability = &support::LEADER_RACKS;
    let controller = ability.controller_without(image, |id| id == active_controller)?;
    let mut alive = image.cluster.alive_brokers().map(|broker| broker.id);
    let reporter = alive.find(|id| ability.is_on_broker(image, *id))?;
    if reporter != me || !leader_racks::is_in_use(image, default) {
        return None;
    }

    Some(Code::LeaderRacks.problem(format!(
        "the active controller ignores the racks that are chosen for leaders: {controller} runs {}",
        ability.lacked_by
    )))
}

/// Reports a rack in the cluster's default that is not among the `known` ones.
fn check_default(image: &Image, default: &[String], known: &BTreeSet<&str>) -> Option<Problem> {
    let unknown = describe_unknown_rack(&LeaderRule::new(None, default, &image.cluster), known)?;
    let text = format!("{DEFAULT_LEADER_RACKS} names a rack that no broker has: {unknown}");
    Some(Code::LeaderRacks.problem(text))
}

/// Reports the first topic whose own setting has a rack that is not among the `known` ones.
fn check_topics(image: &Image, known: &BTreeSet<&str>) -> Option<Problem> {
    for (topic, settings) in image.configs.resources(ResourceType::TOPIC) {
        let Some(own) = settings.get(LEADER_RACKS) else { continue };
        let rule = LeaderRule::new(Some(own), &[], &image.cluster);
        if let Some(unknown) = describe_unknown_rack(&rule, known) {
            let rest = format!("names a rack that no broker has: {unknown}");
            let problem = Code::LeaderRacks.problem(format!("{LEADER_RACKS} of {topic} {rest}"));
            return Some(problem.with_topic(topic, format!("{LEADER_RACKS} of a topic {rest}")));
        }
    }
    None
}

/// Names the first chosen rack that is not among the `known` ones, with the remedy.
fn describe_unknown_rack(rule: &LeaderRule<'_>, known: &BTreeSet<&str>) -> Option<String> {
    let rack = rule.racks().iter().find(|rack| !known.contains(rack.as_str()))?;
    let meant = did_you_mean(rack, known.iter().copied());
    let text = format!("'{rack}'.{meant} Correct the setting, or the broker.rack of the brokers");
    Some(OnOneLine(&text).to_string())
}

/// Reports the partitions without a replica in the best chosen rack that could take one.
fn check_replicas(image: &Image, default: &[String]) -> Option<Problem> {
    let open_brokers = image.cluster.brokers.values().filter(|broker| !broker.is_cordoned());
    let open_racks: BTreeSet<&str> =
        open_brokers.filter_map(|broker| broker.rack.as_deref()).collect();

    let mut count = 0;
    let mut example = None;
    for topic in image.topics.iter() {
        let rule = LeaderRule::for_topic(image, default, &topic.name);
        let mut racks = rule.racks().iter().map(String::as_str);
        let Some(wanted) = racks.find(|rack| open_racks.contains(rack)) else { continue };
        for (index, partition) in topic.partitions.iter() {
            if !partition.replicas.iter().any(|id| image.cluster.rack(*id) == Some(wanted)) {
                count += 1;
                example.get_or_insert((&topic.name, index));
            }
        }
    }

    let (topic, index) = example?;
    let headline = "replicas are missing in the rack that is chosen for leaders";
    let partitions = counted(count, "partition");
    let remedy = "`vltava rebalance --execute` moves replicas there";
    let text = format!("{headline}: for {partitions}, such as {topic}-{index}. {remedy}");
    let nameless = format!("{headline}: for {partitions}. {remedy}");
    Some(Code::LeaderRacks.problem(text).with_topic(topic, nameless))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use vltava_metadata::cluster::{BrokerRegistration, ControllerRegistration};
    use vltava_metadata::topics::{PartitionRegistration, TopicImage};
    use vltava_protocol::extensions::feature;
    use vltava_protocol::types::Uuid;

    const CONTROLLER: NodeId = 9;

    /// Broker 1 is in the rack `east`, and broker 2 in `west`. Only broker 1 has the topic `t`.
    fn image(own: Option<&str>) -> Image {
        let mut image = Image::default();
        for (id, rack) in [(1, "east"), (2, "west")] {
            let features = [(feature::LEADER_RACKS.to_owned(), support::LEVELS)];
            let supported_features = features.into_iter().collect();
            let rack = Some(rack.to_owned());
            let broker = BrokerRegistration { id, rack, supported_features, ..Default::default() };
            image.cluster.brokers.insert(id, Arc::new(broker));
        }

        let mut topic = TopicImage::new("t", Uuid::from_bytes([7; 16]));
        topic
            .partitions
            .insert(0, PartitionRegistration { replicas: vec![1], ..Default::default() });
        image.topics.insert(topic);
        image.configs.set(ResourceType::TOPIC, "t", LEADER_RACKS, own);
        image
    }

    fn texts(image: &Image, default: &str, me: NodeId) -> Vec<String> {
        let problems = check(image, &vltava_config::parse_list(default), me, CONTROLLER);
        problems.into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn racks_that_work_are_not_reported() {
        for (own, default) in [(None, ""), (None, "east,west"), (Some("none"), "west")] {
            assert_eq!(texts(&image(own), default, CONTROLLER), [""; 0], "{own:?} {default}");
        }
    }

    #[test]
    fn a_misspelt_rack_is_reported_by_the_active_controller() {
        let said = texts(&image(Some("eest")), "wesd", CONTROLLER);
        assert!(
            said[0].starts_with("default.leader.racks names a rack that no broker has: 'wesd'")
        );
        assert!(said[1].starts_with("leader.racks of t names"), "{said:?}");
        assert!(said[1].contains("'eest'. Did you mean east?"), "{said:?}");
        assert_eq!(said.len(), 2);
        assert_eq!(texts(&image(Some("eest")), "wesd", 1), [""; 0]);
    }

    #[test]
    fn a_partition_without_a_replica_in_its_rack_is_reported() {
        let said = texts(&image(None), "west,east", CONTROLLER);
        assert!(
            matches!(&said[..], [text] if text.contains("1 partition, such as t-0")),
            "{said:?}"
        );
    }

    #[test]
    fn one_broker_reports_a_controller_that_ignores_the_racks() {
        let mut image = image(None);
        let earlier = ControllerRegistration { id: CONTROLLER, ..Default::default() };
        image.cluster.controllers.insert(CONTROLLER, Arc::new(earlier));
        assert!(texts(&image, "east", 1)[0].contains("controller 9 runs Apache Kafka"));
        assert_eq!(texts(&image, "east", 2), [""; 0]);
        assert_eq!(texts(&image, "", 1), [""; 0]);
    }
}

//! A cluster's part in a switch: its stages, the fences of its topics, and the opening of its mirrors.

use super::Cluster;
use super::mirrors::{ID, ask, start};
use crate::mirrors::switches::{check_new_topic, end_redirection};
use vltava_config::Config;
use vltava_metadata::{mirrors, support, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::{LINK, SWITCH, TOPIC};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::state::{Handover, Phase};
use vltava_protocol::mirrors::switch::Stage::{
    Awaiting, Cancelled, Leaving, Left, Opening, Serving, Staying,
};
use vltava_protocol::mirrors::switch::{Stage, Switch, SwitchId, Terms};
use vltava_protocol::wire::messages::broker_registration::Feature;

/// The id of the other cluster.
const PEER: &str = "peer";
const ACCEPTED: ErrorCode = ErrorCode::None;
const REFUSED: ErrorCode = ErrorCode::PolicyViolation;

/// A cluster with the link `east` and the topic `t`, whose two brokers can take part in a switch.
pub(super) fn linked() -> Cluster {
    let mut cluster = super::mirrors::linked();
    for id in [1, 2] {
        let mut broker = cluster.register(id, 1, -1);
        broker.features.clear();
        for (name, range) in support::registered(&Config::combined([])) {
            broker.features.push(Feature {
                name: name.to_owned(),
                min_supported_version: range.min,
                max_supported_version: range.max,
                ..Default::default()
            });
        }
        cluster.send(broker, 4);
    }
    cluster
}

/// Asks for a stage of the switch `serial` with `peer`, which moves all clients over the link `east`.
fn store_with(cluster: &mut Cluster, peer: &str, serial: i64, stage: Stage) -> ErrorCode {
    let terms = Terms { moves_clients: true, ..Terms::default() };
    let state = encode(&Switch { serial, stage, link: "east".to_owned(), terms });
    ask(cluster, (SWITCH, peer), "stage", &[("state", &state)])
}

pub(super) fn store(cluster: &mut Cluster, serial: i64, stage: Stage) -> ErrorCode {
    store_with(cluster, PEER, serial, stage)
}

pub(super) fn switch_id(serial: i64) -> String {
    encode(&SwitchId { peer: PEER.to_owned(), serial })
}

fn fence(cluster: &mut Cluster, serial: i64) -> ErrorCode {
    ask(cluster, (TOPIC, "t"), "fence", &[("switch", &switch_id(serial))])
}

pub(super) fn open(cluster: &mut Cluster, serial: i64) -> ErrorCode {
    ask(cluster, (TOPIC, "t"), "open", &[("switch", &switch_id(serial)), ("end", "9")])
}

fn stage(cluster: &Cluster) -> Option<Stage> {
    switches::with(cluster.machine.image(), PEER).map(|switch| switch.stage)
}

pub(super) fn is_fenced(cluster: &Cluster) -> bool {
    switches::is_fenced(cluster.machine.image(), "t")
}

fn sends_clients_on(cluster: &Cluster) -> bool {
    switches::moved(cluster.machine.image()).is_some()
}

/// The source of switch 1, which has fenced its topic `t`.
pub(super) fn fenced_source() -> Cluster {
    let mut cluster = linked();
    assert_eq!(store(&mut cluster, 1, Leaving), ACCEPTED);
    assert_eq!(fence(&mut cluster, 1), ACCEPTED);
    assert!(is_fenced(&cluster));
    cluster
}

/// The destination of switch 1, which mirrors `t` and has not decided yet.
pub(super) fn waiting_destination() -> Cluster {
    let mut cluster = linked();
    assert_eq!(start(&mut cluster, "t", PEER), ACCEPTED);
    assert_eq!(store(&mut cluster, 1, Awaiting), ACCEPTED);
    cluster
}

#[test]
fn a_topic_is_fenced_only_while_its_cluster_is_leaving() {
    let cluster = &mut linked();
    assert_eq!(fence(cluster, 1), REFUSED);
    assert_eq!(store(cluster, 1, Leaving), ACCEPTED);
    assert_eq!(fence(cluster, 2), REFUSED);
    assert!(!is_fenced(cluster));

    assert_eq!(fence(cluster, 1), ACCEPTED);
    assert!(is_fenced(cluster));
}

#[test]
fn a_repeated_request_writes_nothing() {
    let cluster = &mut fenced_source();
    let records = cluster.log.len();
    assert_eq!(store(cluster, 1, Leaving), ACCEPTED);
    assert_eq!(fence(cluster, 1), ACCEPTED);
    assert_eq!(cluster.log.len(), records);
}

#[test]
fn late_requests_cannot_fence_a_source_that_has_stayed() {
    let cluster = &mut fenced_source();
    assert_eq!(store(cluster, 1, Staying), ACCEPTED);
    assert!(!is_fenced(cluster));

    assert_eq!(store(cluster, 1, Leaving), REFUSED);
    assert_eq!(fence(cluster, 1), REFUSED);
    assert!(!is_fenced(cluster));
    assert!(!sends_clients_on(cluster));
}

#[test]
fn a_source_that_has_left_stays_fenced_and_sends_its_clients_on() {
    let cluster = &mut fenced_source();
    assert!(!sends_clients_on(cluster));
    assert_eq!(store(cluster, 1, Left), ACCEPTED);
    assert!(sends_clients_on(cluster));

    assert_eq!(store(cluster, 1, Staying), REFUSED);
    assert!(is_fenced(cluster));
}

#[test]
fn the_reversed_mirror_takes_the_place_of_the_fence_only_after_the_source_has_left() {
    let cluster = &mut fenced_source();
    assert_eq!(start(cluster, "t", PEER), REFUSED);

    assert_eq!(store(cluster, 1, Left), ACCEPTED);
    assert_eq!(start(cluster, "t", PEER), ACCEPTED);
    assert!(!is_fenced(cluster));
    assert!(mirrors::is_mirrored(cluster.machine.image(), "t"));
}

#[test]
fn a_leaving_cluster_gets_no_topic_that_its_clients_would_leave_behind() {
    let cluster = &mut fenced_source();
    let refusal = check_new_topic(cluster.machine.image(), "new").unwrap_err();
    assert_eq!(refusal.code, ErrorCode::LeaderNotAvailable);
    assert!(check_new_topic(cluster.machine.image(), "__transaction_state").is_ok());

    assert_eq!(store(cluster, 1, Staying), ACCEPTED);
    assert!(check_new_topic(cluster.machine.image(), "new").is_ok());
}

#[test]
fn a_mirror_opens_only_after_the_decision_and_behind_the_given_end() {
    let cluster = &mut waiting_destination();
    assert_eq!(open(cluster, 1), REFUSED);
    assert_eq!(store(cluster, 1, Opening), ACCEPTED);
    assert_eq!(store(cluster, 1, Cancelled), REFUSED);
    let without_end = ask(cluster, (TOPIC, "t"), "open", &[("switch", &switch_id(1))]);
    assert_eq!(without_end, ErrorCode::InvalidRequest);
    assert!(mirrors::is_mirrored(cluster.machine.image(), "t"));

    assert_eq!(open(cluster, 1), ACCEPTED);
    let image = cluster.machine.image();
    let mirror = mirrors::mirror_of(image, ID).unwrap();
    assert_eq!((mirror.phase, mirror.handover), (Phase::Stopped, Some(Handover::Switched)));
    assert_eq!(mirrors::stored(image, ID, 0).stop.unwrap().at.offset, 9);
}

#[test]
fn a_cancelled_switch_never_opens() {
    let cluster = &mut waiting_destination();
    assert_eq!(store(cluster, 1, Cancelled), ACCEPTED);
    assert_eq!(store(cluster, 1, Opening), REFUSED);
    assert_eq!(store(cluster, 1, Serving), REFUSED);
    assert_eq!(open(cluster, 1), REFUSED);
    assert!(mirrors::is_mirrored(cluster.machine.image(), "t"));
}

#[test]
fn a_cluster_takes_part_in_one_switch_at_a_time() {
    let cluster = &mut fenced_source();
    assert_eq!(store_with(cluster, "third", 1, Awaiting), REFUSED);
    assert_eq!(store(cluster, 2, Leaving), REFUSED);

    // The fence shows that the mirror is not reversed yet.
    assert_eq!(store(cluster, 1, Left), ACCEPTED);
    assert_eq!(store(cluster, 2, Awaiting), REFUSED);
    assert_eq!(start(cluster, "t", PEER), ACCEPTED);
    assert_eq!(store(cluster, 2, Awaiting), ACCEPTED);
}

#[test]
fn no_switch_begins_beside_a_broker_that_would_ignore_a_fence() {
    let cluster = &mut super::mirrors::linked();
    assert_eq!(store(cluster, 1, Leaving), REFUSED);
    assert_eq!(stage(cluster), None);
}

#[test]
fn a_switch_needs_its_link() {
    let cluster = &mut linked();
    assert_eq!(ask(cluster, (LINK, "east"), "delete", &[]), ACCEPTED);
    assert_ne!(store(cluster, 1, Awaiting), ACCEPTED);
    assert_eq!(stage(cluster), None);
}

#[test]
fn unfence_ends_a_switch_in_any_stage() {
    let source = &mut fenced_source();
    assert_eq!(ask(source, (SWITCH, ""), "unfence", &[]), ACCEPTED);
    assert_eq!(stage(source), Some(Staying));
    assert!(!is_fenced(source));

    let former_source = &mut fenced_source();
    assert_eq!(store(former_source, 1, Left), ACCEPTED);
    assert_eq!(ask(former_source, (SWITCH, ""), "unfence", &[]), ACCEPTED);
    assert!(!is_fenced(former_source));
    assert!(!sends_clients_on(former_source));

    let destination = &mut waiting_destination();
    assert_eq!(ask(destination, (SWITCH, ""), "unfence", &[]), ACCEPTED);
    assert_eq!(stage(destination), Some(Cancelled));
}

#[test]
fn a_failover_fences_only_the_topic_that_it_has_mirrored() {
    let cluster = &mut linked();
    let failover = switch_id(0);
    let of_namesake = vltava_protocol::types::Uuid::from_bytes([8; 16]);
    for (topic_id, is_meant) in [(of_namesake, false), (ID, true)] {
        let topic_id = topic_id.to_string();
        let entries = [("switch", &*failover), ("generation", "0"), ("topic.id", &*topic_id)];
        assert_eq!(ask(cluster, (TOPIC, "t"), "fence", &entries), ACCEPTED);
        assert_eq!(is_fenced(cluster), is_meant);
    }
}

#[test]
fn offsets_are_held_and_the_last_round_is_served_from_the_first_fence_on() {
    let id = SwitchId { peer: PEER.to_owned(), serial: 1 };
    let holds_and_serves = |cluster: &Cluster| {
        let image = cluster.machine.image();
        (switches::holds_offsets(image), switches::has_reached_fence(image, &id))
    };

    let cluster = &mut linked();
    assert_eq!(holds_and_serves(cluster), (false, false));
    assert_eq!(store(cluster, 1, Leaving), ACCEPTED);
    assert_eq!(holds_and_serves(cluster), (false, false));
    assert_eq!(fence(cluster, 1), ACCEPTED);
    assert_eq!(holds_and_serves(cluster), (true, true));
    assert_eq!(store(cluster, 1, Left), ACCEPTED);
    assert_eq!(holds_and_serves(cluster), (true, true));

    // A failover back to this cluster ends the redirection, and may leave a fence.
    let ending = end_redirection(cluster.machine.image(), "east");
    cluster.take(Vec::from_iter(ending));
    assert!(is_fenced(cluster));
    assert_eq!(holds_and_serves(cluster), (false, true));
}

//! Cluster mirrors: links, the phases of a topic, and the reports of leaders.

use super::Cluster;
use crate::copies;
use crate::requests::{ControllerReply, Exchange};
use vltava_metadata::mirrors;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::feature::NODE;
use vltava_protocol::extensions::mirror_resource::{LINK, REPORT, TOPIC};
use vltava_protocol::extensions::tag;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::mirrors::state::{Mirror, Phase, Point, Stop, Stored};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::controller_registration::ControllerRegistrationRequest;
use vltava_protocol::wire::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use vltava_protocol::wire::stored::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, RemoveTopicRecord, UnfenceBrokerRecord,
};

pub(super) const ID: Uuid = Uuid::from_bytes([7; 16]);

pub(super) fn ask(
    cluster: &mut Cluster,
    of: (i8, &str),
    action: &str,
    entries: &[(&str, &str)],
) -> ErrorCode {
    let entries = entries.iter().map(|(name, value)| (*name, Some((*value).to_owned())));
    let resources = vec![resource_with(of, action, entries)];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    match cluster.decide(request.into_request(), 1).reply {
        ControllerReply::IncrementalAlterConfigs(reply) => {
            ErrorCode::from_code(reply.responses[0].error_code).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

fn report(cluster: &mut Cluster, epoch: &str, stop: Option<Stop>) -> ErrorCode {
    let state = Stored { stop, ..Stored::default() }.encode();
    let entries = [("leader.epoch", epoch), ("epoch.min", "50"), ("state", state.as_str())];
    ask(cluster, (REPORT, &format!("{ID}:0")), "partition", &entries)
}

#[test]
fn a_topic_is_writable_only_after_each_step_of_its_stop() {
    let isr = vec![1, 2];
    let leader = 1;
    let leader_epoch = 3;
    let partition = PartitionRecord { isr, leader, leader_epoch, ..Default::default() };
    let cluster = &mut Cluster::with_partition(2, partition);
    let id = ID.to_string();
    let fine = ErrorCode::None;
    assert_eq!(ask(cluster, (LINK, "east"), "create", &[]), ErrorCode::InvalidConfig);
    assert_eq!(ask(cluster, (LINK, "east"), "create", &[("bootstrap.servers", "a:1")]), fine);
    let plan = Mirror { link: "east".to_owned(), ..Mirror::default() }.encode();
    let keep = Stored { keep: Some(Point::NOTHING), ..Stored::default() }.encode();
    let start = [("plan", plan.as_str()), ("topic.id", id.as_str()), ("partition", keep.as_str())];
    assert_eq!(ask(cluster, (TOPIC, "t"), "start", &start), fine);
    assert!(mirrors::is_mirrored(cluster.machine.image(), "t"));
    assert_eq!(mirrors::cut(cluster.machine.image(), ID, 0), Some(0));
    let rewound = |cluster: &mut Cluster, generation: &str| {
        ask(cluster, (REPORT, &id), "rewound", &[("generation", generation)]);
        mirrors::cut(cluster.machine.image(), ID, 0).is_none()
    };
    assert!(!rewound(cluster, "7") && rewound(cluster, "0"));
    let owner = mirrors::link_key("east", "mirror.owner");
    let forged = ask(cluster, (4, ""), "set", &[(owner.as_str(), "::1 User:admin")]);
    assert_ne!(forged, fine);
    assert!(copies::catch_up(cluster.machine.image()).is_empty(), "a new controller keeps all");
    assert_eq!(ask(cluster, (LINK, "east"), "delete", &[]), ErrorCode::PolicyViolation);

    assert_eq!(report(cluster, "3", None), fine);
    assert_eq!(cluster.machine.image().topics.partition("t", 0).unwrap().leader_epoch, 50);
    assert_eq!(report(cluster, "3", None), ErrorCode::FencedLeaderEpoch);

    let stop = Stop {
        at: Point { offset: 9, epoch: 40 },
        own_epoch: 51,
        source_end: Some(9),
        aborted: Vec::new(),
        aborted_count: 0,
        is_sealed: false,
    };
    let early = ErrorCode::InvalidRequest;
    assert_eq!(report(cluster, "50", Some(stop.clone())), early);
    assert_eq!(ask(cluster, (TOPIC, "t"), "stop", &[]), fine);
    assert_eq!(ask(cluster, (REPORT, &id), "seal", &[("ends", "9")]), early);
    assert_eq!(report(cluster, "50", Some(stop.clone())), fine);
    assert_eq!(ask(cluster, (REPORT, &id), "seal", &[("ends", "8")]), early);
    assert_eq!(ask(cluster, (REPORT, &id), "seal", &[("ends", "9")]), fine);
    assert_eq!(ask(cluster, (TOPIC, "t"), "resume", &[]), ErrorCode::InvalidRequest);
    assert_eq!(ask(cluster, (REPORT, &id), "finish", &[]), early);
    assert_eq!(report(cluster, "51", Some(Stop { is_sealed: true, ..stop })), fine);
    assert!(mirrors::is_mirrored(cluster.machine.image(), "t"));
    assert_eq!(ask(cluster, (REPORT, &id), "finish", &[]), fine);
    let mirror = mirrors::mirror_of(cluster.machine.image(), ID).unwrap();
    assert_eq!((mirror.phase, mirror.is_in_order), (Phase::Stopped, true));
    assert_eq!(ask(cluster, (LINK, "east"), "delete", &[]), fine);
    assert!(mirrors::links(cluster.machine.image()).is_empty());
}

/// A cluster with the link `east`, and the ordinary topic `t` in leader epoch 3.
pub(super) fn linked() -> Cluster {
    let isr = vec![1, 2];
    let leader = 1;
    let leader_epoch = 3;
    let partition = PartitionRecord { isr, leader, leader_epoch, ..Default::default() };
    let mut cluster = Cluster::with_partition(2, partition);
    let settings = [("bootstrap.servers", "a:1")];
    assert_eq!(ask(&mut cluster, (LINK, "east"), "create", &settings), ErrorCode::None);
    cluster
}

/// Starts mirroring `topic` from the cluster `source`, with a plan made for the topic id [`ID`].
pub(super) fn start(cluster: &mut Cluster, topic: &str, source: &str) -> ErrorCode {
    let link = "east".to_owned();
    let source_cluster = source.to_owned();
    let plan = Mirror { link, source_cluster, ..Mirror::default() }.encode();
    let id = ID.to_string();
    let keep = Stored { keep: Some(Point::NOTHING), ..Stored::default() }.encode();
    let entries = [
        ("plan", plan.as_str()),
        ("topic.id", id.as_str()),
        ("partition", keep.as_str()),
        ("partitions", "1"),
        ("replication.factor", "1"),
    ];
    ask(cluster, (TOPIC, topic), "start", &entries)
}

#[test]
fn a_truncation_for_lost_records_is_kept_until_its_groups_are_rewound() {
    let cluster = &mut linked();
    assert_eq!(start(cluster, "t", "source"), ErrorCode::None);
    let id = ID.to_string();
    let cut = |cluster: &Cluster| mirrors::cut(cluster.machine.image(), ID, 0);
    let rewound = |cluster: &mut Cluster, cuts: &str| {
        ask(cluster, (REPORT, &id), "rewound", &[("generation", "0"), ("cuts", cuts)]);
    };
    let report = |cluster: &mut Cluster, epoch: &str, stored: Stored| {
        let state = stored.encode();
        let entries = [("leader.epoch", epoch), ("epoch.min", "0"), ("state", state.as_str())];
        assert_eq!(
            ask(cluster, (REPORT, &format!("{ID}:0")), "partition", &entries),
            ErrorCode::None
        );
    };
    rewound(cluster, "1");

    let recover = [(vltava_protocol::mirrors::TRUNCATE, "true")];
    report(cluster, "3", Stored { proposed: Some(Point::NOTHING), ..Stored::default() });
    ask(cluster, (TOPIC, "t"), "recover", &recover);
    assert_eq!(cut(cluster), None, "the same records are copied again");
    let at = |offset| Some(Point { offset, epoch: 4 });
    report(cluster, "4", Stored { proposed: at(9), ..Stored::default() });
    ask(cluster, (TOPIC, "t"), "recover", &recover);
    assert_eq!(cut(cluster), Some(9));

    report(cluster, "5", Stored { keep: at(7), ..Stored::default() });
    rewound(cluster, "10");
    assert_eq!(cut(cluster), Some(7), "the report was about the earlier truncation");
    rewound(cluster, "8");
    assert_eq!(cut(cluster), None);
}

#[test]
fn an_invalid_mirror_start_is_refused() {
    let cluster = &mut linked();
    assert_eq!(start(cluster, "t", &"x".repeat(32_767)), ErrorCode::InvalidRequest);
    assert_eq!(start(cluster, "deleted", "a"), ErrorCode::InvalidRequest);
    assert_eq!(start(cluster, "t", "a"), ErrorCode::None);
    assert_eq!(start(cluster, "t", "a"), ErrorCode::None);
    assert_eq!(start(cluster, "t", "b"), ErrorCode::PolicyViolation);
}

#[test]
fn one_request_starts_many_topics_but_none_that_collide() {
    let cluster = &mut linked();
    let unfence = UnfenceBrokerRecord { id: 1, epoch: cluster.epoch(1), ..Default::default() };
    cluster.take(vec![(MetadataRecord::UnfenceBroker(unfence), 0)]);
    let plan = Mirror { link: "east".to_owned(), ..Mirror::default() }.encode();
    let entries = [("plan", plan.as_str()), ("partitions", "1"), ("replication.factor", "1")]
        .map(|(name, value)| (name, Some(value.to_owned())));
    let start = |name| resource_with((TOPIC, name), "start", entries.clone());
    let resources = ["a.b", "c", "a_b"].map(start).into();
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    cluster.decide(request.into_request(), 1);
    let is_started = |name| mirrors::is_mirrored(cluster.machine.image(), name);
    assert_eq!(["a.b", "c", "a_b"].map(is_started), [true, true, false]);
}

#[test]
fn a_stop_that_loses_confirmed_records_is_not_graceful() {
    let cluster = &mut linked();
    let fine = ErrorCode::None;
    let stop = |offset| Stop {
        at: Point { offset, epoch: 2 },
        own_epoch: 4,
        source_end: Some(9),
        aborted: Vec::new(),
        aborted_count: 0,
        is_sealed: false,
    };
    assert_eq!(start(cluster, "t", "a"), fine);
    assert_eq!(ask(cluster, (TOPIC, "t"), "stop", &[]), fine);
    assert_eq!(report(cluster, "3", Some(stop(9))), fine);
    assert_eq!(ask(cluster, (REPORT, &ID.to_string()), "seal", &[("ends", "9")]), fine);
    assert_eq!(report(cluster, "50", Some(stop(7))), fine);
    let mirror = mirrors::mirror_of(cluster.machine.image(), ID).unwrap();
    assert_eq!((mirror.phase, mirror.is_in_order), (Phase::Sealing, false));
}

#[test]
fn a_sync_with_a_stale_mirror_state_is_not_confirmed() {
    let cluster = &mut linked();
    let fine = ErrorCode::None;
    let state = |cluster: &Cluster| mirrors::mirror_of(cluster.machine.image(), ID).unwrap();
    let confirm = |cluster: &mut Cluster, known: &Mirror| {
        ask(cluster, (REPORT, &ID.to_string()), "confirm", &[("state", known.encode().as_str())])
    };
    assert_eq!(start(cluster, "t", "a"), fine);
    let mirroring = state(cluster);
    assert_eq!(confirm(cluster, &mirroring), fine);
    assert_eq!(ask(cluster, (TOPIC, "t"), "stop-now", &[]), fine);
    let sealing = state(cluster);
    assert_eq!(confirm(cluster, &mirroring), ErrorCode::InvalidRequest);
    assert_eq!(confirm(cluster, &sealing), fine);
    let at = Point::NOTHING;
    let aborted = Vec::new();
    let stop =
        Stop { at, own_epoch: 4, source_end: None, aborted, aborted_count: 0, is_sealed: true };
    assert_eq!(report(cluster, "3", Some(stop)), fine);
    assert_eq!(ask(cluster, (REPORT, &ID.to_string()), "finish", &[]), fine);
    assert_eq!(confirm(cluster, &sealing), ErrorCode::InvalidRequest);
}

#[test]
fn redirecting_a_link_requires_its_secret_again() {
    let cluster = &mut linked();
    let link = (LINK, "east");
    let secret = ("sasl.jaas.config", "hush");
    let moved = ("bootstrap.servers", "b:1");
    let secured = [("security.protocol", "SASL_SSL"), secret];
    assert_eq!(ask(cluster, link, "alter", &secured), ErrorCode::None);
    for change in [moved, ("security.protocol", "SASL_PLAINTEXT"), ("ssl.truststore.type", "PEM")] {
        assert_eq!(ask(cluster, link, "alter", &[change]), ErrorCode::InvalidConfig);
    }
    let harmless = [("bootstrap.servers", "a:1"), ("mirror.sync.interval.ms", "500")];
    assert_eq!(ask(cluster, link, "alter", &harmless), ErrorCode::None);
    assert_eq!(ask(cluster, link, "alter", &[moved, secret]), ErrorCode::None);
}

#[test]
fn clients_cannot_write_reserved_keys_as_broker_settings() {
    let cluster = &mut linked();
    let of_brokers = (4, "");
    for key in [mirrors::topic_key(ID), format!("vltava.topic:diskless.enable:{ID}")] {
        let code = ask(cluster, of_brokers, "", &[(key.as_str(), "true")]);
        assert_eq!(code, ErrorCode::InvalidConfig);
    }
    assert_eq!(ask(cluster, of_brokers, "", &[("vltava.other", "true")]), ErrorCode::None);
}

#[test]
fn the_entries_of_a_topic_that_kafka_has_deleted_are_removed() {
    let cluster = &mut linked();
    assert_eq!(start(cluster, "t", "a"), ErrorCode::None);
    let removal = RemoveTopicRecord { topic_id: ID, ..Default::default() };
    cluster.take(vec![(MetadataRecord::RemoveTopic(removal), 0)]);
    let records = copies::catch_up(cluster.machine.image());
    cluster.take(records);
    let left: Vec<_> = cluster.machine.image().configs.copies().keys().cloned().collect();
    assert_eq!(left, [mirrors::link_key("east", "bootstrap.servers")]);
}

#[test]
fn kafka_cannot_join_while_a_topic_is_mirrored_or_diskless() {
    let mut mirrored = linked();
    let mut diskless = linked();
    assert_eq!(start(&mut mirrored, "t", "a"), ErrorCode::None);
    let setting = ConfigRecord {
        resource_type: 2,
        resource_name: "t".to_owned(),
        name: "diskless.enable".to_owned(),
        value: Some("true".to_owned()),
        ..Default::default()
    };
    diskless.take(vec![(MetadataRecord::Config(setting), 0)]);
    for mut cluster in [mirrored, diskless] {
        let mut broker = cluster.register(3, 1, -1);
        let mut controller = ControllerRegistrationRequest::default();
        for is_vltava in [false, true] {
            if is_vltava {
                broker.features.push(Default::default());
                controller.features.push(Default::default());
                broker.features.last_mut().unwrap().name = NODE.to_owned();
                controller.features[0].name = NODE.to_owned();
            }
            for request in [broker.clone().into_request(), controller.clone().into_request()] {
                assert_eq!(cluster.decide(request, 4).records.is_empty(), !is_vltava);
            }
        }
    }
}

#[test]
fn a_report_tells_the_offset_up_to_which_a_sync_must_catch_up() {
    let cluster = &mut linked();
    let decided_at = |cluster: &mut Cluster| {
        let resources = vec![resource_with::<&str>((REPORT, "east"), "copies", [])];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let reply = cluster.decide(request.into_request(), 1).reply;
        let ControllerReply::IncrementalAlterConfigs(reply) = reply else { panic!("{reply:?}") };
        i64::from_be_bytes(reply.unknown_tags.get(tag::DECIDED_AT).unwrap().try_into().unwrap())
    };

    let before = decided_at(cluster);
    let origin = [("acls:fingerprint", "peer\npeer")];
    assert_eq!(ask(cluster, (REPORT, "east"), "copies", &origin), ErrorCode::None);
    assert_eq!(decided_at(cluster), before + 1);
}

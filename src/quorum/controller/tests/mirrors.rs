//! Cluster mirrors: links, the phases of a topic, and the reports of leaders.

use super::Cluster;
use crate::client::mirrors::state::{Mirror, Phase, Point, Stop, Stored};
use crate::client::mirrors::{LINK, REPORT, TOPIC, resource_with};
use crate::controller::copies;
use crate::controller::requests::{ControllerReply, Exchange};
use crate::error::ErrorCode;
use crate::metadata::mirrors;
use crate::types::Uuid;
use crate::wire::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use crate::wire::stored::metadata::PartitionRecord;

const ID: Uuid = Uuid::from_bytes([7; 16]);

fn ask(cluster: &mut Cluster, of: (i8, &str), action: &str, entries: &[(&str, &str)]) -> ErrorCode {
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
    let (isr, leader, leader_epoch) = (vec![1, 2], 1, 3);
    let partition = PartitionRecord { isr, leader, leader_epoch, ..Default::default() };
    let cluster = &mut Cluster::with_partition(2, partition);
    let (id, fine) = (ID.to_string(), ErrorCode::None);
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

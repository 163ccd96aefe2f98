//! The comparison finds each planted fault, and none between equal clusters.

use serde_json::json;

use super::judge::{Accepted, judge, may_hide_obstacles};
use super::look::{self, Acl, Groups, Names, Side, Topic};
use crate::mirrors::tests::level;
use crate::takeover::check::report::Level::{self, Difference, Obstacle, Unchecked};
use vltava_protocol::mirrors::link::{Link, REMOTE_TOPICS};
use vltava_protocol::mirrors::state::{Described, Phase};
use vltava_protocol::types::TopicPartition;

fn with_schema(side: &mut Side, id: i64, text: &str) {
    let version = json!({"subject": "t-value", "version": 1, "id": id, "schema": text});
    side.schemas = Some(Ok(look::schemas(&[version])));
}

fn offsets(offset: i64) -> Groups {
    [("g".to_owned(), [(TopicPartition::new("t", 0), offset)].into())].into()
}

fn side() -> Side {
    let settings = [
        ("min.insync.replicas", "2"),
        ("retention.ms", "-1"),
        ("max.message.bytes", "1000"),
        ("cleanup.policy", "compact,delete"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();
    let one = || Names::from(["one".to_owned()]);
    let mut side = Side {
        topics: [(
            "t".to_owned(),
            Topic { partitions: 1, replicas: 3, in_sync: 3, settings, ..Topic::default() },
        )]
        .into(),
        mirrored_back: Some(Names::new()),
        groups: Ok(offsets(5)),
        acls: Ok(Some([Acl::default()].into())),
        has_policy: false,
        quotas: Ok(one()),
        users: Ok(one()),
        schemas: None,
        clock_ms: Some(0),
    };
    with_schema(&mut side, 1, "a");
    side
}

fn topic(side: &mut Side) -> &mut Topic {
    side.topics.get_mut("t").expect("each side has it")
}

fn set(side: &mut Side, key: &str, value: &str) {
    topic(side).settings.insert(key.to_owned(), value.to_owned());
}

/// Accepted differences in which the link's user is `link`, and the topics `remote` may be in object storage.
fn accepted(remote: &str) -> Accepted {
    let settings = [(REMOTE_TOPICS.to_owned(), remote.to_owned())].into();
    let remote_topics = Link { settings, ..Link::default() }.filter("remote.topics");
    Accepted {
        remote_topics,
        source_users: ["link".to_owned()].into(),
        masked_records: false,
        groups_ahead: Names::new(),
        left_out: ["excluded".to_owned()].into(),
    }
}

fn found(source: &Side, destination: &Side, mirror: Described) -> Vec<(Level, &'static str)> {
    let findings = judge(source, destination, &[mirror], &accepted(""));
    let all =
        [Obstacle, Difference, Unchecked].into_iter().flat_map(|level| findings.with_level(level));
    all.map(|finding| (finding.level, finding.kind)).collect()
}

fn planted(plant: impl FnOnce(&mut Side)) -> Vec<(Level, &'static str)> {
    let mut destination = side();
    plant(&mut destination);
    found(&side(), &destination, level())
}

#[test]
fn harmless_differences_are_no_findings() {
    assert!(planted(|_| {}).is_empty());
    assert!(planted(|it| set(it, "cleanup.policy", "delete, compact")).is_empty());
    assert!(planted(|it| set(it, "max.message.bytes", "2000")).is_empty());
    assert!(planted(|it| with_schema(it, 1, " a ")).is_empty());
    assert!(planted(|it| it.clock_ms = Some(900)).is_empty());
}

#[test]
fn each_fault_of_the_destination_is_found() {
    let isr = "min.insync.replicas";
    assert_eq!(planted(|it| set(it, "retention.ms", "1000")), [(Obstacle, "retention")]);
    assert_eq!(planted(|it| set(it, "max.message.bytes", "9")), [(Obstacle, "message-size")]);
    assert_eq!(planted(|it| set(it, "cleanup.policy", "delete")), [(Obstacle, "settings")]);
    assert_eq!(planted(|it| set(it, isr, "1")), [(Difference, isr)]);
    assert_eq!(planted(|it| set(it, isr, "3")), [(Difference, isr)]);
    assert_eq!(planted(|it| topic(it).in_sync = 1), [(Obstacle, isr)]);
    assert_eq!(planted(|it| topic(it).partitions = 0), [(Obstacle, "partitions")]);
    assert_eq!(planted(|it| it.groups = Ok(Groups::new())), [(Obstacle, "groups")]);
    assert_eq!(planted(|it| it.groups = Ok(offsets(2))), [(Difference, "groups")]);
    assert_eq!(planted(|it| it.groups = Ok(offsets(7))), [(Obstacle, "offsets")]);
    let without_groups = Side { groups: Ok(Groups::new()), ..side() };
    assert_eq!(found(&without_groups, &side(), level()), [(Difference, "offsets")]);
    assert_eq!(planted(|it| it.acls = Ok(Some([].into()))), [(Obstacle, "acls")]);
    assert_eq!(planted(|it| it.acls = Ok(None)), [(Obstacle, "acls")]);
    assert_eq!(planted(|it| it.acls = Err("denied".to_owned())), [(Unchecked, "acls")]);
    assert_eq!(planted(|it| (it.acls, it.has_policy) = (Ok(None), true)), [(Difference, "acls")]);
    let by_policy = Side { acls: Ok(None), has_policy: true, ..side() };
    assert_eq!(
        found(&by_policy, &Side { acls: Ok(None), ..side() }, level()),
        [(Obstacle, "acls")]
    );
    assert_eq!(planted(|it| it.quotas = Ok(Names::new())), [(Difference, "quotas")]);
    assert_eq!(planted(|it| it.users = Ok(Names::new())), [(Obstacle, "users")]);
    assert_eq!(planted(|it| with_schema(it, 2, "a")), [(Obstacle, "schemas")]);
    assert_eq!(planted(|it| with_schema(it, 1, "b")), [(Obstacle, "schemas")]);
    assert_eq!(planted(|it| it.clock_ms = Some(-9_000)), [(Difference, "clocks")]);
}

#[test]
fn topics_that_are_not_copied_are_found() {
    let mut late = level();
    let mut paused = level();
    let mut source = side();
    late.partitions[0].source_end = Some(20);
    late.partitions[0].lag_ms = Some(60_000);
    assert_eq!(found(&side(), &side(), late), [(Obstacle, "lag"), (Difference, "lag")]);
    paused.mirror.phase = Phase::Paused;
    assert_eq!(found(&side(), &side(), paused), [(Obstacle, "state")]);
    source.topics.insert("__consumer_offsets".to_owned(), Topic::default());
    assert!(found(&source, &side(), level()).is_empty());
    source.topics.insert("excluded".to_owned(), Topic::default());
    assert_eq!(found(&source, &side(), level()), [(Difference, "topics")]);
    source.topics.insert("later".to_owned(), Topic::default());
    assert_eq!(found(&source, &side(), level()), [(Obstacle, "topics"), (Difference, "topics")]);
}

#[test]
fn a_topic_that_is_encrypted_only_at_the_source_is_found() {
    let mut source = side();
    let mut destination = side();
    set(&mut source, "encryption.key", "east");
    assert_eq!(found(&source, &destination, level()), [(Obstacle, "encryption")]);
    set(&mut destination, "encryption.key", "none");
    assert_eq!(found(&source, &destination, level()), [(Difference, "encryption")]);
    set(&mut destination, "encryption.key", "west");
    assert!(found(&source, &destination, level()).is_empty());
}

#[test]
fn masks_that_would_give_readers_less_are_obstacles() {
    let masked = |settings: &[(&str, &str)]| {
        let mut side = side();
        set(&mut side, "masked.tags", "PII");
        for (key, value) in settings {
            set(&mut side, key, value);
        }
        side
    };
    let has_obstacle = |source: &[(&str, &str)], destination: &[(&str, &str)]| {
        found(&masked(source), &masked(destination), level()).contains(&(Obstacle, "masks"))
    };

    let secret = [("pseudonym.secret", "customers")];
    assert!(has_obstacle(&secret, &[]) && !has_obstacle(&secret, &secret));
    let one = [("masked.except", "value.a")];
    let two = [("masked.except", "value.a,value.b")];
    assert!(has_obstacle(&two, &one) && has_obstacle(&[], &one));
    assert!(!has_obstacle(&two, &two));
}

#[test]
fn a_source_in_object_storage_is_an_obstacle_until_it_is_accepted() {
    for key in ["remote.storage.enable", "diskless.enable"] {
        let mut source = side();
        set(&mut source, key, "true");
        assert_eq!(found(&source, &side(), level()), [(Obstacle, "remote-storage")]);
        assert_eq!(
            judge(&source, &side(), &[level()], &accepted("t")).with_level(Obstacle).count(),
            0
        );
    }
}

#[test]
fn the_user_of_the_link_is_no_obstacle() {
    let with = |user: &str| {
        let acl = Acl { principal: format!("User:{user}"), ..Acl::default() };
        let users = ["one".to_owned(), format!("{user} (SCRAM-SHA-512)")].into();
        Side { acls: Ok(Some([Acl::default(), acl].into())), users: Ok(users), ..side() }
    };
    let own = found(&with("link"), &side(), level());
    let other = with("shop");
    assert_eq!(own, [(Difference, "acls"), (Difference, "users")]);
    assert_eq!(found(&other, &side(), level()), [(Obstacle, "acls"), (Obstacle, "users")]);
    let findings = judge(&other, &side(), &[level()], &accepted(""));
    assert!(findings.with_level(Obstacle).all(|it| !it.next.contains("mirror.acls.include")));
}

#[test]
fn a_refused_request_is_not_a_success() {
    let is_blind = |source: Side| {
        may_hide_obstacles(&judge(&source, &side(), &[level()], &accepted("")), false)
    };
    assert!(is_blind(Side { acls: Err("denied".to_owned()), ..side() }));
    assert!(!is_blind(Side { clock_ms: None, ..side() }));
}

#[test]
fn a_user_that_was_deleted_only_at_the_source_is_an_obstacle() {
    let acl = Acl { principal: "User:gone".to_owned(), ..Acl::default() };
    let source = Side { acls: Ok(Some([acl].into())), ..side() };
    let with = |user: &str| {
        let users = ["one".to_owned(), format!("{user} (SCRAM-SHA-512)")].into();
        found(&source, &Side { users: Ok(users), ..source.clone() }, level())
    };
    assert_eq!(with("gone"), [(Obstacle, "users")]);
    assert!(with("local").is_empty());
}

//! Compares the authorizer with a model that checks every ACL, on random histories, and with Kafka's own examples.

use std::sync::Arc;

use crate::authorizer::{Action, Authorizer, Rule, Subject};
use crate::filter::AclFilter;
use crate::trusted::{TrustedTopics, incidental_writers};
use crate::vocabulary::{CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, bits};
use vltava_metadata::acls::PREFIXED;
use vltava_metadata::records::acl_record;
use vltava_metadata::{Delta, Image, Provenance};
use vltava_protocol::acl::Acl;
use vltava_protocol::principal::{Groups, Principal};
use vltava_protocol::random::Random;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::stored::metadata::{MetadataRecord, RemoveAccessControlEntryRecord};

const NAMES: [&str; 14] =
    ["a", "ab", "abc", "abd", "b", "ba", "é", "éa", "è", "*", "f", "foo", "foobar", "fop"];
const PRINCIPALS: [&str; 4] = ["User:*", "User:a", "User:b", "Group:x"];
const HOSTS: [&str; 3] = ["*", "10.0.0.1", "10.0.0.2"];
const TYPES: [ResourceType; 3] = [ResourceType::Topic, ResourceType::Group, ResourceType::Cluster];

fn acl(dice: &mut Random) -> Acl {
    Acl {
        resource_type: dice.choose(&TYPES).code(),
        resource_name: (*dice.choose(&NAMES)).to_owned(),
        pattern_type: *dice.choose(&[3, 4]),
        principal: (*dice.choose(&PRINCIPALS)).to_owned(),
        host: (*dice.choose(&HOSTS)).to_owned(),
        operation: dice.choose(&Operation::ALL[1..]).code(),
        permission_type: if dice.below(4) == 0 { 2 } else { 3 },
    }
}

fn record(id: Uuid, acl: &Acl) -> MetadataRecord {
    MetadataRecord::AccessControlEntry(acl_record(id, acl))
}

fn image(acls: &[Acl]) -> Image {
    let mut delta = Delta::new(&Image::default());
    for (at, acl) in acls.iter().enumerate() {
        delta.replay(&record(Uuid::from_bytes([at as u8 + 1; 16]), acl)).expect("an entry");
    }
    delta.apply(Provenance { offset: 1, epoch: 1, timestamp: 1 }).0
}

fn covers(acl: &Acl, name: &str) -> bool {
    match acl.pattern_type {
        PREFIXED => name.starts_with(&acl.resource_name),
        _ => acl.resource_name == name || acl.resource_name == "*",
    }
}

fn concerns(acl: &Acl, who: Subject<'_>, operation: Operation) -> bool {
    let allows = acl.permission_type == 3;
    let implied = match operation {
        Operation::Describe => allows && [3, 4, 6, 7].contains(&acl.operation),
        Operation::DescribeConfigs => allows && acl.operation == 11,
        _ => false,
    };
    (acl.principal == who.principal || acl.principal == "User:*")
        && (acl.host == who.host || acl.host == "*")
        && (acl.operation == 2 || acl.operation == operation.code() || implied)
}

/// A reference authorizer that scans every ACL.
fn naive(acls: &[Acl], who: Subject<'_>, action: Action<'_>, allow_all: bool) -> bool {
    let covering: Vec<_> = acls
        .iter()
        .filter(|acl| acl.resource_type == action.resource_type.code() && covers(acl, action.name))
        .collect();
    let mut found = covering.iter().filter(|acl| concerns(acl, who, action.operation)).peekable();
    match found.peek() {
        None => covering.is_empty() && allow_all,
        Some(_) => found.all(|acl| acl.permission_type == 3),
    }
}

/// Kafka's rule: there is an allowed pattern that no denied pattern covers completely.
fn naive_by_type(
    acls: &[Acl],
    who: Subject<'_>,
    operation: Operation,
    resource_type: ResourceType,
) -> bool {
    let concerned = |acl: &&Acl| {
        acl.resource_type == resource_type.code()
            && (acl.principal == who.principal || acl.principal == "User:*")
            && (acl.host == who.host || acl.host == "*")
            && (acl.operation == 2 || acl.operation == operation.code())
    };
    let (allowed, denied): (Vec<_>, Vec<_>) =
        acls.iter().filter(concerned).partition(|acl| acl.permission_type == 3);
    let overrules = |deny: &Acl, allow: &Acl| match deny.pattern_type {
        PREFIXED => {
            let everything = allow.pattern_type != PREFIXED && allow.resource_name == "*";
            !everything && allow.resource_name.starts_with(&deny.resource_name)
        }
        _ => {
            deny.resource_name == "*"
                || (allow.pattern_type != PREFIXED && allow.resource_name == deny.resource_name)
        }
    };
    if denied.iter().any(|deny| deny.pattern_type != PREFIXED && deny.resource_name == "*") {
        return false;
    }
    allowed.iter().any(|allow| !denied.iter().any(|deny| overrules(deny, allow)))
}

#[test]
fn decisions_equal_those_of_a_naive_scan_of_all_entries() {
    for seed in 0..400 {
        let mut dice = Random::new(seed);
        let count = dice.below(25);
        let acls: Vec<Acl> = (0..count).map(|_| acl(&mut dice)).collect();
        let image = image(&acls);
        let allow_all = dice.below(2) == 0;
        let authorizer = Authorizer::new(["User:root".to_owned()], allow_all);
        for _ in 0..60 {
            let name = *dice.choose(&[
                "abc", "abcd", "ab", "a", "é", "éab", "ea", "foobars", "fo", "z", "*", "ba",
            ]);
            let principal = *dice.choose(&["User:a", "User:b", "User:c", "Group:x", "User:*"]);
            let host = *dice.choose(&["10.0.0.1", "10.0.0.9"]);
            let who = Subject { principal, host, membership: None };
            let operation = *dice.choose(&Operation::ALL[2..]);
            let resource_type = *dice.choose(&TYPES);
            let action = Action { operation, resource_type, name };
            let rule = authorizer.decide(&image, who, action);
            let expected = naive(&acls, who, action, allow_all);
            assert_eq!(
                rule.is_allowed(),
                expected,
                "seed {seed}: {who:?} {action:?} {acls:#?} {rule}"
            );
            let by_type = authorizer.decide_by_resource_type(&image, who, operation, resource_type);
            let expected = naive_by_type(&acls, who, operation, resource_type);
            assert_eq!(by_type, expected, "seed {seed}: {who:?} {operation:?} {acls:#?}");
        }
    }
}

#[test]
fn entries_come_and_go() {
    for seed in 0..100 {
        let mut dice = Random::new(seed);
        let mut kept: Vec<(Uuid, Acl)> = Vec::new();
        let mut delta = Delta::new(&Image::default());
        for step in 0..80_u8 {
            if kept.is_empty() || dice.below(3) > 0 {
                let id = Uuid::from_bytes([step + 1; 16]);
                let acl = acl(&mut dice);
                delta.replay(&record(id, &acl)).expect("an entry");
                kept.push((id, acl));
            } else {
                let (id, _) = kept.swap_remove(dice.below(kept.len()));
                let remove = RemoveAccessControlEntryRecord { id, ..Default::default() };
                delta
                    .replay(&MetadataRecord::RemoveAccessControlEntry(remove))
                    .expect("it is there");
            }
        }
        let acls: Vec<Acl> = kept.iter().map(|(_, acl)| acl.clone()).collect();
        let (changed, _) = delta.apply(Provenance { offset: 1, epoch: 1, timestamp: 1 });
        assert!(acls.iter().all(|acl| changed.acls.contains(acl)));
        let fresh = image(&acls);
        let authorizer = Authorizer::new([], false);
        for name in NAMES {
            for resource_type in TYPES {
                let who = Subject { principal: "User:a", host: "10.0.0.1", membership: None };
                let says = |image: &Image| authorizer.operations(image, who, resource_type, name);
                assert_eq!(says(&changed), says(&fresh), "seed {seed} {name}");
            }
        }
    }
}

fn topic_acl(
    name: &str,
    pattern_type: i8,
    operation: Operation,
    permission: PermissionType,
) -> Acl {
    Acl {
        resource_type: ResourceType::Topic.code(),
        resource_name: name.to_owned(),
        pattern_type,
        principal: "User:bob".to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
    }
}

const BOB: Subject<'_> = Subject { principal: "User:bob", host: "127.0.0.1", membership: None };

fn on_topic(operation: Operation, name: &str) -> Action<'_> {
    Action { operation, resource_type: ResourceType::Topic, name }
}

#[test]
fn decision_reasons_match_kafkas_text() {
    use {Operation::*, PermissionType::*};
    let image = image(&[topic_acl("foo", 4, Read, Allow), topic_acl("foobar", 3, Write, Deny)]);
    let authorizer = Authorizer::new(["User:root".to_owned()], false);
    let says = |who, operation, name| {
        authorizer.decide(&image, who, on_topic(operation, name)).to_string()
    };
    assert_eq!(
        says(BOB, Describe, "foobar"),
        "MatchingAcl(acl=StandardAcl(resourceType=TOPIC, resourceName=foo, patternType=PREFIXED, \
         principal=User:bob, host=*, operation=READ, permissionType=ALLOW))"
    );
    assert!(says(BOB, Write, "foobar").contains("permissionType=DENY"));
    let forged = self::image(&[topic_acl("x\ny", 4, Read, Allow)]);
    let rule = authorizer.decide(&forged, BOB, on_topic(Read, "x\nyz")).to_string();
    assert!(rule.contains("resourceName=x\\ny,"), "{rule}");
    assert_eq!(says(BOB, Write, "foo"), "DefaultDeny");
    assert_eq!(says(Subject { principal: "User:root", ..BOB }, Write, "foobar"), "SuperUser");
    let open = Authorizer::new([], true);
    assert_eq!(open.decide(&image, BOB, on_topic(Write, "x")), Rule::DefaultAllow);
    assert_eq!(open.decide(&image, BOB, on_topic(Alter, "foox")), Rule::DefaultDeny);
    // Until the ACLs are loaded only a super user may do anything, whatever the default.
    assert_eq!(open.decide(&Image::default(), BOB, on_topic(Read, "x")), Rule::NotReady);
}

#[test]
fn authorized_operations_are_a_bit_field() {
    let authorizer = Authorizer::new(["User:root".to_owned()], false);
    let root = Subject { principal: "User:root", ..BOB };
    let image = image(&[topic_acl("t", 3, Operation::All, PermissionType::Allow)]);
    let of = |who, kind, name| authorizer.operations(&image, who, kind, name);
    assert_eq!(of(root, ResourceType::Topic, "x"), 3_576);
    assert_eq!(of(BOB, ResourceType::Topic, "t"), 3_576);
    assert_eq!(of(BOB, ResourceType::Topic, "x"), 0);
    assert_eq!(of(root, ResourceType::Group, "g"), 3_400);
    assert_eq!(of(root, ResourceType::Cluster, CLUSTER_NAME), 8_096);
    assert_eq!(bits([Operation::Read, Operation::TwoPhaseCommit]), 1 << 3 | 1 << 15);
}

#[test]
fn filters_match_the_same_entries_as_in_kafka() {
    let acls = [
        topic_acl("foo", 3, Operation::Read, PermissionType::Allow),
        topic_acl("fo", 4, Operation::Write, PermissionType::Deny),
        topic_acl("*", 3, Operation::All, PermissionType::Allow),
    ]
    .map(Arc::new);
    let any = AclFilter {
        resource_type: ResourceType::Any,
        name: None,
        pattern_type: PatternType::Any,
        principal: None,
        host: None,
        operation: Operation::Any,
        permission_type: PermissionType::Any,
    };
    let which = |filter: AclFilter| -> Vec<usize> {
        (0..acls.len()).filter(|at| filter.matches(&acls[*at])).collect()
    };
    let named = |name: &str, pattern_type| AclFilter {
        name: Some(name.to_owned()),
        pattern_type,
        ..any.clone()
    };
    assert_eq!(which(any.clone()), [0, 1, 2]);
    assert_eq!(which(named("foo", PatternType::Match)), [0, 1, 2]);
    assert_eq!(which(named("fob", PatternType::Match)), [1, 2]);
    assert_eq!(which(named("fo", PatternType::Any)), [1]);
    assert_eq!(which(named("fo", PatternType::Literal)), [0; 0]);
    assert_eq!(which(AclFilter { operation: Operation::All, ..any.clone() }), [2]);
    assert_eq!(which(AclFilter { permission_type: PermissionType::Deny, ..any.clone() }), [1]);
    assert_eq!(which(AclFilter { host: Some("10.0.0.1".to_owned()), ..any.clone() }), [0; 0]);
    assert_eq!(which(AclFilter { principal: Some("User:bob".to_owned()), ..any }), [0, 1, 2]);
}

/// CVE-2024-27309: the other entries of a resource stay when one of them is removed.
#[test]
fn removing_an_entry_keeps_the_others_of_its_resource() {
    let of = |principal: &str, operation: Operation, permission_type: PermissionType| Acl {
        resource_type: ResourceType::Topic.code(),
        resource_name: "orders".to_owned(),
        pattern_type: PatternType::Literal.code(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission_type.code(),
    };
    let acls = [
        of("User:a", Operation::Write, PermissionType::Allow),
        of("User:a", Operation::Read, PermissionType::Allow),
        of("User:*", Operation::Delete, PermissionType::Deny),
    ];
    // Without any entry everybody may do everything: a lost denial would be a permission.
    let authorizer = Authorizer::new([], true);
    for removed in 0..acls.len() {
        let mut delta = Delta::new(&image(&acls));
        let id = Uuid::from_bytes([removed as u8 + 1; 16]);
        let record = RemoveAccessControlEntryRecord { id, ..Default::default() };
        delta.replay(&MetadataRecord::RemoveAccessControlEntry(record)).expect("it is there");
        let after = delta.apply(Provenance { offset: 2, epoch: 1, timestamp: 2 }).0;
        let may = |principal, operation| {
            let who = Subject { principal, host: "10.0.0.1", membership: None };
            let resource_type = ResourceType::Topic;
            let action = Action { operation, resource_type, name: "orders" };
            authorizer.decide(&after, who, action).is_allowed()
        };
        assert_eq!(may("User:a", Operation::Write), removed != 0, "without {removed}");
        assert_eq!(may("User:a", Operation::Read), removed != 1, "without {removed}");
        assert!(!may("User:a", Operation::Delete) && !may("User:b", Operation::Write));
    }
}

/// Whether `User:a` in `groups` may perform `action`, by a look at every ACL.
fn may_with_groups(acls: &[Acl], groups: &[&str], host: &str, action: Action<'_>) -> bool {
    let mut names = vec!["User:a".to_owned(), "User:*".to_owned()];
    names.extend(groups.iter().map(|name| format!("Group:{name}")));
    let verdict = |names: &[String], is_meant: &dyn Fn(&Acl) -> bool| {
        let says = |permission: i8| {
            acls.iter().any(|acl| {
                acl.permission_type == permission
                    && names.contains(&acl.principal)
                    && ["*", host].contains(&acl.host.as_str())
                    && is_meant(acl)
            })
        };
        says(3) && !says(2)
    };
    let roles: Vec<String> = ["r", "s"]
        .into_iter()
        .filter(|role| {
            let name = format!("/roles/{role}");
            verdict(&names, &|acl| {
                acl.resource_name == name && acl.pattern_type != PREFIXED && acl.operation != 4
            })
        })
        .map(|role| format!("Role:{role}"))
        .collect();
    names.extend(roles);
    verdict(&names, &|acl| {
        let covers = match acl.pattern_type {
            PREFIXED => action.name.starts_with(&acl.resource_name),
            _ => ["*", action.name].contains(&acl.resource_name.as_str()),
        };
        covers && [2, action.operation.code()].contains(&acl.operation)
    })
}

#[test]
fn groups_and_roles_match_a_model_and_unknown_groups_gain_nothing() {
    let principals = ["User:a", "User:*", "Group:x", "Group:y", "Group:z", "Role:r", "Role:s"];
    let names = ["a", "ab", "*", "/roles/", "/roles/r", "/roles/r", "/roles/s", "/roles/s"];
    let sets: [&[&str]; 5] = [&[], &["x"], &["y"], &["x", "z"], &["x", "y", "z"]];
    let authorizer = Authorizer::new([], false).with_groups(true);
    let host = "10.0.0.1";
    let mut dice = Random::new(7);
    let mut through_roles = 0;
    for _ in 0..1_000 {
        let mut image = Image::default();
        let mut acls = Vec::new();
        image.provenance.offset = 0;
        for id in 1..=24_u128 {
            let acl = Acl {
                resource_type: ResourceType::Topic.code(),
                resource_name: (*dice.choose(&names)).to_owned(),
                principal: (*dice.choose(&principals)).to_owned(),
                operation: *dice.choose(&[2, 3, 4]),
                ..acl(&mut dice)
            };
            image.acls.insert(Uuid::from_bytes(id.to_be_bytes()), acl.clone());
            acls.push(acl);
        }
        let actions = [on_topic(Operation::Read, "ab"), on_topic(Operation::Write, "a")];
        let mut decide = |groups: Groups| {
            let user = Principal::user("a").in_groups(groups);
            let membership = authorizer.membership(&image, &user, host);
            let who = Subject { principal: "User:a", host, membership: membership.as_ref() };
            actions.map(|action| {
                let rule = authorizer.decide(&image, who, action);
                through_roles +=
                    usize::from(who.through(&rule).is_some_and(|it| it.contains(" of ")));
                rule.is_allowed()
            })
        };
        let unknown = decide(Groups::default().partial());
        for groups in sets {
            let known = decide(Groups::new(groups.iter().copied()).expect("they are few"));
            assert_eq!(
                known,
                actions.map(|it| may_with_groups(&acls, groups, host, it)),
                "{acls:?}"
            );
            assert!((0..2).all(|at| known[at] || !unknown[at]), "{groups:?} {acls:?}");
        }
    }
    assert!(through_roles > 100, "{through_roles}");
}

/// An ACL that allows `principal` an operation on a literal resource.
fn allowing(principal: &str, operation: Operation, kind: ResourceType, name: &str) -> Acl {
    let codes =
        [kind.code(), PatternType::Literal.code(), operation.code(), PermissionType::Allow.code()];
    Acl::new(codes, [name, principal, "*"].map(str::to_owned))
}

/// ACLs that allow everything on all topics. `User:named` also has an ACL for `topic` itself.
fn acls_for_all_topics(topic: &str) -> Vec<Acl> {
    let on_topic = |principal, name| allowing(principal, Operation::All, ResourceType::Topic, name);
    let mut acls = Vec::from_iter(
        ["User:app", "User:named", "User:admin", "User:node"].map(|it| on_topic(it, "*")),
    );
    acls.extend([
        Acl { pattern_type: PREFIXED, ..on_topic("User:prefix", &topic[..1]) },
        on_topic("User:named", topic),
        allowing("User:admin", Operation::Alter, ResourceType::Cluster, CLUSTER_NAME),
        allowing("User:node", Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME),
    ]);
    acls
}

#[test]
fn a_permission_for_all_topics_changes_no_trusted_topic() {
    use Operation::{Alter, AlterConfigs, Create, Delete, Read, Write};
    let authorizer =
        Authorizer::new([], true).with_trusted(TrustedTopics::new(true, "_schemas", "audit"));
    let may = |image: &Image, principal, operation, name| {
        let who = Subject { principal, host: "10.0.0.1", membership: None };
        let action = Action { operation, resource_type: ResourceType::Topic, name };
        authorizer.decide(image, who, action).is_allowed()
    };

    for topic in
        ["_vltava_applied", "__vltava_captures", "__remote_log_metadata", "_schemas", "audit"]
    {
        let acls = acls_for_all_topics(topic);
        let all = image(&acls);
        for operation in [Write, Create, Delete, Alter, AlterConfigs] {
            let allowed = ["User:app", "User:prefix", "User:named", "User:admin", "User:node"]
                .map(|principal| may(&all, principal, operation, topic));
            assert_eq!(allowed, [false, false, true, true, true], "{operation:?} on {topic}");
        }
        assert!(may(&all, "User:app", Read, topic) && may(&all, "User:app", Write, "orders"));
        // Nor does `allow.everyone.if.no.acl.found` open the topic, once the cluster has its ACLs.
        assert!(!may(&image(&acls[6..]), "User:app", Write, topic));
    }
    assert!(!TrustedTopics::new(false, "_schemas", "").is_changed(
        Write,
        ResourceType::Topic,
        "_schemas"
    ));
}

#[test]
fn those_who_could_forge_an_ordinary_topic_are_named() {
    let mut acls = acls_for_all_topics("state");
    assert_eq!(Vec::from_iter(incidental_writers(&acls, "state")), ["User:app", "User:prefix"]);
    let denial = allowing("User:app", Operation::Write, ResourceType::Topic, "state");
    acls.push(Acl { permission_type: PermissionType::Deny.code(), ..denial });
    assert_eq!(Vec::from_iter(incidental_writers(&acls, "state")), ["User:prefix"]);
}

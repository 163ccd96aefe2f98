//! The ACLs, and the settings of the authorizer.

use crate::command::Failure;
use crate::why::acl::{self, Facts};
use vltava_client::admin::acls;
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{Cluster, mirrors};
use vltava_operations::why::{Answer, recall};
use vltava_protocol::acl::SUBJECTS;
use vltava_protocol::events::{Event, Kind, Question};
use vltava_protocol::principal::{GROUP, Groups};
use vltava_security::authorizer::Action;
use vltava_security::subjects;
use vltava_security::trusted::TrustedTopics;
use vltava_security::vocabulary::{Operation, ResourceType};

const AUTHORIZER: &str = "authorizer.class.name";
const HAS_GROUPS: &str = "authorizer.groups.enable";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const REGISTRY: &str = "schema.registry.listener";
const SCHEMAS_TOPIC: &str = "schema.registry.topic";
const AUDIT_TOPIC: &str = "audit.log.topic";

/// Answers `why acl` for a principal, an operation and a resource. `host` is the client's address, and
/// `member_of` has the groups of its login.
pub(in crate::why) async fn acl(
    cluster: &mut Cluster,
    principal: &str,
    operation: &str,
    resource: &str,
    host: &str,
    member_of: &[String],
) -> Result<Answer, Failure> {
    let kinds = "topic:NAME, group:NAME, transactional-id:NAME, subject:NAME or cluster";
    let (resource_type, name) = acl::resource(resource)
        .ok_or_else(|| Failure::misread(format!("'{resource}' is not a resource: use {kinds}")))?;
    let mut operation = parse_operation(operation, resource_type)?;
    if resource_type == ResourceType::Topic && name.starts_with(SUBJECTS) {
        operation = operation_on_subject(operation)?;
    }
    if !principal.contains(':') {
        return Err(Failure::misread(format!(
            "'{principal}' is not a principal, such as User:{principal}"
        )));
    }
    let names = member_of.iter().map(|name| name.strip_prefix(GROUP).unwrap_or(name));
    let groups = Groups::new(names).map_err(Failure::misread)?;

    // Read the authorizer's settings from the first broker.
    let id = cluster.node_ids().await?.first().copied().unwrap_or_default();
    let configured = settings::values(
        cluster,
        BROKER,
        &id.to_string(),
        &[
            AUTHORIZER,
            SUPER_USERS,
            ALLOW_EVERYONE,
            HAS_GROUPS,
            REGISTRY,
            SCHEMAS_TOPIC,
            AUDIT_TOPIC,
        ],
    )
    .await?;
    let value = |key: &str| configured.get(key).cloned().flatten().unwrap_or_default();
    let super_users = value(SUPER_USERS)
        .split(';')
        .map(str::trim)
        .filter(|user| !user.is_empty())
        .map(str::to_owned)
        .collect();

    let action = Action { operation, resource_type, name: &name };
    let governing_topic = governing_topic(cluster, action).await?;

    // Read the recent changes of ACLs for this resource or principal from the cluster's history of
    // events. They are appended to the answer.
    let events = recall(cluster, vec![Question::default()], |event: &Event| {
        let is_of_resource = event.group == name
            || governing_topic.iter().chain([&name]).any(|name| event.topics.contains_key(name));
        let mut words = event.text.split([' ', ',']);
        event.kind == Kind::Access
            && (is_of_resource || words.any(|word| word == principal || word == "User:*"))
    })
    .await;

    let facts = Facts {
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation,
        resource_type,
        name,
        governing_topic,
        authorizer: value(AUTHORIZER),
        super_users,
        allows_everyone: value(ALLOW_EVERYONE).trim().eq_ignore_ascii_case("true"),
        has_groups: value(HAS_GROUPS).trim().eq_ignore_ascii_case("true"),
        groups,
        // The settings that the broker keeps secret, which it lists without a value.
        hides: [SUPER_USERS, ALLOW_EVERYONE]
            .into_iter()
            .filter(|key| configured.get(*key).is_some_and(Option::is_none))
            .collect(),
        acls: acls::all(cluster).await?.unwrap_or_default(),
        trusted: TrustedTopics::new(
            !value(REGISTRY).is_empty(),
            &value(SCHEMAS_TOPIC),
            &value(AUDIT_TOPIC),
        ),
    };
    Ok(acl::explain(&facts).after(&events))
}

/// The topic whose ACLs also count for `action`, if that is about a subject.
async fn governing_topic(
    cluster: &mut Cluster,
    action: Action<'_>,
) -> Result<Option<String>, Failure> {
    // Only a few subjects depend on a mirror, so first find out whether this one does.
    let mut mirrored = None;
    subjects::governing_topic(action, |topic| {
        mirrored = Some(topic);
        None
    });
    let mut mirror = None;
    if let Some(topic) = mirrored {
        let mut all = mirrors::stored(cluster, None).await?.into_iter();
        mirror = all.find(|stored| stored.topic == topic).map(|stored| stored.mirror);
    }
    Ok(subjects::governing_topic(action, |_| mirror).map(str::to_owned))
}

/// The operation that the registry checks when a client wants to do `operation` to a subject.
fn operation_on_subject(operation: Operation) -> Result<Operation, Failure> {
    use Operation::{AlterConfigs, Delete, Describe, Read, Write};
    match operation {
        Read => Ok(Describe),
        Describe | Write | Delete | AlterConfigs => Ok(operation),
        _ => Err(Failure::misread(format!(
            "'{}' is not one of the operations of a subject: Describe, Write, Delete, AlterConfigs",
            operation.spelled()
        ))),
    }
}

/// Parses the name of an operation that resources of this type have.
fn parse_operation(name: &str, resource_type: ResourceType) -> Result<Operation, Failure> {
    let operations = resource_type.operations();
    if let Some(operation) = Operation::from_name(name)
        && operations.contains(&operation)
    {
        return Ok(operation);
    }
    let known = Vec::from_iter(operations.iter().map(|operation| operation.spelled())).join(", ");
    Err(Failure::misread(format!(
        "'{name}' is not one of the operations of a {}: {known}",
        resource_type.spelled()
    )))
}

//! The permissions of a user, a group or a role, with the rule behind each. The broker's own authorizer decides them.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::service::Node;
use vltava_client::Cluster;
use vltava_client::admin::acls;
use vltava_metadata::Image;
use vltava_metadata::acls::{LITERAL, PREFIXED};
use vltava_protocol::acl::{Acl, ROLES};
use vltava_protocol::principal::{GROUP, Groups, Principal};
use vltava_security::authorizer::{Action, Authorizer, Rule, Subject};
use vltava_security::subjects;
use vltava_security::vocabulary::{
    CLUSTER_NAME, Operation, ResourceType, WILDCARD, WILDCARD_PRINCIPAL, in_words,
};

/// The most resources in one answer.
const RESOURCES_MAX: usize = 1_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Question {
    principal: String,
    /// The groups of a token or a certificate. The cluster cannot know them.
    #[serde(default)]
    groups: Vec<String>,
    host: Option<String>,
    /// Without it the answer has all resources whose ACLs apply.
    resource_type: Option<String>,
    #[serde(default)]
    name: String,
}

impl Question {
    /// Returns the resource that is asked about, or `None` for all resources whose ACLs apply.
    fn resource(&self) -> Result<Option<(ResourceType, &str)>, Fault> {
        let Some(word) = &self.resource_type else { return Ok(None) };
        match ResourceType::from_name(word) {
            None | Some(ResourceType::Any) => {
                Err(Fault::wrong(format!("{word:?} is not a kind of resource.")))
            }
            Some(ResourceType::Cluster) => Ok(Some((ResourceType::Cluster, CLUSTER_NAME))),
            Some(_) if self.name.is_empty() => Err(Fault::wrong("The resource needs a name.")),
            Some(_) if self.name.starts_with(ROLES) => {
                Err(Fault::wrong("That is a role. Each answer lists the roles."))
            }
            Some(kind) => Ok(Some((kind, &self.name))),
        }
    }
}

/// Explains what a principal may do: its groups, its roles, and the authorizer's decision for each
/// operation on each resource. Only a user who may list the ACLs gets an answer.
pub(super) async fn describe(
    cluster: &mut Cluster,
    asked: &Question,
    node: &Node,
) -> Result<Value, Fault> {
    // This request is sent only to have the broker check that the user may list ACLs. Its filter
    // matches next to nothing.
    acls::describe(cluster, acls::Filter { host_filter: Some(String::new()), ..acls::any() })
        .await?;
    let context = node.registry.context();
    let authorizer = Authorizer::from_config(&context.config.load())
        .ok_or_else(|| Fault::unknown("No ACLs decide on this broker."))?;
    let resource = asked.resource()?;

    // Build the login that is asked about: the principal with the given groups, and those that the
    // directory server adds. `refusal` is the reason why that server would refuse the login, if it
    // would.
    let names = asked.groups.iter().map(|name| name.strip_prefix(GROUP).unwrap_or(name));
    let given = Principal::parse(&asked.principal);
    let given = match given.as_str().strip_prefix(GROUP) {
        // Roles reach a group only through a login that is in it, so a group is made its own
        // member.
        Some(group) => given.clone().in_groups(Groups::new([group]).map_err(Fault::wrong)?),
        None => given.clone().in_groups(Groups::new(names).map_err(Fault::wrong)?),
    };
    let (login, refusal) = with_directory(given, node).await?;

    let image = context.image();
    let host = asked.host.as_deref().unwrap_or(WILDCARD);
    let membership = authorizer.membership(&image, &login, host);
    let subject = Subject { principal: login.as_str(), host, membership: membership.as_ref() };
    let decider = SubjectAuthorizer { authorizer: &authorizer, image: &image, subject };

    // Show the resource that was asked for, or else all that the principal's ACLs name. An ACL that
    // only binds a role names no real resource.
    let patterns: BTreeSet<_> = decider
        .acls()
        .filter(|acl| acl.bound_role().is_none())
        .map(|acl| (acl.resource_type, acl.resource_name.as_str(), acl.pattern_type))
        .collect();
    let resources: Vec<Value> = match resource {
        Some((kind, name)) => vec![decider.resource(kind, name, LITERAL)],
        None => (patterns.iter().take(RESOURCES_MAX))
            .filter_map(|&(kind, name, pattern)| {
                Some(decider.resource(ResourceType::from_code(kind)?, name, pattern))
            })
            .collect(),
    };

    let roles = membership
        .iter()
        .flat_map(|membership| membership.roles())
        .map(|(role, holder)| json!({"role": role, "through": holder}));
    let all_hosts: BTreeSet<_> = decider.acls().map(|acl| acl.host.as_str()).collect();
    let hosts = all_hosts.into_iter().filter(|host| *host != WILDCARD).take(RESOURCES_MAX);
    // No ACL matches this resource, so the decision shows what applies without any.
    let rule_without_acls = decider.decide(ResourceType::Any, "", Operation::All);
    Ok(json!({
        "principal": login.as_str(),
        "groups": Value::from_iter(login.groups().names()),
        "hasUnknownGroups": login.groups().is_partial(),
        "refusal": refusal,
        "roles": Value::from_iter(roles),
        "hosts": Value::from_iter(hosts),
        "isSuperUser": rule_without_acls == Rule::SuperUser,
        "allowsEveryone": rule_without_acls == Rule::DefaultAllow,
        "resources": resources,
        "isCut": resource.is_none() && patterns.len() > RESOURCES_MAX,
    }))
}

/// Adds the groups that a login of `user` would get from the directory server. The second result is
/// the reason why the directory would refuse that login, if it would.
async fn with_directory(
    user: Principal,
    node: &Node,
) -> Result<(Principal, Option<String>), Fault> {
    let security = node.users.as_ref().and_then(|users| users());
    let Some(security) = security else { return Ok((user, None)) };
    if user.kind() != Principal::USER {
        return Ok((user, None));
    }

    let image = node.registry.context().image();
    match security.member(user.clone(), false, &image).await {
        Ok(member) => Ok((member.principal, None)),
        Err(failure) if failure.is_temporary => {
            Err(Fault::unavailable(format!("The groups are unknown: {}.", failure.logged)))
        }
        Err(failure) => Ok((user, Some(failure.logged))),
    }
}

/// The authorizer, for one subject and one state of the ACLs.
struct SubjectAuthorizer<'a> {
    authorizer: &'a Authorizer,
    image: &'a Image,
    subject: Subject<'a>,
}

impl<'a> SubjectAuthorizer<'a> {
    /// The ACLs for the subject, its groups and its roles, from any host.
    fn acls(&self) -> impl Iterator<Item = &'a Acl> + use<'a> {
        let subject = self.subject;
        self.image.acls.by_id().values().map(|acl| &**acl).filter(move |acl| {
            [subject.principal, WILDCARD_PRINCIPAL].contains(&acl.principal.as_str())
                || subject.through(&Rule::Acl(acl)).is_some()
        })
    }

    fn decide(&self, resource_type: ResourceType, name: &str, operation: Operation) -> Rule<'a> {
        let action = Action { operation, resource_type, name };
        let topic = subjects::governing_topic_in(self.image, action);
        subjects::decide(self.authorizer, self.image, self.subject, action, topic)
    }

    /// Returns the decision for each operation on a resource. For a prefix or a wildcard, these are
    /// the decisions for matching names that have no ACLs of their own.
    fn resource(&self, kind: ResourceType, name: &str, pattern: i8) -> Value {
        // The authorizer decides about names, so choose one that stands for the pattern.
        let example = match (kind, pattern) {
            (ResourceType::Cluster, _) if name == WILDCARD => CLUSTER_NAME.to_owned(),
            // A name with the prefix that is not the prefix itself, which may have literal ACLs.
            (_, PREFIXED) => format!("{name}\0"),
            _ => name.to_owned(),
        };

        let decisions = kind.operations().iter().map(|operation| {
            let rule = self.decide(kind, &example, *operation);
            let (has_acl, reason) = match rule {
                Rule::Acl(acl) => (true, in_words(acl)),
                Rule::SuperUser => (false, "it is one of super.users".to_owned()),
                Rule::DefaultAllow => (false, "allow.everyone.if.no.acl.found is true".to_owned()),
                _ => (false, "no ACL allows it".to_owned()),
            };
            json!({
                "operation": operation.spelled(),
                "isAllowed": rule.is_allowed(),
                "hasAcl": has_acl,
                "reason": reason,
                "through": self.subject.through(&rule),
            })
        });

        json!({
            "resourceType": kind.spelled(),
            "patternType": if pattern == PREFIXED { "Prefixed" } else { "Literal" },
            "name": name,
            "decisions": Value::from_iter(decisions),
        })
    }
}

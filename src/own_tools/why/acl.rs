//! Explains why a principal may or may not do something, by running the authorizer's own rules. Pure.

use std::collections::BTreeSet;

use vltava_config::OPA_AUTHORIZER;
use vltava_metadata::Image;
use vltava_operations::why::{Answer, Cause};
use vltava_protocol::acl::{Acl, SUBJECTS, TAGS, tag_resource};
use vltava_protocol::advice::Command;
use vltava_protocol::principal::{GROUP, Groups, Principal, is_group_or_role};
use vltava_protocol::types::Uuid;
use vltava_security::authorizer::{Action, Authorizer, Rule, Subject};
use vltava_security::groups::Membership;
use vltava_security::opa::{self, Question, Sender};
use vltava_security::subjects;
use vltava_security::trusted::TrustedTopics;
use vltava_security::vocabulary::{
    CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, WILDCARD,
    WILDCARD_PRINCIPAL, in_words,
};
use vltava_security::void::why_void;

/// An authorization question, and all the facts that decide it.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) principal: String,
    /// The client's address.
    pub(crate) host: String,
    pub(crate) operation: Operation,
    pub(crate) resource_type: ResourceType,
    pub(crate) name: String,
    /// The topic whose ACLs also count, if the resource is a subject of the schema registry.
    pub(crate) governing_topic: Option<String>,
    /// The brokers' `authorizer.class.name`; empty without an authorizer.
    pub(crate) authorizer: String,
    /// `super.users`.
    pub(crate) super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub(crate) allows_everyone: bool,
    /// `authorizer.groups.enable`.
    pub(crate) has_groups: bool,
    /// The groups that the question names. The cluster cannot tell them: they come with each login.
    pub(crate) groups: Groups,
    /// Which of `super.users` and `allow.everyone.if.no.acl.found` the brokers do not reveal.
    pub(crate) hides: Vec<&'static str>,
    pub(crate) acls: Vec<Acl>,
    /// The topics that only an ACL with their name lets an application change.
    pub(crate) trusted: TrustedTopics,
}

/// Reads a resource: `topic:orders`, `group:g`, `transactional-id:x`, `cluster`, `tag:PII/orders`,
/// `subject:orders-value`.
pub(crate) fn resource(text: &str) -> Option<(ResourceType, String)> {
    let (kind, name) = text.split_once(':').unwrap_or((text, ""));
    if kind.eq_ignore_ascii_case("tag") {
        let (tag, topic) = name.split_once('/')?;
        return Some((ResourceType::Topic, tag_resource(tag, topic)));
    }
    if kind.eq_ignore_ascii_case("subject") && !name.is_empty() {
        return Some((ResourceType::Topic, format!("{SUBJECTS}{name}")));
    }
    let kind = ResourceType::from_name(&kind.replace('-', "_"))?;
    match (kind, name) {
        (ResourceType::Any, _) => None,
        (ResourceType::Cluster, _) => Some((kind, CLUSTER_NAME.to_owned())),
        (_, "") => None,
        _ => Some((kind, name.to_owned())),
    }
}

/// Decides the question with a real authorizer over the cluster's ACLs, and explains which rule has
/// decided it.
pub(crate) fn explain(facts: &Facts) -> Answer {
    let who = &facts.principal;
    let operation = facts.operation.spelled();
    let what = format!("{operation} on {} {}", facts.resource_type.spelled(), facts.name);
    if facts.authorizer.is_empty() {
        return Answer::new(format!(
            "{who} may {what}: the brokers have no authorizer, so everybody may"
        ));
    }
    // With Open Policy Agent, its policy decides and not the ACLs, except for super users.
    if facts.authorizer == OPA_AUTHORIZER && !facts.super_users.contains(who) {
        return by_policy(facts, &what);
    }

    // The authorizer reads the ACLs from a metadata image, so build one that has them, with made-up
    // ids. Setting its offset to 0 makes it count as loaded.
    let mut image = Image::default();
    image.provenance.offset = 0;
    for (number, acl) in (1_u128..).zip(&facts.acls) {
        image.acls.insert(Uuid::from_bytes(number.to_be_bytes()), acl.clone());
    }
    let authorizer = Authorizer::new(facts.super_users.iter().cloned(), facts.allows_everyone)
        .with_groups(facts.has_groups)
        .with_trusted(facts.trusted.clone());
    // Groups here are groups of users. The membership is the groups and roles that the login has.
    let login = Principal::parse(who).in_groups(facts.groups.clone());
    let membership = authorizer.membership(&image, &login, &facts.host);
    let subject = Subject { principal: who, host: &facts.host, membership: membership.as_ref() };
    let rule = decide(facts, &authorizer, &image, subject);

    // Name the group or role to which the deciding ACL applies, and the groups that would reverse the
    // answer.
    let through = subject
        .through(&rule)
        .map(|principal| format!(", through {principal}"))
        .unwrap_or_default();
    let deciding_groups = other_groups(facts, &authorizer, &image, rule.is_allowed());
    let conjunction = if rule.is_allowed() { "unless" } else { "but may if" };
    let condition = if deciding_groups.is_empty() {
        String::new()
    } else {
        format!(", {conjunction} its login has {}", deciding_groups.join(" or "))
    };
    let allowed = format!("{who} may {what}{condition}");
    let denied = Answer::new(format!("{who} may not {what}{condition}"));

    match rule {
        Rule::SuperUser => Answer::new(format!("{allowed}: it is one of super.users")),
        Rule::DefaultAllow => Answer::new(format!(
            "{allowed}: the resource has no ACL, and allow.everyone.if.no.acl.found is true"
        )),
        Rule::Acl(acl) if rule.is_allowed() => {
            Answer::new(format!("{allowed}: {} allows it{through}", in_words(acl)))
        }
        Rule::Acl(acl) => denied.because(
            Cause::new("an ACL denies it, and a denial wins over all permissions")
                .seen(format!("{}{through}", in_words(acl)))
                .next(format!("if it is wrong: {}", command("vltava acls --remove", acl))),
        ),
        // No ACL applies, so the request is denied by default.
        _ => denied.because(lacking(facts, membership.as_ref())),
    }
}

/// The rule that decides the question, as on a broker or in the schema registry.
fn decide<'a>(
    facts: &Facts,
    authorizer: &Authorizer,
    image: &'a Image,
    who: Subject<'a>,
) -> Rule<'a> {
    let Facts { operation, resource_type, .. } = *facts;

    // Create on the cluster allows the creation of a topic, whatever that topic's ACLs say.
    if (operation, resource_type) == (Operation::Create, ResourceType::Topic) {
        let action = Action { operation, resource_type: ResourceType::Cluster, name: CLUSTER_NAME };
        let rule = authorizer.decide(image, who, action);
        if rule.is_allowed() && authorizer.cluster_covers_topic(image, who, &facts.name) {
            return rule;
        }
    }

    let action = Action { operation, resource_type, name: &facts.name };
    subjects::decide(authorizer, image, who, action, facts.governing_topic.as_deref())
}

/// The answer if Open Policy Agent decides: it shows the input to post there. The tool does not send
/// that itself, because the server's address is often valid only on a node.
fn by_policy(facts: &Facts, action: &str) -> Answer {
    let login = Principal::parse(&facts.principal).in_groups(facts.groups.clone());
    let sender =
        Sender { has_groups: facts.has_groups, ..Sender::over_http(&login, &facts.host, "") };
    let operation = facts.operation;
    let resource_type = facts.resource_type;
    // The registry asks the policy about a subject's topic, if there is one.
    let name = facts.governing_topic.as_ref().unwrap_or(&facts.name);
    let input =
        opa::input(&sender, &Question::from_action(Action { operation, resource_type, name }));
    let cause = Cause::new(
        "Open Policy Agent decides about all but super.users, and ACLs have no effect",
    )
    .next("see its decision log, which has the listener and the client id of each real request")
    .next(format!("or post this to opa.authorizer.url, with the client's values: {input}"));
    Answer::new(format!("whether {} may {action} depends on the policy", facts.principal))
        .because(cause)
}

/// Lists some groups of users whose membership would reverse the answer `is_allowed`, by deciding
/// the action again for each group that an ACL names. Returns none if the question names the login's
/// groups, if its principal is itself a group or a role, or if the brokers apply no groups.
fn other_groups(
    facts: &Facts,
    authorizer: &Authorizer,
    image: &Image,
    is_allowed: bool,
) -> Vec<String> {
    const SHOWN_MAX: usize = 10;
    let principal = facts.principal.as_str();
    let host = facts.host.as_str();
    if !facts.has_groups || !facts.groups.principals().is_empty() || is_group_or_role(principal) {
        return Vec::new();
    }

    let groups: BTreeSet<&str> =
        facts.acls.iter().filter_map(|acl| acl.principal.strip_prefix(GROUP)).collect();
    let changes_answer = |name: &&str| {
        let login = Principal::parse(principal).in_groups(Groups::new([*name]).unwrap_or_default());
        let membership = authorizer.membership(image, &login, host);
        let subject = Subject { principal, host, membership: membership.as_ref() };
        decide(facts, authorizer, image, subject).is_allowed() != is_allowed
    };
    groups
        .into_iter()
        .filter(changes_answer)
        .take(SHOWN_MAX)
        .map(|name| format!("{GROUP}{name}"))
        .collect()
}

/// The cause when no ACL allows the action, with the ACLs that almost do.
fn lacking(facts: &Facts, membership: Option<&Membership>) -> Cause {
    let mut cause = Cause::new("no ACL allows it");
    if let Some(topic) = &facts.governing_topic {
        cause = cause.seen(format!("the ACLs of the topic {topic} count for this subject too"));
    }
    for acl in &facts.acls {
        let mut names = facts.governing_topic.iter().chain([&facts.name]);
        if let Some(why) = names.find_map(|name| near_miss(facts, name, acl, membership)) {
            cause = cause.seen(format!("{}: {why}", in_words(acl)));
        }
    }
    for key in &facts.hides {
        cause =
            cause.seen(format!("the brokers keep {key} secret: it may allow more than the ACLs"));
    }

    let wanted = Acl {
        resource_type: facts.resource_type.code(),
        resource_name: facts.name.clone(),
        pattern_type: PatternType::Literal.code(),
        principal: facts.principal.clone(),
        host: WILDCARD.to_owned(),
        operation: facts.operation.code(),
        permission_type: PermissionType::Allow.code(),
    };
    match why_void(&wanted) {
        Some(why) => cause.seen(format!("an ACL for exactly this would be refused: {why}")),
        None => cause.next(format!("to allow it: {}", command("vltava acls --add", &wanted))),
    }
}

/// Returns the reason why an allowing ACL that nearly matches the resource `name` does not apply, or
/// `None` if it is unrelated. `membership` has the principal's groups and roles.
fn near_miss(
    facts: &Facts,
    name: &str,
    acl: &Acl,
    membership: Option<&Membership>,
) -> Option<&'static str> {
    let is_permission = acl.permission_type == PermissionType::Allow.code();
    if !is_permission || acl.resource_type != facts.resource_type.code() {
        return None;
    }

    let is_literal = acl.pattern_type == PatternType::Literal.code();
    let matches_resource = if is_literal {
        acl.resource_name == name || acl.resource_name == WILDCARD
    } else {
        name.starts_with(&acl.resource_name)
    };
    let matches_principal = acl.principal == facts.principal
        || acl.principal == WILDCARD_PRINCIPAL
        || membership.is_some_and(|membership| membership.has(&acl.principal));
    // People write `orders*` and expect a prefix.
    let prefix = if is_literal { acl.resource_name.strip_suffix('*') } else { None };
    let needs_name = facts.trusted.is_changed(facts.operation, facts.resource_type, name);

    match (matches_resource, matches_principal) {
        (false, true) if prefix.is_some_and(|prefix| name.starts_with(prefix)) => Some(
            "its pattern is a literal name; for a prefix it needs --resource-pattern-type prefixed",
        ),
        // The permission to see masked fields is an ACL for a topic name of the form `/tags/TAG/TOPIC`.
        (true, true) if name.starts_with(TAGS) && !acl.is_about_masked_fields() => {
            Some("only a name or a prefix that begins with /tags/ shows masked fields")
        }
        (true, true) if needs_name && acl.resource_name != name => {
            Some("the cluster relies on this topic, so only an ACL with its name allows changes")
        }
        (true, false) if acl.principal.eq_ignore_ascii_case(&facts.principal) => {
            Some("its principal differs in upper and lower case")
        }
        (true, false) if is_group_or_role(&acl.principal) => Some(if facts.has_groups {
            "it is for the members; name the user's groups with --member-of"
        } else {
            "groups and roles count only with authorizer.groups.enable=true"
        }),
        (true, true) if acl.host != WILDCARD && acl.host != facts.host => {
            Some("it is for another host; name the client's host with --host")
        }
        (true, true) => Some("it is for another operation"),
        _ => None,
    }
}

/// The command that begins with `start`, and adds or removes this ACL.
fn command(start: &'static str, acl: &Acl) -> Command {
    let permission =
        if acl.permission_type == PermissionType::Deny.code() { "deny" } else { "allow" };
    let mut command =
        Command::new(start).option(&format!("--{permission}-principal"), &acl.principal);
    if acl.host != WILDCARD {
        command = command.option(&format!("--{permission}-host"), &acl.host);
    }
    let operation = Operation::from_code(acl.operation).map_or("All", Operation::spelled);
    command = command.option("--operation", operation);

    let name = &acl.resource_name;
    command = match ResourceType::from_code(acl.resource_type) {
        Some(ResourceType::Topic) => command.option("--topic", name),
        Some(ResourceType::Group) => command.option("--group", name),
        Some(ResourceType::TransactionalId) => command.option("--transactional-id", name),
        Some(ResourceType::DelegationToken) => command.option("--delegation-token", name),
        Some(ResourceType::User) => command.option("--user-principal", name),
        _ => command.flag("--cluster"),
    };
    if acl.pattern_type == PatternType::Prefixed.code() {
        command = command.flag("--resource-pattern-type prefixed");
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(permission: PermissionType, principal: &str, pattern: PatternType, name: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Topic.code(),
            resource_name: name.to_owned(),
            pattern_type: pattern.code(),
            principal: principal.to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read.code(),
            permission_type: permission.code(),
        }
    }

    fn asked(acls: Vec<Acl>) -> Facts {
        Facts {
            principal: "User:ann".to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            resource_type: ResourceType::Topic,
            name: "orders".to_owned(),
            governing_topic: None,
            authorizer: "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            super_users: vec!["User:admin".to_owned()],
            allows_everyone: false,
            has_groups: false,
            groups: Groups::default(),
            hides: Vec::new(),
            trusted: TrustedTopics::default(),
            acls,
        }
    }

    #[test]
    fn permissions_and_denials() {
        let allow = acl(PermissionType::Allow, "User:ann", PatternType::Prefixed, "ord");
        let deny = acl(PermissionType::Deny, "User:*", PatternType::Literal, "orders");
        let allowed = explain(&asked(vec![allow.clone()]));
        assert_eq!(
            allowed.state,
            "User:ann may Read on Topic orders: ALLOW User:ann Read on Topic prefix ord from * allows it"
        );
        let denied = explain(&asked(vec![allow, deny]));
        assert_eq!(denied.state, "User:ann may not Read on Topic orders");
        assert_eq!(
            denied.causes[0].next,
            [
                "if it is wrong: vltava acls --remove --deny-principal 'User:*' --operation Read --topic orders"
            ]
        );
        assert!(
            explain(&Facts { principal: "User:admin".into(), ..asked(vec![]) }).causes.is_empty()
        );
        assert!(explain(&Facts { allows_everyone: true, ..asked(vec![]) }).causes.is_empty());
        assert!(explain(&Facts { authorizer: String::new(), ..asked(vec![]) }).causes.is_empty());
    }

    #[test]
    fn permissions_that_almost_apply_are_named() {
        let near = |acl: Acl| explain(&asked(vec![acl])).causes[0].evidence.join("");
        let allow = |who, name| acl(PermissionType::Allow, who, PatternType::Literal, name);
        assert!(near(allow("User:ann", "ord*")).ends_with("--resource-pattern-type prefixed"));
        assert!(near(allow("User:Ann", "orders")).ends_with("upper and lower case"));
        let host = Acl { host: "10.0.0.1".to_owned(), ..allow("User:ann", "orders") };
        assert!(near(host).contains("another host"));
        let write = Acl { operation: Operation::Write.code(), ..allow("User:ann", "orders") };
        assert!(near(write).ends_with("another operation"));
        assert_eq!(near(allow("User:bob", "orders")), "");
        assert_eq!(
            explain(&asked(vec![])).causes[0].next,
            [
                "to allow it: vltava acls --add --allow-principal User:ann --operation Read --topic orders"
            ]
        );
    }

    #[test]
    fn create_on_the_cluster_allows_it_for_any_topic() {
        let on_cluster = Acl {
            resource_type: ResourceType::Cluster.code(),
            operation: Operation::Create.code(),
            ..acl(PermissionType::Allow, "User:ann", PatternType::Literal, CLUSTER_NAME)
        };
        let answer = |acls| explain(&Facts { operation: Operation::Create, ..asked(acls) }).state;
        assert!(answer(vec![on_cluster]).starts_with("User:ann may Create on Topic orders: ALLOW"));
        assert_eq!(answer(vec![]), "User:ann may not Create on Topic orders");
    }

    #[test]
    fn resources_are_parsed() {
        assert_eq!(resource("topic:a:b"), Some((ResourceType::Topic, "a:b".to_owned())));
        assert_eq!(
            resource("transactional-id:x").map(|one| one.0),
            Some(ResourceType::TransactionalId)
        );
        assert_eq!(resource("cluster"), Some((ResourceType::Cluster, CLUSTER_NAME.to_owned())));
        for wrong in ["topic", "topic:", "subject:", "any:x", "orders"] {
            assert_eq!(resource(wrong), None, "{wrong}");
        }
    }
}

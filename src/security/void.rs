//! Finds the ACLs that no request can match, such as a denial with a space after the name. Pure.
//!
//! The tools, `vltava apply` and the console refuse such an ACL, and mark it in lists. The controller accepts it, as
//! Kafka's does. Whether a topic or a user exists plays no part: an ACL may be older than both.

use std::net::IpAddr;

use crate::cidr::{Range, java_host_address};
use crate::vocabulary::{Operation, PatternType, ResourceType, WILDCARD, WILDCARD_PRINCIPAL};
use vltava_protocol::acl::{Acl, ROLES, SUBJECTS, TAGS};
use vltava_protocol::principal::{GROUP, ROLE, USER};
use vltava_protocol::text::{OnOneLine, is_unprintable};
use vltava_protocol::types::TOPIC_NAME_LENGTH_MAX;

/// Why `acl` can never match what its author has meant, with the remedy; none if it can. The text is
/// a clause in lower case, on one line.
pub fn why_void(acl: &Acl) -> Option<String> {
    let checked = check_principal(&acl.principal)
        .and_then(|()| check_resource(acl))
        .and_then(|()| check_host(&acl.host));
    checked.err().map(|why| OnOneLine(&why).to_string())
}

fn check_principal(principal: &str) -> Result<(), String> {
    check_ends("the principal", principal)?;
    let Some((kind, name)) = [USER, GROUP, ROLE]
        .into_iter()
        .find_map(|kind| Some((kind, principal.strip_prefix(kind)?)))
    else {
        return Err(format!(
            "the principal '{principal}' must begin with exactly {USER}, {GROUP} or {ROLE}"
        ));
    };

    if name.is_empty() {
        return Err(format!("the principal '{principal}' lacks a name"));
    }
    if name.starts_with(kind) {
        return Err(format!("the principal '{principal}' has {kind} twice"));
    }
    if name.ends_with(WILDCARD) && principal != WILDCARD_PRINCIPAL {
        return Err(format!(
            "the * in '{principal}' is no wildcard: only {WILDCARD_PRINCIPAL} stands for several principals"
        ));
    }
    check_ends("the principal's name", name)
}

/// Refuses a space or an invisible character at either end of `name`. No list would show it.
fn check_ends(what: &str, name: &str) -> Result<(), String> {
    let is_blank = |letter: char| letter.is_whitespace() || is_unprintable(letter);
    if name.starts_with(is_blank) || name.ends_with(is_blank) {
        return Err(format!(
            "{what} '{name}' begins or ends with a space or an invisible character"
        ));
    }
    Ok(())
}

fn check_resource(acl: &Acl) -> Result<(), String> {
    // The controller refuses a code that is unknown.
    let Some(kind) = ResourceType::from_code(acl.resource_type) else { return Ok(()) };
    if let Some(operation) = Operation::from_code(acl.operation) {
        check_operation(kind, operation)?;
    }

    let name = acl.resource_name.as_str();
    let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
    if name == WILDCARD && is_prefix {
        return Err("a prefix has no wildcard: the literal name * stands for all".to_owned());
    }
    if name == WILDCARD {
        return Ok(());
    }
    if let Some(prefix) = name.strip_suffix(WILDCARD) {
        return Err(format!(
            "the * in '{name}' is no wildcard: use the prefixed pattern '{prefix}'"
        ));
    }
    // The names that begin with a prefix may go on after a space.
    check_ends("the name", if is_prefix { name.trim_end_matches(' ') } else { name })?;

    match kind {
        ResourceType::Topic if name.starts_with(ROLES) => check_role(acl, is_prefix),
        ResourceType::Topic => check_topic(name, is_prefix),
        // The resource is the owner of a delegation token.
        ResourceType::User if !is_prefix && !name.contains(':') => {
            Err(format!("the user '{name}' must be written {USER}{name}"))
        }
        _ => Ok(()),
    }
}

fn check_operation(kind: ResourceType, operation: Operation) -> Result<(), String> {
    // Kafka does not list this operation of the cluster, but it allows to delete any topic.
    let deletes_topics = kind == ResourceType::Cluster && operation == Operation::Delete;
    if operation == Operation::All || deletes_topics || kind.operations().contains(&operation) {
        return Ok(());
    }
    let known = Vec::from_iter(kind.operations().iter().map(|operation| operation.spelled()));
    Err(format!(
        "a {} has no operation {}, only {}",
        kind.spelled(),
        operation.spelled(),
        known.join(", ")
    ))
}

/// Checks an ACL that gives or withholds a role.
fn check_role(acl: &Acl, is_prefix: bool) -> Result<(), String> {
    if is_prefix || acl.resource_name == ROLES {
        return Err(format!("a role needs its whole name: the literal topic {ROLES}NAME"));
    }
    if acl.principal.starts_with(ROLE) {
        return Err("a role cannot have a role: name users or groups".to_owned());
    }
    Ok(())
}

fn check_topic(name: &str, is_prefix: bool) -> Result<(), String> {
    // Subjects and masked fields have their ACLs on names that no topic can have.
    let is_reserved =
        |start: &str| name.starts_with(start) || (is_prefix && start.starts_with(name));
    if is_reserved(SUBJECTS) || is_reserved(TAGS) {
        return Ok(());
    }
    check_topic_name(name, is_prefix)
}

/// Checks that a real topic can have this name, or this prefix.
pub(crate) fn check_topic_name(name: &str, is_prefix: bool) -> Result<(), String> {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if let Some(letter) = name.chars().find(|letter| !is_legal(*letter)) {
        return Err(format!("no topic can have the '{letter}' of '{name}' in its name"));
    }
    if name.len() > TOPIC_NAME_LENGTH_MAX || (!is_prefix && matches!(name, "." | "..")) {
        return Err(format!("no topic can be called '{name}'"));
    }
    Ok(())
}

fn check_host(host: &str) -> Result<(), String> {
    if host == WILDCARD || Range::parse(host).is_ok() {
        return Ok(());
    }
    match host.parse::<IpAddr>().map(java_host_address) {
        Ok(compared) if compared == host => Ok(()),
        Ok(compared) => Err(format!("the host {host} must be written {compared}")),
        Err(_) => Err(format!(
            "the host '{host}' is not an IP address, a range such as 10.1.0.0/16, or *"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vocabulary::codes;

    /// `line` has the resource's type, the pattern, the operation, the name, the principal and the host.
    fn why(line: &str) -> Option<String> {
        let [kind, pattern, operation, name, principal, host] =
            <[&str; 6]>::try_from(Vec::from_iter(line.split('|'))).unwrap();
        let codes = codes([kind, pattern, operation, "Deny"]).unwrap();
        why_void(&Acl::new(codes, [name, principal, host].map(str::to_owned)))
    }

    #[test]
    fn an_acl_that_matches_nothing_has_a_reason() {
        for (line, reason) in [
            ("Topic|Literal|Read|cards |User:ann|*", "the name 'cards ' begins or ends"),
            ("Topic|Prefixed|Read|cards |User:ann|*", "no topic can have the ' '"),
            ("Topic|Literal|Read|a,b|User:ann|*", "no topic can have the ','"),
            ("Topic|Literal|Read|/subject/a|User:ann|*", "no topic can have the '/'"),
            ("Topic|Prefixed|Read|*|User:ann|*", "a prefix has no wildcard"),
            ("Group|Literal|Read|shop-*|User:ann|*", "use the prefixed pattern 'shop-'"),
            ("Group|Literal|Read|shop\n|User:ann|*", r"the name 'shop\n' begins or ends"),
            ("Group|Literal|Write|shop|User:ann|*", "a Group has no operation Write"),
            ("Topic|Prefixed|Read|/roles/a|User:ann|*", "a role needs its whole name"),
            ("Topic|Literal|Read|/roles/a|Role:b|*", "a role cannot have a role"),
            ("User|Literal|CreateTokens|bob|User:ann|*", "must be written User:bob"),
            ("Topic|Literal|Read|cards|User:ann\u{a0}|*", "begins or ends"),
            ("Topic|Literal|Read|cards|User: ann|*", "begins or ends"),
            ("Topic|Literal|Read|cards|user:ann|*", "must begin with exactly User:"),
            ("Topic|Literal|Read|cards|User:User:ann|*", "has User: twice"),
            ("Topic|Literal|Read|cards|User:|*", "lacks a name"),
            ("Topic|Literal|Read|cards|Group:*|*", "is no wildcard"),
            ("Topic|Literal|Read|cards|User:ann|localhost", "is not an IP address"),
            ("Topic|Literal|Read|cards|User:ann|::1", "must be written 0:0:0:0:0:0:0:1"),
        ] {
            assert!(why(line).is_some_and(|why| why.contains(reason)), "{line}: {:?}", why(line));
        }
    }

    #[test]
    fn an_acl_that_may_match_one_day_has_none() {
        for line in [
            "Topic|Literal|All|*|User:*|*",
            "Topic|Prefixed|Read|.|User:CN=*.example.com, O=a b|10.1.0.0/16",
            "Topic|Prefixed|Read|/sub|Group:a b|0:0:0:0:0:0:0:1",
            "Topic|Literal|Read|/subjects/größe 1|Role:a|192.0.2.1",
            "Topic|Literal|Read|/roles/a|Group:b|*",
            "Group|Prefixed|Read|team |User:büro|*",
            "Group|Literal|Read|test\nbilling|User:ann|*",
            "Cluster|Literal|Delete|kafka-cluster|User:ann|*",
            "User|Literal|CreateTokens|User:bob|User:ann|*",
        ] {
            assert_eq!(why(line), None, "{line}");
        }
    }
}

//! Makes sure that a restored topic is not open to users whom the backup's ACLs keep out.

use super::manifest::{self, Manifest, Topic};
use vltava_client::Cluster;
use vltava_client::admin::{self, acls};
use vltava_protocol::acl::Acl;
use vltava_security::filter::AclFilter;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};
use vltava_tools::options::Exception;

pub(super) fn restored(saved: &manifest::Acl) -> Acl {
    let codes = [saved.resource_type, saved.pattern_type, saved.operation, saved.permission];
    Acl::new(codes, [&saved.resource_name, &saved.principal, &saved.host].map(String::clone))
}

/// Those of `acls` that apply to the topic `name`.
fn applying<'a>(acls: &'a [Acl], name: &str) -> Vec<&'a Acl> {
    let filter = AclFilter {
        resource_type: ResourceType::Topic,
        name: Some(name.to_owned()),
        pattern_type: PatternType::Match,
        principal: None,
        host: None,
        operation: Operation::Any,
        permission_type: PermissionType::Any,
    };
    acls.iter().filter(|acl| filter.matches(acl)).collect()
}

/// Says why the `present` ACLs may admit more users to the topic `name` than the `saved` ones did.
fn weakness(name: &str, saved: &[Acl], present: &[Acl]) -> Option<String> {
    let saved = applying(saved, name);
    let present = applying(present, name);
    if !saved.is_empty() && present.is_empty() {
        return Some(format!("the cluster has no ACL for {name}"));
    }
    let is_denial = |acl: &Acl| acl.permission_type == PermissionType::Deny.code();
    let lacking = saved.iter().find(|acl| is_denial(acl) && !present.contains(acl))?;
    Some(format!("the cluster lacks the ACL that denies {name} to {}", lacking.principal))
}

/// Fails if the backup has ACLs for one of `topics` that would not protect it after the restore.
/// `is_whole` says that the restore creates the backup's ACLs.
pub(super) async fn check(
    cluster: &mut Cluster,
    manifest: &Manifest,
    topics: &[&Topic],
    is_whole: bool,
) -> Result<(), Exception> {
    let saved: Vec<_> = manifest.acls.iter().map(restored).collect();
    let has_protected = topics.iter().any(|topic| !applying(&saved, &topic.name).is_empty());
    if saved.is_empty() || !(has_protected || is_whole) {
        return Ok(());
    }
    // ACLs outlive their topics, so the backup's own cluster has those that its operators want.
    let cluster_id = admin::topics::metadata_with_hidden(cluster).await?.cluster_id;
    if cluster_id.is_some() && cluster_id == manifest.cluster_id && !is_whole {
        return Ok(());
    }

    let why = match acls::all(cluster).await {
        Ok(None) => Some("the cluster has no authorizer that uses ACLs".to_owned()),
        // The restore itself stops if it cannot create them.
        _ if is_whole => None,
        Ok(Some(present)) => topics.iter().find_map(|it| weakness(&it.name, &saved, &present)),
        Err(error) => Some(format!("the cluster's ACLs cannot be read ({error})")),
    };
    let Some(why) = why else { return Ok(()) };
    Err(Exception::plain(format!(
        "nothing is restored: ACLs have protected the saved topics, but {why}. Create the ACLs first, or add \
         --without-acls"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_needs_its_denials_and_at_least_one_acl() {
        let on_prefix = |user: &str, permission: PermissionType| {
            let codes = [2, 4, Operation::Read.code(), permission.code()];
            Acl::new(codes, ["pay", user, "*"].map(str::to_owned))
        };
        let saved = [
            on_prefix("User:*", PermissionType::Allow),
            on_prefix("User:eve", PermissionType::Deny),
        ];
        assert_eq!(weakness("orders", &saved, &[]), None);
        assert_eq!(weakness("payments", &saved, &saved), None);
        assert!(weakness("payments", &saved[..1], &[]).is_some());
        assert!(weakness("payments", &saved, &saved[..1]).is_some_and(|why| why.contains("eve")));
    }
}

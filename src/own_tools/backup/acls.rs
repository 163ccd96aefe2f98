//! Makes sure that a restored topic is not open to users whom the backup's ACLs keep out.

use super::manifest::{self, Manifest, Topic};
use vltava_client::Cluster;
use vltava_client::admin::{self, acls};
use vltava_protocol::acl::Acl;
use vltava_security::exposure::TopicAcls;
use vltava_tools::options::Exception;

pub(super) fn restored(saved: &manifest::Acl) -> Acl {
    let codes = [saved.resource_type, saved.pattern_type, saved.operation, saved.permission];
    Acl::new(codes, [&saved.resource_name, &saved.principal, &saved.host].map(String::clone))
}

/// Fails if the backup has ACLs for one of `topics` that would not protect it after the restore.
/// `is_whole` says that the restore creates the backup's ACLs.
pub(super) async fn check(
    cluster: &mut Cluster,
    manifest: &Manifest,
    topics: &[&Topic],
    is_whole: bool,
) -> Result<(), Exception> {
    // Either cluster may allow everybody to use a topic that has no ACL.
    let is_open_by_default = true;
    let saved = TopicAcls::new(manifest.acls.iter().map(restored), is_open_by_default);
    let has_protected = topics.iter().any(|topic| saved.of(&topic.name).has_acls());
    if manifest.acls.is_empty() || !(has_protected || is_whole) {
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
        Ok(Some(present)) => {
            let present = TopicAcls::new(present, is_open_by_default);
            let weakness = |name: &str| present.of(name).weakness(&saved.of(name), |_| true);
            let found = topics.iter().find_map(|topic| weakness(&topic.name));
            found.map(|why| format!("the cluster {why}"))
        }
        Err(error) => Some(format!("the cluster's ACLs cannot be read ({error})")),
    };
    let Some(why) = why else { return Ok(()) };
    Err(Exception::plain(format!(
        "nothing is restored: ACLs have protected the saved topics, but {why}. Create the ACLs first, or add \
         --without-acls"
    )))
}

//! The release of a cluster's nodes, and the oldest one with which this program works.

use crate::admin::settings::{BROKER, Scope, describe_request};
use crate::{ClientError, Cluster, identity};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::NodeId;

/// What to do about nodes that [`outdated_brokers`] has found.
pub const ADVICE: &str =
    "upgrade to 0.5.0 first, with the program of that release, or stop all nodes for the upgrade";

/// The brokers that run a Vltava older than 0.5.0. One that does not answer, or whose settings the
/// user may not see, is left out.
pub async fn outdated_brokers(cluster: &mut Cluster) -> Result<Vec<NodeId>, ClientError> {
    let brokers = cluster.node_ids().await?;
    let own = identity::brokers_by_tag(cluster, &brokers, tag::VLTAVA).await;
    let own = Vec::from_iter(own.into_iter().filter_map(|(id, has_tag)| has_tag.then_some(id)));

    // Each broker describes the defaults of all, so that they can get the same request.
    let mut request = describe_request(BROKER, [""], Scope::Keys(&["node.id"]));
    request.unknown_tags.push(tag::RELEASE, &[]);
    let mut outdated = Vec::new();
    for (id, answer) in cluster.ask_each(&own, &request, identity::ANSWER_MAX).await {
        if let Ok(response) = answer
            && response.results.iter().any(|result| result.error_code == 0)
            && is_outdated(response.unknown_tags.get(tag::RELEASE))
        {
            outdated.push(id);
        }
    }
    Ok(outdated)
}

/// Releases tell their number since 0.4.0.
fn is_outdated(release: Option<&[u8]>) -> bool {
    release.is_none_or(|number| number.starts_with(b"0.4."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_0_5_0_are_outdated() {
        assert!(is_outdated(None) && is_outdated(Some(b"0.4.0")));
        for release in ["0.5.0", "0.40.1", env!("CARGO_PKG_VERSION")] {
            assert!(!is_outdated(Some(release.as_bytes())), "{release}");
        }
    }
}

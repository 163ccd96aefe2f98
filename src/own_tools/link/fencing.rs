//! Checks whether a link could *fence* its source after a failover: make the source's topics refuse writes.

use crate::takeover::check::report::{Findings, Level, list_some};
use vltava_client::admin::settings::{Scope, describe_request};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::extensions::mirror_resource::REPORT;

const KEY: &str = "unfenceable";

/// Asks a broker of the destination which topics the user of `link` may not fence: only the brokers
/// can log in as that user.
async fn unfenceable(cluster: &mut Cluster, link: &str) -> Result<Vec<String>, ClientError> {
    let response = cluster.ask(&describe_request(REPORT, [link], Scope::Keys(&[KEY]))).await?;
    for result in response.results {
        ClientError::check(result.error_code, result.error_message)?;
        if let Some(entry) = result.configs.into_iter().find(|entry| entry.name == KEY) {
            let names = entry.value.unwrap_or_default();
            return Ok(names.split_terminator(',').map(str::to_owned).collect());
        }
    }
    Err(ClientError::Unsupported("The destination runs Vltava up to 0.5.0.".to_owned()))
}

/// Adds a finding of `level` if the source would go on taking writes after a failover.
pub(super) async fn check(
    findings: &mut Findings,
    cluster: &mut Cluster,
    link: &str,
    level: Level,
) {
    match unfenceable(cluster, link).await {
        Ok(topics) if topics.is_empty() => {}
        Ok(topics) => findings.add(
            level,
            "fence",
            list_some(topics),
            "the link's user may not fence them: after a fail-over, both clusters would take writes",
            "give the link's user AlterConfigs on these topics at the source",
        ),
        Err(error) => findings.add(
            // No option could make an earlier release answer, so that must not fail the check.
            if level == Level::Obstacle && !matches!(error, ClientError::Unsupported(_)) {
                Level::Unchecked
            } else {
                Level::Difference
            },
            "fence",
            "the link's permission to fence the source",
            error,
            "see to it that the link's user has AlterConfigs on the topics at the source",
        ),
    }
}

//! `vltava link check`: what would go wrong if clients switched to the destination of a cluster mirror.
//!
//! `look` asks one cluster, and changes nothing. `judge` compares the two, and is pure.

mod judge;
mod look;
#[cfg(test)]
mod tests;

use super::command::{self, FAILED, Failure};
use super::mirrors::{escaped, say};
use super::takeover::check::report::{Findings, Level, Report};
use super::{mirrors, schemas};
use judge::Accepted;
use look::{Asked, Schemas};
use vltava_client::mirrors::{copier_status, describe, questions, source_user};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::mirrors::link::{ACCEPT_MASKED, BOOTSTRAP, Link};
use vltava_protocol::mirrors::questions::MirroredQuestion;
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry;
use vltava_tools::help::commands::copies::LINK as TOOL;
use vltava_tools::tool::{self, Properties};

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| check(parsed, cluster).await.map_err(escaped))
}

async fn check(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    if parsed.arguments != ["check"] {
        return Err(Failure::misread("its only command is check: see --help"));
    }
    if parsed.has("registry") != parsed.has("source-registry") {
        return Err(Failure::misread("--registry and --source-registry go together"));
    }
    let link = mirrors::link(cluster, parsed.value("mirror").unwrap_or_default()).await?;
    let (findings, is_blind) =
        findings(parsed, [&mut mirrors::source(parsed, &link)?, cluster], &link, None).await?;
    let from = link.get(BOOTSTRAP).unwrap_or_default();
    let report = Report {
        subject: format!("a fail-over of cluster mirror {}, from {from}", link.name),
        findings,
        estimate: None,
    };
    if parsed.has("json") {
        say(&format!("{}\n", report.json()))
    } else {
        say(&report.text())
    }
    let obstacles = report.findings.of(Level::Obstacle).count();
    if obstacles == 0 && is_blind && !parsed.has("allow-unchecked") {
        return Err(Failure::new(
            "the parts that were not checked may have obstacles: ask as users who may describe both clusters \
             (--source-config, --command-config), or add --allow-unchecked",
        ));
    }
    Ok(if obstacles == 0 { 0 } else { FAILED })
}

pub(super) fn at_source(error: ClientError) -> Failure {
    let failure = Failure::from(error);
    Failure { why: format!("the source cannot be asked: {}", failure.why), ..failure }
}

/// What would go wrong in a failover of `link`, or in a planned switch of the topics `switched`. The flag tells whether
/// a part that may have obstacles could not be checked.
pub(super) async fn findings(
    parsed: &Parsed,
    [there, cluster]: [&mut Cluster; 2],
    link: &Link,
    switched: Option<&[String]>,
) -> Result<(Findings, bool), Failure> {
    let mut source = look::side(there).await.map_err(at_source)?;
    let mut destination = look::side(cluster).await?;
    let registries = registry_of(parsed, "source-registry", "source-config")?.zip(registry_of(
        parsed,
        "registry",
        "command-config",
    )?);
    if let Some((theirs, ours)) = &registries {
        source.schemas = Some(schemas_of(parsed, theirs).await);
        destination.schemas = Some(schemas_of(parsed, ours).await);
    }
    let id = cluster.metadata(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    source.mirrored_back = match questions::ask(there, &MirroredQuestion(id)).await {
        Err(ClientError::Unsupported(_)) => None,
        answer => Some(answer.map_err(at_source)?.mirrored.into_keys().collect()),
    };
    let mut topics = describe(cluster, None).await?;
    topics.retain(|one| {
        one.mirror.link == link.name
            && switched.is_none_or(|all| all.binary_search(&one.topic).is_ok())
    });
    let ignored = parsed.values("ignore-user");
    let ignored = ignored.iter().map(|name| name.strip_prefix("User:").unwrap_or(name).to_owned());
    let accepted = Accepted {
        remote_topics: link.filter("remote.topics"),
        source_users: ignored.chain(source_user(cluster, &link.name).await?).collect(),
        masked_records: link.is_on(ACCEPT_MASKED),
    };
    let mut findings = judge::judge(&source, &destination, &topics, &accepted);
    judge::sync(&mut findings, &copier_status(cluster, &link.name).await?);
    if switched.is_some() {
        // A switch waits for the last records and offsets, and names the topics that stay.
        findings.retain(|it| {
            it.level != Level::Difference || !["lag", "groups", "topics"].contains(&it.kind)
        });
    }
    let is_blind = judge::may_hide_obstacles(&findings, registries.is_some());
    Ok((findings, is_blind))
}

/// The properties for the registry in the option `url`, or else in the profile; none if neither names one.
fn registry_of(parsed: &Parsed, url: &str, file: &str) -> Result<Option<Properties>, Failure> {
    if !parsed.has(url) && !parsed.has("source-profile") {
        return Ok(None);
    }
    let mut properties = mirrors::properties(parsed, file)?;
    properties.extend(parsed.value(url).map(|url| (registry::URL.to_owned(), url.to_owned())));
    Ok(tool::property(&properties, registry::URL).is_some().then_some(properties))
}

async fn schemas_of(parsed: &Parsed, properties: &Properties) -> Asked<Schemas> {
    let versions = schemas::every_version(parsed, properties).await;
    versions.map(|all| look::schemas(&all)).map_err(|failure| failure.why)
}

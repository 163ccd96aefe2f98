//! `vltava link check`: what would go wrong if clients switched to the destination of a cluster mirror.
//!
//! `look` asks one cluster, and changes nothing. `judge` compares the two, and is pure.

mod judge;
mod look;
#[cfg(test)]
mod tests;

use super::command::{self, FAILED, Failure};
use super::mirrors::{escaped, say};
use super::takeover::check::report::{Level, Report};
use super::{mirrors, schemas};
use crate::argparse::Parsed;
use crate::clients::registry;
use crate::help::commands::copies::LINK as TOOL;
use judge::Accepted;
use look::{Asked, Schemas};
use vltava_client::Cluster;
use vltava_protocol::mirrors::link::{ACCEPT_MASKED, BOOTSTRAP};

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
    let mut source = look::side(&mut mirrors::source(parsed, &link)?).await.map_err(|error| {
        let failure = Failure::from(error);
        Failure { why: format!("the source cannot be asked: {}", failure.why), ..failure }
    })?;
    source.schemas = schemas_of(parsed, "source-registry", "source-config").await?;
    let mut destination = look::side(cluster).await?;
    destination.schemas = schemas_of(parsed, "registry", "command-config").await?;
    let mut topics = vltava_client::mirrors::describe(cluster, None).await?;
    topics.retain(|one| one.mirror.link == link.name);
    let own_user = vltava_client::mirrors::source_user(cluster, &link.name).await?;
    let ignored = parsed.values("ignore-user");
    let ignored = ignored.iter().map(|name| name.strip_prefix("User:").unwrap_or(name).to_owned());
    let source_users = ignored.chain(own_user).collect();
    let accepted = Accepted {
        remote_topics: link.filter("remote.topics"),
        source_users,
        masked_records: link.is_on(ACCEPT_MASKED),
    };
    let from = link.get(BOOTSTRAP).unwrap_or_default();
    let report = Report {
        subject: format!("a fail-over of cluster mirror {}, from {from}", link.name),
        findings: judge::judge(&source, &destination, &topics, &accepted),
        estimate: None,
    };
    match parsed.has("json") {
        true => say(&format!("{}\n", report.json())),
        false => say(&report.text()),
    }
    let obstacles = report.findings.of(Level::Obstacle).count();
    let is_blind = judge::may_hide_obstacles(&report.findings, parsed.has("registry"));
    if obstacles == 0 && is_blind && !parsed.has("allow-unchecked") {
        return Err(Failure::new(
            "the parts that were not checked may have obstacles: ask as users who may describe both clusters \
             (--source-config, --command-config), or add --allow-unchecked",
        ));
    }
    Ok(if obstacles == 0 { 0 } else { FAILED })
}

/// The schemas of the registry in the option `url`; none without it.
async fn schemas_of(
    parsed: &Parsed,
    url: &str,
    file: &str,
) -> Result<Option<Asked<Schemas>>, Failure> {
    let Some(url) = parsed.value(url) else { return Ok(None) };
    let mut properties = mirrors::properties(parsed, file)?;
    properties.push((registry::URL.to_owned(), url.to_owned()));
    let versions = schemas::every_version(parsed, &properties).await;
    Ok(Some(versions.map(|all| look::schemas(&all)).map_err(|failure| failure.why)))
}

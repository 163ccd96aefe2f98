//! `vltava link check`: what would go wrong if clients switched to the destination of a cluster mirror.
//!
//! A *link*, or cluster mirror, copies topics from a source cluster to a destination. An *obstacle* is
//! something that works at the source and would not at the destination. A *difference* is something
//! that would work differently.
//!
//! `look` asks one cluster, and changes nothing. `judge` compares the two, and is pure.

mod fencing;
mod judge;
mod look;
#[cfg(test)]
mod tests;

use super::command::{self, FAILED, Failure};
use super::mirrors::{escaped, say};
use super::takeover::check::report::{Findings, Level, Report};
use super::{mirrors, schemas};
use judge::Accepted;
use look::{Asked, Names, Schemas};
use vltava_client::mirrors::{copier_status, describe, questions, source_user};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::mirrors::link::{ACCEPT_MASKED, BOOTSTRAP, Link};
use vltava_protocol::mirrors::questions::MirroredQuestion;
use vltava_protocol::mirrors::state::{Described, Phase};
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry;
use vltava_tools::help::commands::copies::LINK as TOOL;
use vltava_tools::tool::{self, Properties};

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| check(parsed, cluster).await.map_err(escaped))
}

/// Prints the findings for a failover. Fails if there are obstacles, or if parts that may have some
/// could not be checked.
async fn check(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    if parsed.arguments != ["check"] {
        return Err(Failure::misread("its only command is check: see --help"));
    }
    if parsed.has("registry") != parsed.has("source-registry") {
        return Err(Failure::misread("--registry and --source-registry go together"));
    }

    let link = mirrors::link(cluster, parsed.value("mirror").unwrap_or_default()).await?;
    let mut source = mirrors::source_for_moving_clients(parsed, &link)?;
    let switched_topics = None;
    let (findings, may_hide_obstacles) =
        findings(parsed, &mut source, cluster, &link, switched_topics).await?;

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

    let obstacles = report.findings.with_level(Level::Obstacle).count();
    if obstacles == 0 && may_hide_obstacles && !parsed.has("allow-unchecked") {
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

/// Finds what would go wrong in a failover of `link`, or in a planned switch of the sorted topics
/// `switched`. `cluster` is the destination. Also returns whether a part that may have obstacles
/// could not be checked.
pub(super) async fn findings(
    parsed: &Parsed,
    source_cluster: &mut Cluster,
    cluster: &mut Cluster,
    link: &Link,
    switched: Option<&[String]>,
) -> Result<(Findings, bool), Failure> {
    let mut source = look::side(source_cluster).await.map_err(at_source)?;
    let mut destination = look::side(cluster).await?;
    look::refresh_offsets(source_cluster, &mut source, &destination).await;

    // The schemas are compared only if the options name the registries of both clusters.
    let source_registry = registry_properties(parsed, "source-registry", "source-config")?;
    let destination_registry = registry_properties(parsed, "registry", "command-config")?;
    let registries = source_registry.zip(destination_registry);
    if let Some((source_registry, destination_registry)) = &registries {
        source.schemas = Some(read_schemas(parsed, source_registry).await);
        destination.schemas = Some(read_schemas(parsed, destination_registry).await);
    }

    // Ask the source which topics it mirrors from this cluster. Kafka and earlier releases cannot say.
    let destination_id = cluster.metadata(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    source.mirrored_back =
        match questions::ask(source_cluster, &MirroredQuestion(destination_id)).await {
            Err(ClientError::Unsupported(_)) => None,
            answer => Some(answer.map_err(at_source)?.mirrored.into_keys().collect()),
        };

    let mut topics = describe(cluster, None).await?;
    // A topic is left out on purpose if the link excludes it, or if it has had any mirror. A switch
    // itself names the topics that stay behind.
    let filter = link.filter("topics");
    let mut left_out = Names::from_iter(topics.iter().map(|described| described.topic.clone()));
    let names = source.topics.keys();
    left_out.extend(names.filter(|name| switched.is_some() || filter.excludes(name)).cloned());

    topics.retain(|described| {
        described.mirror.link == link.name
            && switched.is_none_or(|names| names.binary_search(&described.topic).is_ok())
    });

    check_source_id(source_cluster, &topics).await?;

    // The destination need not have the users of `--ignore-user`, nor the one that the link logs in as.
    let ignored = parsed
        .values("ignore-user")
        .iter()
        .map(|name| name.strip_prefix("User:").unwrap_or(name).to_owned());
    // A switch moves groups back by itself, and an excluded group belongs to this cluster.
    let copied_groups = link.filter("groups");
    let groups = destination.groups.iter().flat_map(|groups| groups.keys());
    let groups_ahead = groups.filter(|name| switched.is_some() || !copied_groups.matches(name));
    let accepted = Accepted {
        groups_ahead: groups_ahead.cloned().collect(),
        remote_topics: link.filter("remote.topics"),
        source_users: ignored.chain(source_user(cluster, &link.name).await?).collect(),
        masked_records: link.is_on(ACCEPT_MASKED),
        left_out,
    };

    let mut findings = judge::judge(&source, &destination, &topics, &accepted);
    // Add what the link's latest sync of offsets, ACLs and the like has left undone.
    judge::sync(&mut findings, &copier_status(cluster, &link.name).await?);
    // A source without an authorizer refuses nothing, and a link with a prefix never fences.
    let is_guarded = source.has_policy || !matches!(source.acls, Ok(None));
    if is_guarded && source.mirrored_back.is_some() && link.prefix().is_none() {
        // A switch fences with the operator's permissions.
        let level = if switched.is_some() { Level::Difference } else { Level::Obstacle };
        fencing::check(&mut findings, cluster, &link.name, level).await;
    }
    if switched.is_some() {
        // A planned switch waits for the last records and offsets, and itself names the topics that
        // stay behind, so these differences do not apply.
        findings.retain(|finding| {
            finding.level != Level::Difference
                || !["lag", "groups", "topics"].contains(&finding.kind)
        });
    }
    let may_hide_obstacles = judge::may_hide_obstacles(&findings, registries.is_some());
    Ok((findings, may_hide_obstacles))
}

/// Fails if `source` is another cluster than the one from which the running `mirrors` copy.
async fn check_source_id(source: &mut Cluster, mirrors: &[Described]) -> Result<(), Failure> {
    let id = source.metadata(Some(&[]), false).await.map_err(at_source)?.cluster_id;
    let id = id.unwrap_or_default();
    let mut running = mirrors.iter().filter(|described| described.mirror.phase != Phase::Stopped);
    match running.find(|described| described.mirror.source_cluster != id) {
        Some(Described { topic, mirror, .. }) => Err(Failure::new(format!(
            "the source's address leads to the cluster {id}, but {topic} is mirrored from {}",
            mirror.source_cluster
        ))),
        None => Ok(()),
    }
}

/// The properties for the registry in the option `url`, or else in the profile; none if neither names one.
fn registry_properties(
    parsed: &Parsed,
    url: &str,
    file: &str,
) -> Result<Option<Properties>, Failure> {
    if !parsed.has(url) && !parsed.has("source-profile") {
        return Ok(None);
    }
    let mut properties = mirrors::properties(parsed, file)?;
    if let Some(url) = parsed.value(url) {
        properties.push((registry::URL.to_owned(), url.to_owned()));
    }
    if tool::property(&properties, registry::URL).is_none() {
        return Ok(None);
    }
    Ok(Some(properties))
}

async fn read_schemas(parsed: &Parsed, properties: &Properties) -> Asked<Schemas> {
    let versions = schemas::every_version(parsed, properties).await;
    versions.map(|versions| look::schemas(&versions)).map_err(|failure| failure.why)
}

//! `cluster-mirrors --start`: finds the topics, looks at what they would lose, and starts them.
//!
//! A *link*, called a cluster mirror in the output, has the settings for reaching a source cluster. A
//! *mirror* is a read-only topic that is copied over it. The link's *sync* copies the rest at
//! intervals, such as settings and the offsets of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::json;

use super::loss::{self, Cut};
use super::{Choice, PAUSE, SPREAD_MAX, accepted, is_private, print};
use crate::command::{self, FAILED, Failure};
use vltava_client::mirrors::{self, Start, many};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::questions::TopicsQuestion;
use vltava_protocol::mirrors::state::{Described, Phase};
use vltava_tools::argparse::Parsed;

/// Starts to mirror the selected topics over the link `link_name`. If a topic that exists here would
/// lose records, nothing is started without `--truncate`.
pub(super) async fn start(
    parsed: &Parsed,
    cluster: &mut Cluster,
    link_name: &str,
) -> Result<i32, Failure> {
    let factor = command::number(parsed, "replication-factor")?
        .map(i16::try_from)
        .transpose()
        .map_err(|_| Failure::misread("--replication-factor is too large"))?;
    let options = Start { truncate: parsed.has("truncate"), replication_factor: factor };
    let link = super::link(cluster, link_name).await?;
    let source_names = source_topics(parsed, cluster, &link).await?;
    // `--as` mirrors a single topic under another name.
    if let Some(local_name) = parsed.value("as") {
        return start_as(parsed, cluster, &source_names, local_name, options).await;
    }

    let all_mirrors = mirrors::stored(cluster, None).await?;
    let running_mirrors = Vec::from_iter(running(&all_mirrors, link_name));
    let LocalNames { already_mirrored, to_start } =
        find_local_names(&source_names, &link, &running_mirrors);

    // A cut is the records that a partition of an existing topic would lose by becoming a mirror.
    let mut cuts = preview_cuts(cluster, link_name, &to_start).await?;
    let may_start = cuts.is_empty() || options.truncate;
    let mut started = Vec::new();
    if may_start {
        started = start_mirrors(cluster, link_name, &to_start, options).await?;
        // A topic that has not started loses nothing.
        cuts.retain(|cut| started.binary_search(&cut.topic).is_ok());
    }

    let mut text = loss::start_text(&cuts, may_start);
    text.extend(already_mirrored.iter().map(|topic| format!("{topic} is mirrored already\n")));
    text.extend(started.iter().map(|topic| format!("started {topic}\n")));
    let truncated = may_start && !cuts.is_empty();
    let json = json!({"started": started, "skipped": already_mirrored, "truncated": truncated, "cuts": cuts});
    print(parsed, &json, &text);
    Ok(if started.len() == to_start.len() { 0 } else { FAILED })
}

/// The names in this cluster of the topics that `--start` selects, in the order of their names at
/// the source.
#[derive(Default)]
struct LocalNames {
    already_mirrored: Vec<String>,
    to_start: Vec<String>,
}

/// Finds each topic's name in this cluster, which may differ from that at the source. A running
/// mirror of `link` has a name already, and a new one gets it from the link.
fn find_local_names(source_names: &[String], link: &Link, running: &[&Described]) -> LocalNames {
    let by_source_name =
        BTreeMap::from_iter(running.iter().map(|described| {
            (described.mirror.name_at_source(&described.topic), &described.topic)
        }));
    let mirrored: BTreeSet<_> = running.iter().map(|described| &described.topic).collect();

    let mut names = LocalNames::default();
    for source_name in source_names {
        let local_name = match by_source_name.get(source_name.as_str()) {
            Some(&local_name) => local_name.clone(),
            None => link.name_here(source_name),
        };
        if mirrored.contains(&local_name) {
            names.already_mirrored.push(local_name);
        } else {
            names.to_start.push(local_name);
        }
    }
    names
}

/// Starts the mirrors of `topics`, and prints each refusal. Returns the others, in the same order.
async fn start_mirrors(
    cluster: &mut Cluster,
    link_name: &str,
    topics: &[String],
    options: Start,
) -> Result<Vec<String>, Failure> {
    let results = retry_while_link_is_unknown(cluster, async |cluster| {
        Ok(many::start(cluster, link_name, topics, options).await)
    })
    .await?;
    let started = accepted(topics.to_vec(), &results);
    // Wait until the leaders know of the start, so that the next command finds the topics.
    await_leaders(cluster, link_name, &started).await;
    Ok(started)
}

/// Asks which records `topics` would lose if `link` mirrored them. Only a topic that exists in this
/// cluster can lose any.
async fn preview_cuts(
    cluster: &mut Cluster,
    link: &str,
    topics: &[String],
) -> Result<Vec<Cut>, Failure> {
    let may_create = false;
    let listed = cluster.metadata(Some(topics), may_create).await?.topics.into_iter();
    let missing: BTreeSet<_> = listed
        .filter(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code())
        .filter_map(|topic| topic.name)
        .collect();
    let existing: Vec<_> =
        topics.iter().filter(|topic| !missing.contains(*topic)).cloned().collect();

    let previews = retry_while_link_is_unknown(cluster, async |cluster| {
        many::preview(cluster, link, &existing).await
    });
    let mut cuts = Vec::new();
    for (topic, lost) in previews.await? {
        let lost = lost.map_err(|error| Failure::new(format!("{topic}: {error}")))?;
        cuts.extend(Cut::from_preview(&topic, lost));
    }
    Ok(cuts)
}

/// Runs `--start --as`: mirrors a topic of the source into a new local topic with the name `topic`.
/// Fails unless `wanted`, the selected topics of the source, has exactly one. It truncates nothing.
async fn start_as(
    parsed: &Parsed,
    cluster: &mut Cluster,
    wanted: &[String],
    topic: &str,
    options: Start,
) -> Result<i32, Failure> {
    let source = match wanted {
        [source] if !options.truncate => source,
        _ => return Err(Failure::misread("--as is for one topic, and without --truncate")),
    };

    // The local topic may exist only if an earlier run of this command has created it.
    let link = parsed.value("mirror").unwrap_or_default();
    let is_repeated = running(&mirrors::stored(cluster, Some(topic)).await?, link).next().is_some();
    if !is_repeated && vltava_client::admin::topics::find(cluster, topic).await.is_ok() {
        return Err(Failure::new(format!("the topic {topic} exists: --as needs a new name")));
    }

    mirrors::start_as(cluster, link, [source, topic], options).await?;
    await_leaders(cluster, link, &[topic.to_owned()]).await;
    print(
        parsed,
        &json!({"started": [topic], "skipped": [], "truncated": false, "cuts": []}),
        &format!("started {topic}\n"),
    );
    Ok(0)
}

/// The topics that `link` mirrors now.
fn running<'a>(topics: &'a [Described], link: &str) -> impl Iterator<Item = &'a Described> {
    topics.iter().filter(move |described| {
        described.mirror.link == link && described.mirror.phase != Phase::Stopped
    })
}

/// The topic names in a list, if it has no regular expression. A dot is taken literally.
pub(super) fn plain_names(list: &str) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for name in list.split(',').map(str::trim) {
        let is_plain =
            name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
        if name.is_empty() || !is_plain {
            return None;
        }
        names.insert(name.to_owned());
    }
    Some(names)
}

/// Returns the source's names of the topics to start, sorted. A pattern is matched against the list
/// of the source's topics.
async fn source_topics(
    parsed: &Parsed,
    cluster: &mut Cluster,
    link: &Link,
) -> Result<Vec<String>, Failure> {
    let choice = Choice::parse(parsed)?;
    let has_source_option = ["source-server", "source-config", "source-profile"]
        .iter()
        .any(|option| parsed.has(option));
    // Each arm yields a sorted set.
    let names = match plain_names(&parsed.values("topics").join(",")) {
        Some(names) => names,
        // A pattern needs the list of topics. The source requires a login that the user has not
        // given, so ask through this cluster's brokers: only they have the link's login, and perhaps
        // only they reach the source. Leave out the topics that hold a cluster's own state.
        None if link.protocol() != "PLAINTEXT" && !has_source_option => {
            let answer =
                mirrors::questions::ask(cluster, &TopicsQuestion(link.name.clone())).await?;
            answer.topics.into_iter().filter(|name| !is_private(name)).collect()
        }
        None => {
            // Otherwise ask the source directly.
            let metadata = super::source_client(parsed, link)?
                .metadata(None, false)
                .await
                .map_err(|error| {
                    Failure::new(format!("the source's topics cannot be listed from here: {error}"))
                })?;
            let names = metadata.topics.into_iter().filter_map(|topic| topic.name);
            names.filter(|name| !is_private(name)).collect()
        }
    };

    // Apply `--topics` and `--exclude`.
    let mut wanted = Vec::new();
    for name in names {
        if choice.has(&name)? {
            wanted.push(name);
        }
    }
    if wanted.is_empty() { Err(Failure::new("the source has no such topic")) } else { Ok(wanted) }
}

/// Repeats a request while its broker may not have heard of a new link yet.
async fn retry_while_link_is_unknown<T>(
    cluster: &mut Cluster,
    ask: impl AsyncFn(&mut Cluster) -> Result<many::Results<T>, ClientError>,
) -> Result<many::Results<T>, ClientError> {
    let began = Instant::now();
    loop {
        let results = ask(cluster).await?;
        let mut codes = results.values().filter_map(|result| result.as_ref().err()?.code());
        if codes.all(|code| code != ErrorCode::ResourceNotFound) || began.elapsed() >= SPREAD_MAX {
            return Ok(results);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits a moment for the leaders to know of the start, so that the next command finds the topics.
async fn await_leaders(cluster: &mut Cluster, link: &str, topics: &[String]) {
    let began = Instant::now();
    while began.elapsed() < SPREAD_MAX {
        let described = mirrors::describe(cluster, None).await.unwrap_or_default();
        let led: BTreeSet<_> = running(&described, link)
            .filter(|topic| topic.partitions.iter().all(|status| status.leader.is_some()))
            .map(|topic| &topic.topic)
            .collect();
        if topics.iter().all(|topic| led.contains(topic)) {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

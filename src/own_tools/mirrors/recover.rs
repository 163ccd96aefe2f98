//! `cluster-mirrors --recover`: says which records the topics lose, and tries their failed partitions again.
//!
//! A *link*, called a cluster mirror in the output, has the settings for reaching a source cluster. A
//! *mirror* is a read-only topic that is copied over it. The link's *sync* copies the rest at
//! intervals, such as settings and the offsets of groups.

use serde_json::json;

use super::loss::{self, Cut};
use super::{accepted, change_each, complain, live_topics, print, say};
use crate::command::{FAILED, Failure};
use vltava_client::Cluster;
use vltava_client::mirrors::{self, Action};
use vltava_protocol::mirrors::state::Described;
use vltava_tools::argparse::Parsed;

/// Prints what a recovery would truncate, and retries the failed partitions of the selected topics.
/// Records are truncated only with `--truncate`. With `--dry-run` the cluster only validates the
/// request. Returns the exit code.
pub(super) async fn recover(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let may_truncate = parsed.has("truncate");
    let is_dry = parsed.has("dry-run");
    let topics = live_topics(parsed, cluster).await?;

    // A cut is the records of one partition that its source lacks, and that would be truncated.
    // Not all cuts are known if a partition has no leader to ask.
    let (cuts, are_cuts_known) = preview_cuts(cluster, &topics).await;
    let truncates = may_truncate && !is_dry;
    if !parsed.has("json") {
        say(&loss::recovery_text(&cuts, truncates));
    }

    let action = if may_truncate { Action::RecoverAndTruncate } else { Action::Recover };
    if is_dry {
        let names = Vec::from_iter(topics.iter().map(|described| described.topic.clone()));
        let results = mirrors::many::rehearse(cluster, &names, action).await;
        let is_accepted = accepted(names, &results).len() == topics.len();
        let json = json!({"retried": [], "truncated": false, "cuts": cuts});
        print(parsed, &json, "this is a dry run: nothing is retried or truncated\n");
        return Ok(if are_cuts_known && is_accepted { 0 } else { FAILED });
    }

    let retried = change_each(cluster, &topics, action).await;
    let has_truncated = truncates && cuts.iter().any(|cut| retried.contains(&cut.topic));
    let lines: Vec<_> = retried.iter().map(|topic| format!("retried {topic}\n")).collect();
    let json = json!({"retried": retried, "truncated": has_truncated, "cuts": cuts});
    print(parsed, &json, &lines.concat());
    Ok(if retried.len() == topics.len() { 0 } else { FAILED })
}

/// The truncations needed to recover the topics, and whether all are known. A missing leader blocks no other topic.
async fn preview_cuts(cluster: &mut Cluster, topics: &[Described]) -> (Vec<Cut>, bool) {
    let mut cuts = Vec::new();
    let mut are_all_known = true;
    for Described { topic, partitions, .. } in topics {
        if partitions.iter().all(|status| status.stored.keep.or(status.stored.proposed).is_none()) {
            continue;
        }
        match mirrors::preview_recovery(cluster, topic).await {
            Ok(lost) => cuts.extend(Cut::from_preview(topic, lost)),
            Err(error) => {
                complain(&format!("{topic}: the records to truncate cannot be counted: {error}\n"));
                are_all_known = false;
            }
        }
    }
    (cuts, are_all_known)
}

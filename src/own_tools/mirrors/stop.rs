//! `cluster-mirrors --stop`: requests the stops, waits until the topics accept writes, and reports any loss.
//!
//! A mirror is a read-only topic that is copied from a source cluster over a *link*. Stopping it makes
//! it writable: either *gracefully*, after the source's last records, or at once, in a *failover*. To
//! *fence* the source is to make it refuse writes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{PAUSE, change_each, chosen, complain, loss, print, report};
use crate::command::{self, FAILED, Failure};
use vltava_client::Cluster;
use vltava_client::admin::acls;
use vltava_client::mirrors::{self, Action};
use vltava_protocol::advice::Command;
use vltava_protocol::mirrors::link::{ACCEPT_MASKED, Link};
use vltava_protocol::mirrors::state::{Described, Handover, Phase, State};
use vltava_security::vocabulary::spelled;
use vltava_tools::argparse::Parsed;

const TIMEOUT_SECONDS: u64 = 120;
/// How long a source that answers may take to be fenced.
const FENCE_MAX: Duration = Duration::from_secs(15);
/// The most topics that the advice on `--fence` names.
const NAMED_MAX: usize = 10;
/// The interval between progress messages about the partitions that hold up a mirror's stop.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// Stops the selected mirrors of the link `link_name`, waits until the topics accept writes, and
/// prints what was lost. A graceful stop fails unless the source has confirmed that nothing was lost.
pub(super) async fn stop(
    parsed: &Parsed,
    cluster: &mut Cluster,
    link_name: &str,
) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "timeout")?.map_or(TIMEOUT_SECONDS, i64::unsigned_abs);
    let link = super::link(cluster, link_name).await?;
    let topics = chosen(parsed, mirrors::stored(cluster, None).await?)?;
    if topics.is_empty() {
        return Err(Failure::new(format!("cluster mirror '{link_name}' has no such topic")));
    }

    let action = stop_action(parsed, cluster, &link, &topics).await?;
    let is_graceful = matches!(action, Action::Stop | Action::StopAndFence);
    if is_graceful && !link.is_on(ACCEPT_MASKED) {
        check_no_fields_are_lost(&topics)?;
    }

    let accepted = change_each(cluster, &topics, action).await;
    let states =
        follow(cluster, &accepted.into_iter().collect(), Duration::from_secs(seconds)).await?;
    let (stopped, waiting): (Vec<_>, Vec<_>) = states.into_iter().partition(loss::is_writable);
    print(parsed, &loss::json(&stopped), &loss::text(&stopped));
    // The link may have copied ACLs from the source that deny writes to these topics.
    warn_of_denials(cluster, &stopped).await;

    if parsed.has("now") && !parsed.has("no-fence") {
        complain(&fence_advice(link_name, &stopped));
    }

    check_all_stopped(cluster, link_name, action, &waiting, seconds).await?;
    if action == Action::Fence && stopped.iter().any(leaves_source_writable) {
        return Err(Failure::new(
            "the source is not fenced: the controllers of this cluster run a release that cannot \
             fence after a stop. Upgrade them, or keep producers away from the source yourself",
        ));
    }

    if parsed.has("fence") || action == Action::StopAndFence {
        await_fences(cluster, link_name, &stopped, is_graceful).await?;
    }

    // The topics that have stopped during this command, but not gracefully.
    let unconfirmed = loss::unconfirmed(&topics, &stopped);
    if is_graceful && !unconfirmed.is_empty() {
        return Err(Failure::new(format!(
            "not stopped gracefully: {}. These topics accept writes, but the source may have records that they lack",
            command::list(unconfirmed)
        )));
    }

    // A topic whose stop the cluster has refused was not followed. Its error is printed already.
    let are_all_stopped = stopped.len() == topics.len();
    Ok(if are_all_stopped { 0 } else { FAILED })
}

/// Chooses the kind of stop for `topics`. A failover from a source that answers needs an option.
async fn stop_action(
    parsed: &Parsed,
    cluster: &mut Cluster,
    link: &Link,
    topics: &[Described],
) -> Result<Action, Failure> {
    if !parsed.has("now") {
        return Ok(if parsed.has("no-fence") { Action::Stop } else { Action::StopAndFence });
    }
    if parsed.has("fence") {
        // A mirror that has stopped earlier may be a copy for tests. Its source is fenced only if
        // the operator has chosen the topics, and not as a side effect of a later failover.
        return Ok(if parsed.has("topics") { Action::Fence } else { Action::StopNow });
    }

    // A topic with a prefix does not take the place of its source, which is therefore never fenced.
    let has_nothing_to_fence = link.prefix().is_some() || !topics.iter().any(is_copying);
    if parsed.has("no-fence") || has_nothing_to_fence {
        return Ok(Action::Detach);
    }

    let why = match mirrors::is_source_silent(cluster, &link.name).await {
        Ok(true) => return Ok(Action::StopNow),
        Ok(false) => "the source still answers".to_owned(),
        Err(error) => format!("the source may still answer ({error})"),
    };
    Err(Failure::new(format!(
        "nothing is stopped, because {why}, and both clusters would take writes. Add --fence if its clients are to \
         move here, or --no-fence if it is to go on taking writes"
    )))
}

/// Waits until the sources of the `stopped` topics are fenced, and fails if one goes on taking writes.
/// A source that is silent takes none, and is fenced when it returns. A graceful stop accepts a source
/// that has no fences, because it is the way to leave Apache Kafka.
async fn await_fences(
    cluster: &mut Cluster,
    link_name: &str,
    stopped: &[Described],
    is_graceful: bool,
) -> Result<(), Failure> {
    let awaited: BTreeSet<_> = stopped.iter().map(|described| &described.topic).collect();
    let began = Instant::now();
    let mut is_known_to_answer = false;
    loop {
        let mut unfenced = mirrors::stored(cluster, None).await?;
        unfenced.retain(|described| {
            let takes_writes = match described.mirror.handover {
                Some(Handover::FenceDue) => true,
                Some(Handover::Unfenced) => !is_graceful,
                _ => false,
            };
            takes_writes && awaited.contains(&described.topic)
        });
        if unfenced.is_empty()
            || (!is_known_to_answer && mirrors::is_source_silent(cluster, link_name).await?)
        {
            return Ok(());
        }
        is_known_to_answer = true;

        let is_due = |described: &Described| described.mirror.handover == Some(Handover::FenceDue);
        if !unfenced.iter().any(is_due) || began.elapsed() >= FENCE_MAX {
            return Err(Failure::new(format!(
                "the source is not fenced, so both clusters take writes to {}. Keep producers away from the source. A \
                 fence needs a source that runs Vltava, and AlterConfigs on its topics for the link's user",
                command::list(unfenced.iter().map(|described| described.topic.clone()))
            )));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn is_copying(described: &Described) -> bool {
    !matches!(described.mirror.phase, Phase::Sealing | Phase::Stopped)
}

/// Whether a mirror has stopped without fencing a source that it could have fenced.
fn leaves_source_writable(described: &Described) -> bool {
    described.mirror.handover.is_none() && described.mirror.source_name.is_none()
}

/// Says how to fence the sources of those `stopped` topics that have failed over without a fence.
/// The text is empty if there are none.
fn fence_advice(link_name: &str, stopped: &[Described]) -> String {
    let names: Vec<_> = stopped
        .iter()
        .filter(|described| leaves_source_writable(described) && !described.mirror.is_in_order)
        .map(|described| described.topic.as_str())
        .collect();
    if names.is_empty() {
        return String::new();
    }

    let topics = if names.len() <= NAMED_MAX { names.join(",") } else { "REGEX".to_owned() };
    format!(
        "The source is not fenced: it goes on taking writes, and the link's sync goes on copying from it.\n\
         If its clients are to move here, fence it:\n  \
         {}\n",
        Command::new("vltava cluster-mirrors --stop --now --fence")
            .option("--mirror", link_name)
            .option("--topics", topics)
    )
}

/// Fails if a mirror's records have arrived without fields that the source hides (masks) from the
/// link's user. A mirror that has finished copying does not count.
fn check_no_fields_are_lost(topics: &[Described]) -> Result<(), Failure> {
    let still_copying = topics.iter().filter(|described| is_copying(described));
    let masked_lines: String = still_copying.filter_map(loss::masked_line).collect();
    if masked_lines.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "nothing is stopped, because a switch would lose fields:\n{masked_lines}give the link's user Read on \
         /tags/TAG/TOPIC at the source and mirror these topics again, or set {ACCEPT_MASKED}=true with --alter"
    )))
}

/// Fails if topics of the link `link_name` are still `waiting` for their stop, because they have failed
/// or because so many `seconds` have passed. The error says what they wait for.
async fn check_all_stopped(
    cluster: &mut Cluster,
    link_name: &str,
    action: Action,
    waiting: &[Described],
    seconds: u64,
) -> Result<(), Failure> {
    if !waiting.is_empty() && waiting.iter().all(has_failed) {
        return Err(Failure::new(format!(
            "these topics cannot stop gracefully:\n{}the stop continues after --recover; --resume cancels it, --stop \
             --now keeps the records that are here",
            loss::waits(waiting)
        )));
    }
    if !waiting.is_empty() {
        let ways = match action {
            Action::Stop | Action::StopAndFence => {
                "; --resume cancels it, --stop --now gives up the rest"
            }
            _ => "",
        };
        // Show the sync status too: a graceful stop also waits for the link's final sync run.
        let why =
            loss::waits(waiting) + &report::sync_text(&super::link_sync(cluster, link_name).await);
        return Err(Failure::new(format!(
            "not all topics are writable after {seconds} s:\n{why}the stop continues: run this command again to wait \
             for it{ways}"
        )));
    }
    Ok(())
}

/// Warns of each ACL that denies writes to one of the `stopped` topics. The link may have copied it
/// from the source, where it was meant to keep producers away. Says nothing if ACLs cannot be read.
async fn warn_of_denials(cluster: &mut Cluster, stopped: &[Described]) {
    for acl in acls::all(cluster).await.ok().flatten().unwrap_or_default() {
        let [kind, pattern, operation, effect] =
            spelled(acl.codes()).map(Option::unwrap_or_default);
        let name = acl.resource_name.as_str();
        let denies_writes =
            kind == "Topic" && effect == "Deny" && matches!(operation, "Write" | "All");
        let covered = stopped.iter().find(|described| {
            if pattern == "Prefixed" {
                described.topic.starts_with(name)
            } else {
                name == "*" || described.topic == name
            }
        });

        if denies_writes && let Some(described) = covered {
            let user = &acl.principal;
            let topic = &described.topic;
            complain(&format!(
                "warning: an ACL on '{name}' denies {user} to write to {topic}. If it was meant for the source, delete the link, and then the ACL\n"
            ));
        }
    }
}

/// Whether a partition has failed, and so blocks the mirror's stop until an operator acts.
fn has_failed(topic: &Described) -> bool {
    topic.mirror.phase == Phase::Draining
        && topic.partitions.iter().any(|status| status.state(Phase::Draining) == State::Failed)
}

/// Polls until each of `topics` is writable or has failed, or until `timeout`, and returns their state.
/// Meanwhile it prints what it waits for.
async fn follow(
    cluster: &mut Cluster,
    topics: &BTreeSet<String>,
    timeout: Duration,
) -> Result<Vec<Described>, Failure> {
    let began = Instant::now();
    let mut last_report = Instant::now();
    loop {
        // One broker knows the phases of all mirrors. Describing the partitions takes a request to each
        // broker, so do that only when the wait may be over, or a report is due.
        let stored = mirrors::stored(cluster, None).await.unwrap_or_default();
        let mut followed = stored.iter().filter(|described| topics.contains(&described.topic));
        let may_end = followed
            .all(|described| described.mirror.phase == Phase::Stopped || has_failed(described));
        let is_late = began.elapsed() >= timeout;
        let is_report_due = last_report.elapsed() >= TELL_EVERY;

        if may_end || is_late || is_report_due {
            match mirrors::describe(cluster, None).await {
                Ok(mut states) => {
                    states.retain(|described| topics.contains(&described.topic));
                    let are_all_done = states
                        .iter()
                        .all(|described| loss::is_writable(described) || has_failed(described));
                    if is_late || are_all_done {
                        return Ok(states);
                    }
                    if is_report_due && !loss::waits(&states).is_empty() {
                        last_report = Instant::now();
                        complain(&format!("waiting for:\n{}", loss::waits(&states)));
                    }
                }
                Err(error) if is_late => return Err(error.into()),
                // Ignore the error and poll again: a broker may be restarting.
                Err(_) => {}
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

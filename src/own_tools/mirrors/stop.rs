//! `cluster-mirrors --stop`: requests the stops, waits until the topics accept writes, and reports any loss.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{PAUSE, change_each, chosen, complain, loss, print, report};
use crate::command::{self, FAILED, Failure};
use vltava_client::Cluster;
use vltava_client::admin::acls;
use vltava_client::mirrors::{self, Action};
use vltava_protocol::mirrors::link::ACCEPT_MASKED;
use vltava_protocol::mirrors::state::{Described, Phase, State};
use vltava_security::vocabulary::spelled;
use vltava_tools::argparse::Parsed;

const TIMEOUT_SECONDS: u64 = 120;
/// The interval between progress messages about the partitions that hold up a mirror's stop.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// Stops the selected mirrors of the link `name`, waits until the topics accept writes, and prints
/// what was lost. A graceful stop fails unless the source has confirmed that nothing was.
pub(super) async fn stop(
    parsed: &Parsed,
    cluster: &mut Cluster,
    name: &str,
) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "timeout")?.map_or(TIMEOUT_SECONDS, i64::unsigned_abs);
    let link = super::link(cluster, name).await?;
    let topics = chosen(parsed, mirrors::stored(cluster, None).await?)?;
    if topics.is_empty() {
        return Err(Failure::new(format!("cluster mirror '{name}' has no such topic")));
    }

    let action = if !parsed.has("now") {
        Action::Stop
    } else if parsed.has("no-fence") {
        Action::Detach
    } else {
        Action::StopNow
    };
    let running = topics
        .iter()
        .filter(|described| !matches!(described.mirror.phase, Phase::Sealing | Phase::Stopped));
    let masked: String = running.filter_map(loss::masked_line).collect();
    if action == Action::Stop && !masked.is_empty() && !link.is_on(ACCEPT_MASKED) {
        return Err(Failure::new(format!(
            "nothing is stopped, because a switch would lose fields:\n{masked}give the link's user Read on \
             /tags/TAG/TOPIC at the source and mirror these topics again, or set {ACCEPT_MASKED}=true with --alter"
        )));
    }

    let asked = change_each(cluster, &topics, action).await;
    let seen = follow(cluster, &asked.into_iter().collect(), Duration::from_secs(seconds)).await?;
    let (stopped, waiting): (Vec<_>, Vec<_>) = seen.into_iter().partition(loss::is_writable);
    print(parsed, &loss::json(&stopped), &loss::text(&stopped));
    warn_of_denials(cluster, &stopped).await;

    if !waiting.is_empty() && waiting.iter().all(has_failed) {
        return Err(Failure::new(format!(
            "these topics cannot stop gracefully:\n{}the stop continues after --recover; --resume cancels it, --stop \
             --now keeps the records that are here",
            loss::waits(&waiting)
        )));
    }
    if !waiting.is_empty() {
        let ways = match action {
            Action::Stop => "; --resume cancels it, --stop --now gives up the rest",
            _ => "",
        };
        // Show the sync status too: a graceful stop also waits for the link's final sync run.
        let why =
            loss::waits(&waiting) + &report::sync_text(&super::link_sync(cluster, name).await);
        return Err(Failure::new(format!(
            "not all topics are writable after {seconds} s:\n{why}the stop continues: run this command again to wait \
             for it{ways}"
        )));
    }
    let unconfirmed = loss::unconfirmed(&topics, &stopped);
    if action == Action::Stop && !unconfirmed.is_empty() {
        return Err(Failure::new(format!(
            "not stopped gracefully: {}. These topics accept writes, but the source may have records that they lack",
            command::list(unconfirmed)
        )));
    }
    Ok(if stopped.len() == topics.len() { 0 } else { FAILED })
}

/// Names the denials that keep producers from the stopped topics. The sync may have copied one that was meant to keep
/// them from the source.
async fn warn_of_denials(cluster: &mut Cluster, stopped: &[Described]) {
    for acl in acls::all(cluster).await.ok().flatten().unwrap_or_default() {
        let [kind, pattern, operation, effect] =
            spelled(acl.codes()).map(Option::unwrap_or_default);
        let name = acl.resource_name.as_str();
        let covers = |described: &&Described| {
            if pattern == "Prefixed" {
                described.topic.starts_with(name)
            } else {
                name == "*" || described.topic == name
            }
        };

        if kind == "Topic"
            && effect == "Deny"
            && matches!(operation, "Write" | "All")
            && let Some(described) = stopped.iter().find(covers)
        {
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
        // One broker knows all mirror phases, so all brokers are asked only when there is something to print.
        let stored = mirrors::stored(cluster, None).await.unwrap_or_default();
        let mut asked = stored.iter().filter(|described| topics.contains(&described.topic));
        let may_end = asked
            .all(|described| described.mirror.phase == Phase::Stopped || has_failed(described));
        let is_late = began.elapsed() >= timeout;
        let is_report_due = last_report.elapsed() >= TELL_EVERY;
        if may_end || is_late || is_report_due {
            match mirrors::describe(cluster, None).await {
                Ok(mut seen) => {
                    seen.retain(|described| topics.contains(&described.topic));
                    if is_late
                        || seen
                            .iter()
                            .all(|described| loss::is_writable(described) || has_failed(described))
                    {
                        return Ok(seen);
                    }
                    if is_report_due && !loss::waits(&seen).is_empty() {
                        last_report = Instant::now();
                        complain(&format!("waiting for:\n{}", loss::waits(&seen)));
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

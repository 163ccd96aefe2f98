//! Cluster mirrors: the links to other clusters, the state and the lag of their topics, and changes of these.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use vltava_client::Cluster;
use vltava_client::mirrors::{self, Action, questions};
use vltava_protocol::mirrors::link::BOOTSTRAP;
use vltava_protocol::mirrors::questions::BrokersQuestion;
use vltava_protocol::mirrors::state::Described;

/// A change of one mirrored topic.
#[derive(Deserialize)]
pub(super) struct Change {
    topic: String,
    action: String,
    /// For a failover: whether the source is fenced, if the operator has said so.
    fence: Option<bool>,
    /// The phase in which the user has seen the topic.
    phase: Option<String>,
}

fn topic_to_json(described: &Described) -> Value {
    let partitions = described.partitions.iter().map(|status| {
        let stop = status.stored.stop.as_ref();
        json!({
            "partition": status.partition,
            "state": status.state(described.mirror.phase).name(),
            "leader": status.leader,
            "sourceEnd": status.source_end.or(stop.and_then(|stop| stop.source_end)),
            "end": status.end,
            "lag": status.lag(),
            "lagMs": status.lag_ms,
            "problem": status.stored.failure.as_ref().or(status.problem.as_ref()),
            "stoppedAt": stop.map(|stop| stop.at.offset),
        })
    });
    json!({
        "topic": described.topic,
        "phase": described.mirror.phase.name(),
        "writers": described.mirror.writers(),
        "inOrder": described.mirror.is_in_order,
    "partitions": partitions.collect::<Vec<_>>(),
    })
}

/// The last round of each part of a link's sync. The topics are shown even if the syncing broker does not answer.
async fn link_sync(cluster: &mut Cluster, link: &str) -> Value {
    let status = match mirrors::copier_status(cluster, link).await {
        Ok(status) => status,
        Err(error) => return json!({"error": error.to_string()}),
    };
    let parts = status.parts.iter().map(|(part, round)| {
        json!({
            "part": part.name(),
            "at": round.at,
            "seen": round.seen,
            "copied": round.copied,
            "skipped": round.skipped,
            "problem": round.problem,
        })
    });
    json!({"parts": parts.collect::<Vec<_>>()})
}

/// Lists the links to other clusters, each with its mirrored topics and the state of its sync.
pub(super) async fn list(cluster: &mut Cluster) -> Result<Value, Fault> {
    let links = mirrors::list(cluster).await?;
    let topics =
        if links.is_empty() { Vec::new() } else { mirrors::describe(cluster, None).await? };
    let mut rows = Vec::new();
    for link in &links {
        let link_topics: Vec<_> = topics
            .iter()
            .filter(|topic| topic.mirror.link == link.name)
            .map(topic_to_json)
            .collect();
        let source = link.get(BOOTSTRAP);
        let link_sync = link_sync(cluster, &link.name).await;
        rows.push(json!({"name": link.name, "source": source, "copier": link_sync, "topics": link_topics}));
    }
    let notes = questions::ask(cluster, &BrokersQuestion).await.unwrap_or_default().remarks;
    Ok(json!({"mirrors": rows, "notes": notes}))
}

/// Chooses the kind of failover. Unless the source is silent, the operator must say whether it is fenced.
async fn failover_action(cluster: &mut Cluster, asked: &Change) -> Result<Action, Fault> {
    if let Some(fence) = asked.fence {
        return Ok(if fence { Action::StopNow } else { Action::Detach });
    }

    let stored = mirrors::stored(cluster, Some(&asked.topic)).await?;
    // A topic with a prefix does not take the place of its source.
    let Some(described) = stored.iter().find(|described| described.mirror.source_name.is_none())
    else {
        return Ok(Action::Detach);
    };
    if mirrors::is_source_silent(cluster, &described.mirror.link).await? {
        return Ok(Action::StopNow);
    }
    let why = "The source still answers, and both clusters would take writes. Choose whether it is fenced.";
    Err(Fault::wrong(why.to_owned()))
}

/// Changes a mirrored topic. No action here removes records: that needs the command line, which previews them.
pub(super) async fn change(cluster: &mut Cluster, asked: &Change) -> Result<Value, Fault> {
    if let Some(seen) = asked.phase.as_deref() {
        let stored = mirrors::stored(cluster, Some(&asked.topic)).await?;
        if let Some(other) = stored.iter().find(|described| described.mirror.phase.name() != seen) {
            let phase = other.mirror.phase.name();
            return Err(Fault::changed(format!("{} is {phase} by now.", asked.topic)));
        }
    }

    let action = match asked.action.as_str() {
        "pause" => Action::Pause,
        "resume" => Action::Resume,
        "recover" => Action::Recover,
        "stop" => Action::StopAndFence,
        "stop-now" => failover_action(cluster, asked).await?,
        other => return Err(Fault::wrong(format!("There is no action {other:?}."))),
    };
    mirrors::change(cluster, &asked.topic, action).await?;
    Ok(json!({}))
}

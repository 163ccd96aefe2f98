//! Groups: their members, offsets and latest generations.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use super::generations::{self, WINDOW_MS};
use crate::command::Failure;
use crate::why::group;
use vltava_client::Cluster;
use vltava_client::admin::groups::describe_group;
use vltava_operations::why::{self, Answer, PATIENCE, recall};
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{Kind, Question};

/// The shortest watch: by default, consumers commit and send heartbeats at least every five seconds.
const WATCH: Duration = Duration::from_secs(6);

/// Answers `why group` from the consumer group's state and its latest generations. If the group is
/// rebalancing, it first waits for that to end: up to `time`, or by default twice `WATCH`.
pub(in crate::why) async fn group(
    cluster: &mut Cluster,
    name: &str,
    time: Option<Duration>,
) -> Result<Answer, Failure> {
    let began = Instant::now();
    let mut described = describe_group(cluster, name).await?;
    while !matches!(&*described.state, "Stable" | "Empty")
        && began.elapsed() < time.unwrap_or(WATCH * 2)
    {
        tokio::time::sleep(Duration::from_millis(500)).await;
        described = describe_group(cluster, name).await?;
    }

    let now = Clock::System.now();
    // The answer does without the generations if `__consumer_offsets` cannot be read.
    let generations = generations::read(cluster, &described, now - WINDOW_MS).await.ok();
    // Read from the cluster's history when nodes have come or gone, which also causes rebalances.
    let node_events =
        recall(cluster, vec![Question::default()], |event| event.kind == Kind::Node).await;
    let answer = group::explain(&group::Facts {
        group: name.to_owned(),
        state: described.state.clone(),
        coordinator: described.coordinator.id,
        members: described.members.len(),
        generations,
        restarts: node_events.iter().map(|event| event.time).collect(),
        window_ms: WINDOW_MS,
        now,
    });

    // Append the group's own recent events to the answer.
    let question = Question { group: Some(name.to_owned()), ..Question::default() };
    Ok(answer.after(&recall(cluster, vec![question], |_| true).await))
}

/// Answers `why lag`. Without a `time`, it watches the group until its commits tell the answer.
pub(in crate::why) async fn lag(
    cluster: &mut Cluster,
    name: &str,
    time: Option<Duration>,
) -> Result<Answer, Failure> {
    let described = describe_group(cluster, name).await?;
    if std::io::stderr().is_terminal() && time.is_none() {
        vltava_tools::complain(&format!(
            "Watching the group's commits, for {} s at most.\n",
            PATIENCE.as_secs()
        ));
    }
    Ok(why::lag(cluster, &described, time.unwrap_or(WATCH)..=time.unwrap_or(PATIENCE)).await?)
}

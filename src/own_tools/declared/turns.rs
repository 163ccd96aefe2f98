//! Lets the runs of `apply` that share a state topic take turns, in the order in which they begin.
//! Two runs at once could undo each other's changes, or each leave an item to the other owner.
//!
//! A run writes *signs* into the state topic: that it has begun, that it is alive, and that it has
//! ended. It is the turn of the earliest run that has not ended. If that run falls silent, a waiting
//! run writes its end for it. No decision compares the clocks of two machines.
//!
//! Each sign is a tombstone. So compaction removes it, earlier releases skip it, and a tenant at its
//! disk limit may still write it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state_topic::StateTopic;
use crate::command::Failure;
use vltava_client::Cluster;
use vltava_protocol::json::encode;
use vltava_protocol::types::Uuid;

/// How often the working run shows that it is alive, and how often a waiting run looks.
const INTERVAL: Duration = Duration::from_secs(1);
/// After so many looks without a new sign, a run counts as killed.
const SILENT_LOOKS_MAX: u32 = 10;

/// The key of a tombstone by which a run tells the others about itself.
#[derive(Deserialize, Serialize)]
struct Sign {
    run: RunName,
    state: RunState,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
struct RunName {
    id: String,
    owner: String,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum RunState {
    Begun,
    Alive,
    Ended,
}

/// A run that has begun, and has not ended.
#[derive(Clone, PartialEq)]
struct OpenRun {
    name: RunName,
    signs_of_life: u64,
}

/// One run's view of the queue of runs.
struct Queue {
    cluster: Cluster,
    topic: StateTopic,
    own: RunName,
    /// The open runs, the earliest first.
    runs: Vec<OpenRun>,
}

/// Waits for the turn of a new run of `owner` in the state topic `topic`, and then runs `work`.
/// `cluster` is a client that `work` does not use.
///
/// Fails, and cancels `work`, if another run has taken this one for killed.
pub(super) async fn in_turn<T>(
    cluster: Cluster,
    topic: &str,
    owner: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let own = RunName { id: Uuid::random().to_string(), owner: owner.to_owned() };
    let mut queue = Queue { cluster, topic: StateTopic::new(topic), own, runs: Vec::new() };
    queue.send(queue.own.clone(), RunState::Begun).await?;

    let outcome = queue.run_in_turn(work).await;
    // If this sign is lost, the next run only waits a little longer.
    drop(queue.send(queue.own.clone(), RunState::Ended).await);
    outcome
}

impl Queue {
    async fn run_in_turn<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.await_turn().await?;
        let result = tokio::select! {
            outcome = work => outcome?,
            failure = self.keep_turn() => return Err(failure),
        };

        // The result counts only if no other run has been at work meanwhile.
        self.read_signs().await?;
        Ok(result)
    }

    /// Waits until all earlier runs have ended, and ends those that have fallen silent.
    async fn await_turn(&mut self) -> Result<(), Failure> {
        let mut last_seen: Option<OpenRun> = None;
        let mut silent_looks = 0;
        loop {
            let first = self.read_signs().await?;
            if first.name == self.own {
                return Ok(());
            }
            if last_seen.as_ref().is_none_or(|last| last.name != first.name) {
                let owner = &first.name.owner;
                vltava_tools::complain(&format!(
                    "Waiting for a run of the owner {owner} to end.\n"
                ));
            }

            silent_looks = if last_seen.as_ref() == Some(&first) { silent_looks + 1 } else { 0 };
            if silent_looks >= SILENT_LOOKS_MAX {
                self.send(first.name.clone(), RunState::Ended).await?;
            } else {
                tokio::time::sleep(INTERVAL).await;
            }
            last_seen = Some(first);
        }
    }

    /// Shows at intervals that this run is alive. Returns only when the run has lost its turn, or
    /// cannot tell whether it has.
    async fn keep_turn(&mut self) -> Failure {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(failure) = self.send(self.own.clone(), RunState::Alive).await {
                return failure;
            }
            if let Err(failure) = self.read_signs().await {
                return failure;
            }
        }
    }

    async fn send(&mut self, run: RunName, state: RunState) -> Result<(), Failure> {
        let tombstone = (encode(&Sign { run, state }), None);
        self.topic.append(&mut self.cluster, &[tombstone]).await
    }

    /// Reads the new signs, and returns the run whose turn it is. Fails if another run has ended
    /// this one.
    async fn read_signs(&mut self) -> Result<OpenRun, Failure> {
        let runs = &mut self.runs;
        let note_if_sign = |key: &[u8], _: Option<&[u8]>| {
            if let Ok(sign) = serde_json::from_slice(key) {
                note_sign(runs, sign);
            }
        };
        self.topic.read_new(&mut self.cluster, note_if_sign).await?;

        if self.runs.iter().all(|run| run.name != self.own) {
            return Err(Failure::new(
                "this run was silent for too long, so a later run has taken its turn. The two \
                 may have changed the same things: apply the latest files again",
            ));
        }
        Ok(self.runs[0].clone())
    }
}

/// Updates the open `runs` by one sign. A sign may be stored twice, because its write is retried.
fn note_sign(runs: &mut Vec<OpenRun>, sign: Sign) {
    let position = runs.iter().position(|run| run.name == sign.run);
    match (sign.state, position) {
        (RunState::Begun, None) => runs.push(OpenRun { name: sign.run, signs_of_life: 0 }),
        (RunState::Alive, Some(position)) => runs[position].signs_of_life += 1,
        (RunState::Ended, Some(position)) => {
            runs.remove(position);
        }
        (RunState::Begun, Some(_)) | (RunState::Alive | RunState::Ended, None) => {}
    }
}

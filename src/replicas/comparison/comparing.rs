//! One comparison of a partition's replicas, which checks that they have the same records.
//!
//! It asks the replicas for digests (checksums) of a *scope*, until it knows that they are equal or
//! where they differ. A scope is a range of offsets. Compacted replicas rightly differ by offset,
//! so they are compared by key, and the keys are divided into *shares* if there are too many for
//! one digest. A difference that has been confirmed is stored as the partition's *finding*.

use std::sync::Arc;
use std::time::Duration;

use super::Comparer;
use super::machine::{self, Outcome};
use crate::partition::replica::Replica;
use vltava_metadata::support;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::comparison::{Answer, Difference, Extent, Kind, Question, Scope, Subject};
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};
use vltava_runtime::together::together;

/// How often a digest is asked for, if retention, compaction or an election gets in its way.
const ATTEMPTS: usize = 3;
/// The pause before another attempt, and between two questions for a digest in the background.
const PAUSE: Duration = Duration::from_secs(1);
/// The most shares into which the keys of a log are divided.
const SHARES_MAX: u64 = 1 << 12;
const CHANGED: &str = "the replicas have changed meanwhile";

/// A comparison under way. Its errors are the reasons why its result is unknown.
struct Comparison<'a> {
    comparer: &'a Arc<Comparer>,
    replica: &'a Replica,
    /// The partition when the comparison began.
    partition: PartitionRegistration,
    nodes: Vec<NodeId>,
    is_compacted: bool,
    /// Whether a tool waits for the result. The replicas then compute their digests without pauses.
    is_urgent: bool,
    /// The offsets before this one are compared.
    next: Offset,
    /// The number of shares into which the keys are divided, each with a digest of its own.
    shares: u64,
    /// How many of these shares have been compared.
    shares_done: u64,
    /// The end of the records when the comparison began.
    end: Option<Offset>,
    /// The difference that has been confirmed so far.
    found: Option<Difference>,
}

impl Comparer {
    /// Compares the replicas of a partition that are in sync, and keeps the result.
    pub(super) async fn compare(self: &Arc<Self>, replica: &Replica, is_urgent: bool) -> Answer {
        let mut answer = Answer::Unknown("its leader or its in-sync set keeps changing".into());
        for _ in 0..ATTEMPTS {
            let Some(partition) = self.registration(replica.id) else {
                return Answer::Unknown("the partition is gone".into());
            };
            if let Some(verdict) = Comparison::new(self, replica, partition, is_urgent).run().await
            {
                answer = verdict;
                break;
            }
        }

        let result_index = match &answer {
            Answer::Equal(_) => 0,
            Answer::Different(_) => 1,
            _ => 2,
        };
        self.counts.lock()[result_index] += 1;
        answer
    }

    pub(super) fn registration(&self, id: TopicIdPartition) -> Option<PartitionRegistration> {
        self.peers.image.load().topics.partition_by_id(id.topic_id, id.partition).cloned()
    }

    /// Clears the partition's finding after the replicas `equal` were found equal. The finding
    /// stays if it names a current replica that is not among them.
    pub(super) async fn note_equal(
        &self,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
        equal: &[NodeId],
    ) {
        let finding = self.findings.lock().get(&id).map(|(difference, _)| difference.clone());
        let unresolved = finding.filter(|difference| {
            difference
                .groups
                .iter()
                .flatten()
                .any(|node| partition.is_replica(*node) && !equal.contains(node))
        });
        self.set_finding(id, unresolved.map(|difference| (difference, partition.partition_epoch)))
            .await;
    }

    /// Repeats a question to `node`, which may be this broker, until its answer is not pending.
    pub(super) async fn ask(
        self: &Arc<Self>,
        node: NodeId,
        question: Question,
        is_urgent: bool,
    ) -> Answer {
        loop {
            let answer = if node == self.node_id {
                self.answer(question).await
            } else {
                match self.peers.ask(node, &question.request()).await {
                    Ok(response) => Answer::from_response(&response)
                        .unwrap_or_else(|why| Answer::Unknown(format!("it {why}"))),
                    Err(code) => Answer::Unknown(format!("it does not answer ({code})")),
                }
            };
            if answer != Answer::Pending {
                return answer;
            }
            if !is_urgent {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

impl<'a> Comparison<'a> {
    /// Prepares the comparison of the replicas in sync whose brokers have this feature.
    fn new(
        comparer: &'a Arc<Comparer>,
        replica: &'a Replica,
        partition: PartitionRegistration,
        is_urgent: bool,
    ) -> Self {
        let image = comparer.peers.image.load();
        let mut nodes = partition.isr.clone();
        nodes.retain(|node| support::COMPARISON.is_on_broker(&image, *node));
        nodes.sort_unstable();
        Self {
            comparer,
            replica,
            partition,
            nodes,
            is_compacted: replica.settings().log.compact,
            is_urgent,
            next: 0,
            shares: 1,
            shares_done: 0,
            end: None,
            found: None,
        }
    }

    /// Compares the replicas step by step, and records or clears the partition's finding.
    ///
    /// A step that fails is tried again, up to `ATTEMPTS` times in a row. Returns `None` if the
    /// first difference showed only after the partition's leader or in-sync set had changed. The
    /// comparison must then be repeated.
    async fn run(mut self) -> Option<Answer> {
        let id = self.replica.id;
        let mut failures = 0;
        let mut is_done = self.nodes.len() < 2;
        while !is_done {
            let found_before = self.found.clone();
            let stepped = self.step().await;

            // The remaining steps may take hours, or be given up, so a new difference is stored at
            // once.
            if let Some(difference) = self.found.clone()
                && self.found != found_before
            {
                // A change of the partition may explain the new difference, so only an earlier one
                // is reported then. A damaged batch counts even so: damage causes such a change,
                // because the damaged replica leaves the in-sync set.
                if self.has_changed() && difference.kind != Kind::Damage {
                    return found_before.map(Answer::Different);
                }
                tracing::error!(partition = %self.replica.name, %difference, "the replicas differ: see docs/recovery.md");
                self.comparer
                    .set_finding(id, Some((difference, self.partition.partition_epoch)))
                    .await;
            }

            failures = if stepped.is_ok() { 0 } else { failures + 1 };
            match stepped {
                Ok(was_last) => is_done = was_last,
                Err(why) if failures == ATTEMPTS => {
                    return Some(self.found.map_or(Answer::Unknown(why), Answer::Different));
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }

        if self.found.is_none() {
            self.comparer.note_equal(id, &self.partition, &self.nodes).await;
        }
        Some(self.found.map_or(Answer::Equal(self.nodes), Answer::Different))
    }

    /// Whether the partition's epoch or its cleanup policy has changed since the comparison began.
    fn has_changed(&self) -> bool {
        let current = self.comparer.registration(self.replica.id);
        current.is_none_or(|current| current.partition_epoch != self.partition.partition_epoch)
            || self.replica.settings().log.compact != self.is_compacted
    }

    /// Returns the difference if a replica has lost records at the start of its log, which digests
    /// of the common offsets cannot show. `extents` are the replicas' offsets and sizes.
    async fn check_log_starts(&self, extents: &[Extent]) -> Result<Option<Difference>, String> {
        let Some(missing) = machine::missing_start(&self.nodes, extents) else { return Ok(None) };

        // Look again after a pause, since a follower adopts its leader's start only with its next
        // fetch.
        tokio::time::sleep(PAUSE).await;
        let still_missing = machine::missing_start(&self.nodes, &self.extents().await?);
        if still_missing.as_ref() != Some(&missing) {
            return Err(CHANGED.into());
        }
        Ok(Some(missing))
    }

    /// Compares the next range of offsets, or the next share of keys. Returns `true` if nothing is
    /// left to compare. A difference goes into `self.found` only after a second look confirms it.
    /// After an error, `run` tries the same step again.
    async fn step(&mut self) -> Result<bool, String> {
        let extents = self.extents().await?;
        if let Some(missing) = self.check_log_starts(&extents).await? {
            // A difference that an earlier step has found takes precedence.
            self.found.get_or_insert(missing);
            return Ok(true);
        }

        // Choose the scope of this step among the offsets that all replicas have: the next range,
        // or, in a comparison by key, all of these offsets but only one share of the keys.
        let common = machine::common(&extents, self.is_compacted, self.is_urgent);
        // The end is fixed at the first step: new records may come faster than they are compared.
        let end = *self.end.get_or_insert(common.to);
        let mut scope = machine::window(common, &extents, self.next);
        let compares_by_key = scope.keys.is_some();
        if let Some(keys) = &mut scope.keys {
            keys.shares = self.shares;
            keys.share = self.shares_done;
        }

        match self.judge(scope, common.from).await? {
            // The digests differ. Narrow the difference down to exact offsets, and then go on.
            Outcome::Unequal(rough) => self.locate_difference(scope, common.from, rough).await?,
            Outcome::Faulty(found) => {
                // A replica has a damaged batch or lacks a transaction marker. Ask again: such a
                // fault counts only if it is seen twice.
                if self.judge(scope, common.from).await? != Outcome::Faulty(found.clone()) {
                    return Err(CHANGED.into());
                }
                self.found = Some(found);
                return Ok(true);
            }
            Outcome::TooManyKeys if self.shares < SHARES_MAX => {
                // Begin again with smaller shares of the keys.
                self.shares *= 4;
                self.shares_done = 0;
                return Ok(false);
            }
            Outcome::TooManyKeys => {
                return Err("it has too many keys that are not compacted".into());
            }
            // `judge` has turned an unknown outcome into an error.
            Outcome::Equal | Outcome::Unknown(_) => {}
        }

        self.next = scope.to;
        if compares_by_key {
            self.shares_done += 1;
            return Ok(self.shares_done == self.shares);
        }
        Ok(self.next >= end.min(common.to))
    }

    /// Finds the exact offsets of the `rough` difference that the digests of `scope` have shown,
    /// and adds them to `self.found`. `start` is where the replicas' common offsets begin. Fails if
    /// the difference does not show a second time.
    async fn locate_difference(
        &mut self,
        scope: Scope,
        start: Offset,
        rough: Difference,
    ) -> Result<(), String> {
        let first = self.narrow(scope, start, rough.first, |difference| difference.first).await;
        let last = self.narrow(scope, start, rough.last, |difference| difference.last).await;
        let is_confirmed = first.or(last).is_some()
            || matches!(self.judge(scope, start).await?, Outcome::Unequal(_));
        if !is_confirmed {
            return Err(CHANGED.into());
        }

        let first = first.unwrap_or(rough.first);
        let last = last.unwrap_or(rough.last);
        let found = self.found.get_or_insert(Difference { first, last, ..rough });
        found.first = found.first.min(first);
        found.last = found.last.max(last);
        Ok(())
    }

    /// Finds the first or the last offset that differs, as `side` chooses, by asking for digests of
    /// ever smaller ranges. `near` is an offset in the part of `scope` that contains it, and
    /// `start` is where the replicas' common offsets begin. Returns `None` if the difference
    /// disappears.
    async fn narrow(
        &self,
        mut scope: Scope,
        start: Offset,
        mut near: Offset,
        side: fn(&Difference) -> Offset,
    ) -> Option<Offset> {
        loop {
            let len = scope.part_len();
            let from = near - (near - scope.from) % len;
            scope = Scope { from, to: scope.to.min(from + len), ..scope };
            let Ok(Outcome::Unequal(closer)) = self.judge(scope, start).await else { return None };
            near = side(&closer);
            if scope.part_len() == 1 {
                return Some(near);
            }
        }
    }

    /// Asks all replicas for their offsets. The result is in the order of `self.nodes`.
    async fn extents(&self) -> Result<Vec<Extent>, String> {
        self.ask_all(Subject::Extent)
            .await
            .into_iter()
            .map(|(node, answer)| match answer {
                Answer::Extent(extent) if extent.start >= 0 => Ok(extent),
                other => Err(machine::unknown(node, &other)),
            })
            .collect()
    }

    /// Asks all replicas for their digests of `scope`, and compares them.
    async fn judge(&self, scope: Scope, start: Offset) -> Result<Outcome, String> {
        match machine::judge(&scope, start, &self.ask_all(Subject::Digest(scope)).await) {
            Outcome::Unknown(why) => Err(why),
            outcome => Ok(outcome),
        }
    }

    async fn ask_all(&self, subject: Subject) -> Vec<(NodeId, Answer)> {
        let TopicIdPartition { topic_id, partition } = self.replica.id;
        let question = Question { topic_id, partition, subject };
        together(
            self.nodes.iter().map(async |node| {
                (*node, self.comparer.ask(*node, question, self.is_urgent).await)
            }),
        )
        .await
    }
}

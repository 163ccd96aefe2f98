//! One comparison of a partition's replicas: asks them for digests until it knows that they are equal, or where they
//! differ.

use std::sync::Arc;
use std::time::Duration;

use super::machine::{self, Outcome};
use super::{Comparer, Finding};
use crate::partition::replica::Replica;
use vltava_metadata::support;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::comparison::{
    Answer, Difference, Extent, Keys, Kind, Question, Scope, Subject,
};
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};
use vltava_runtime::together::together;

/// How often a digest is asked for, if retention, compaction or an election gets in its way.
const ATTEMPTS: usize = 3;
/// The pause before another attempt, and between two questions for a digest in the background.
const PAUSE: Duration = Duration::from_secs(1);
/// The most shares into which the keys of a log are divided.
const SHARES_MAX: u64 = 1 << 12;

/// A comparison under way. Its errors are the reasons why its result is unknown.
struct Comparison<'a> {
    comparer: &'a Arc<Comparer>,
    id: TopicIdPartition,
    nodes: Vec<NodeId>,
    is_compacted: bool,
    is_urgent: bool,
    /// The offsets before this one are compared.
    next: Offset,
    /// The number of shares of the keys, and how many of them are compared.
    shares: (u64, u64),
    /// The end of the records when the comparison began.
    end: Option<Offset>,
    found: Option<Difference>,
}

impl Comparer {
    /// Compares the replicas of a partition that are in sync, and keeps the result.
    pub(super) async fn compare(self: &Arc<Self>, replica: &Replica, is_urgent: bool) -> Answer {
        let Some(before) = self.registration(replica.id) else {
            return Answer::Unknown("the partition is gone".into());
        };
        let image = self.peers.image.load_full();
        let mut nodes = before.isr.clone();
        nodes.retain(|node| support::COMPARISON.is_on_broker(&image, *node));
        nodes.sort_unstable();
        drop(image);
        let mut comparison = Comparison {
            comparer: self,
            id: replica.id,
            nodes,
            is_compacted: replica.settings().log.compact,
            is_urgent,
            next: 0,
            shares: (1, 0),
            end: None,
            found: None,
        };
        let ended = comparison.run().await;
        let is_unchanged = self
            .registration(replica.id)
            .is_some_and(|it| it.partition_epoch == before.partition_epoch)
            && replica.settings().log.compact == comparison.is_compacted;
        let answer = match (comparison.found, ended) {
            // Damage makes its replica leave the in-sync set.
            (Some(found), _) if is_unchanged || found.kind == Kind::Damage => {
                Answer::Different(found)
            }
            (_, Err(why)) => Answer::Unknown(why),
            (None, Ok(())) => Answer::Equal(comparison.nodes),
            (Some(_), Ok(())) => {
                Answer::Unknown("its leader or its in-sync set has changed meanwhile".into())
            }
        };
        self.keep(replica, &before, &answer);
        answer
    }

    pub(super) fn registration(&self, id: TopicIdPartition) -> Option<PartitionRegistration> {
        self.peers.image.load().topics.partition_by_id(id.topic_id, id.partition).cloned()
    }

    fn keep(&self, replica: &Replica, partition: &PartitionRegistration, answer: &Answer) {
        let (mut findings, name) = (self.findings.lock(), replica.name.clone());
        let partition_epoch = partition.partition_epoch;
        let result = match answer {
            Answer::Equal(equal) => {
                // A replica that was left out may still have its difference.
                let is_open = |known: &Finding| {
                    let mut involved = known.difference.groups.iter().flatten();
                    involved.any(|node| partition.is_replica(*node) && !equal.contains(node))
                };
                match findings.get_mut(&replica.id).filter(|known| is_open(known)) {
                    Some(known) => known.partition_epoch = partition_epoch,
                    None => drop(findings.remove(&replica.id)),
                }
                0
            }
            Answer::Different(difference) => {
                tracing::error!(partition = %name, %difference, "the replicas differ: see docs/recovery.md");
                let difference = difference.clone();
                findings.insert(replica.id, Finding { name, difference, partition_epoch });
                1
            }
            other => {
                tracing::debug!(partition = %name, ?other, "the replicas could not be compared");
                2
            }
        };
        self.counts.lock()[result] += 1;
    }
}

impl Comparison<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let mut failures = 0;
        while self.nodes.len() > 1 {
            match self.step().await {
                Ok(true) => break,
                Ok(false) => failures = 0,
                Err(why) if failures + 1 == ATTEMPTS => return Err(why),
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }

    /// Compares the next range of offsets, or the next share of keys. True if nothing is left.
    async fn step(&mut self) -> Result<bool, String> {
        let extents = self.extents().await?;
        let common = machine::common(&extents, self.is_compacted, self.is_urgent);
        // New records may come faster than they are compared.
        let end = *self.end.get_or_insert(common.to);
        let mut scope = machine::window(common, &extents, self.next);
        let (shares, share) = self.shares;
        scope.keys = scope.keys.map(|keys| Keys { shares, share, ..keys });
        match self.judge(scope, common.from).await? {
            Outcome::Unequal(rough) => {
                let first = self.narrow(scope, common.from, rough.first, |it| it.first).await?;
                let last = self.narrow(scope, common.from, rough.last, |it| it.last).await?;
                let found = self.found.get_or_insert(Difference { first, last, ..rough });
                (found.first, found.last) = (found.first.min(first), found.last.max(last));
            }
            Outcome::Faulty(found) => {
                if self.judge(scope, common.from).await? != Outcome::Faulty(found.clone()) {
                    return Err("the replicas have changed meanwhile".into());
                }
                self.found = Some(found);
                return Ok(true);
            }
            Outcome::TooManyKeys if shares < SHARES_MAX => {
                self.shares = (shares * 4, 0);
                return Ok(false);
            }
            Outcome::TooManyKeys => {
                return Err("it has too many keys that are not compacted".into());
            }
            Outcome::Equal | Outcome::Unknown(_) => {}
        }
        self.next = scope.to;
        self.shares.1 += u64::from(scope.keys.is_some());
        Ok(if scope.keys.is_some() { share + 1 == shares } else { self.next >= end.min(common.to) })
    }

    /// The first or the last offset that differs, as `side` chooses. `near` is in the part of `scope` that has it.
    async fn narrow(
        &self,
        mut scope: Scope,
        start: Offset,
        mut near: Offset,
        side: fn(&Difference) -> Offset,
    ) -> Result<Offset, String> {
        loop {
            let len = scope.part_len();
            let from = near - (near - scope.from) % len;
            scope = Scope { from, to: scope.to.min(from + len), ..scope };
            let Outcome::Unequal(closer) = self.judge(scope, start).await? else {
                return Err("the replicas have changed meanwhile".into());
            };
            near = side(&closer);
            if scope.part_len() == 1 {
                return Ok(near);
            }
        }
    }

    async fn extents(&self) -> Result<Vec<Extent>, String> {
        let extent = |(node, answer)| match answer {
            Answer::Extent(it) if it.start >= 0 => Ok(it),
            other => Err(machine::unknown(node, &other)),
        };
        self.ask_all(Subject::Extent).await.into_iter().map(extent).collect()
    }

    async fn judge(&self, scope: Scope, start: Offset) -> Result<Outcome, String> {
        match machine::judge(&scope, start, &self.ask_all(Subject::Digest(scope)).await) {
            Outcome::Unknown(why) => Err(why),
            outcome => Ok(outcome),
        }
    }

    async fn ask_all(&self, subject: Subject) -> Vec<(NodeId, Answer)> {
        let question =
            Question { topic_id: self.id.topic_id, partition: self.id.partition, subject };
        together(self.nodes.iter().map(async |node| (*node, self.ask(*node, question).await))).await
    }

    async fn ask(&self, node: NodeId, question: Question) -> Answer {
        let Comparer { node_id, peers, .. } = &**self.comparer;
        loop {
            let answer = match node == *node_id {
                true => self.comparer.answer(question).await,
                false => peers.ask(node, &question.request()).await.map_or_else(
                    |code| Answer::Unknown(format!("it does not answer ({code})")),
                    |response| {
                        Answer::of(&response)
                            .unwrap_or_else(|why| Answer::Unknown(format!("it {why}")))
                    },
                ),
            };
            if answer != Answer::Pending {
                return answer;
            }
            if !self.is_urgent {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

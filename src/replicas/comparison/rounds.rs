//! The comparison in the background, which checks that replicas have the same records. In each
//! round a broker goes through the partitions that it leads, one after the other. A *finding* is a
//! difference that was found, and is stored until a later comparison clears it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Comparer;
use vltava_protocol::comparison::{Answer, Question, Subject};
use vltava_protocol::random::entropy;
use vltava_protocol::types::TopicIdPartition;

/// The first round begins this long after the start, when the node has caught up.
const FIRST_AFTER: Duration = Duration::from_secs(10 * 60);
/// How often the setting and the known differences are checked between two rounds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before each partition, which limits the questions about small ones.
const PAUSE: Duration = Duration::from_millis(250);

impl Comparer {
    /// Compares all partitions that this broker leads, in one round after another, with
    /// `replica.comparison.interval.ms` between the rounds. Never returns.
    pub async fn run_rounds(self: Arc<Self>) {
        let mut last_round_end = Instant::now();
        let mut wait_max = FIRST_AFTER;
        self.load_findings().await;

        loop {
            sleep(CHECK_INTERVAL).await;
            self.recheck_findings().await;
            let is_round_due = self
                .interval()
                .is_some_and(|interval| last_round_end.elapsed() >= interval.min(wait_max));
            if !is_round_due {
                continue;
            }

            for id in self.partitions_for_round() {
                sleep(PAUSE).await;
                // There is no interval if the rounds have been switched off meanwhile.
                if let Some(replica) = self.table.get(&id)
                    && self.interval().is_some()
                {
                    tokio::select! {
                        biased;
                        // `compare` stores a difference itself. `false` means "not urgent".
                        answer = self.compare(&replica, false) => if let Answer::Unknown(why) = answer {
                            tracing::warn!(partition = %replica.name, why, "the replicas could not be compared in this round");
                        },
                        // Cancelled if the rounds are switched off, or the replica leaves this
                        // broker.
                        () = self.until_unwanted(id) => {}
                    }
                }
                self.recheck_findings().await;
            }
            last_round_end = Instant::now();
            // Only the first round may begin before the interval has passed.
            wait_max = Duration::MAX;
        }
    }

    /// Lists the partitions that this broker leads and that have other replicas, in the order in
    /// which a round compares them.
    fn partitions_for_round(&self) -> Vec<TopicIdPartition> {
        let mut led = self.table.filtered(|replica| replica.leads() && !replica.is_alone());
        led.sort_unstable_by_key(|replica| replica.id);

        // Begin at a random partition, so that a node that restarts more often than a round takes
        // still gets to all of them.
        let random = u16::from_be_bytes([entropy()[0], entropy()[1]]);
        let first = usize::from(random) % led.len().max(1);
        // Keep only the ids, or a deleted replica would hold its files open for the whole round.
        let mut ids = Vec::from_iter(led.into_iter().map(|replica| replica.id));
        ids.rotate_left(first);
        ids
    }

    /// Waits until the rounds are switched off, or the replica has left this broker: one comparison may take hours.
    async fn until_unwanted(&self, id: TopicIdPartition) {
        while self.interval().is_some() && self.table.get(&id).is_some() {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// `replica.comparison.interval.ms`, or `None` if the rounds are switched off.
    fn interval(&self) -> Option<Duration> {
        let interval_ms = self.peers.config.load().replica_comparison_interval_ms();
        u64::try_from(interval_ms).ok().map(Duration::from_millis)
    }

    /// Repeats the comparison of each partition with a known difference, if the partition has
    /// changed since and all its replicas are in sync: it may have been repaired. This broker need
    /// not lead the partition any more.
    async fn recheck_findings(self: &Arc<Self>) {
        let findings = self.findings.lock().clone();
        for (id, (_, compared_epoch)) in findings {
            let Some(current) = self.registration(id) else {
                // The partition was deleted, unless this broker has no replicas at all: then its
                // metadata may just not be loaded yet.
                if !self.table.all().is_empty() {
                    self.set_finding(id, None).await;
                }
                continue;
            };
            if current.partition_epoch == compared_epoch
                || current.isr.len() != current.replicas.len()
            {
                continue;
            }

            if let Some(replica) = self.table.get(&id) {
                self.compare(&replica, false).await;
                continue;
            }
            // The replica has left this broker, so ask the leader to compare. If it finds a
            // difference, it stores the finding itself, and this broker can drop its own.
            let question = Question {
                topic_id: id.topic_id,
                partition: id.partition,
                subject: Subject::Verdict,
            };
            match self.ask(current.leader, question, false).await {
                Answer::Equal(equal) => self.note_equal(id, &current, &equal).await,
                Answer::Different(_) => self.set_finding(id, None).await,
                _ => {}
            }
        }
    }
}

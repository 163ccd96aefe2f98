//! Simulated disasters after which no replica is known to be complete, and the best one must be
//! found. The methods return `None` after a violated invariant, which ends the run.

use std::time::Duration;

use super::census::Census;
use super::receipts::{Duty, Values};
use super::{BROKERS, Disaster, partitions};
use crate::clients::topics;
use crate::world::World;
use vltava_client::ClientError;
use vltava_client::admin::partitions::{Election, elect};
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;

/// The time after which the writers have read all responses of a node that has died.
const LAST_RESPONSES: Duration = Duration::from_secs(2);

impl Disaster {
    /// All nodes lose power, and return in any order. Sometimes the power fails again while they recover.
    pub(super) async fn black_out(&mut self) -> Option<()> {
        let restarts = self.world.random.below(2);
        self.restart_brokers(restarts).await?;
        let order = self.shuffled(BROKERS);
        // The clients of an ordinary run tolerate no loss, so with them one broker keeps all its
        // records.
        let spared = (self.has_applications || self.one_in(3)).then_some(order[0]);
        if self.one_in(4) {
            // A broker stops early. Its replica is then stale, but has lost nothing that it ever
            // had.
            self.stop_or_kill(order[1]).await;
        }
        self.await_new_records().await?;
        self.world.pause_up_to(5_000).await;

        self.cut_power(spared).await;
        if !self.has_applications && self.one_in(4) {
            // The power fails again during the recovery.
            self.start_all(300).await;
            self.world.pause_up_to(8_000).await;
            self.cut_power(spared).await;
        }

        let gap_ms = *self.world.random.choose(&[1, 1_000, 10_000]);
        self.start_all(gap_ms).await;
        self.stop_on_finding()
    }

    /// Takes the power from all machines. The `spared` machine has just written everything to its
    /// disks, and loses nothing.
    async fn cut_power(&mut self, spared: Option<usize>) {
        let before = Census::read(&self.world.machines).in_logs;
        let total = before.len();

        let World { machines, network, random, event_log, .. } = &mut self.world;
        for (node, machine) in machines.iter_mut().enumerate() {
            match random.below(4) {
                _ if Some(node) == spared => machine.kill(network),
                0 => machine.lose_power(network, random.next_u64()),
                _ => machine.lose_file_ends(network, random.next_u64()),
            }
            let left = Census::read([&*machine]).in_logs.len();
            event_log.note(format!(
                "node {} loses its power, and has {left} of {total} records",
                machine.id
            ));
        }
        self.count_losses(&before).await;
    }

    /// Excuses the records that the disks had `before`, and have lost. No broker may be running.
    async fn count_losses(&mut self, before: &Values) {
        self.world.run_for(LAST_RESPONSES).await;
        let Census { in_logs, behind_damage, gaps, aside } = Census::read(&self.world.machines);
        for (tp, offset) in gaps {
            self.world.shared.known.borrow_mut().allow_gap(tp, offset);
        }

        // A record that is only behind damage or outside the logs may be set aside. A record that
        // is on no disk may be missing.
        self.lower_duty(before, &in_logs, Duty::Keep);
        let anywhere = &(&in_logs | &behind_damage) | &aside;
        self.lower_duty(before, &anywhere, Duty::Nothing);
    }

    /// Lowers the cluster's duty to `duty` for the records that are in `before` and not in `left`.
    fn lower_duty(&mut self, before: &Values, left: &Values, duty: Duty) {
        self.receipts.borrow_mut().lower_duty(before, left, duty);
        if !before.is_subset(left) {
            // Other records will be committed at the same offsets.
            self.world.replicas.exempt_topic(self.topic_id());
        }
    }

    /// The brokers fail one after the other, and the last stays away. The operator forces an election among the others.
    pub(super) async fn force_election(&mut self) -> Option<()> {
        let order = self.shuffled(BROKERS);
        // `stale` fails first and has the fewest records. `last` has the most, and stays away.
        let stale = order[0];
        let better = order[1];
        let last = order[2];
        self.stop_or_kill(stale).await;
        self.await_new_records().await?;
        self.await_new_records().await?;
        let seed = self.world.random.next_u64();
        if self.one_in(3) {
            self.note(format!("node {} loses its power", self.world.machines[better].id));
            self.world.machines[better].lose_file_ends(&self.world.network, seed);
        }
        self.world.kill_node(better);
        self.world.pause_up_to(7_000).await;
        self.world.kill_node(last);
        // Let the writers read the last responses of the dead brokers.
        self.world.run_for(LAST_RESPONSES).await;

        // If the brokers are controllers too, two must return to form a quorum. Otherwise the stale
        // broker sometimes returns alone.
        let is_alone = self.world.site.features.separate_controllers > 0 && self.one_in(3);
        let returning = if is_alone { vec![stale] } else { vec![stale, better] };
        // Read from the disks which records any broker has, and which the returning brokers have.
        let records_anywhere = Census::read(&self.world.machines).in_logs;
        let records_reachable =
            Census::read(returning.iter().map(|node| &self.world.machines[*node])).in_logs;
        for node in &returning {
            self.world.start(*node);
        }
        self.reach("the return of the brokers", |world| {
            let is_present = |id| returning.iter().any(|node| world.machines[*node].id == id);
            returning.iter().all(|node| world.machines[*node].serves())
                && partitions().all(|tp| world.metadata.leader(&tp).is_none_or(is_present))
        })
        .await?;
        self.world.pause_up_to(3_000).await;

        self.note(format!(
            "an election is forced, with {} of {} records",
            records_reachable.len(),
            records_anywhere.len()
        ));
        // Records that only the absent brokers have need not be served. But they must be set aside
        // and reported when those brokers return.
        self.lower_duty(&records_anywhere, &records_reachable, Duty::Keep);
        self.elect().await?;

        if !is_alone && self.one_in(2) {
            self.await_new_records().await?;
        }
        self.recover_fully().await?;
        if self.one_in(3) {
            // The last broker has set its surplus records aside. These records, and its report of
            // them, must survive a power failure.
            self.world.take_power(last);
        }
        Some(())
    }

    /// Asks for unclean elections until none is refused as too early, and waits for leaders.
    /// Sometimes it first allows unclean elections in the topic's settings.
    async fn elect(&mut self) -> Option<()> {
        let is_allowed = self.one_in(4);
        self.operate("an answer to the election", async move |client| {
            if is_allowed {
                let allowed = [("unclean.leader.election.enable", "true")];
                topics::set(client, ResourceType::TOPIC, super::TOPIC, &allowed).await;
            }

            let tps = partitions().collect();
            loop {
                let answer = elect(&mut client.cluster, Election::Unclean, Some(&tps), 2_500).await;
                client.shared.event_log.note(format!("the election gives {answer:?}"));
                let must_retry = match &answer {
                    Ok(results) => {
                        results.iter().any(|(_, result)| result.as_ref().is_err_and(is_too_early))
                    }
                    Err(_) => true,
                };
                if !must_retry {
                    break;
                }
                tokio::time::sleep(LAST_RESPONSES).await;
            }
        })
        .await?;

        self.reach("leaders after the election", |world| {
            partitions().all(|tp| world.metadata.leader(&tp).is_some())
        })
        .await
    }
}

/// Whether an election has failed because brokers that have just started have not reported their
/// logs yet. The operator then asks again.
fn is_too_early(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::EligibleLeadersNotAvailable)
}

//! Disasters after which no replica is known to be complete, and the best one must be found.

use std::time::Duration;

use super::census::Census;
use super::receipts::{Duty, Values};
use super::{BROKERS, Disaster, places};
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
        self.roll(restarts).await?;
        let order = self.shuffled(BROKERS);
        let whole = (self.has_applications || self.one_in(3)).then_some(order[0]);
        if self.one_in(4) {
            // This replica is stale, but has lost nothing that it ever had.
            self.end(order[1]).await;
        }
        self.write().await?;
        self.world.pause(5_000).await;
        self.cut_power(whole).await;
        if !self.has_applications && self.one_in(4) {
            self.start_all(300).await;
            self.world.pause(8_000).await;
            self.cut_power(whole).await;
        }
        let gap_ms = *self.world.random.one(&[1, 1_000, 10_000]);
        self.start_all(gap_ms).await;
        self.is_sound()
    }

    /// Takes the power from all machines. The one that is `whole` has just written everything to its disks.
    async fn cut_power(&mut self, whole: Option<usize>) {
        let before = Census::of(&self.world.homes).in_logs;
        let World { homes, network, random, event_log, .. } = &mut self.world;
        for (node, home) in homes.iter_mut().enumerate() {
            match random.below(4) {
                _ if Some(node) == whole => home.kill(network),
                0 => home.lose_power(network, random.next_u64()),
                _ => home.lose_file_ends(network, random.next_u64()),
            }
            let (left, all) = (Census::of([&*home]).in_logs.len(), before.len());
            event_log
                .note(format!("node {} loses its power, and has {left} of {all} records", home.id));
        }
        self.count_losses(&before).await;
    }

    /// Frees the cluster from the records that the disks had `before`, and have lost. No broker runs.
    async fn count_losses(&mut self, before: &Values) {
        self.world.pass(LAST_RESPONSES).await;
        let Census { in_logs, behind_damage, gaps, aside } = Census::of(&self.world.homes);
        for (place, offset) in gaps {
            self.world.shared.known.borrow_mut().allow_gap(place, offset);
        }
        self.lower(before, &in_logs, Duty::Keep);
        self.lower(before, &(&(&in_logs | &behind_damage) | &aside), Duty::Nothing);
    }

    fn lower(&mut self, before: &Values, left: &Values, duty: Duty) {
        self.receipts.borrow_mut().lower(before, left, duty);
        if !before.is_subset(left) {
            // Other records will be committed at the same offsets.
            self.world.replicas.ignore(self.topic_id());
        }
    }

    /// The brokers fail one after the other, and the last stays away. The operator forces an election among the others.
    pub(super) async fn force_election(&mut self) -> Option<()> {
        let order = self.shuffled(BROKERS);
        let stale = order[0];
        let better = order[1];
        let last = order[2];
        self.end(stale).await;
        self.write().await?;
        self.write().await?;
        let seed = self.world.random.next_u64();
        if self.one_in(3) {
            self.note(format!("node {} loses its power", self.world.homes[better].id));
            self.world.homes[better].lose_file_ends(&self.world.network, seed);
        }
        self.world.kill_node(better);
        self.world.pause(7_000).await;
        self.world.kill_node(last);
        self.world.pass(LAST_RESPONSES).await;

        // Brokers that are controllers too need two for a quorum.
        let is_alone = self.world.site.features.separate_controllers > 0 && self.one_in(3);
        let present = if is_alone { vec![stale] } else { vec![stale, better] };
        let all = Census::of(&self.world.homes).in_logs;
        let reachable = Census::of(present.iter().map(|node| &self.world.homes[*node])).in_logs;
        present.iter().for_each(|node| self.world.start(*node));
        let is_stuck = |world: &World| {
            present.iter().all(|node| world.homes[*node].serves())
                && places().all(|place| {
                    world
                        .metadata
                        .leader(&place)
                        .is_none_or(|id| present.iter().any(|node| world.homes[*node].id == id))
                })
        };
        self.reach("the return of the brokers", is_stuck).await?;
        self.world.pause(3_000).await;
        self.note(format!(
            "an election is forced, with {} of {} records",
            reachable.len(),
            all.len()
        ));
        self.lower(&all, &reachable, Duty::Keep);
        self.elect().await?;
        if !is_alone && self.one_in(2) {
            self.write().await?;
        }
        self.gather().await?;
        if self.one_in(3) {
            // The records that it has set aside, and its report of them, must outlast this.
            self.world.take_power(last);
        }
        Some(())
    }

    /// Asks for unclean elections, or allows them in the topic's settings, and waits for leaders.
    async fn elect(&mut self) -> Option<()> {
        let are_led = |world: &World| places().all(|place| world.metadata.leader(&place).is_some());
        let is_allowed = self.one_in(4);
        self.operate("an answer to the election", async move |client| {
            if is_allowed {
                let allowed = [("unclean.leader.election.enable", "true")];
                topics::set(client, ResourceType::TOPIC, super::TOPIC, &allowed).await;
            }
            let places = places().collect();
            loop {
                let told =
                    elect(&mut client.cluster, Election::Unclean, Some(&places), 2_500).await;
                client.shared.event_log.note(format!("the election gives {told:?}"));
                // Brokers that have just started may not have reported their logs, and then the operator asks again.
                let is_early = |error: &ClientError| {
                    error.code() == Some(ErrorCode::EligibleLeadersNotAvailable)
                };
                if told
                    .is_ok_and(|all| !all.iter().any(|(_, one)| one.as_ref().is_err_and(is_early)))
                {
                    break;
                }
                tokio::time::sleep(LAST_RESPONSES).await;
            }
        })
        .await?;
        self.reach("leaders after the election", are_led).await
    }
}

//! Small accidents in a simulated cluster that damage no disk, and so excuse no loss of records.
//! The methods return `None` after a violated invariant, which ends the run.

use std::time::Duration;

use super::{BROKERS, Disaster, TOPIC};
use crate::clients::topics;
use vltava_metadata::configs::ResourceType;
use vltava_network::transport::memory::Link;
use vltava_protocol::types::Millis;

/// Longer than records, offsets and producers are kept.
const MONTH_MS: Millis = 30 * 24 * 60 * 60 * 1_000;
/// Long enough for every periodic check of expiry to run.
const EXPIRY_CHECKS: Duration = Duration::from_millis(3_500);

impl Disaster {
    /// Sets one node's clock wrong by a month for some seconds, in which it or another node may
    /// restart. Then a broker restarts, so that leaders change. Nothing may have expired because of
    /// the clock.
    pub(super) async fn set_clock_wrong(&mut self) -> Option<()> {
        let order = self.shuffled(self.world.machines.len());
        let node = order[0];
        let by_ms = if self.one_in(4) { -MONTH_MS } else { MONTH_MS };
        // In half of the runs a node restarts: the one with the wrong clock, or another.
        match self.world.random.below(4) {
            0 => self.stop_or_kill(node).await,
            1 => self.stop_or_kill(order[1]).await,
            _ => {}
        }

        self.note(format!(
            "the clock of node {} is set by {by_ms} ms",
            self.world.machines[node].id
        ));
        // `set_by` moves the clock by this amount. Each wait for `EXPIRY_CHECKS` below is long
        // enough for all periodic checks of expiry to run.
        self.world.machines[node].clock.set_by(by_ms);
        if self.one_in(4) {
            self.note("that node is cut off");
            self.world.isolate(node);
            self.world.run_for(EXPIRY_CHECKS).await;
        }
        self.recover_fully().await?;
        self.world.run_for(EXPIRY_CHECKS).await;

        self.note("the clock is right again");
        self.world.machines[node].clock.set_by(-by_ms);
        self.world.run_for(EXPIRY_CHECKS).await;
        self.restart_brokers(1).await
    }

    /// Slows the links between the nodes, so that clients hear of a leader before it knows that it leads.
    pub(super) fn delay_metadata(&mut self) {
        let machines = &self.world.machines;
        let slow = Link { is_cut: false, delay_max_ms: 900 };
        let late = &machines[self.world.random.below(BROKERS)];
        for other in machines.iter().filter(|other| other.id != late.id) {
            self.world.network.set_link(other.ip, late.ip, slow);
        }
    }

    /// Leaders refuse batches for a while, and then take them: replicas are missing, or leaders change.
    pub(super) async fn refuse_batches(&mut self) -> Option<()> {
        self.operate("a new setting", async |client| {
            topics::set(client, ResourceType::TOPIC, TOPIC, &[("min.insync.replicas", "3")]).await;
        })
        .await?;
        for node in self.shuffled(BROKERS).into_iter().take(2) {
            self.stop_or_kill(node).await;
            self.world.pause_up_to(2_000).await;
            self.recover_fully().await?;
            self.await_new_records().await?;
        }
        Some(())
    }
}

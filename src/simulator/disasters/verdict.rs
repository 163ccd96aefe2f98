//! Reads the topic back after a disaster, and looks on the disks for each record that is not served.

use std::time::Duration;

use super::census::Census;
use super::receipts::Values;
use super::{BROKERS, Disaster, Kind, partitions};
use crate::clients::Client;
use vltava_client::problems;

impl Disaster {
    /// Checks that each record that a producer has reported as delivered is served, or else was
    /// destroyed by the disaster, or is *set aside*: kept in a folder that is not served, on a node
    /// that reports this as a problem. All writes must have ended. Returns `None` after a
    /// violation.
    pub(super) async fn check_final_state(&mut self) -> Option<()> {
        self.recover_fully().await?;
        // The followers learn what is committed with their next fetch.
        self.world.run_for(Duration::from_secs(1)).await;

        let world = &self.world;
        let mut client = Client::for_task("judge", &self.world.shared);
        let problems = problems::broker_problems(&mut client.cluster, Vec::new())
            .await
            .map_err(|error| world.event_log.report_violation(error))
            .ok()?;
        for problem in &problems {
            self.note(format!("node {} reports: {}", problem.node, problem.text));
        }
        // Refused batches damage nothing, so no node may report a problem after them.
        if let Some(problem) = problems.first()
            && self.kind == Kind::Refusals
        {
            world.event_log.report_violation(format!("a false alarm: {}", problem.text));
        }

        let aside = Census::read(&world.machines).aside;
        for tp in partitions() {
            // Each in-sync replica must have the whole log, and not only the leader that is read.
            world.check_copies(&tp).await;
            let served = world.read(&mut client, &tp).await?;
            // A record counts as reported only on a broker that names its partition in a problem.
            let reporters = world.machines[..BROKERS].iter().filter(|machine| {
                problems.iter().any(|problem| {
                    problem.node == machine.id && problem.text.contains(&tp.to_string())
                })
            });
            let reported: Values = Census::read(reporters).aside;
            self.receipts.borrow().compare(&tp, &served, &aside, &reported);
            // Also compare the served records with all that clients have seen.
            world.compare(&tp, &served);
        }

        world.compare_replicas().await;
        // Resume the comparison of committed records, which a loss of records had suspended.
        self.world.replicas.exempt_topic(None);
        self.world.replicas.check_again(&self.world.machines);
        self.stop_on_finding()
    }
}

//! Reads the topic back after a disaster, and looks on the disks for each record that is not served.

use std::time::Duration;

use super::census::Census;
use super::receipts::Values;
use super::{BROKERS, Disaster, Kind, places};
use crate::clients::Client;
use vltava_client::problems;

impl Disaster {
    /// Compares the delivery reports with the records that are served or set aside. Nobody writes any more.
    pub(super) async fn judge(&mut self) -> Option<()> {
        self.gather().await?;
        // The followers learn what is committed with their next fetch.
        self.world.pass(Duration::from_secs(1)).await;
        let world = &self.world;
        let mut client = Client::aside("judge", &self.world.shared);
        let problems = problems::of_brokers(&mut client.cluster, Vec::new())
            .await
            .map_err(|error| world.event_log.find(error))
            .ok()?;
        problems.iter().for_each(|it| self.note(format!("node {} reports: {}", it.node, it.text)));
        if let Some(problem) = problems.first()
            && self.kind == Kind::Refusals
        {
            world.event_log.find(format!("a false alarm: {}", problem.text));
        }
        let aside = Census::of(&world.homes).aside;
        for place in places() {
            world.check_copies(&place).await;
            let served = world.read(&mut client, &place).await?;
            let reporters = world.homes[..BROKERS].iter().filter(|home| {
                problems.iter().any(|it| it.node == home.id && it.text.contains(&place.to_string()))
            });
            let reported: Values = Census::of(reporters).aside;
            self.receipts.borrow().compare(&place, &served, &aside, &reported);
            world.compare(&place, &served);
        }
        world.compare_replicas().await;
        self.world.replicas.ignore(None);
        self.world.replicas.check_again(&self.world.homes);
        self.is_sound()
    }
}

//! The operator's work around the groups, ACLs and topics that clients change during planned
//! switches (`clients::changer`), and the check that no acknowledged change is lost.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::orders::{Order, operator};
use super::steps::NO_FAULTS;
use super::{Regions, TOPIC};
use crate::clients::Client;
use crate::clients::changer::{self, Changes, Item, Kind};
use crate::world::World;
use vltava_client::admin::topics;
use vltava_client::{ClientError, offsets};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::mirrors;
use vltava_protocol::types::{Offset, TopicPartition};

/// Long enough for a regular round of the sync, which could undo a change.
const ROUND_MAX: Duration = Duration::from_secs(3);

impl Regions {
    /// The names of the clients' topics in a cluster, sorted.
    fn changed_topics(&self, world: &World) -> Vec<String> {
        let topics = self.image(world).into_iter().flat_map(|image| image.topics.iter());
        let mut names: Vec<_> = topics.map(|topic| topic.name.to_string()).collect();
        names.retain(|name| name.starts_with(changer::PREFIX));
        names.sort_unstable();
        names
    }

    /// Deletes the destination's topics whose originals are gone, as the plan of a switch asks.
    pub(super) async fn delete_orphans(&self) -> Result<(), ClientError> {
        let originals = self.changed_topics(&self.source);
        let mut orphans = self.changed_topics(&self.destination);
        orphans.retain(|name| !originals.contains(name));
        if orphans.is_empty() {
            return Ok(());
        }
        // A cluster that has sent its clients on takes changes only under this client id.
        let mut client = Client::new("standby", 0, &self.destination.shared);
        topics::delete(&mut client.cluster, orphans, 5_000).await
    }

    /// Lets the clients change things for a while, and then waits until the destination mirrors
    /// exactly the source's topics. Returns their sorted names.
    pub(super) async fn settle_topics(&mut self, changes: &Rc<Changes>) -> Option<Vec<String>> {
        changes.may_change_topics.set(true);
        changes.hurry();
        self.run_for(ROUND_MAX).await?;
        changes.may_change_topics.set(false);
        self.await_late_requests().await?;

        self.reach("mirrors of all topics", Some(Order::DeleteOrphans), NO_FAULTS, |regions| {
            let Some(image) = regions.image(&regions.destination) else { return false };
            let copies = regions.changed_topics(&regions.destination);
            copies == regions.changed_topics(&regions.source)
                && copies.iter().all(|name| mirrors::is_mirrored(image, name))
        })
        .await?;

        let mut names = self.changed_topics(&self.source);
        names.push(TOPIC.to_owned());
        Some(names)
    }

    /// Ends the changing `clients`, and checks that the cluster that serves has each change that
    /// either cluster has acknowledged.
    pub(super) async fn check_changes(
        &mut self,
        changes: &Changes,
        clients: &[JoinHandle<()>],
    ) -> Option<()> {
        changes.is_over.set(true);
        self.wait_until("the end of the changes", |_| clients.iter().all(JoinHandle::is_finished))
            .await?;
        self.run_for(ROUND_MAX).await?;
        self.wait_until("healthy clusters", Self::is_fully_in_sync).await?;

        let mut client = operator(&self.source);
        let items = changes.items.borrow().clone();
        for item in items {
            let found = match item.kind {
                Kind::Group => self.committed_offset(&mut client, &item.name).await?,
                Kind::Acl | Kind::Topic => self.value_in_metadata(&item),
            };
            if found == item.value {
                continue;
            }

            let Item { kind, name, value, .. } = item;
            // `None` is less than any offset: a group without one reads from the start.
            let harm = if kind == Kind::Group && found > value {
                "a group would skip records"
            } else {
                "an acknowledged change is missing"
            };
            let text = format!("{harm}: {kind:?} {name} is {found:?}, and not {value:?}");
            self.source.event_log.report_violation(text);
        }
        self.stop_on_finding()
    }

    /// The offset of a group, if it has one. The outer `None` ends the run.
    async fn committed_offset(&self, client: &mut Client, group: &str) -> Option<Option<Offset>> {
        let mut last_error = None;
        for _ in 0..10 {
            match offsets::committed(&mut client.cluster, group, None).await {
                Ok(found) => {
                    let committed = found.get(&TopicPartition::new(TOPIC, 0));
                    return Some(committed.map(|committed| committed.offset));
                }
                Err(error) => last_error = Some(error),
            }
        }
        self.event_log.report_violation(format!("{group} cannot be read: {last_error:?}"));
        None
    }

    /// The value of an ACL or a topic in the cluster that serves.
    fn value_in_metadata(&self, item: &Item) -> Option<i64> {
        let image = self.image(&self.source)?;
        if item.kind == Kind::Acl {
            return image.acls.contains(&item.acl()).then_some(0);
        }
        image.configs.value(ResourceType::TOPIC, &item.name, changer::SETTING)?.parse().ok()
    }
}

//! The requests, or *orders*, of the simulated operator in a run with two clusters, in which the
//! destination mirrors a topic of the source. Each cluster has a *link* to the other.

use super::story::DAY_MS;
use super::{PARTITIONS, Regions, TOPIC, hub, topic_in};
use crate::clients::{Client, changer, topics};
use crate::world::World;
use vltava_client::ClientError;
use vltava_client::admin::partitions::{Election, elect};
use vltava_client::mirrors::{self, Action, Start};
use vltava_client::requests::create;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::{BOOTSTRAP, FOLLOW_LOSSES, Link};
use vltava_protocol::types::TopicPartition;

/// The name of each cluster's link to the other.
pub(super) const LINK: &str = "other";

/// A request of the operator. Each may safely be repeated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    /// Creates the topic and both links.
    SetUp,
    /// Starts the mirror, and allows it to truncate the destination.
    Start,
    /// Like `Start`, but allows truncation only if the preview reports records that would be truncated.
    StartAfterPreview,
    /// Pauses, resumes or stops the mirror.
    Change(Action),
    /// Recovers with truncation, if a partition has failed.
    Recover,
    /// Sets the destination's cluster link to truncate the mirror when the source loses records.
    FollowLosses,
    /// Lets the source keep records for two weeks.
    ShortenRetention,
    /// Triggers an unclean leader election in the source cluster.
    ElectUncleanly,
    /// Deletes the source's topic.
    DeleteSource,
    /// Deletes the destination's topics that the source no longer has.
    DeleteOrphans,
}

/// A new client for the operator. The seed 0 gives it the normal timeout.
pub(super) fn operator(world: &World) -> Client {
    Client::new("operator", 0, &world.shared)
}

impl Regions {
    /// Sends the requests of one order, once. The caller repeats the order until it has had its
    /// effect.
    pub(super) async fn send_order(&self, order: Order) -> Result<(), ClientError> {
        let mut at_destination = operator(&self.destination);
        let mut at_source = operator(&self.source);
        let topic = topic_in(&self.destination);

        match order {
            Order::DeleteSource => {
                let timeout_ms = 5_000;
                vltava_client::admin::topics::delete(
                    &mut at_source.cluster,
                    vec![TOPIC.to_owned()],
                    timeout_ms,
                )
                .await
            }
            Order::DeleteOrphans => self.delete_orphans().await,
            Order::SetUp => {
                create_topic(&mut at_source, &self.story.topic_settings()).await?;
                // In some runs the operator creates the destination's topic too, to give it its own
                // retention.
                if let Some(settings) = self.story.standby_settings() {
                    create_topic(&mut at_destination, &settings).await?;
                }

                let back = self.link(&self.source, &self.destination);
                mirrors::create(&mut at_source.cluster, &back).await?;
                let forth = self.link(&self.destination, &self.source);
                mirrors::create(&mut at_destination.cluster, &forth).await
            }
            Order::Start => {
                let start = Start { truncate: true, replication_factor: Some(3) };
                mirrors::start(&mut at_destination.cluster, LINK, topic, start).await
            }
            // The preview counts the records that the start would truncate. The operator allows
            // truncation only if there are any.
            Order::StartAfterPreview => {
                let lost = mirrors::preview(&mut at_destination.cluster, LINK, topic).await?;
                let truncate = lost.into_values().any(|loss| loss.total() > 0);
                self.has_truncated.set(self.has_truncated.get() || truncate);
                let start = Start { truncate, replication_factor: Some(3) };
                mirrors::start(&mut at_destination.cluster, LINK, topic, start).await
            }
            Order::Change(action) => {
                mirrors::change(&mut at_destination.cluster, topic, action).await
            }
            Order::Recover if self.stored().iter().all(|stored| stored.failure.is_none()) => Ok(()),
            Order::Recover => {
                self.destination
                    .event_log
                    .note("the operator recovers the mirror, with truncation");
                self.has_recovered.set(true);
                mirrors::change(&mut at_destination.cluster, topic, Action::RecoverAndTruncate)
                    .await
            }
            Order::FollowLosses => {
                let changes = [(FOLLOW_LOSSES.to_owned(), Some("true".to_owned()))];
                mirrors::alter(&mut at_destination.cluster, LINK, changes.into()).await
            }
            Order::ShortenRetention => {
                let value = (14 * DAY_MS).to_string();
                topics::set(
                    &mut at_source,
                    ResourceType::TOPIC,
                    TOPIC,
                    &[("retention.ms", &value)],
                )
                .await;
                Ok(())
            }
            Order::ElectUncleanly => {
                let partitions =
                    (0..PARTITIONS).map(|index| TopicPartition::new(TOPIC, index)).collect();
                match elect(&mut at_source.cluster, Election::Unclean, Some(&partitions), 5_000)
                    .await
                {
                    // A refusal is no failure of the order: the caller looks whether there are
                    // leaders.
                    Ok(_) | Err(ClientError::Api(_)) => Ok(()),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// The link with which the cluster `here` mirrors from `source`.
    fn link(&self, here: &World, source: &World) -> Link {
        let mut settings = vec![(BOOTSTRAP.to_owned(), source.site.bootstrap())];
        if self.story.excludes_retention(here.site.subnet) {
            settings.push(("mirror.topic.properties.exclude".into(), r"retention\..*".into()));
        }
        if here.site.features.tiering {
            settings
                .extend(hub::LINK_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        if self.story.is_planned {
            settings.extend([
                ("mirror.acls.include".into(), ".*".into()),
                ("mirror.topics.include".into(), format!("{}.*", changer::PREFIX)),
                ("mirror.sync.interval.ms".into(), "2000".into()),
            ]);
        }
        if self.story.history.is_some() {
            // A short interval, so that the mirror sync gets chances to change the retention.
            settings.push(("mirror.sync.interval.ms".into(), "5000".into()));
        }
        Link { name: LINK.to_owned(), settings: settings.into_iter().collect_map() }
    }
}

async fn create_topic(client: &mut Client, settings: &[(&str, &str)]) -> Result<(), ClientError> {
    let mut request = create(TOPIC, PARTITIONS, settings);
    request.topics[0].replication_factor = 3;
    client.cluster.ask(&request).await.map(drop)
}

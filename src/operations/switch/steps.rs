//! The steps of a switch, in their order. Each may be repeated.
//!
//! A switch moves the writes to some topics from a source cluster to a destination cluster that
//! mirrors them over a *link*. It *fences* the topics at the source, which makes them refuse writes,
//! and *opens* them for writes at the destination. Each cluster stores its own [`Stage`]: `Awaiting`,
//! `Opening` and `Serving` at the destination, `Leaving` and `Left` at the source. A link's *sync*
//! is the periodic copying of what is not records, such as the offsets of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Order, Sides, Switcher, refusal, store};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::mirrors::questions::{self, Answers, ask_all};
use vltava_client::mirrors::{many, send};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::extensions::mirror_resource::{self, TOPIC};
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::answers::{EndsAnswer, Producer, ShardsAnswer};
use vltava_protocol::mirrors::questions::{
    EndsQuestion, ExportQuestion, ImportQuestion, RegistryQuestion, SideQuestion, SyncQuestion,
    TypedQuestion,
};
use vltava_protocol::mirrors::switch::{EPOCH_JUMP, SWITCH, Stage, Switch, SwitchId, Terms};
use vltava_protocol::mirrors::{TOPICS_MAX, TRUNCATE, resource_with};
use vltava_protocol::types::{Offset, TopicPartition};

/// How long a step waits for a condition. After that both clusters are read again, because their
/// brokers may have changed.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The most transactional ids in one request.
const PRODUCERS_MAX: usize = 5_000;

/// What the destination needs in order to open: the end offsets of the fenced topics, and the
/// source's transactional producers.
pub(super) struct Arrived {
    ends: BTreeMap<String, Vec<Offset>>,
    producers: Vec<Producer>,
}

/// Repeats `check` until it succeeds, for at most [`WAIT_MAX`]. The pauses are short at first,
/// because producers may be waiting.
async fn retry<T>(
    mut check: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let began = Instant::now();
    loop {
        match check().await {
            Err(_) if began.elapsed() < WAIT_MAX => {
                sleep(Duration::from_millis(10) + began.elapsed() / 4).await
            }
            outcome => return outcome,
        }
    }
}

/// The error for something that the brokers have not done yet, with the reason if one is known.
fn not_yet(what: &str, why: Option<String>) -> ClientError {
    match why {
        Some(why) => refusal(format!("{what} {why}")),
        None => refusal(what),
    }
}

/// The reason that a leader gives why `partition` is not ready, or else the error of a broker that has not answered.
fn why_not_ready(partition: &TopicPartition, responses: &[&Answers<EndsAnswer>]) -> Option<String> {
    for answers in responses {
        if let Some(why) = answers.joined.why_not_ready(&partition.topic, partition.partition) {
            return Some(why.to_owned());
        }
    }
    responses.iter().find_map(|answers| answers.errors.first()).map(ToString::to_string)
}

/// Asks until each of `count` transaction coordinators has answered, and returns their producers.
async fn ask_coordinators(
    cluster: &mut Cluster,
    question: &impl TypedQuestion<Answer = ShardsAnswer>,
    count: usize,
) -> Result<Vec<Producer>, ClientError> {
    retry(async || {
        let Answers { joined, errors } = ask_all(cluster, question).await;
        // A shard that moves between brokers may answer twice.
        let distinct = BTreeSet::from_iter(&joined.shards).len();
        if joined.shards.len() == count && distinct == count {
            return Ok(joined.producers);
        }

        let open_transaction = joined.open_transactions.into_iter().next();
        let why = open_transaction.or_else(|| errors.first().map(ToString::to_string));
        Err(not_yet("Not all transaction coordinators are ready.", why))
    })
    .await
}

/// Makes `link` run a round of its sync now. With `is_last`, which marks the last round before a
/// switch, it also waits for the offsets that transactions commit.
pub async fn sync(cluster: &mut Cluster, link: &str, is_last: bool) -> Result<(), ClientError> {
    let first = cluster.nodes().next().map_or(-1, |node| node.id);
    questions::ask_at(&*cluster.node(first).await?, &SyncQuestion(link.to_owned(), is_last))
        .await
        .map(drop)
}

/// Tells the schema registry of `cluster` the stage of the switch, if schemas move with it.
pub(super) async fn set_registry(
    cluster: &mut Cluster,
    terms: &Terms,
    id: &SwitchId,
    stage: Stage,
) -> Result<(), ClientError> {
    if terms.moves_schemas {
        let question = RegistryQuestion(id.clone(), stage);
        retry(async || questions::ask(cluster, &question).await).await?;
    }
    Ok(())
}

/// Applies `action` to each topic, with that topic's parameters, as a part of the switch `id`.
async fn change_topics<'a>(
    cluster: &mut Cluster,
    action: &str,
    id: &SwitchId,
    topics: impl Iterator<Item = (&'a String, Vec<(&'a str, String)>)>,
) -> Result<(), ClientError> {
    let resources = topics.map(|(topic, entries)| {
        let entries = entries.into_iter().chain([(SWITCH, encode(id))]);
        let parameters = entries.map(|(name, value)| (name, Some(value)));
        resource_with((TOPIC, topic), action, parameters)
    });
    let size = if action == "start" { many::STARTS_MAX } else { TOPICS_MAX };
    let validate_only = false;
    many::send(cluster, resources.collect(), size, validate_only).await.into_values().collect()
}

/// Whether the destination has transaction coordinators, and each has at least this epoch.
fn destination_has_epoch(sides: &Sides, epoch: i32) -> bool {
    sides.destination.coordinator_epochs.iter().min().is_some_and(|lowest| *lowest >= epoch)
}

impl Order {
    /// The state to store for this switch at `stage`. The source's stages name the reverse link.
    fn switch_at(&self, stage: Stage) -> Switch {
        let link = if matches!(stage, Stage::Leaving | Stage::Left) {
            &self.reverse_link
        } else {
            &self.link
        };
        Switch { serial: self.serial, stage, link: link.clone(), terms: self.terms.clone() }
    }
}

impl Switcher<'_> {
    /// Runs the steps up to the point of no return:
    ///
    /// 1. Stores `Awaiting` at the destination, and rehearses the switch while writes go on.
    /// 2. Stores `Leaving` at the source, and reads its transactional producers.
    /// 3. Fences the source's topics, and checks that the source has not changed meanwhile.
    /// 4. Waits for the last records and group offsets to arrive at the destination.
    /// 5. Stores `Opening` at the destination, which is the decision to open.
    ///
    /// Returns the final end offsets and the producers, which `finish` hands to the destination.
    pub(super) async fn decide(
        &mut self,
        sides: &mut Sides,
        order: &Order,
    ) -> Result<Arrived, ClientError> {
        // Each cluster stores the switch under the id of the other cluster, which is the `peer`.
        let [source_id, destination_id] = sides.ids(order.serial);
        store(self.destination, &destination_id.peer, &order.switch_at(Stage::Awaiting)).await?;
        // An earlier attempt may have brought the source to `Leaving` already.
        if sides.at_source() != Some(&order.switch_at(Stage::Leaving)) {
            self.prepare(sides, order).await?;
            (self.tell)("the destination is ready; the source lets its open transactions end");
            store(self.source, &source_id.peer, &order.switch_at(Stage::Leaving)).await?;
        }
        // If schemas move too, the schema registry must know the stage as well.
        set_registry(self.source, &order.terms, &source_id, Stage::Leaving).await?;
        let producers = self.fetch_producers(sides, &source_id).await?;

        // Writes are refused from here on. The time is kept to report how long that has lasted.
        self.fenced_at.get_or_insert_with(Instant::now);
        let topics = order.topics.iter().map(|topic| (topic, Vec::new()));
        change_topics(self.source, "fence", &source_id, topics).await?;

        // Up to the fence the source could get new topics and partitions, so read it again.
        let earlier_coordinator_count = sides.source.coordinator_epochs.len();
        retry(async || {
            sides.source = ask_all(self.source, &SideQuestion).await.joined.side;
            if sides.fenced(order.serial) != order.topics {
                return Err(refusal("The source's brokers do not show the fences."));
            }
            Ok(())
        })
        .await?;
        // Clients that move to the destination would miss a topic that stays behind.
        if let Some(topic) = sides.left_behind(&order.topics).first()
            && order.terms.moves_clients
        {
            return Err(refusal(format!(
                "The source has the new topic '{topic}', which is not mirrored."
            )));
        }
        // The producers were fetched from the coordinators that existed then. Their number changes
        // when the first transaction creates the topic of the transaction state.
        if earlier_coordinator_count != sides.source.coordinator_epochs.len() {
            return Err(refusal(
                "The source has created its transaction coordinators during the switch, so \
                 their producers must be read again.",
            ));
        }

        // The rehearsal has raised the epochs of the destination's transaction coordinators above
        // the source's. Elections at the source may have used up that lead since. A lead is not
        // needed any more, but the destination's epochs must not be lower.
        let least_lead = 0;
        self.raise_coordinators(sides, order, least_lead).await?;
        let ends = self.await_records(sides, order).await?;
        // The last round of the sync also waits for the offsets that transactions commit.
        let is_last_round = true;
        sync(self.destination, &order.link, is_last_round).await?;

        // This is the decision. After it the switch can only be finished.
        store(self.destination, &destination_id.peer, &order.switch_at(Stage::Opening)).await?;
        (self.tell)("the source is fenced, and its last records and offsets have arrived");
        Ok(Arrived { ends, producers })
    }

    /// Does or rehearses all that is possible while the source still takes writes.
    async fn prepare(&mut self, sides: &mut Sides, order: &Order) -> Result<(), ClientError> {
        let [_, destination_id] = sides.ids(order.serial);
        self.raise_coordinators(sides, order, EPOCH_JUMP / 2).await?;
        retry(async || {
            let response = ask_all(self.destination, &EndsQuestion(destination_id.clone())).await;
            // Comparing the destination with itself checks only that each mirror reports an end.
            let ready = sides.equal_ends(&order.topics, &response.joined, &response.joined);
            ready.map_err(|partition| {
                let why = why_not_ready(&partition, &[&response]);
                not_yet(&format!("The mirror of {partition} is not ready."), why)
            })
        })
        .await?;

        let count = sides.destination.coordinator_epochs.len();
        ask_coordinators(self.destination, &ImportQuestion(destination_id, Vec::new()), count)
            .await?;
        sync(self.destination, &order.link, false).await
    }

    /// Makes sure that the epochs of the destination's transaction coordinators are at least `lead`
    /// above the highest at the source.
    ///
    /// A partition ignores a coordinator whose epoch is lower than one that it has seen, and the
    /// mirrored partitions have seen the epochs of the source's coordinators. Does nothing unless
    /// the clients move to the destination and the source has transaction coordinators.
    async fn raise_coordinators(
        &mut self,
        sides: &mut Sides,
        order: &Order,
        lead: i32,
    ) -> Result<(), ClientError> {
        if !order.terms.moves_clients {
            return Ok(());
        }
        let Some(&source_epoch) = sides.source.coordinator_epochs.iter().max() else {
            return Ok(());
        };
        let needed_epoch = source_epoch.saturating_add(lead);
        if destination_has_epoch(sides, needed_epoch) {
            return Ok(());
        }

        retry(async || {
            // Aim at `EPOCH_JUMP` above the source, which is more than `lead`, so that further
            // elections at the source do not make another raise necessary.
            let epoch_min =
                [("epoch.min", Some(source_epoch.saturating_add(EPOCH_JUMP).to_string()))];
            if sides.destination.coordinator_epochs.is_empty() {
                // Looking for a coordinator creates the topic of the transaction state.
                self.destination.coordinator(CoordinatorKind::Transaction, SWITCH).await?;
            }
            // The order to raise the epochs travels as the setting of a special config resource.
            let raise = resource_with((mirror_resource::SWITCH, ""), "coordinators", epoch_min);
            send(self.destination, raise).await?;

            sides.destination = questions::side(self.destination).await?;
            if !destination_has_epoch(sides, needed_epoch) {
                return Err(refusal("The destination has no transaction coordinators."));
            }
            Ok(())
        })
        .await
    }

    /// Fetches the transactional producers from the source's coordinators.
    async fn fetch_producers(
        &mut self,
        sides: &Sides,
        id: &SwitchId,
    ) -> Result<Vec<Producer>, ClientError> {
        ask_coordinators(
            self.source,
            &ExportQuestion(id.clone()),
            sides.source.coordinator_epochs.len(),
        )
        .await
    }

    /// Waits until both clusters report the same end offsets, and returns them by topic.
    async fn await_records(
        &mut self,
        sides: &Sides,
        order: &Order,
    ) -> Result<BTreeMap<String, Vec<Offset>>, ClientError> {
        let [source_question, destination_question] = sides.ids(order.serial).map(EndsQuestion);
        retry(async || {
            let at_source = ask_all(self.source, &source_question);
            let at_destination = ask_all(self.destination, &destination_question);
            let (source, destination) = tokio::join!(biased; at_source, at_destination);
            sides.equal_ends(&order.topics, &source.joined, &destination.joined).map_err(
                |partition| {
                    let why = why_not_ready(&partition, &[&source, &destination]);
                    not_yet(&format!("The last records of {partition} have not arrived."), why)
                },
            )
        })
        .await
    }

    /// Runs the steps after the decision: opens the destination for writes, redirects the clients,
    /// and makes the source mirror the destination.
    ///
    /// `stage` is the destination's. `arrived` is `None` when resuming a switch that an earlier
    /// attempt has decided.
    pub(super) async fn finish(
        &mut self,
        sides: &Sides,
        order: &Order,
        stage: Stage,
        arrived: Option<Arrived>,
    ) -> Result<(), ClientError> {
        let [source_id, destination_id] = sides.ids(order.serial);
        // A resumed switch takes its topics from the source's fences, and that view may be stale.
        // So compare them with the checksum of all topics that is stored in the switch's terms.
        if stage == Stage::Opening && super::checksum_of(&order.topics) != order.terms.topics {
            return Err(refusal("The source does not show all fenced topics."));
        }

        let Arrived { ends, producers } = match arrived {
            Some(arrived) => arrived,
            None => Arrived {
                ends: self.await_records(sides, order).await?,
                // From `Serving` on, the destination has the producers already.
                producers: if stage == Stage::Opening {
                    self.fetch_producers(sides, &source_id).await?
                } else {
                    Vec::new()
                },
            },
        };

        // Open each topic at the end offsets that both clusters have agreed on.
        let ends = ends.iter().map(|(topic, offsets)| {
            let parameters = offsets.iter().map(|end| ("end", end.to_string()));
            (topic, parameters.collect())
        });
        change_topics(self.destination, "open", &destination_id, ends).await?;
        // Hand the source's transactional producers to the destination's coordinators.
        if order.terms.moves_clients {
            for chunk in producers.chunks(PRODUCERS_MAX) {
                let count = sides.destination.coordinator_epochs.len();
                let import = ImportQuestion(destination_id.clone(), chunk.to_vec());
                ask_coordinators(self.destination, &import, count).await?;
            }
        }
        store(self.destination, &destination_id.peer, &order.switch_at(Stage::Serving)).await?;

        // Clients are redirected only once every leader at the destination takes writes.
        self.await_leaders(sides, order).await?;
        store(self.source, &source_id.peer, &order.switch_at(Stage::Left)).await?;
        // Note for how long writes were refused, unless an earlier attempt has done so.
        self.refused_for = self.refused_for.or(self.fenced_at.map(|since| since.elapsed()));
        (self.tell)("the destination takes writes");
        // If schemas move too, the schema registry must know the stage as well.
        set_registry(self.destination, &order.terms, &destination_id, Stage::Serving).await?;

        let mut deleted = sides.fenced(order.serial);
        deleted.retain(|topic| order.topics.binary_search(topic).is_err());
        self.keep_fenced(&deleted, &source_id).await?;
        self.reverse_mirrors(order, &source_id).await
    }

    /// Takes the `deleted` topics, which the destination no longer has, out of the switch. Nothing
    /// can be mirrored into them, and they must not take writes. So they get the kind of fence that
    /// a failover leaves, and wait for the operator to delete them.
    async fn keep_fenced(&mut self, deleted: &[String], id: &SwitchId) -> Result<(), ClientError> {
        if deleted.is_empty() {
            return Ok(());
        }
        self.source.metadata(Some(deleted), false).await?;
        let mut topics = Vec::new();
        for topic in deleted {
            let Some(topic_id) = self.source.topic_id(topic) else { continue };
            // The highest generation says that no mirror has started since.
            let entries =
                vec![("topic.id", topic_id.to_string()), ("generation", i64::MAX.to_string())];
            topics.push((topic, entries));
        }

        let failover = SwitchId { serial: 0, ..id.clone() };
        change_topics(self.source, "fence", &failover, topics.into_iter()).await?;
        (self.tell)(&format!(
            "warning: the destination has deleted {}, so delete that at the source too",
            deleted.join(", ")
        ));
        Ok(())
    }

    /// Makes the source mirror the destination, which replaces the fences of the switch `source_id`.
    async fn reverse_mirrors(
        &mut self,
        order: &Order,
        source_id: &SwitchId,
    ) -> Result<(), ClientError> {
        // The source may truncate what it has past the common end, because none of that was
        // acknowledged to a producer.
        let entries = vec![("link", order.reverse_link.clone()), (TRUNCATE, true.to_string())];
        let topics = order.topics.iter().map(|topic| (topic, entries.clone()));
        change_topics(self.source, "start", source_id, topics).await?;
        // Wait until the source shows that none of the switch's fences is left.
        retry(async || {
            let source = questions::side(self.source).await?;
            if source.topics.values().any(|topic| topic.fence.as_ref() == Some(source_id)) {
                return Err(refusal("The source does not show its mirrors."));
            }
            Ok(())
        })
        .await?;
        (self.tell)("the source mirrors the destination");

        if order.topics.is_empty() {
            return Ok(());
        }
        // Run the first sync of the reversed link at once. From then on, a permission that is
        // revoked at the destination is revoked at the source too.
        let is_last_round = false;
        let synced =
            retry(async || sync(self.source, &order.reverse_link, is_last_round).await).await;
        if let Err(error) = synced {
            (self.tell)(&format!("warning: the sync of the reversed link fails: {error}"));
        }
        Ok(())
    }

    /// Waits until each partition has a leader at the destination that takes writes.
    async fn await_leaders(&mut self, sides: &Sides, order: &Order) -> Result<(), ClientError> {
        let [_, question] = sides.ids(order.serial).map(EndsQuestion);
        retry(async || {
            let response = ask_all(self.destination, &question).await;
            let open = BTreeSet::from_iter(
                response.joined.open.iter().map(|(topic, number)| (topic, *number)),
            );
            let closed =
                sides.partitions(&order.topics).find(|partition| !open.contains(partition));
            let Some((topic, number)) = closed else { return Ok(()) };

            let partition = TopicPartition::new(topic.clone(), number);
            let why = why_not_ready(&partition, &[&response]);
            Err(not_yet(&format!("No leader of {partition} takes writes."), why))
        })
        .await
    }
}

//! The steps of a switch, in their order. Each may be repeated.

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

/// How long a step waits for a condition. Then the clusters are looked at again, and their brokers may have changed.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The most transactional ids in one request.
const PRODUCERS_MAX: usize = 5_000;

/// What the destination needs to open.
pub(super) struct Arrived {
    ends: BTreeMap<String, Vec<Offset>>,
    producers: Vec<Producer>,
}

/// Repeats `look` until it succeeds: often at first, because producers may be waiting.
async fn until<T>(mut look: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let began = Instant::now();
    loop {
        match look().await {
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
fn why_not_ready(partition: &TopicPartition, told: &[&Answers<EndsAnswer>]) -> Option<String> {
    for answers in told {
        if let Some(why) = answers.joined.why_not_ready(&partition.topic, partition.partition) {
            return Some(why.to_owned());
        }
    }
    told.iter().find_map(|answers| answers.errors.first()).map(ToString::to_string)
}

/// Asks until each of `count` transaction coordinators has answered, and returns their producers.
async fn ask_coordinators(
    cluster: &mut Cluster,
    question: &impl TypedQuestion<Answer = ShardsAnswer>,
    count: usize,
) -> Result<Vec<Producer>, ClientError> {
    until(async || {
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

/// Has the sync of a link run a round now. The last one before a switch waits for the offsets of transactions.
pub async fn sync(cluster: &mut Cluster, link: &str, is_last: bool) -> Result<(), ClientError> {
    let first = cluster.nodes().next().map_or(-1, |node| node.id);
    questions::ask_at(&*cluster.node(first).await?, &SyncQuestion(link.to_owned(), is_last))
        .await
        .map(drop)
}

pub(super) async fn set_registry(
    cluster: &mut Cluster,
    terms: &Terms,
    id: &SwitchId,
    stage: Stage,
) -> Result<(), ClientError> {
    if terms.moves_schemas {
        until(async || questions::ask(cluster, &RegistryQuestion(id.clone(), stage)).await).await?;
    }
    Ok(())
}

/// Changes each topic as a part of the switch `id`.
async fn change<'a>(
    cluster: &mut Cluster,
    (action, id): (&str, &SwitchId),
    topics: impl Iterator<Item = (&'a String, Vec<(&'a str, String)>)>,
) -> Result<(), ClientError> {
    let resources = topics.map(|(topic, entries)| {
        let entries = entries.into_iter().chain([(SWITCH, encode(id))]);
        resource_with((TOPIC, topic), action, entries.map(|(name, value)| (name, Some(value))))
    });
    let size = if action == "start" { many::STARTS_MAX } else { TOPICS_MAX };
    many::send(cluster, resources.collect(), size, false).await.into_values().collect()
}

impl Order {
    fn at(&self, stage: Stage) -> Switch {
        let link = if matches!(stage, Stage::Leaving | Stage::Left) {
            &self.reverse_link
        } else {
            &self.link
        };
        Switch { serial: self.serial, stage, link: link.clone(), terms: self.terms.clone() }
    }
}

impl Switcher<'_> {
    /// Everything up to the decision.
    pub(super) async fn decide(
        &mut self,
        sides: &mut Sides,
        order: &Order,
    ) -> Result<Arrived, ClientError> {
        let [there, here] = sides.ids(order.serial);
        store(self.destination, &here.peer, &order.at(Stage::Awaiting)).await?;
        if sides.of_source() != Some(&order.at(Stage::Leaving)) {
            self.prepare(sides, order).await?;
            (self.tell)("the destination is ready; the source lets its open transactions end");
            store(self.source, &there.peer, &order.at(Stage::Leaving)).await?;
        }
        set_registry(self.source, &order.terms, &there, Stage::Leaving).await?;
        let producers = self.export(sides, &there).await?;
        self.fenced_at.get_or_insert_with(Instant::now);
        change(self.source, ("fence", &there), order.topics.iter().map(|it| (it, Vec::new())))
            .await?;
        // Only now can the source get no further topics and partitions.
        let coordinators = sides.source.coordinator_epochs.len();
        until(async || {
            sides.source = ask_all(self.source, &SideQuestion).await.joined.side;
            let is_known = sides.fenced(order.serial) == order.topics;
            is_known
                .then_some(())
                .ok_or_else(|| refusal("The source's brokers do not show the fences."))
        })
        .await?;
        if let Some(topic) = sides.left_behind(&order.topics).first()
            && order.terms.moves_clients
        {
            return Err(refusal(format!(
                "The source has the new topic '{topic}', which is not mirrored."
            )));
        }
        if coordinators != sides.source.coordinator_epochs.len() {
            return Err(refusal("The source has just got its first transaction."));
        }
        self.raise_coordinators(sides, order, 0).await?;
        let ends = self.await_records(sides, order).await?;
        sync(self.destination, &order.link, true).await?;
        store(self.destination, &here.peer, &order.at(Stage::Opening)).await?;
        (self.tell)("the source is fenced, and its last records and offsets have arrived");
        Ok(Arrived { ends, producers })
    }

    /// All that can be done or tried while the source still takes writes.
    async fn prepare(&mut self, sides: &mut Sides, order: &Order) -> Result<(), ClientError> {
        let [_, here] = sides.ids(order.serial);
        self.raise_coordinators(sides, order, EPOCH_JUMP / 2).await?;
        until(async || {
            let told = ask_all(self.destination, &EndsQuestion(here.clone())).await;
            let ready = sides.equal_ends(&order.topics, &told.joined, &told.joined);
            ready.map_err(|place| {
                let why = why_not_ready(&place, &[&told]);
                not_yet(&format!("The mirror of {place} is not ready."), why)
            })
        })
        .await?;
        let count = sides.destination.coordinator_epochs.len();
        ask_coordinators(self.destination, &ImportQuestion(here, Vec::new()), count).await?;
        sync(self.destination, &order.link, false).await
    }

    /// Gives the destination transaction coordinators whose epochs are at least `lead` above the source's.
    async fn raise_coordinators(
        &mut self,
        sides: &mut Sides,
        order: &Order,
        lead: i32,
    ) -> Result<(), ClientError> {
        let theirs =
            sides.source.coordinator_epochs.iter().max().filter(|_| order.terms.moves_clients);
        let Some(theirs) = theirs.copied() else { return Ok(()) };
        let is_ahead = |sides: &Sides| {
            sides.destination.coordinator_epochs.iter().min() >= Some(&theirs.saturating_add(lead))
        };
        if is_ahead(sides) {
            return Ok(());
        }
        until(async || {
            let epoch_min = [("epoch.min", Some(theirs.saturating_add(EPOCH_JUMP).to_string()))];
            if sides.destination.coordinator_epochs.is_empty() {
                // This creates their topic.
                self.destination.coordinator(CoordinatorKind::Transaction, SWITCH).await?;
            }
            send(
                self.destination,
                resource_with((mirror_resource::SWITCH, ""), "coordinators", epoch_min),
            )
            .await?;
            sides.destination = questions::side(self.destination).await?;
            is_ahead(sides)
                .then_some(())
                .ok_or_else(|| refusal("The destination has no transaction coordinators."))
        })
        .await
    }

    async fn export(&mut self, sides: &Sides, id: &SwitchId) -> Result<Vec<Producer>, ClientError> {
        ask_coordinators(
            self.source,
            &ExportQuestion(id.clone()),
            sides.source.coordinator_epochs.len(),
        )
        .await
    }

    async fn await_records(
        &mut self,
        sides: &Sides,
        order: &Order,
    ) -> Result<BTreeMap<String, Vec<Offset>>, ClientError> {
        let [there, here] = sides.ids(order.serial).map(EndsQuestion);
        until(async || {
            let at_source = ask_all(self.source, &there);
            let at_destination = ask_all(self.destination, &here);
            let (theirs, ours) = tokio::join!(biased; at_source, at_destination);
            sides.equal_ends(&order.topics, &theirs.joined, &ours.joined).map_err(|place| {
                let why = why_not_ready(&place, &[&theirs, &ours]);
                not_yet(&format!("The last records of {place} have not arrived."), why)
            })
        })
        .await
    }

    /// Everything after the decision. `stage` is the destination's.
    pub(super) async fn finish(
        &mut self,
        sides: &Sides,
        order: &Order,
        stage: Stage,
        arrived: Option<Arrived>,
    ) -> Result<(), ClientError> {
        let [there, here] = sides.ids(order.serial);
        if stage == Stage::Opening && super::checksum_of(&order.topics) != order.terms.topics {
            return Err(refusal("The source does not show all fenced topics."));
        }
        let Arrived { ends, producers } = match arrived {
            Some(arrived) => arrived,
            None => Arrived {
                ends: self.await_records(sides, order).await?,
                producers: if stage == Stage::Opening {
                    self.export(sides, &there).await?
                } else {
                    Vec::new()
                },
            },
        };
        let ends = ends
            .iter()
            .map(|(topic, all)| (topic, all.iter().map(|end| ("end", end.to_string())).collect()));
        change(self.destination, ("open", &here), ends).await?;
        for some in producers.chunks(PRODUCERS_MAX).filter(|_| order.terms.moves_clients) {
            let count = sides.destination.coordinator_epochs.len();
            ask_coordinators(self.destination, &ImportQuestion(here.clone(), some.to_vec()), count)
                .await?;
        }
        store(self.destination, &here.peer, &order.at(Stage::Serving)).await?;
        self.await_leaders(sides, order).await?;
        store(self.source, &there.peer, &order.at(Stage::Left)).await?;
        self.refused_for = self.refused_for.or(self.fenced_at.map(|at| at.elapsed()));
        (self.tell)("the destination takes writes");
        set_registry(self.destination, &order.terms, &here, Stage::Serving).await?;
        // Behind the common end, the source has only what no producer was told is stored.
        let entries = vec![("link", order.reverse_link.clone()), (TRUNCATE, true.to_string())];
        change(self.source, ("start", &there), order.topics.iter().map(|it| (it, entries.clone())))
            .await?;
        until(async || {
            let source = questions::side(self.source).await?;
            let is_shown = source.topics.values().all(|it| it.fence.as_ref() != Some(&there));
            is_shown.then_some(()).ok_or_else(|| refusal("The source does not show its mirrors."))
        })
        .await?;
        (self.tell)("the source mirrors the destination");
        // From this round on, a permission that is revoked at the destination goes at the source too.
        if let Err(error) =
            until(async || sync(self.source, &order.reverse_link, false).await).await
        {
            (self.tell)(&format!("warning: the sync of the reversed link fails: {error}"));
        }
        Ok(())
    }

    async fn await_leaders(&mut self, sides: &Sides, order: &Order) -> Result<(), ClientError> {
        let [_, here] = sides.ids(order.serial).map(EndsQuestion);
        until(async || {
            let told = ask_all(self.destination, &here).await;
            let open = BTreeSet::from_iter(
                told.joined.open.iter().map(|(topic, number)| (topic, *number)),
            );
            let closed = sides.partitions(&order.topics).find(|place| !open.contains(place));
            let Some((topic, number)) = closed else { return Ok(()) };

            let place = TopicPartition::new(topic.clone(), number);
            let why = why_not_ready(&place, &[&told]);
            Err(not_yet(&format!("No leader of {place} takes writes."), why))
        })
        .await
    }
}

//! Carries out a planned switch between two clusters, for `cluster-mirrors --switch` and the simulator.
//!
//! It keeps no state. `machine` reads from both clusters how far the switch has come, and `steps` does the rest. After
//! any error it looks again. So a command can end at any point, and two can run at once.
//!
//! # Invariants
//!
//! * The destination decides to open only when the source is fenced, and all its records and offsets have arrived.
//! * A fence is lifted only after the destination has stored that it will never open. No timer lifts it.
//! * Clients are sent on only when all leaders at the destination take writes.

mod machine;
mod steps;
#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

pub use self::machine::{Sides, Standing};
pub use self::steps::sync;
use vltava_client::mirrors::{questions, send};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::SWITCH;
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::mirrors::switch::{Stage, Switch, Terms};
use vltava_protocol::wire::records::checksum;
use vltava_runtime::faults::is_planted;

/// The pause before a failed step is tried again.
const PAUSE: Duration = Duration::from_millis(50);
/// The least time for what follows the decision, and for taking a switch back.
const ENDING_MAX: Duration = Duration::from_secs(60);

/// What the operator has asked for.
#[derive(Clone, Debug)]
pub struct Order {
    /// The number of the switch, by [`Standing`].
    pub serial: i64,
    /// The destination's link to the source.
    pub link: String,
    /// The source's link to the destination.
    pub reverse_link: String,
    /// The topics, sorted.
    pub topics: Vec<String>,
    /// What moves.
    pub terms: Terms,
}

/// The value of [`Terms::topics`].
pub fn checksum_of(topics: &[String]) -> u32 {
    checksum(topics.join(",").as_bytes())
}

/// The reason why a switch has not happened.
#[derive(Debug)]
pub enum Failed {
    /// The source takes writes as before.
    TakenBack(String),
    /// Writes may be refused until the switch is finished or taken back.
    Unfinished(String),
}

/// The clients of both clusters.
pub struct Switcher<'a> {
    source: &'a mut Cluster,
    destination: &'a mut Cluster,
    tell: &'a dyn Fn(&str),
    /// When this run has begun to fence topics.
    fenced_at: Option<Instant>,
    /// For how long this run has refused writes, once they are taken again.
    pub refused_for: Option<Duration>,
}

fn refusal(text: impl Into<String>) -> ClientError {
    ClientError::api(ErrorCode::PolicyViolation.code(), Some(text.into()))
}

async fn store(cluster: &mut Cluster, peer: &str, switch: &Switch) -> Result<(), ClientError> {
    send(cluster, resource_with((SWITCH, peer), "stage", [("state", Some(encode(switch)))])).await
}

/// Lifts all fences of a cluster, and ends its switch and its sending on of clients, without asking the other cluster.
pub async fn unfence(cluster: &mut Cluster) -> Result<(), ClientError> {
    send(cluster, resource_with::<&str>((SWITCH, ""), "unfence", [])).await
}

impl<'a> Switcher<'a> {
    /// `tell` gets a sentence for each step.
    pub fn new(
        source: &'a mut Cluster,
        destination: &'a mut Cluster,
        tell: &'a dyn Fn(&str),
    ) -> Self {
        Self { source, destination, tell, fenced_at: None, refused_for: None }
    }

    /// Asks both clusters.
    pub async fn sides(&mut self) -> Result<Sides, ClientError> {
        let (source, destination) =
            tokio::join!(biased; questions::side(self.source), questions::side(self.destination));
        Ok(Sides { source: source?, destination: destination? })
    }

    /// Begins or finishes a switch. It is taken back unless the destination can decide within `patience`.
    pub async fn run(&mut self, order: &Order, patience: Duration) -> Result<(), Failed> {
        let why = match self.persist(patience, async |it| Box::pin(it.advance(order)).await).await {
            Ok(true) => return Ok(()),
            Ok(false) => "Another command has cancelled it.".to_owned(),
            Err(why) => why,
        };
        let unfinished = |then: String| {
            Failed::Unfinished(if then == why { then } else { format!("{why} Then: {then}") })
        };
        if self.cancel(order.serial).await.map_err(unfinished)? {
            return Err(Failed::TakenBack(why));
        }
        let finishing =
            self.persist(patience.max(ENDING_MAX), async |it| Box::pin(it.advance(order)).await);
        finishing.await.map(drop).map_err(Failed::Unfinished)
    }

    /// Takes a switch back. False if it is too late for that.
    pub async fn cancel(&mut self, serial: i64) -> Result<bool, String> {
        self.persist(ENDING_MAX, async |it| Box::pin(it.take_back(serial)).await).await
    }

    /// Repeats `attempt` until it succeeds. Returns its last error when the time is over.
    async fn persist(
        &mut self,
        patience: Duration,
        attempt: impl AsyncFn(&mut Self) -> Result<bool, ClientError>,
    ) -> Result<bool, String> {
        let end = Instant::now() + patience;
        let mut why = "The time is over.".to_owned();
        while let Ok(outcome) = timeout_at(end, attempt(self)).await {
            let Err(error) = outcome else { return outcome.map_err(|error| error.to_string()) };
            if std::mem::replace(&mut why, error.to_string()) != why {
                (self.tell)(&format!("waiting: {why}"));
            }
            let is_denied = matches!(
                error.code(),
                Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed)
            );
            if is_denied || Instant::now() >= end {
                break;
            }
            sleep(PAUSE).await;
        }
        Err(why)
    }

    /// Does all that is left. False if the switch was cancelled.
    async fn advance(&mut self, order: &Order) -> Result<bool, ClientError> {
        let mut sides = self.sides().await?;
        let known =
            sides.of_destination().filter(|it| it.serial == order.serial).map(|it| it.stage);
        match (sides.standing(), known) {
            (_, Some(Stage::Cancelled)) => return Ok(false),
            (Standing::Idle(_), Some(Stage::Serving)) => {}
            (Standing::Decided(_), Some(stage)) => {
                let order = Order { topics: sides.fenced(order.serial), ..order.clone() };
                self.finish(&sides, &order, stage, None).await?;
            }
            (Standing::Idle(_), None) | (Standing::Undecided(_), Some(_)) => {
                let arrived = self.decide(&mut sides, order).await?;
                self.finish(&sides, order, Stage::Opening, Some(arrived)).await?;
            }
            _ => return Err(refusal("Another switch between these clusters is under way.")),
        }
        Ok(true)
    }

    async fn take_back(&mut self, serial: i64) -> Result<bool, ClientError> {
        let sides = self.sides().await?;
        let Some(ours) = sides.of_destination().filter(|it| it.serial == serial) else {
            return if sides
                .of_source()
                .into_iter()
                .chain(sides.of_destination())
                .all(|it| it.serial < serial)
            {
                Ok(true)
            } else {
                Err(refusal("The clusters are at another switch."))
            };
        };
        if !matches!(ours.stage, Stage::Awaiting | Stage::Cancelled) {
            return Ok(false);
        }
        let [there, here] = sides.ids(serial);
        let staying = Switch { stage: Stage::Staying, link: String::new(), ..ours.clone() };
        if is_planted("switch-lifts-fence-early") {
            store(self.source, &there.peer, &staying).await?;
        }
        store(self.destination, &here.peer, &Switch { stage: Stage::Cancelled, ..ours.clone() })
            .await?;
        // Otherwise the source has used this number for a switch in the other direction, and has fenced nothing.
        if sides.of_source().is_none_or(|it| *it == staying || staying.may_follow(Some(it))) {
            store(self.source, &there.peer, &staying).await?;
            steps::set_registry(self.source, &ours.terms, &there, Stage::Staying).await?;
        }
        Ok(true)
    }
}

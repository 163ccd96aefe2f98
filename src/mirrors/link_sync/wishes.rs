//! The rounds that a switch asks for. They share the lock of the regular ones, so no older offset overtakes them.
//!
//! A *switch* is a planned move of topics and their clients to the cluster that mirrors them. A
//! *round* is one run of the sync, which copies offsets, schemas, settings, ACLs and quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::{Ended, LinkSync, PART_TIMEOUT, Round, RoundReason, is_on, until};
use crate::{Mirrors, link_coordinator, source};
use vltava_client::cluster::Node;
use vltava_client::{Cluster, Settings};
use vltava_metadata::switches;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::mirrors::switch::{Switch, SwitchId};
use vltava_requests::api::context::Context;
use vltava_runtime::faults::is_planted;

/// The most requests that wait for a round of one link.
const REQUESTS_MAX: usize = 4;
/// How long a round's connections stay open for the next one, during which producers wait.
const KEEP_CONNECTIONS: Duration = Duration::from_secs(60);

/// Each link's queue of requests for a round. A request says whether its round is the last one.
pub(crate) type Queues = BTreeMap<String, mpsc::Sender<(bool, oneshot::Sender<Ended>)>>;

/// The connections that one requested round leaves to the next.
#[derive(Default)]
struct Kept<'a> {
    round: Option<Round<'a>>,
    /// The client for the last round of the switch with this serial number.
    for_last_round: Option<(i64, Cluster)>,
}

/// Has the sync of `link` run a round, and returns its first problem.
pub(crate) async fn run(context: &Context, link: &str, is_last: bool) -> Ended {
    let (sender, ended) = oneshot::channel();
    let queue = Mirrors::from_context(context).wishes.lock().get(link).cloned();
    if !link_coordinator::is_here(context, &context.image()) {
        return Err(format!("The sync of the link '{link}' runs on another broker. Try again."));
    }
    let is_queued = queue.is_some_and(|queue| queue.try_send((is_last, sender)).is_ok());
    if !is_queued {
        return Err(format!("The sync of the link '{link}' is busy on this broker. Try again."));
    }
    ended.await.map_err(|_| "The link has changed.")?
}

impl<'a> LinkSync<'a> {
    /// Runs the rounds that a switch asks for, and keeps their connections open for a while.
    pub(crate) async fn serve_switches(&self) {
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        {
            let mut queues = Mirrors::from_context(self.context).wishes.lock();
            queues.retain(|_, queue| !queue.is_closed());
            queues.insert(self.link.name.clone(), sender);
        }

        let mut kept = Kept::default();
        loop {
            match timeout(KEEP_CONNECTIONS, requests.recv()).await {
                Ok(Some((is_last, answer))) => {
                    // Another command may decide the switch while this round runs.
                    let round = Box::pin(self.run_requested_round(&mut kept, is_last));
                    let limited = until(Instant::now() + PART_TIMEOUT, round);
                    let ended = self.unless(|image| self.has_taken_over(image), limited).await;
                    let too_late = "This cluster has taken over from the link's source.";
                    // An error means that the command has ended.
                    let _ = answer.send(ended.unwrap_or_else(|| Err(too_late.to_owned())));
                }
                Ok(None) => return,
                Err(_) => kept = Kept::default(),
            }
        }
    }

    /// Runs one round, which ends at the first problem. It uses the connections that are `kept`, and
    /// on success leaves its own there for the next.
    async fn run_requested_round(&self, kept: &mut Kept<'a>, is_last: bool) -> Ended {
        let image = self.context.image();
        let topics = self.live_topics(&image);
        if topics.is_empty() {
            return Err("The link mirrors no topic.".to_owned());
        }
        // The plan of a switch asks for a round too, before there is any switch.
        let switch = switches::arriving(&image, &self.link.name).map(|(_, switch)| switch);

        let mut round = match kept.round.take() {
            Some(round) => round,
            None => {
                let source = self.connect_to_source(RoundReason::Rehearsal, &[]).await?;
                self.begin(RoundReason::Rehearsal, source)
            }
        };
        if is_last {
            let switch = switch.as_ref().ok_or("This broker does not show the switch yet.")?;
            round.source = match kept.for_last_round.take() {
                Some((serial, source)) if serial == switch.serial => source,
                _ => self.source_for_last_round(switch).await?,
            };
        }

        let moves_clients = switch.as_ref().is_some_and(|switch| switch.terms.moves_clients);
        for part in Part::ALL.into_iter().filter(|part| is_on(self.link, *part)) {
            let Some(occasion) = occasion_of(part, is_last, moves_clients) else { continue };
            round.occasion = occasion;
            let ended = Box::pin(self.copy(part, &mut round, &topics)).await;
            let mut outcome = std::mem::take(&mut round.outcome);
            outcome.problem = ended.err().or(outcome.problem);
            self.note(part, outcome.clone());
            if let Some(why) = outcome.problem {
                return Err(format!("The sync of {} fails: {why}", part.name()));
            }
        }

        // The connections of the last round serve no other purpose.
        if is_last {
            return Ok(());
        }
        if let Some(switch) = switch {
            // Producers wait during the last round, so its connections are opened now. One that
            // fails is tried again when it is needed.
            let mut source = self.source_for_last_round(&switch).await?;
            let brokers: Vec<_> = round.source.nodes().map(Node::address).collect();
            let _ = Box::pin(source.any()).await;
            for address in brokers {
                let _ = Box::pin(source.connect(&address)).await;
            }
            kept.for_last_round = Some((switch.serial, source));
        }
        kept.round = Some(round);
        Ok(())
    }

    /// A client of the source that is answered only by brokers which know the fences of `switch`.
    /// Such a broker has every change that the source acknowledged before it began to refuse them.
    async fn source_for_last_round(&self, switch: &Switch) -> Result<Cluster, String> {
        let id = SwitchId { peer: self.context.cluster_id.clone(), serial: switch.serial };
        let settings = source::settings(self.context, self.link).await?;
        Ok(source::cluster(self.link, Settings { client_id: id.last_round_client(), ..settings }))
    }
}

/// The rules by which a requested round syncs `part`, or `None` if it leaves that part out.
fn occasion_of(part: Part, is_last: bool, moves_clients: bool) -> Option<RoundReason> {
    match part {
        // A switch must not start mirrors of new topics.
        Part::Topics => None,
        _ if !is_last => Some(RoundReason::Rehearsal),
        // These have the same strict rules as in the last round before a graceful stop.
        Part::Groups | Part::Schemas => Some(RoundReason::GracefulStop),
        // A deliberate bug, which the simulator must find.
        Part::Acls if is_planted("switch-skips-last-acls") => None,
        // If the clients stay, the source goes on taking changes, and the regular rounds copy them.
        _ if moves_clients => Some(RoundReason::Rehearsal),
        _ => None,
    }
}

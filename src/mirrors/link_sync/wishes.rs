//! The rounds that a switch asks for. They share the lock of the regular ones, so no older offset overtakes them.
//!
//! A *switch* is a planned move of topics and their clients to the cluster that mirrors them. A
//! *round* is one run of the sync, which copies offsets, schemas, settings, ACLs and quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::{Ended, LinkSync, PART_TIMEOUT, Round, RoundReason, is_on, until};
use crate::{Mirrors, link_coordinator};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_requests::api::context::Context;

/// The most requests that wait for a round of one link.
const REQUESTS_MAX: usize = 4;
/// How long a round's connections stay open for the next one, during which producers wait.
const KEEP_CONNECTIONS: Duration = Duration::from_secs(60);

/// Each link's queue of requests for a round. A request says whether its round is the last one.
pub(crate) type Queues = BTreeMap<String, mpsc::Sender<(bool, oneshot::Sender<Ended>)>>;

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

        let mut previous = None;
        loop {
            match timeout(KEEP_CONNECTIONS, requests.recv()).await {
                Ok(Some((is_last, answer))) => {
                    let round = Box::pin(self.run_requested_round(&mut previous, is_last));
                    // An error means that the command has ended.
                    let _ = answer.send(until(Instant::now() + PART_TIMEOUT, round).await);
                }
                Ok(None) => return,
                Err(_) => previous = None,
            }
        }
    }

    /// Runs one round, which ends at the first problem. It reuses the connections of the `previous`
    /// round if there is one, and on success leaves itself there for the next.
    ///
    /// Producers wait during the last round of a switch, so that one syncs only offsets and schemas.
    async fn run_requested_round(&self, previous: &mut Option<Round<'a>>, is_last: bool) -> Ended {
        // The last round has the same strict rules as the last one before a graceful stop.
        let occasion = if is_last { RoundReason::GracefulStop } else { RoundReason::Rehearsal };
        let mut round = match previous.take() {
            Some(round) => Round { occasion, ..round },
            None => self.begin(occasion, self.connect_to_source(occasion, &[]).await?),
        };
        let topics = self.live_topics(&self.context.image());
        if topics.is_empty() {
            return Err("The link mirrors no topic.".to_owned());
        }

        let parts = if is_last { &[Part::Groups, Part::Schemas][..] } else { &Part::ALL };
        // A switch must not start mirrors of new topics.
        for part in
            parts.iter().copied().filter(|part| *part != Part::Topics && is_on(self.link, *part))
        {
            let ended = Box::pin(self.copy(part, &mut round, &topics)).await;
            let mut outcome = std::mem::take(&mut round.outcome);
            outcome.problem = ended.err().or(outcome.problem);
            self.note(part, outcome.clone());
            if let Some(why) = outcome.problem {
                return Err(format!("The sync of {} fails: {why}", part.name()));
            }
        }
        *previous = Some(round);
        Ok(())
    }
}

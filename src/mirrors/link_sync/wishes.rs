//! The rounds that a switch asks for. They share the lock of the regular ones, so no older offset overtakes them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::{Ended, LinkSync, PART_MAX, Round, RoundReason, is_on, until};
use crate::{Mirrors, link_coordinator};
use vltava_protocol::mirrors::link_sync::Part;
use vltava_requests::api::context::Context;

/// The most requests that wait for a round of one link.
const WISHES_MAX: usize = 4;
/// How long a round's connections stay open for the next one, during which producers wait.
const KEPT: Duration = Duration::from_secs(60);

/// The queue of each link. A wish says whether its round is the last one.
pub(crate) type Queues = BTreeMap<String, mpsc::Sender<(bool, oneshot::Sender<Ended>)>>;

/// Has the sync of `link` run a round, and returns its first problem.
pub(crate) async fn run(context: &Context, link: &str, is_last: bool) -> Ended {
    let (sender, ended) = oneshot::channel();
    let queue = Mirrors::of(context).wishes.lock().get(link).cloned();
    let is_here = link_coordinator::is_here(context, &context.image());
    let sent = queue.filter(|_| is_here).and_then(|queue| queue.try_send((is_last, sender)).ok());
    sent.ok_or("The link's sync is busy, or runs on another broker.")?;
    ended.await.map_err(|_| "The link has changed.")?
}

impl<'a> LinkSync<'a> {
    pub(crate) async fn serve_switches(&self) {
        let (sender, mut wishes) = mpsc::channel(WISHES_MAX);
        {
            let mut queues = Mirrors::of(self.context).wishes.lock();
            queues.retain(|_, queue| !queue.is_closed());
            queues.insert(self.link.name.clone(), sender);
        }
        let mut kept = None;
        loop {
            match timeout(KEPT, wishes.recv()).await {
                Ok(Some((is_last, answer))) => {
                    let round = Box::pin(self.wished_round(&mut kept, is_last));
                    // An error means that the command has ended.
                    let _ = answer.send(until(Instant::now() + PART_MAX, round).await);
                }
                Ok(None) => return,
                Err(_) => kept = None,
            }
        }
    }

    async fn wished_round(&self, kept: &mut Option<Round<'a>>, is_last: bool) -> Ended {
        let occasion = if is_last { RoundReason::GracefulStop } else { RoundReason::Rehearsal };
        let mut round = match kept.take() {
            Some(round) => Round { occasion, ..round },
            None => self.begin(occasion, self.source(occasion, &[]).await?),
        };
        let topics = self.live_topics(&self.context.image());
        if topics.is_empty() {
            return Err("The link mirrors no topic.".to_owned());
        }
        let parts = if is_last { &[Part::Groups, Part::Schemas][..] } else { &Part::ALL };
        for part in
            parts.iter().copied().filter(|part| *part != Part::Topics && is_on(self.link, *part))
        {
            let ended = Box::pin(self.copy(part, &mut round, &topics)).await;
            let mut outcome = std::mem::take(&mut round.outcome);
            outcome.problem = ended.err().or(outcome.problem);
            self.note(part, outcome.clone());
            outcome
                .problem
                .map_or(Ok(()), |why| Err(format!("The sync of {} fails: {why}", part.name())))?;
        }
        *kept = Some(round);
        Ok(())
    }
}

//! Orders the work on replicas of the same name: a topic may be deleted and created again before the actor of the first
//! has closed its log, and both use the same child name and the same directory name.
//!
//! ```text
//! deleted            the log is renamed, its actor ends, its checkpoints are forgotten ─╮ drops its ticket
//! created again                                                     waits ──────────────┴▶ its actor starts
//! deleted again                                                     waits ─────────────────── waits ─▶ …
//! ```
//!
//! The queue does no work itself. A name that nothing was deleted under has no queue.

use std::collections::HashMap;

use tokio::sync::oneshot::{self, error::TryRecvError};

use vltava_protocol::types::TopicPartition;

/// For each partition name, a channel that closes when the last entry of its queue is dropped.
#[derive(Debug, Default)]
pub struct NameQueue(HashMap<TopicPartition, oneshot::Receiver<()>>);

/// A position in the queue of one partition name. Dropping it lets the next in the queue proceed.
#[derive(Debug)]
pub(super) struct Ticket {
    before: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
}

impl NameQueue {
    /// Takes a position at the end of the queue for this partition name.
    pub(super) fn join(&mut self, name: &TopicPartition) -> Ticket {
        let (done, last) = oneshot::channel();
        Ticket { before: self.0.insert(name.clone(), last), _done: done }
    }

    /// Like [`NameQueue::join`], but returns none if the name has no queue.
    pub(super) fn join_if_taken(&mut self, name: &TopicPartition) -> Option<Ticket> {
        let last = self.0.get_mut(name)?;
        let is_taken = matches!(last.try_recv(), Err(TryRecvError::Empty));
        if is_taken { Some(self.join(name)) } else { None }
    }

    /// Removes the partition names whose queues are empty.
    pub(super) fn forget_free(&mut self) {
        self.0.retain(|_, last| matches!(last.try_recv(), Err(TryRecvError::Empty)));
    }
}

impl Ticket {
    /// Waits until all earlier entries in this partition name's queue are dropped.
    pub(super) async fn until_turn(&mut self) {
        if let Some(before) = self.before.take() {
            // Nothing is ever sent: the channel closes when the previous queue entry is dropped.
            let _ = before.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn has_come(ticket: &mut Ticket) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        match &mut ticket.before {
            None => true,
            Some(before) => std::pin::Pin::new(before).poll(&mut cx) != Poll::Pending,
        }
    }

    #[test]
    fn each_ticket_waits_for_the_one_before() {
        let mut names = NameQueue::default();
        let name = TopicPartition::new("t", 0);
        assert!(names.join_if_taken(&name).is_none(), "nothing was deleted");
        let mut deleted = names.join(&name);
        let mut created = names.join_if_taken(&name).expect("the deletion is under way");
        let mut deleted_again = names.join(&name);
        assert!(has_come(&mut deleted) && !has_come(&mut created) && !has_come(&mut deleted_again));
        drop(deleted);
        assert!(has_come(&mut created) && !has_come(&mut deleted_again));
        drop(created);
        assert!(has_come(&mut deleted_again));
        drop(deleted_again);
        assert!(names.join_if_taken(&name).is_none(), "the name is free");
        names.forget_free();
        assert!(names.0.is_empty());
    }
}

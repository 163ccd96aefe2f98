//! The queue of appends in front of a partition's actor, with one message for many appends.
//!
//! Under load many requests arrive at once, and are written together. A message for each would cost two allocations and
//! a step of the mailbox. Instead, the first append of a group sends a [`Notice`], and the others are only queued.
//!
//! **Invariant:** while the queue is not empty, a notice is on its way to the actor. If the actor dies, its mailbox
//! drops the notice, and the notice drops the queued appends. Their callers notice the closed channels, and no append
//! is left in a queue that is never read. During a [`Hold`] the queue is kept instead, and a notice follows at its end.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::partition::append::Append;
use crate::partition::replica::Replica;
use vltava_log::producers::Origin;

/// The most appends in the queue. Each connection also limits its own.
const APPENDS_MAX: usize = 8192;

/// The appends in front of one partition.
#[derive(Debug, Default)]
pub(in crate::partition) struct Inbox(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    appends: Vec<Append>,
    /// The number of live [`Hold`]s.
    holds: usize,
}

impl Inbox {
    /// Adds an append. True if the actor needs a notice. If the queue is full, the append is returned.
    pub(in crate::partition) fn push(&self, append: Append) -> Result<bool, Append> {
        let appends = &mut self.0.lock().appends;
        if appends.len() >= APPENDS_MAX {
            return Err(append);
        }
        appends.push(append);
        Ok(appends.len() == 1)
    }

    /// Removes the appends of clients.
    pub(in crate::partition) fn take_from_clients(&self) -> Vec<Append> {
        self.0.lock().appends.extract_if(.., |append| append.origin == Origin::Client).collect()
    }

    /// Removes all appends, in order.
    pub(in crate::partition) fn take(&self) -> Vec<Append> {
        std::mem::take(&mut self.0.lock().appends)
    }

    /// Removes all appends, unless they are held for the next actor.
    fn abandon(&self) -> Option<Vec<Append>> {
        let mut queue = self.0.lock();
        if queue.holds > 0 {
            return None;
        }
        Some(std::mem::take(&mut queue.appends))
    }
}

/// Keeps the appends in the inbox while one actor hands over to the next. Dropping it sends a notice.
pub(in crate::partition) struct Hold(Arc<Replica>);

impl Hold {
    pub(in crate::partition) fn new(replica: Arc<Replica>) -> Self {
        replica.inbox().0.lock().holds += 1;
        Self(replica)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.inbox().0.lock().holds -= 1;
        drop(self.0.actor().try_send(Notice::new(self.0.clone())));
    }
}

/// Tells the actor that there are appends in its inbox.
pub(in crate::partition) struct Notice(Option<Arc<Replica>>);

impl Notice {
    pub(in crate::partition) fn new(replica: Arc<Replica>) -> Self {
        Self(Some(replica))
    }

    /// Marks the notice as delivered, so that dropping it does not drop the queued appends.
    pub(in crate::partition) fn arrived(mut self) {
        self.0 = None;
    }

    /// Ends a notice that cannot be delivered. True if its appends are dropped, false if they wait for the next actor.
    pub(in crate::partition) fn give_up(mut self) -> bool {
        self.0.take().and_then(|replica| replica.inbox().abandon()).is_some()
    }
}

impl Drop for Notice {
    fn drop(&mut self) {
        if let Some(replica) = &self.0 {
            drop(replica.inbox().abandon());
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::*;
    use crate::partition::testing::replica;

    #[test]
    fn a_dropped_notice_drops_the_appends_that_it_announced() {
        let replica = replica();
        let inbox = replica.inbox();
        let append = || {
            let (reply, answer) = oneshot::channel();
            (Append::from_client(Bytes::new(), reply), answer)
        };
        let (first, _first_answer) = append();
        let (second, mut answer) = append();
        assert!(inbox.push(first).unwrap() && !inbox.push(second).unwrap());
        Notice::new(replica.clone()).arrived();
        assert_eq!(inbox.take().len(), 2);
        assert!(answer.try_recv().is_err());

        let (third, mut answer) = append();
        assert!(inbox.push(third).unwrap());
        drop(Notice::new(replica.clone()));
        assert_eq!(answer.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert!(inbox.push(append().0).unwrap());
    }

    #[test]
    fn the_inbox_is_bounded() {
        let inbox = Inbox::default();
        let append = || Append::from_client(Bytes::new(), oneshot::channel().0);
        let laid_down = (0..APPENDS_MAX).filter(|_| inbox.push(append()).is_ok()).count();
        assert_eq!(laid_down, APPENDS_MAX);
        assert!(inbox.push(append()).is_err());
    }
}

//! The connections on which nobody has logged in. They give way when the listener is full, so they lock no user out.

use std::cell::Cell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};

use tokio::sync::Notify;

/// So many always stay. Every user's connection begins as a stranger's, and needs time for its login.
const SPARED: usize = 64;

/// One connection.
pub(super) struct Visit {
    pub(super) address: IpAddr,
    pub(super) has_user: Cell<bool>,
    /// Tells the connection to end.
    pub(super) dismissal: Notify,
}

/// See the module. The oldest one is the first.
#[derive(Default)]
pub(super) struct Strangers(Vec<Weak<Visit>>);

impl Strangers {
    pub(super) fn add(&mut self, address: IpAddr) -> Rc<Visit> {
        if self.0.len() == self.0.capacity() {
            self.tidy();
            self.0.reserve(self.0.len());
        }
        let visit =
            Rc::new(Visit { address, has_user: Cell::new(false), dismissal: Notify::new() });
        self.0.push(Rc::downgrade(&visit));
        visit
    }

    /// Ends the oldest connection of the address that has the most.
    pub(super) fn dismiss_one(&mut self) {
        self.tidy();
        let all: Vec<Rc<Visit>> = self.0.iter().filter_map(Weak::upgrade).collect();
        let mut counts: HashMap<IpAddr, usize> = HashMap::new();
        for visit in &all {
            *counts.entry(visit.address).or_default() += 1;
        }
        let most = counts.values().copied().max().unwrap_or(0);
        let found = all.iter().position(|visit| counts[&visit.address] == most);
        if let Some(at) = found.filter(|_| all.len() > SPARED) {
            all[at].dismissal.notify_one();
            self.0.remove(at);
        }
    }

    /// Forgets the connections that have ended or have a user.
    fn tidy(&mut self) {
        self.0.retain(|visit| visit.upgrade().is_some_and(|visit| !visit.has_user.get()));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn is_dismissed(visit: &Visit) -> bool {
        let dismissal = pin!(visit.dismissal.notified());
        dismissal.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn the_address_with_the_most_strangers_gives_way() {
        let mut strangers = Strangers::default();
        let mut visits = vec![strangers.add(IpAddr::from([10, 0, 0, 1]))];
        visits.extend((0..SPARED + 2).map(|_| strangers.add(IpAddr::from([10, 0, 0, 2]))));
        visits[1].has_user.set(true);
        (0..5).for_each(|_| strangers.dismiss_one());
        let gone: Vec<usize> = (0..visits.len()).filter(|at| is_dismissed(&visits[*at])).collect();
        assert_eq!(gone, [2, 3]);
    }
}

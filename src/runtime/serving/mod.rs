//! The threads that serve connections and fetchers, and the sharing of that work between them.
//!
//! Each connection and each fetcher has a [`Seat`] on one thread. A connection tells its seat how
//! long it has worked. The `balancer` collects these times, with the CPU time of each thread, and
//! gives them to `machine`. If that decides on a move, the connection finds the order in its seat
//! when it works next, and moves by itself.
//!
//! # What must stay true
//!
//! * With one serving thread nothing is measured. A simulation has one, and so stays repeatable.
//! * The balancer has no timer and wakes no thread while the node is at rest.
//! * A working connection writes only to memory of its own thread, except once in each round.
//! * An order is advice. A connection that cannot follow it stays, and nothing waits for it.

mod balancer;
mod machine;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::thread_clock::ThreadClock;
pub use machine::Work;
use machine::{ConnectionId, Machine};

/// When the connections of one thread have worked for this long, a resting balancer takes a look.
const NOTICED_NS: u64 = 5_000_000;
/// The least time that a piece of work counts with. So a thread's list of connections that have
/// worked cannot grow long without waking the balancer, which empties it.
const WORK_MIN_NS: u64 = 1_000;
/// The value of [`Account::order`] while there is no order.
const NO_ORDER: usize = usize::MAX;

/// The serving threads of a node, shared by all its listeners and fetchers.
#[derive(Debug)]
pub struct ServingThreads {
    threads: Box<[Thread]>,
    machine: Mutex<Machine>,
    /// Wakes the resting balancer.
    work_noticed: Notify,
    next_id: AtomicU64,
    /// The number of connections that have moved.
    moves: AtomicU64,
}

/// One serving thread. The alignment keeps the counters of two threads in different cache lines.
#[derive(Debug)]
#[repr(align(128))]
struct Thread {
    handle: ArbiterHandle,
    clock: ThreadClock,
    /// The time that all connections have worked in this round.
    worked_ns: AtomicU64,
    /// The connections that have worked in this round.
    accounts: Mutex<Vec<Arc<Account>>>,
}

/// The part of a seat that the balancer sees.
#[derive(Debug)]
struct Account {
    id: ConnectionId,
    /// The index of the connection's thread.
    thread: AtomicUsize,
    /// The time that the connection has worked in this round. It is 0 while no thread lists it.
    worked_ns: AtomicU64,
    /// The index of the thread to which the connection shall move, or [`NO_ORDER`].
    order: AtomicUsize,
}

impl ServingThreads {
    /// Takes the threads, of which there must be at least one.
    pub fn new(handles: &[ArbiterHandle]) -> Arc<Self> {
        let threads = handles.iter().map(|handle| Thread {
            handle: handle.clone(),
            clock: ThreadClock::new(handle.clone()),
            worked_ns: AtomicU64::new(0),
            accounts: Mutex::default(),
        });
        Arc::new(Self {
            threads: threads.collect(),
            machine: Mutex::new(Machine::new(handles.len())),
            work_noticed: Notify::new(),
            next_id: AtomicU64::new(0),
            moves: AtomicU64::new(0),
        })
    }

    /// The number of threads.
    pub fn count(&self) -> usize {
        self.threads.len()
    }

    /// How often a connection has moved to another thread.
    pub fn moves(&self) -> u64 {
        self.moves.load(Ordering::Relaxed)
    }

    /// Gives new work a seat on the thread that has the most room.
    pub fn take_seat(self: &Arc<Self>, work: Work) -> Seat {
        let index = self.machine.lock().place(work);
        let mut account = None;
        if self.count() > 1 && work == Work::Connection {
            account = Some(Arc::new(Account {
                id: self.next_id.fetch_add(1, Ordering::Relaxed),
                thread: AtomicUsize::new(index),
                worked_ns: AtomicU64::new(0),
                order: AtomicUsize::new(NO_ORDER),
            }));
        }
        Seat { threads: self.clone(), index, work, account }
    }
}

/// The thread to which a connection is told to move.
#[derive(Clone, Copy, Debug)]
pub struct Destination(usize);

/// The place of a connection or a fetcher on a serving thread. Dropping it gives the place up.
#[derive(Debug)]
pub struct Seat {
    threads: Arc<ServingThreads>,
    /// The index of the thread.
    index: usize,
    work: Work,
    /// `None` if the work can never move.
    account: Option<Arc<Account>>,
}

impl Seat {
    pub fn thread(&self) -> ArbiterHandle {
        self.threads.threads[self.index].handle.clone()
    }

    /// Counts a piece of work of the connection. Time that is not counted is part of the thread's
    /// fixed load, and the connection is then not told to move.
    pub fn count_work(&self, took: Duration) {
        let Some(account) = &self.account else { return };
        let thread = &self.threads.threads[self.index];
        let took_ns = u64::try_from(took.as_nanos()).unwrap_or(0).max(WORK_MIN_NS);

        let is_first_in_round = account.worked_ns.fetch_add(took_ns, Ordering::Relaxed) == 0;
        if is_first_in_round {
            thread.accounts.lock().push(account.clone());
        }

        let before_ns = thread.worked_ns.fetch_add(took_ns, Ordering::Relaxed);
        if before_ns < NOTICED_NS && before_ns + took_ns >= NOTICED_NS {
            self.threads.work_noticed.notify_one();
        }
    }

    /// Takes the order to move, if there is one.
    pub fn take_order(&self) -> Option<Destination> {
        let order = &self.account.as_ref()?.order;
        if order.load(Ordering::Relaxed) == NO_ORDER {
            return None;
        }
        let index = order.swap(NO_ORDER, Ordering::Relaxed);
        if index == self.index {
            return None;
        }
        Some(Destination(index))
    }

    /// Moves the seat. The caller must then go on working on [`Seat::thread`].
    pub fn move_to(&mut self, Destination(index): Destination) {
        let mut machine = self.threads.machine.lock();
        machine.leave(self.index, self.work);
        machine.arrive(index, self.work);
        self.index = index;
        if let Some(account) = &self.account {
            account.thread.store(index, Ordering::Relaxed);
        }
        self.threads.moves.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.threads.machine.lock().leave(self.index, self.work);
    }
}

//! Notes when each topic was last written and read, for `vltava topic-usage`.
//!
//! ```text
//! Produce, Fetch ─▶ recent ─▶ ledger ─▶ the file `.topic-usage`   (`node::topic_usage`)
//!                               ▲ └───▶ the next two brokers, which pass it on
//!                               └────── the two brokers before this one
//! ```
//!
//! Time is cut into rounds, and only a replica's first write and first read in a round are noted.
//! All other requests just compare two numbers, which change once in a round.
//!
//! Every broker comes to know of all topics, whether or not it has their replicas. So what a broker
//! has seen outlives its replicas, its disk and its place in the cluster.
//!
//! * `machine.rs` is the ledger.
//! * `answering.rs` answers tools.

mod answering;
pub mod machine;

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

pub use super::clients::Use;
use super::context::{Call, Context};
pub(super) use answering::answer;
use machine::Ledger;
use vltava_metadata::support;
use vltava_protocol::topic_usage::{Times, Uses};
use vltava_protocol::types::TopicId;
use vltava_replicas::partition::replica::Replica;

/// A broker's notes of the use of topics. It has cache lines of its own, since all threads read
/// `round` for each request.
#[repr(align(128))]
pub struct TopicUsage {
    /// The number of the present round. A new replica has 0, so this begins at 1.
    round: AtomicU32,
    /// The uses of the present round. Serving threads take this lock, so nobody holds it for long.
    recent: Mutex<Uses>,
    /// All earlier uses. Work with it grows with the cluster, so serving threads never lock it.
    pub ledger: Mutex<Ledger>,
}

impl Default for TopicUsage {
    fn default() -> Self {
        Self { round: AtomicU32::new(1), recent: Mutex::default(), ledger: Mutex::default() }
    }
}

impl TopicUsage {
    /// Moves the uses of the present round to the ledger, and begins the next round.
    pub fn end_round(&self) {
        // Locked first, so that nobody reads the ledger while uses are on their way into it.
        let mut ledger = self.ledger.lock();
        self.round.fetch_add(1, Relaxed);
        let recent = std::mem::take(&mut *self.recent.lock());
        ledger.merge(recent);
    }
}

impl Context {
    /// Notes that the topic of `replica` is used now, unless that is known for this round.
    #[inline]
    pub fn note_replica_use(&self, replica: &Replica, how: Use) {
        let round = self.topic_usage.round.load(Relaxed);
        let noted_in = &replica.use_noted_in[how as usize];
        if noted_in.load(Relaxed) != round {
            noted_in.store(round, Relaxed);
            self.note_topic_use(replica.id.topic_id, how);
        }
    }

    /// Notes that `topic` is used now. It takes a lock, and so is not for each request.
    #[cold]
    pub fn note_topic_use(&self, topic: TopicId, how: Use) {
        let now = self.clock.now();
        let mut recent = self.topic_usage.recent.lock();
        let times = recent.topics.entry(topic).or_insert(Times::unused(now));
        match how {
            Use::Writes => times.wrote = Some(now),
            Use::Reads => times.read = Some(now),
        }
    }

    /// Ends the round, and compares the ledger with the metadata. The broker must have caught up
    /// with the metadata: an old image would lack topics, and have brokers of the past.
    pub fn update_topic_usage(&self) {
        self.topic_usage.end_round();

        let image = self.image();
        let now = self.clock.now();
        let mut ledger = self.topic_usage.ledger.lock();
        ledger.follow(&image.topics, now);
        let mut brokers = image.cluster.alive_brokers();
        if brokers.any(|broker| !support::TOPIC_USAGE.is_on_broker(&image, broker.id)) {
            ledger.note_gap(now);
        }
    }
}

impl Call {
    /// Notes that the client asks for records of `replica`, unless it only takes a look.
    #[inline]
    pub(super) fn note_reader(&self, replica: &Replica) {
        if !self.session.software.only_looks() {
            self.context.note_replica_use(replica, Use::Reads);
        }
    }
}

//! Counts what each client costs this node, and which topics it uses, for `vltava clients`.
//!
//! Clients choose their own names, so the table is bounded. When it is full, the clients without a
//! connection are evicted. One shared entry keeps the topics of evicted clients, and counts for the
//! new clients that find no room.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;

use super::context::{Call, Session};
use super::permissions;
use vltava_metadata::Image;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::usage::{Client, Identity, Question, Report};
use vltava_protocol::wire::api_key::ApiKey;

const CLIENTS_MAX: usize = 10_000;
/// The most pairs of a client and a topic that are kept. Further uses go to the shared entry, which
/// may grow to the number of topics that exist.
const USES_MAX: usize = 200_000;
/// The longest name that is kept, in characters.
const NAME_MAX: usize = 256;
/// The shortest time between two evictions of disconnected clients.
const SWEEP_MS: Millis = 1_000;

/// How a client uses a topic.
#[derive(Clone, Copy, Debug)]
pub enum Use {
    /// It adds records.
    Writes,
    /// It consumes records.
    Reads,
}

/// The times of the last write and the last read, indexed by [`Use`].
type LastUses = [Option<Millis>; 2];

/// The counts of one client, which its connections share.
#[derive(Debug, Default)]
pub struct Usage {
    connections: AtomicU64,
    requests: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    busy_ns: AtomicU64,
    throttled_ms: AtomicU64,
    topics: Mutex<HashMap<TopicId, LastUses>>,
    /// The listeners and the SASL mechanisms that it has used.
    logins: Mutex<BTreeSet<(Arc<str>, &'static str)>>,
    /// When the client was last redirected to another cluster.
    sent_on: Mutex<Option<Millis>>,
    /// The bytes of its responses to long requests that are not sent yet.
    pub(crate) unsent: AtomicUsize,
    /// Its time on the threads for long requests, by which it gets its turn.
    pub(super) long_ns: AtomicU64,
}

impl Usage {
    pub(crate) fn count_request(&self, bytes: usize) {
        self.requests.fetch_add(1, Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn count_response(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn add_busy_time(&self, time: Duration) {
        self.busy_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(0), Relaxed);
    }

    pub(super) fn add_throttle_time(&self, time_ms: u64) {
        self.throttled_ms.fetch_add(time_ms, Relaxed);
    }

    pub(super) fn note_redirection(&self, now: Millis) {
        *self.sent_on.lock() = Some(now);
    }

    fn snapshot(&self, identity: Identity, [wrote, read]: LastUses) -> Client {
        Client {
            identity,
            connections: self.connections.load(Relaxed),
            requests: self.requests.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
            busy_ns: self.busy_ns.load(Relaxed),
            throttled_ms: self.throttled_ms.load(Relaxed),
            wrote,
            read,
            sent_on: *self.sent_on.lock(),
        }
    }
}

/// One connection of a client, which is counted until this is dropped.
#[derive(Debug)]
pub struct Connected(Arc<Usage>);

impl Deref for Connected {
    type Target = Arc<Usage>;

    fn deref(&self) -> &Arc<Usage> {
        &self.0
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

#[derive(Debug, Default)]
struct Table {
    by_identity: BTreeMap<Identity, Arc<Usage>>,
    next_sweep: Millis,
}

impl Table {
    fn has_room_for(&self, identity: &Identity) -> bool {
        self.by_identity.len() < CLIENTS_MAX || self.by_identity.contains_key(identity)
    }
}

/// The clients of a node.
#[derive(Debug)]
pub struct Clients {
    table: Mutex<Table>,
    /// The shared entry, for the clients that were evicted or found no room.
    others: Arc<Usage>,
    /// The number of pairs of a client and a topic, in all entries.
    uses: AtomicUsize,
    /// The start of the node.
    since: Millis,
    clock: Clock,
}

impl Clients {
    /// A table without clients.
    pub fn new(clock: Clock) -> Self {
        Self {
            table: Mutex::default(),
            others: Arc::default(),
            uses: AtomicUsize::new(0),
            since: clock.now(),
            clock,
        }
    }

    /// Starts to count a connection, if this is its first request after the login. By then the
    /// client has sent the name of its library.
    pub(super) fn register_connection(&self, session: &Session, api: ApiKey) {
        if session.usage.get().is_some() || api == ApiKey::ApiVersions {
            return;
        }
        // The size of frames is limited only until the login is done.
        let is_logged_in = session.authentication.frame_bytes_max().is_none();
        if !is_logged_in {
            return;
        }

        let usage = session.usage.get_or_init(|| self.connect(session));
        let is_vltava =
            session.software.get().is_some_and(|(name, _)| vltava_client::identity::is_own(name));
        // A connection on which a broker acts for a user, as for the owner of a link or in the
        // console, has no login of that user, and stays here in a switch.
        if is_vltava || session.is_on_behalf {
            return;
        }
        let mechanism = if session.principal().is_by_token() {
            "a delegation token"
        } else {
            session.authentication.mechanism().map_or("", |mechanism| mechanism.name())
        };
        usage.logins.lock().insert((session.listener.clone(), mechanism));
    }

    /// The user, the listener and the SASL mechanism of each connected client that is not Vltava.
    pub fn logins(&self) -> BTreeSet<(String, Arc<str>, &'static str)> {
        let mut logins = BTreeSet::new();
        for (identity, usage) in &self.table.lock().by_identity {
            if usage.connections.load(Relaxed) == 0 {
                continue;
            }
            let client_logins = usage.logins.lock().clone();
            for (listener, mechanism) in client_logins {
                logins.insert((identity.user.clone(), listener, mechanism));
            }
        }
        logins
    }

    fn connect(&self, session: &Session) -> Connected {
        let truncate = |name: &str| name.chars().take(NAME_MAX).collect();
        let software = session.software.get().map(|(name, version)| format!("{name} {version}"));
        self.add(Identity {
            user: truncate(&session.principal().to_string()),
            client_id: truncate(session.client_id.get().map_or("", |id| id)),
            software: truncate(software.unwrap_or_default().trim()),
            address: session.peer.ip().to_string(),
        })
    }

    /// Counts a connection of `identity`, in the shared entry if the table has no room.
    fn add(&self, identity: Identity) -> Connected {
        let mut table = self.table.lock();
        if !table.has_room_for(&identity) {
            self.sweep(&mut table);
        }
        let usage = if table.has_room_for(&identity) {
            table.by_identity.entry(identity).or_default().clone()
        } else {
            self.others.clone()
        };
        usage.connections.fetch_add(1, Relaxed);
        Connected(usage)
    }

    /// Evicts the clients without a connection, and moves their uses of topics to the shared entry.
    /// Returns `false`, and does nothing, within [`SWEEP_MS`] of the last eviction.
    fn sweep(&self, table: &mut Table) -> bool {
        let now = self.clock.monotonic();
        if now < table.next_sweep {
            return false;
        }
        table.next_sweep = now + SWEEP_MS;

        let mut shared_topics = self.others.topics.lock();
        table.by_identity.retain(|_, usage| {
            if usage.connections.load(Relaxed) > 0 {
                return true;
            }
            for (topic, [wrote, read]) in usage.topics.lock().drain() {
                self.uses.fetch_sub(usize::from(shared_topics.contains_key(&topic)), Relaxed);
                let last = shared_topics.entry(topic).or_default();
                *last = [last[0].max(wrote), last[1].max(read)];
            }
            false
        });
        true
    }

    /// Notes in `usage` that the client has used `topic`. Returns `false` if there is no room.
    fn note(&self, usage: &Usage, topic: TopicId, how: Use) -> bool {
        self.note_within(USES_MAX, usage, topic, how)
    }

    fn note_within(&self, uses_max: usize, usage: &Usage, topic: TopicId, how: Use) -> bool {
        let now = Some(self.clock.now());
        let mut topics = usage.topics.lock();
        if let Some(last) = topics.get_mut(&topic) {
            last[how as usize] = now;
        } else if self.uses.load(Relaxed) < uses_max {
            self.uses.fetch_add(1, Relaxed);
            topics.entry(topic).or_default()[how as usize] = now;
        } else {
            return false;
        }
        true
    }

    /// Makes room for a use of `topic`, or else notes it in the shared entry: a topic in use must
    /// never seem unused. `exists` tells which topics have not been deleted.
    fn note_when_full(
        &self,
        usage: &Usage,
        topic: TopicId,
        how: Use,
        exists: impl Fn(TopicId) -> bool,
    ) {
        if self.sweep(&mut self.table.lock()) {
            let mut shared_topics = self.others.topics.lock();
            let before = shared_topics.len();
            shared_topics.retain(|id, _| exists(*id));
            self.uses.fetch_sub(before - shared_topics.len(), Relaxed);
        }
        if !self.note(usage, topic, how) {
            self.note_within(usize::MAX, &self.others, topic, how);
        }
    }

    /// Reports the counts of all clients, or only of those that have used `topic`. It also removes
    /// deleted topics from each client's entry.
    fn report(&self, image: &Image, topic: Option<TopicId>) -> Report {
        let mut entries = Vec::from_iter(self.table.lock().by_identity.clone());
        // The shared entry for evicted clients is reported with an empty identity.
        entries.push((Identity::default(), self.others.clone()));

        let mut clients = Vec::new();
        for (identity, usage) in entries {
            let mut topics = usage.topics.lock();
            let before = topics.len();
            topics.retain(|id, _| image.topics.by_id(*id).is_some());
            // `uses` counts the pairs of a client and a topic in the whole table.
            self.uses.fetch_sub(before - topics.len(), Relaxed);

            if let Some(topic) = topic {
                if let Some(last_uses) = topics.get(&topic) {
                    clients.push(usage.snapshot(identity, *last_uses));
                }
            } else {
                // The times of the last write and the last read exist only for a single topic.
                let no_last_uses = [None; 2];
                let client = usage.snapshot(identity, no_last_uses);
                if client.requests > 0 {
                    clients.push(client);
                }
            }
        }
        Report { taken_ms: self.clock.monotonic(), since: self.since, clients }
    }
}

impl Call {
    /// Notes that the client has written records to `topic`, or read records from it.
    pub(crate) fn note_use(&self, topic: TopicId, how: Use) {
        if let Some(usage) = self.session.usage.get()
            && !self.context.clients.note(usage, topic, how)
        {
            let image = self.context.image();
            self.context
                .clients
                .note_when_full(usage, topic, how, |id| image.topics.by_id(id).is_some());
        }
    }
}

/// Answers `vltava clients`, whose caller has been found to have the permission on the cluster. A
/// question about one topic also needs the permission on that topic.
pub(super) async fn answer(call: &Call, question: Question) -> Result<Report, ErrorCode> {
    let Some(name) = question.topic else {
        return Ok(call.context.clients.report(&call.context.image(), None));
    };
    if !call.may(&permissions::TOPIC_USAGE, &name).await {
        return Err(permissions::TOPIC_USAGE.error);
    }
    let image = call.context.image();
    let topic = image.topics.id(&name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(call.context.clients.report(&image, Some(topic)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    #[test]
    fn no_use_is_dropped_when_the_pairs_run_out() {
        let clients = Clients::new(Clock::manual(7));
        let job = clients.add(Identity { client_id: "job".to_owned(), ..Identity::default() });
        for number in 2..USES_MAX as u128 + 2 {
            assert!(clients.note(&job, Uuid::from_bytes(number.to_be_bytes()), Use::Reads));
        }
        let writer = clients.add(Identity::default());
        clients.note_when_full(&writer, Uuid::ONE, Use::Writes, |_| true);
        assert_eq!(clients.others.topics.lock()[&Uuid::ONE], [Some(7), None]);
        drop(job);
        clients.clock.advance(SWEEP_MS);
        clients.note_when_full(&writer, Uuid::ONE, Use::Writes, |id| id == Uuid::ONE);
        assert_eq!((writer.topics.lock().len(), clients.uses.load(Relaxed)), (1, 2));
    }

    #[test]
    fn the_table_is_bounded_and_keeps_the_last_use_of_those_it_forgets() {
        let clients = Clients::new(Clock::manual(7));
        let named = |n: usize| Identity { client_id: n.to_string(), ..Identity::default() };
        clients.note(&clients.add(named(0)), Uuid::ONE, Use::Reads);
        let connected = Vec::from_iter((1..CLIENTS_MAX + 3).map(|n| clients.add(named(n))));
        let table = clients.table.lock();
        assert!(
            table.by_identity.len() == CLIENTS_MAX && !table.by_identity.contains_key(&named(0))
        );
        assert_eq!(clients.others.connections.load(Relaxed), 2);
        assert_eq!(clients.others.topics.lock()[&Uuid::ONE], [None, Some(7)]);
        drop(connected);
        assert_eq!(clients.others.connections.load(Relaxed), 0);
    }
}

//! The users' connections to the cluster, kept between calls.
//!
//! A broker enforces a quota by pausing a connection. So a user's calls share a few connections, and wait for them.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::failure::Failure;
use super::producer::{Outgoing, Producer, Written};
use super::targets::{Target, Targets};
use vltava_client::Cluster;
use vltava_protocol::principal::Groups;
use vltava_registry_actor::Registry;
use vltava_requests::api::schemas::Caller;
use vltava_runtime::task;

/// The client id of all requests, for quotas and logs.
pub(super) const CLIENT_ID: &str = vltava_requests::api::injected::REST_CLIENT_ID;
/// How many calls of one user at one address work at once; more wait for [`PERMIT_WAIT`].
const CALLS_MAX: usize = 8;
const PERMIT_WAIT: Duration = Duration::from_secs(30);
/// How many users and addresses keep their connections, and for how long after their last call.
const USERS_MAX: usize = 128;
const IDLE_MAX: Duration = Duration::from_secs(120);

/// Everything that a connection's permissions depend on: name, delegation token, groups and address.
type Key = (String, bool, Groups, IpAddr);

/// A set of connections to the brokers, with the state of its producer. One call uses it at a time.
struct Client {
    cluster: Cluster,
    targets: Targets,
    producer: Producer,
}

/// The connections of one user at one address.
struct User {
    idle: RefCell<Vec<Client>>,
    permits: Arc<Semaphore>,
    used: Cell<Instant>,
}

/// The connection pools of all users.
pub(super) struct Clients {
    registry: Registry,
    users: RefCell<HashMap<Key, Rc<User>>>,
}

/// Connections that one call uses exclusively. They return to the user's pool when the lease is dropped.
pub(super) struct Lease {
    client: Option<Client>,
    registry: Registry,
    user: Rc<User>,
    _permit: OwnedSemaphorePermit,
}

impl Clients {
    /// Creates the connection pools, and starts a task that closes idle connections until the pools are dropped.
    pub(super) fn start(registry: Registry) -> Rc<Self> {
        let clients = Rc::new(Self { registry, users: RefCell::default() });
        let watched = Rc::downgrade(&clients);
        task::spawn(async move {
            loop {
                sleep(IDLE_MAX / 4).await;
                let Some(clients) = watched.upgrade() else { return };
                clients.users.borrow_mut().retain(|_, user| {
                    let has_lease = Rc::strong_count(user) > 1;
                    has_lease || user.used.get().elapsed() < IDLE_MAX
                });
            }
        });
        clients
    }

    /// Lends one of `caller`'s clients to a call. Waits while the user has `CALLS_MAX` calls under
    /// way.
    pub(super) async fn lease(&self, caller: &Caller) -> Result<Lease, Failure> {
        let user = self.user(caller);
        let permit = timeout(PERMIT_WAIT, user.permits.clone().acquire_owned())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or_else(Failure::busy)?;
        let idle = user.idle.borrow_mut().pop();
        let client = idle.unwrap_or_else(|| Client {
            cluster: self.registry.cluster(caller, CLIENT_ID.to_owned()),
            targets: Targets::default(),
            producer: Producer::new(),
        });
        Ok(Lease { client: Some(client), registry: self.registry.clone(), user, _permit: permit })
    }

    /// Returns the pool of connections for `caller`, and creates it if necessary.
    fn user(&self, caller: &Caller) -> Rc<User> {
        // Connections are shared only by callers with the same rights. Each part of this key can
        // affect the rights.
        let principal = &caller.principal;
        let key = (
            principal.as_str().to_owned(),
            principal.is_by_token(),
            principal.groups().clone(),
            caller.address,
        );
        let mut users = self.users.borrow_mut();
        if users.len() >= USERS_MAX && !users.contains_key(&key) {
            // Evict only an idle user. The number of active users is bounded by the listener's connection limit.
            // A user is idle if only this map refers to it.
            let idle = users.iter().filter(|(_, user)| Rc::strong_count(user) == 1);
            let idlest = idle.min_by_key(|(_, user)| user.used.get()).map(|(key, _)| key.clone());
            if let Some(key) = idlest {
                users.remove(&key);
            }
        }

        users
            .entry(key)
            .or_insert_with(|| {
                let permits = Arc::new(Semaphore::new(CALLS_MAX));
                Rc::new(User { idle: RefCell::default(), permits, used: Cell::new(Instant::now()) })
            })
            .clone()
    }
}

impl Lease {
    const fn client(&mut self) -> &mut Client {
        self.client.as_mut().expect("the client is taken only when the lease is dropped")
    }

    pub(super) const fn cluster(&mut self) -> &mut Cluster {
        &mut self.client().cluster
    }

    /// Looks up a topic to write to.
    pub(super) async fn target<'a>(&mut self, topic: &'a str) -> Result<Target<'a>, Failure> {
        let version = self.registry.context().image().provenance.offset;
        let Client { cluster, targets, .. } = self.client();
        targets.find(cluster, topic, version).await
    }

    /// Writes the records, and returns the outcome of each, in the same order.
    pub(super) async fn send(
        &mut self,
        target: &Target<'_>,
        records: &[Outgoing],
    ) -> Vec<Result<Written, Failure>> {
        let Client { cluster, producer, .. } = self.client();
        producer.send(cluster, target, records).await
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.user.used.set(Instant::now());
        self.user.idle.borrow_mut().extend(self.client.take());
    }
}

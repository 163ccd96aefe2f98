//! The connections of a listener, with the addresses and certificates of their clients. Unauthenticated connections are
//! closed when the listener is full, so they cannot lock users out.

use std::cell::{Cell, OnceCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use tokio::sync::Notify;

use crate::tls;
use vltava_protocol::principal::Groups;

/// This many unauthenticated connections are never evicted: every connection starts unauthenticated, and needs time to
/// log in.
const UNAUTHENTICATED_MIN: usize = 64;

/// One accepted HTTP connection.
pub struct AcceptedConnection {
    /// The client's IP address.
    pub address: IpAddr,
    /// Whether a user has logged in on the connection, or it is exempt from eviction for another reason.
    pub has_user: Cell<bool>,
    certified: OnceCell<Rc<Certified>>,
    /// Tells the connection to end.
    pub(super) dismissal: Notify,
}

impl AcceptedConnection {
    /// The client's TLS certificate, if it has presented one.
    pub fn certified(&self) -> Option<Rc<Certified>> {
        self.certified.get().cloned()
    }

    pub(super) fn certify(&self, certified: Certified) {
        self.certified.get_or_init(|| Rc::new(certified));
    }
}

/// The certificate of a client.
pub struct Certified {
    /// The principal that the certificate identifies.
    pub principal: String,
    /// The groups that the certificate names.
    pub groups: Groups,
    tls: Arc<tls::Server>,
    chain: tls::PeerChain,
}

impl Certified {
    pub(super) fn new(
        tls: Arc<tls::Server>,
        chain: &[CertificateDer<'static>],
    ) -> Result<Self, String> {
        let principal = tls.principal(Some(chain))?;
        let groups = tls.groups(Some(chain))?;
        Ok(Self { principal, groups, tls, chain: tls::PeerChain::new(Some(chain)) })
    }

    /// Fails if the certificate has been revoked, has expired or has lost its trust since the handshake.
    pub fn check(&self) -> Result<(), String> {
        self.tls.distrust(&self.chain).map_or(Ok(()), Err)
    }
}

/// The unauthenticated connections, oldest first.
#[derive(Default)]
pub(super) struct UnauthenticatedConnections(Vec<Weak<AcceptedConnection>>);

impl UnauthenticatedConnections {
    pub(super) fn add(&mut self, address: IpAddr) -> Rc<AcceptedConnection> {
        // Forget ended connections only when the list is full, and then leave room for as many as
        // remain, so that this costs little for each connection.
        if self.0.len() == self.0.capacity() {
            self.tidy();
            self.0.reserve(self.0.len());
        }

        let connection = Rc::new(AcceptedConnection {
            address,
            has_user: Cell::new(false),
            certified: OnceCell::new(),
            dismissal: Notify::new(),
        });
        self.0.push(Rc::downgrade(&connection));
        connection
    }

    /// Closes the oldest unauthenticated connection of the IP address that has the most of them.
    pub(super) fn dismiss_one(&mut self) {
        self.tidy();
        let connections: Vec<Rc<AcceptedConnection>> =
            self.0.iter().filter_map(Weak::upgrade).collect();

        let mut counts: HashMap<IpAddr, usize> = HashMap::new();
        for connection in &connections {
            *counts.entry(connection.address).or_default() += 1;
        }
        let most = counts.values().copied().max().unwrap_or(0);

        let oldest = connections.iter().position(|connection| counts[&connection.address] == most);
        if let Some(index) = oldest
            && connections.len() > UNAUTHENTICATED_MIN
        {
            connections[index].dismissal.notify_one();
            self.0.remove(index);
        }
    }

    /// Forgets the connections that have ended or have a user.
    fn tidy(&mut self) {
        self.0.retain(|connection| {
            connection.upgrade().is_some_and(|connection| !connection.has_user.get())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn is_dismissed(visit: &AcceptedConnection) -> bool {
        let dismissal = pin!(visit.dismissal.notified());
        dismissal.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn the_address_with_the_most_unauthenticated_connections_is_evicted() {
        let mut all = UnauthenticatedConnections::default();
        let mut visits = vec![all.add(IpAddr::from([10, 0, 0, 1]))];
        visits.extend((0..UNAUTHENTICATED_MIN + 2).map(|_| all.add(IpAddr::from([10, 0, 0, 2]))));
        visits[1].has_user.set(true);
        (0..5).for_each(|_| all.dismiss_one());
        let gone: Vec<usize> = (0..visits.len()).filter(|at| is_dismissed(&visits[*at])).collect();
        assert_eq!(gone, [2, 3]);
    }
}

//! A network in memory, for simulations: connections take time, links are cut, hosts die.
//!
//! A [`Host`] is one incarnation of a host. When the next one starts, or [`Network::kill`] ends it, its connections and
//! listeners are gone. A cut link loses nothing: bytes wait until it is repaired, as with TCP retransmission. All
//! delays are derived from the seed.

mod ends;
mod pipe;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::time::Instant;

use pipe::Pipe;
use vltava_protocol::random::Random;

pub use ends::Stream;

/// The most connections that wait to be accepted.
const BACKLOG: usize = 128;
/// The interval between attempts to reach a host that does not answer.
const CONNECT_RETRY: Duration = Duration::from_millis(100);

/// The simulated network conditions for traffic from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Whether the link is cut, so that nothing arrives.
    pub is_cut: bool,
    /// The longest delivery delay of a write, in milliseconds.
    pub delay_max_ms: u64,
}

impl Default for Link {
    fn default() -> Self {
        Self { is_cut: false, delay_max_ms: 1 }
    }
}

/// The state of a host that is switched on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// The host's process is running, with this incarnation number.
    Up(u64),
    /// The machine runs, but not the process: connections are refused.
    Idle,
}

#[derive(Default)]
struct Backlog {
    waiting: VecDeque<(Stream, SocketAddr)>,
    acceptor: Option<Waker>,
}

struct State {
    random: Random,
    /// The hosts that are switched on. Others do not answer.
    hosts: BTreeMap<IpAddr, Presence>,
    /// The simulated links, by source and destination host, that differ from the default.
    links: BTreeMap<(IpAddr, IpAddr), Link>,
    listeners: BTreeMap<SocketAddr, Backlog>,
    pipes: BTreeMap<u64, Pipe>,
    /// The next unused number for a host incarnation, a pipe or a port.
    next: u64,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn link(&self, from: IpAddr, to: IpAddr) -> Link {
        if from == to {
            return Link { is_cut: false, delay_max_ms: 0 };
        }
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn is_up(&self, ip: IpAddr, incarnation: u64) -> bool {
        self.hosts.get(&ip) == Some(&Presence::Up(incarnation))
    }

    /// The time at which bytes that are sent now arrive at `to`.
    fn arrival(&mut self, from: IpAddr, to: IpAddr) -> Instant {
        let delay_max_ms = self.link(from, to).delay_max_ms;
        let delay = if delay_max_ms == 0 { 0 } else { self.random.next_u64() % (delay_max_ms + 1) };
        Instant::now() + Duration::from_millis(delay)
    }

    /// Ends a host's incarnation. Its peers notice only if `peers_hear`, that is if the machine keeps
    /// running. Returns the unaccepted connections, which the caller must drop after unlocking,
    /// because dropping them takes the lock.
    #[must_use]
    fn end(&mut self, ip: IpAddr, peers_hear: bool) -> Vec<Backlog> {
        let now = Instant::now();
        let addresses: Vec<_> =
            self.listeners.keys().filter(|address| address.ip() == ip).copied().collect();
        let unaccepted =
            addresses.iter().filter_map(|address| self.listeners.remove(address)).collect();

        for pipe in self.pipes.values_mut().filter(|pipe| pipe.touches(ip)) {
            match (peers_hear, pipe.from == ip) {
                (true, true) => pipe.finish(now),
                (true, false) => pipe.has_reader = false,
                (false, true) => pipe.lose(),
                (false, false) => {}
            }
            pipe.wake();
        }
        unaccepted
    }

    fn forget_unused(&mut self, pipe: u64) {
        if self.pipes.get(&pipe).is_some_and(|pipe| !pipe.has_reader && !pipe.has_writer) {
            self.pipes.remove(&pipe);
        }
    }
}

/// A simulated network in memory. Clones share the same network.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Network({} pipes)", self.0.lock().pipes.len())
    }
}

impl Network {
    /// A network without hosts.
    pub fn new(seed: u64) -> Self {
        let state = State {
            random: Random::new(seed),
            hosts: BTreeMap::new(),
            links: BTreeMap::new(),
            listeners: BTreeMap::new(),
            pipes: BTreeMap::new(),
            next: 0,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Starts a new incarnation of the host `ip`, without the connections of earlier ones.
    pub fn host(&self, ip: IpAddr) -> Host {
        let mut state = self.0.lock();
        let unaccepted = state.end(ip, false);
        for pipe in state.pipes.values_mut().filter(|pipe| pipe.touches(ip)) {
            pipe.is_reset = true;
            pipe.wake();
        }
        let incarnation = state.next_number();
        state.hosts.insert(ip, Presence::Up(incarnation));
        drop(state);
        drop(unaccepted);
        Host { network: self.clone(), ip, incarnation }
    }

    /// Kills the process on a host. The system closes its connections.
    pub fn kill(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        let unaccepted = state.end(ip, true);
        state.hosts.insert(ip, Presence::Idle);
        drop(state);
        drop(unaccepted);
    }

    /// Powers a host off. Its peers notice nothing until it restarts.
    pub fn switch_off(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        let unaccepted = state.end(ip, false);
        state.hosts.remove(&ip);
        drop(state);
        drop(unaccepted);
    }

    /// Sets the simulated conditions (cut, delay) for traffic from host `from` to host `to`.
    pub fn set_link(&self, from: IpAddr, to: IpAddr, link: Link) {
        let mut state = self.0.lock();
        state.links.insert((from, to), link);
        state.pipes.values_mut().for_each(Pipe::wake);
    }

    /// Repairs all links.
    pub fn repair(&self) {
        let mut state = self.0.lock();
        state.links.clear();
        state.pipes.values_mut().for_each(Pipe::wake);
    }
}

/// One incarnation of a host.
#[derive(Clone, Debug)]
pub struct Host {
    network: Network,
    ip: IpAddr,
    incarnation: u64,
}

fn refused() -> io::Error {
    io::ErrorKind::ConnectionRefused.into()
}

impl Host {
    /// Listens on `port`, or on a free one for 0.
    pub fn listen(&self, port: u16) -> io::Result<Listener> {
        let mut state = self.network.0.lock();
        let port = match port {
            0 => 10_000 + (state.next_number() % 50_000) as u16,
            port => port,
        };
        let address = SocketAddr::new(self.ip, port);

        if !state.is_up(self.ip, self.incarnation) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        if state.listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.listeners.insert(address, Backlog::default());
        Ok(Listener { host: self.clone(), address })
    }

    /// Connects to `ip:port`. Never completes if the host does not answer.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<Stream> {
        let to: SocketAddr = address.parse().map_err(io::Error::other)?;
        loop {
            let arrival = {
                let mut state = self.network.0.lock();
                let is_open = state.hosts.contains_key(&to.ip())
                    && !state.link(self.ip, to.ip()).is_cut
                    && !state.link(to.ip(), self.ip).is_cut;
                is_open.then(|| state.arrival(self.ip, to.ip()))
            };

            match arrival {
                Some(time) if time <= Instant::now() => break,
                Some(time) => {
                    tokio::time::sleep_until(time).await;
                    break;
                }
                None => tokio::time::sleep(CONNECT_RETRY).await,
            }
        }
        self.establish(to)
    }

    /// Establishes a simulated connection from this host to `to`, at the moment when the connect
    /// request arrives there. Returns the client's end, and queues the server's end for the
    /// listener to accept.
    ///
    /// The connection is refused if the other host is down, nothing listens, or the backlog is
    /// full.
    fn establish(&self, to: SocketAddr) -> io::Result<Stream> {
        let mut state = self.network.0.lock();
        let Some(Presence::Up(incarnation)) = state.hosts.get(&to.ip()).copied() else {
            return Err(refused());
        };
        if !state.is_up(self.ip, self.incarnation) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        if state.listeners.get(&to).is_none_or(|backlog| backlog.waiting.len() >= BACKLOG) {
            return Err(refused());
        }

        // One pipe for each direction, each with a number as its id.
        let to_server = state.next_number();
        let to_client = state.next_number();
        state.pipes.insert(to_server, Pipe::new(self.ip, to.ip()));
        state.pipes.insert(to_client, Pipe::new(to.ip(), self.ip));

        let server_host = Self { network: self.network.clone(), ip: to.ip(), incarnation };
        // The client's port is made up from the pipe's number.
        let peer = SocketAddr::new(self.ip, 10_000 + (to_server % 50_000) as u16);
        // The server's end reads the pipe `to_server` and writes `to_client`, and the client's the
        // reverse.
        let accepted = Stream::new(&server_host, to_server, to_client);
        if let Some(backlog) = state.listeners.get_mut(&to) {
            backlog.waiting.push_back((accepted, peer));
            if let Some(acceptor) = backlog.acceptor.take() {
                acceptor.wake();
            }
        }
        drop(state);
        Ok(Stream::new(self, to_client, to_server))
    }
}

/// A bound address that connections can reach.
#[derive(Debug)]
pub struct Listener {
    host: Host,
    address: SocketAddr,
}

impl Listener {
    /// The bound address.
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next connection and its peer. Never completes once the host's incarnation has ended.
    pub(crate) async fn accept(&self) -> (Stream, SocketAddr) {
        poll_fn(|cx| {
            let mut state = self.host.network.0.lock();
            if !state.is_up(self.host.ip, self.host.incarnation) {
                return Poll::Pending;
            }
            let Some(backlog) = state.listeners.get_mut(&self.address) else {
                return Poll::Pending;
            };
            match backlog.waiting.pop_front() {
                Some(connection) => Poll::Ready(connection),
                None => {
                    backlog.acceptor = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut state = self.host.network.0.lock();
        let is_ours = state.is_up(self.host.ip, self.host.incarnation);
        let unaccepted = is_ours.then(|| state.listeners.remove(&self.address));
        drop(state);
        // Drops the unaccepted streams only after unlocking: dropping one takes the network's lock.
        drop(unaccepted);
    }
}

#[cfg(test)]
mod tests;

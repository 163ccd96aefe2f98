//! A network in memory, for simulations: connections take time, links are cut, hosts die.
//!
//! A [`Host`] is one life of a host. When the next life begins, or [`Network::kill`] ends it, its connections and
//! listeners are gone. A cut link loses nothing: bytes wait until it is mended, as TCP sends them again. All delays
//! follow from the seed.

// The two ends of a connection.
pub mod ends;

// One direction of a connection.
mod pipe;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use pipe::Pipe;
use vltava_protocol::random::Random;

pub use ends::Stream;

/// The most connections that wait to be accepted.
const BACKLOG: usize = 128;
/// The pause between two attempts to reach a host that does not answer.
const KNOCK: Duration = Duration::from_millis(100);

/// One direction between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// Whether nothing arrives.
    pub is_cut: bool,
    /// The longest time that a piece takes, in milliseconds.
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
    /// Its process has this life.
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
    /// A host that is missing is switched off, and does not answer.
    hosts: BTreeMap<IpAddr, Presence>,
    /// Links that are not as usual.
    links: BTreeMap<(IpAddr, IpAddr), Link>,
    listeners: BTreeMap<SocketAddr, Backlog>,
    pipes: BTreeMap<u64, Pipe>,
    /// Counts lives, pipes and ports.
    next: u64,
}

impl State {
    fn count(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn link(&self, from: IpAddr, to: IpAddr) -> Link {
        if from == to {
            return Link { is_cut: false, delay_max_ms: 0 };
        }
        self.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn is_up(&self, ip: IpAddr, life: u64) -> bool {
        self.hosts.get(&ip) == Some(&Presence::Up(life))
    }

    /// The time at which a piece that is sent now arrives.
    fn arrival(&mut self, from: IpAddr, to: IpAddr) -> Instant {
        let most = self.link(from, to).delay_max_ms;
        let delay = if most == 0 { 0 } else { self.random.next_u64() % (most + 1) };
        Instant::now() + Duration::from_millis(delay)
    }

    /// Ends what is left of a host's life. Peers hear of it only if the machine goes on. Returns the connections that
    /// were not accepted: the caller drops them after the lock, which they take themselves.
    #[must_use]
    fn end(&mut self, ip: IpAddr, peers_hear: bool) -> Vec<Backlog> {
        let at = Instant::now();
        let gone: Vec<_> = self.listeners.keys().filter(|at| at.ip() == ip).copied().collect();
        let gone = gone.iter().filter_map(|at| self.listeners.remove(at)).collect();
        for pipe in self.pipes.values_mut().filter(|pipe| pipe.touches(ip)) {
            match (peers_hear, pipe.from == ip) {
                (true, true) => pipe.finish(at),
                (true, false) => pipe.has_reader = false,
                (false, true) => pipe.lose(),
                (false, false) => {}
            }
            pipe.wake();
        }
        gone
    }

    fn forget_unused(&mut self, pipe: u64) {
        if self.pipes.get(&pipe).is_some_and(|pipe| !pipe.has_reader && !pipe.has_writer) {
            self.pipes.remove(&pipe);
        }
    }
}

/// See the module. Clones are the same network.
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
        Self(Arc::new(Mutex::new(State {
            random: Random::new(seed),
            hosts: BTreeMap::new(),
            links: BTreeMap::new(),
            listeners: BTreeMap::new(),
            pipes: BTreeMap::new(),
            next: 0,
        })))
    }

    /// Begins a life of the host `ip`. It knows no connection of an earlier one.
    pub fn host(&self, ip: IpAddr) -> Host {
        let mut state = self.0.lock();
        let gone = state.end(ip, false);
        for pipe in state.pipes.values_mut().filter(|pipe| pipe.touches(ip)) {
            pipe.is_reset = true;
            pipe.wake();
        }
        let life = state.count();
        state.hosts.insert(ip, Presence::Up(life));
        drop(state);
        drop(gone);
        Host { network: self.clone(), ip, life }
    }

    /// Kills the process on a host. The system closes its connections.
    pub fn kill(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        let gone = state.end(ip, true);
        state.hosts.insert(ip, Presence::Idle);
        drop(state);
        drop(gone);
    }

    /// Takes the power from a host. Its peers hear nothing until its next life.
    pub fn switch_off(&self, ip: IpAddr) {
        let mut state = self.0.lock();
        let gone = state.end(ip, false);
        state.hosts.remove(&ip);
        drop(state);
        drop(gone);
    }

    /// Changes one direction between two hosts.
    pub fn set_link(&self, from: IpAddr, to: IpAddr, link: Link) {
        let mut state = self.0.lock();
        state.links.insert((from, to), link);
        state.pipes.values_mut().for_each(Pipe::wake);
    }

    /// Mends all links.
    pub fn mend(&self) {
        let mut state = self.0.lock();
        state.links.clear();
        state.pipes.values_mut().for_each(Pipe::wake);
    }
}

/// One life of a host.
#[derive(Clone, Debug)]
pub struct Host {
    network: Network,
    ip: IpAddr,
    life: u64,
}

fn refused() -> io::Error {
    io::ErrorKind::ConnectionRefused.into()
}

impl Host {
    /// Its address.
    pub const fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Listens on `port`, or on a free one for 0.
    pub fn listen(&self, port: u16) -> io::Result<Listener> {
        let mut state = self.network.0.lock();
        let port = match port {
            0 => 10_000 + (state.count() % 50_000) as u16,
            port => port,
        };
        let address = SocketAddr::new(self.ip, port);
        if !state.is_up(self.ip, self.life) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        if state.listeners.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.listeners.insert(address, Backlog::default());
        Ok(Listener { host: self.clone(), address })
    }

    /// Connects to `ip:port`. Takes for ever where nobody answers.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let to: SocketAddr = address.parse().map_err(io::Error::other)?;
        loop {
            let arrival = {
                let mut state = self.network.0.lock();
                let is_cut = |from, to| state.link(from, to).is_cut;
                let is_open = state.hosts.contains_key(&to.ip())
                    && !is_cut(self.ip, to.ip())
                    && !is_cut(to.ip(), self.ip);
                is_open.then(|| state.arrival(self.ip, to.ip()))
            };
            match arrival {
                Some(at) if at <= Instant::now() => break,
                Some(at) => {
                    tokio::time::sleep_until(at).await;
                    break;
                }
                None => tokio::time::sleep(KNOCK).await,
            }
        }
        self.meet(to)
    }

    /// Makes the connection, at the time when the request for it arrives.
    fn meet(&self, to: SocketAddr) -> io::Result<Stream> {
        let mut state = self.network.0.lock();
        let Some(Presence::Up(there)) = state.hosts.get(&to.ip()).copied() else {
            return Err(refused());
        };
        if !state.is_up(self.ip, self.life) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        if state.listeners.get(&to).is_none_or(|backlog| backlog.waiting.len() >= BACKLOG) {
            return Err(refused());
        }
        let (request, response) = (state.count(), state.count());
        state.pipes.insert(request, Pipe::new(self.ip, to.ip()));
        state.pipes.insert(response, Pipe::new(to.ip(), self.ip));
        let theirs = Self { network: self.network.clone(), ip: to.ip(), life: there };
        let peer = SocketAddr::new(self.ip, 10_000 + (request % 50_000) as u16);
        let accepted = Stream::new(&theirs, request, response);
        if let Some(backlog) = state.listeners.get_mut(&to) {
            backlog.waiting.push_back((accepted, peer));
            backlog.acceptor.take().into_iter().for_each(Waker::wake);
        }
        drop(state);
        Ok(Stream::new(self, response, request))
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
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next connection and its peer. Waits for ever once the host's life is over.
    pub async fn accept(&self) -> (Stream, SocketAddr) {
        poll_fn(|cx| {
            let mut state = self.host.network.0.lock();
            if !state.is_up(self.host.ip, self.host.life) {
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
        let is_ours = state.is_up(self.host.ip, self.host.life);
        let gone = is_ours.then(|| state.listeners.remove(&self.address));
        drop(state);
        // Streams lock the state when they are dropped.
        drop(gone);
    }
}

#[cfg(test)]
mod tests;

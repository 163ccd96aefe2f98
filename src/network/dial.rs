//! Reaches a host that has several addresses, of which some may be dead.
//!
//! The addresses are tried with IPv4 first, as in Java. Each attempt gets a short head start, then the next one runs in
//! parallel (RFC 8305). An address that did not respond is tried last for some minutes. So is one that accepted a
//! connection and then did not respond, such as that of a frozen process: see [`Attempt`].

use std::collections::VecDeque;
use std::fmt::Display;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::{Instant, sleep};

/// How long a connection attempt runs before the next one starts in parallel.
const LEAD: Duration = Duration::from_millis(250);
/// How long a silent address is tried last.
const SILENCE_REMEMBERED: Duration = Duration::from_secs(5 * 60);
/// How many silent addresses are remembered.
const SILENT_MAX: usize = 256;

/// The addresses that did not respond, each with the time, oldest first.
static SILENT: Mutex<VecDeque<(String, Instant)>> = Mutex::new(VecDeque::new());

/// The sizes of a socket's buffers, in bytes; none leaves them to the system.
#[derive(Clone, Copy, Debug, Default)]
pub struct Buffers {
    /// The size of the send buffer.
    pub send: Option<u32>,
    /// The size of the receive buffer.
    pub receive: Option<u32>,
}

/// Tracks an attempt on one address. If dropped before [`answered`](Self::answered), the address counts as silent.
#[derive(Debug, Default)]
pub struct Attempt(Option<String>);

impl Attempt {
    /// Notes that the peer has answered, even if with a refusal.
    pub fn answered(mut self) {
        if let Some(address) = self.0.take() {
            SILENT.lock().retain(|(silent_address, _)| *silent_address != address);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some(address) = self.0.take() else { return };
        let mut silent = SILENT.lock();
        silent.retain(|(silent_address, _)| *silent_address != address);
        if silent.len() == SILENT_MAX {
            silent.pop_front();
        }
        silent.push_back((address, Instant::now()));
    }
}

/// An exchange with one address.
pub(crate) type Exchange<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// The addresses of a host. IPv4 and IPv6 alternate, because a network often blocks one of them entirely.
pub(crate) async fn addresses(host: impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    let addresses = alternate_families(lookup_host(host).await?.collect());
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    }
    Ok(addresses)
}

/// Orders `addresses` so that IPv4 and IPv6 alternate, beginning with IPv4.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (v4, v6): (Vec<_>, Vec<_>) = addresses.into_iter().partition(SocketAddr::is_ipv4);
    (0..v4.len().max(v6.len()))
        .flat_map(|index| [v4.get(index), v6.get(index)])
        .flatten()
        .copied()
        .collect()
}

/// Connects to the first of the addresses that accepts. The caller limits the time.
pub(crate) async fn connect(
    addresses: Vec<SocketAddr>,
    buffers: Buffers,
) -> io::Result<(TcpStream, Attempt)> {
    first(addresses, LEAD, &|address| Box::pin(connect_one(address, buffers)))
        .await
        .map_err(main_error)
}

async fn connect_one(address: SocketAddr, buffers: Buffers) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Set before connecting: the TCP handshake negotiates the window sizes.
    if let Some(bytes) = buffers.send {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(bytes) = buffers.receive {
        socket.set_recv_buffer_size(bytes)?;
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The most informative of a host's connection errors: a refusal shows that the host was reached.
pub(crate) fn main_error(mut errors: Vec<(SocketAddr, io::Error)>) -> io::Error {
    errors.sort_by_key(|(_, error)| !is_refusal(error));
    let first = errors.into_iter().next();
    first.map_or_else(|| io::ErrorKind::NotFound.into(), |(_, error)| error)
}

fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused
}

/// Runs `exchange` with one address after the other, and returns the first result that is a success,
/// or else all errors.
///
/// The next exchange begins when one fails, or when the latest has run for `head_start`. Earlier
/// ones keep running meanwhile. Addresses that were silent lately are tried last.
///
/// This is the "Happy Eyeballs" algorithm.
///
/// Each exchange has an `Attempt`, a guard that records its address as silent when it is dropped,
/// unless `answered` was called on it. So exchanges that still run on return count as silent. The
/// caller gets the winner's guard, and must call `answered` once the peer has really responded.
pub(crate) async fn first<'a, A: Display + Copy, T>(
    mut addresses: Vec<A>,
    head_start: Duration,
    exchange: &(dyn Fn(A) -> Exchange<'a, T> + Sync),
) -> Result<(T, Attempt), Vec<(A, io::Error)>> {
    // Silence is only recorded if there is another address to prefer next time.
    let has_choice = addresses.len() > 1;
    if has_choice {
        addresses.sort_by_cached_key(|address| rank(&address.to_string()));
    }

    let mut waiting = addresses.into_iter();
    let mut running = Vec::<(A, Attempt, Exchange<'a, T>)>::new();
    let mut errors = Vec::new();
    loop {
        if let Some(address) = waiting.next() {
            let attempt = Attempt(has_choice.then(|| address.to_string()));
            running.push((address, attempt, exchange(address)));
        }
        if running.is_empty() {
            return Err(errors);
        }

        // Wait for an exchange to end. `None` means that it is time to start the next one.
        let mut next_start = pin!(sleep(head_start));
        let has_more = waiting.len() > 0;
        let ended = poll_fn(|cx| {
            for (index, (_, _, exchange)) in running.iter_mut().enumerate() {
                if let Poll::Ready(outcome) = exchange.as_mut().poll(cx) {
                    return Poll::Ready(Some((index, outcome)));
                }
            }
            if has_more { next_start.as_mut().poll(cx).map(|()| None) } else { Poll::Pending }
        });
        let Some((index, outcome)) = ended.await else { continue };

        let (address, attempt, _) = running.remove(index);
        match outcome {
            Ok(result) => return Ok((result, attempt)),
            Err(error) => {
                // A refusing address is not marked silent: trying it is fast, and the peer may be about to start.
                if is_refusal(&error) {
                    attempt.answered();
                }
                errors.push((address, error));
            }
        }
    }
}

/// Returns the sort key of an address: `None` if it was not silent lately, else its position in the
/// list of silent addresses.
fn rank(address: &str) -> Option<usize> {
    SILENT.lock().iter().position(|(silent_address, since)| {
        silent_address == address && since.elapsed() < SILENCE_REMEMBERED
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    /// A fake host that behaves as its name says. The list of silent hosts is global, so each test has its own names.
    fn host(name: &'static str) -> Exchange<'static, &'static str> {
        Box::pin(async move {
            match name.split(' ').next() {
                Some("dead") => std::future::pending().await,
                Some("refusing") => Err(io::ErrorKind::ConnectionRefused.into()),
                Some("slow") => {
                    sleep(8 * LEAD).await;
                    Ok(name)
                }
                _ => Ok(name),
            }
        })
    }

    /// The host that was reached, and the elapsed time in multiples of `LEAD`.
    async fn reach(names: &[&'static str]) -> (&'static str, u128) {
        let began = Instant::now();
        let (name, attempt) = first(names.to_vec(), LEAD, &host).await.expect("one answers");
        attempt.answered();
        (name, began.elapsed().as_millis() / LEAD.as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_delays_only_the_first_connection() {
        let names = ["dead 1", "refusing 1", "dead 2", "live 1"];
        assert_eq!(reach(&names).await, ("live 1", 2));
        assert_eq!(reach(&names).await, ("live 1", 0));
        sleep(SILENCE_REMEMBERED).await;
        assert_eq!(reach(&names).await, ("live 1", 2), "they may be back");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_address_is_not_given_up_for_a_dead_one() {
        assert_eq!(reach(&["slow 1", "dead 3"]).await, ("slow 1", 8));
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_after_a_short_timeout_starts_at_the_next_address() {
        let names = ["dead 4", "dead 5", "live 2"];
        assert!(timeout(LEAD * 3 / 2, reach(&names)).await.is_err());
        assert_eq!(reach(&names).await, ("live 2", 0));
    }

    #[tokio::test]
    async fn an_address_that_accepts_and_never_answers_is_tried_last() {
        let frozen = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let live = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let both = [&frozen, &live].map(|socket| socket.local_addr().expect("it is bound"));
        let reach = async || connect(both.to_vec(), Buffers::default()).await.expect("connected");
        let (stream, attempt) = reach().await;
        assert_eq!(stream.peer_addr().ok(), Some(both[0]));
        drop(attempt);
        assert_eq!(reach().await.0.peer_addr().ok(), Some(both[1]));
    }

    #[test]
    fn ipv4_comes_first_and_takes_turns_with_ipv6() {
        let all = |texts: [&str; 4]| texts.map(|text| text.parse().expect("an address")).to_vec();
        assert_eq!(
            alternate_families(all(["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"])),
            all(["127.0.0.1:4", "[::1]:1", "[::1]:2", "[::1]:3"])
        );
    }
}

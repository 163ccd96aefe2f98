//! Connections that another cluster has opened, so that this node can use them as a client.
//!
//! One byte tells the other side that its connection is taken. It then serves requests, and opens another one.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::Stream;
use vltava_protocol::mirrors::link::ANY_BROKER;

/// The age up to which an offer is taken. A firewall may forget an idle connection without a word.
pub const OFFER_LIFETIME: Duration = Duration::from_secs(20);
const OFFERS_MAX: usize = 1_024;
/// The longest wait for an offer.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Offer {
    /// The advertised address of the broker at the other end.
    address: String,
    stream: Stream,
    made_at: Instant,
}

impl Offer {
    /// The other side sends nothing before it is asked, so anything to read is the connection's end.
    fn is_open(&mut self) -> bool {
        let mut byte = [0];
        let mut cx = Context::from_waker(Waker::noop());
        self.made_at.elapsed() < OFFER_LIFETIME
            && Pin::new(&mut self.stream)
                .poll_read(&mut cx, &mut ReadBuf::new(&mut byte))
                .is_pending()
    }
}

/// The idle connections of one link.
#[derive(Debug, Default)]
pub struct Offers {
    idle: Mutex<VecDeque<Offer>>,
    arrivals: Notify,
}

impl Offers {
    /// Adds a connection of the broker with this address.
    pub fn add(&self, address: String, stream: Stream) {
        let mut idle = self.idle.lock();
        idle.retain_mut(Offer::is_open);
        idle.truncate(OFFERS_MAX - 1);
        idle.push_front(Offer { address, stream, made_at: Instant::now() });
        self.arrivals.notify_waiters();
    }

    /// Removes the newest open connection of the broker at `address`, and returns it.
    fn take_newest(&self, address: &str) -> Option<Offer> {
        let mut idle = self.idle.lock();
        idle.retain_mut(Offer::is_open);
        let index =
            idle.iter().position(|offer| address == ANY_BROKER || offer.address == address)?;
        idle.remove(index)
    }

    /// Takes a connection of the broker at `address`, and tells that broker so. Waits a moment for one.
    pub(super) async fn take(&self, address: &str) -> io::Result<Stream> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let arrival = pin!(self.arrivals.notified());
            if let Some(Offer { mut stream, .. }) = self.take_newest(address) {
                stream.write_u8(0).await?;
                return Ok(stream);
            }

            let why = "it has opened no connection to this broker: see `cluster-mirrors --describe` there";
            timeout_at(deadline, arrival)
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::NotConnected, why))?;
        }
    }
}

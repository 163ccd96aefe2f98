//! The resources that one request takes from its user's share: a slot, and memory for its body, its work and its
//! response.

use std::cell::RefCell;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use vltava_network::http::{Body, Peer, Reservation, Share, Unread, Upload};

/// How long a request waits for each resource while its user's other requests hold it.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a request continues after its client half-closes the connection: some still await the response.
const GRACE: Duration = Duration::from_secs(1);
/// The memory for each byte of a body: its parsed strings, their copies, and the request to the cluster.
const PER_BYTE: usize = 3;
/// The memory for each JSON value, including its part of the response.
const PER_VALUE: usize = 1 << 10;
/// The most JSON values that count. Lists are limited, so any further values are inside records,
/// which are not parsed here.
const COUNTED_VALUES_MAX: usize = 16_000;

/// Estimates the memory, in bytes, for handling a body of `bytes` bytes with `values` JSON values.
pub(crate) fn cost(bytes: usize, values: usize) -> usize {
    PER_BYTE * bytes + PER_VALUE * values.min(COUNTED_VALUES_MAX)
}

/// Waits to reserve `amount` of a user's share of a resource; false on a timeout.
pub(crate) async fn wait_for(held: &mut Reservation, amount: usize) -> bool {
    timeout(WAIT_MAX, held.wait_for(amount)).await.is_ok()
}

/// Runs `work`, and returns `None` if it is still unfinished `GRACE` after the client has gone.
async fn while_connected<T>(peer: &Peer, work: impl Future<Output = T>) -> Option<T> {
    let gone = async {
        peer.gone().await;
        sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = gone => None,
    }
}

/// The slot and the memory that one request holds.
pub(crate) struct Ticket {
    pub(crate) share: Share,
    pub(crate) peer: Peer,
    /// The request's slot among the user's concurrent requests.
    slot: RefCell<Reservation>,
    /// The memory for the raw body.
    body: Reservation,
    /// The memory for the parsed body and the work on it.
    parsed: Reservation,
}

impl Ticket {
    /// Waits for a slot; none if the user has too many requests for too long.
    pub(crate) async fn take(share: Share, peer: Peer) -> Option<Self> {
        let mut slot = share.requests();
        if !wait_for(&mut slot, 1).await {
            return None;
        }
        let body = share.bodies();
        let parsed = share.parsed();
        Some(Self { share, peer, slot: RefCell::new(slot), body, parsed })
    }

    /// Reads the body, which is JSON.
    pub(crate) async fn read(
        &mut self,
        upload: Upload,
        bytes_max: usize,
        time_max: Duration,
    ) -> Result<Vec<u8>, Unread> {
        upload.read_json(&mut self.body, bytes_max, time_max).await
    }

    /// Reserves memory for the request's work; false on a timeout or a disconnect. The body must be read already.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> bool {
        while_connected(&self.peer, wait_for(&mut self.parsed, bytes)).await == Some(true)
    }

    /// Releases the request's concurrency slot, for a request that only waits from now on and has another limit.
    pub(crate) fn release_slot(&self) {
        self.slot.borrow_mut().shrink_to(0);
    }

    /// Runs `work`; none if the client disconnects first. The whole body must have been read.
    pub(crate) async fn while_wanted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        while_connected(&self.peer, work).await
    }

    /// Turns `answer` into a response body that holds its memory and the request's slot until it
    /// has been sent. Returns `None` if the user's share has too little memory for it.
    pub(crate) fn send(mut self, mut answer: Vec<u8>) -> Option<Body> {
        answer.shrink_to_fit();
        // The response to a change fits into the memory reserved for its work, so it is never lost for lack of memory.
        let mut room = self.share.answers();
        let is_covered = room.try_grow_to(answer.len());
        if !is_covered && answer.len() > self.parsed.amount() {
            return None;
        }
        self.parsed.shrink_to(if is_covered { 0 } else { answer.len() });
        Some(Body::whole(answer).holding((room, self.parsed, self.slot)))
    }
}

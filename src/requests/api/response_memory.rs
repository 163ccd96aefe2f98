//! Limits the memory that the responses to long requests hold until they are sent. This module only
//! counts the bytes; `long` makes requests wait.
//!
//! ```text
//! in use                    a large response is let in
//! below half of the limit   always
//! below the limit           if its client has no other, so that one that reads slowly holds up only itself
//! up to half as much more   if also others can share it, or it answers a change
//! ```
//!
//! Small responses are free, and so are shared bytes that another response has paid for.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::answer::{Outgoing, Part};
use super::clients::Usage;
use vltava_runtime::blocking::DropAside;

/// Smaller responses do not count towards the limit: each connection has one at most.
const FREE_BYTES: usize = 64 << 10;

/// The room that a response needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Need {
    pub(super) bytes: usize,
    /// Whether it may use the reserve above the limit.
    pub(super) may_exceed_limit: bool,
}

/// The bytes that unsent responses hold, and their limit.
#[derive(Default)]
pub(super) struct ResponseMemory {
    pub(super) max: AtomicUsize,
    pub(super) held: AtomicUsize,
    /// Tells that a waiting request may be able to run.
    pub(super) changed: Notify,
    /// The charges for shared bytes, by their address and length.
    shared_charges: Mutex<HashMap<(usize, usize), Weak<Charge>>>,
}

/// Bytes that count towards the limit until this value is dropped.
pub(super) struct Charge {
    memory: Arc<ResponseMemory>,
    /// None for shared bytes.
    client: Option<Arc<Usage>>,
    bytes: usize,
}

/// The last piece of a response, with the charges for the whole.
struct Unsent {
    /// Dropped before the piece, whose address may then be used again.
    _shared: Option<Arc<Charge>>,
    _own: Charge,
    _connection: Arc<()>,
    /// Dropped on another thread, because freeing a hundred megabytes takes ten milliseconds.
    piece: DropAside<Bytes>,
}

/// Takes the last piece out of `outgoing`, unless that is a part of a file.
fn take_last_piece(outgoing: &mut Outgoing) -> Option<Bytes> {
    match outgoing.tail.pop() {
        None => Some(std::mem::take(&mut outgoing.head).freeze()),
        Some(Part::Bytes(piece)) => Some(piece.freeze()),
        Some(Part::Shared(piece)) => Some(piece),
        Some(file) => {
            outgoing.tail.push(file);
            None
        }
    }
}

impl ResponseMemory {
    /// Whether a response of `client` may be let in. Its size does not matter: the last response
    /// may exceed the limit, so that no response is too large for ever.
    pub(super) fn has_room(&self, client: &Usage, need: Need) -> bool {
        let max = self.max.load(Relaxed);
        let limit = match client.unsent.load(Relaxed) {
            0 if need.may_exceed_limit => max + max / 2,
            0 => max,
            _ => max / 2,
        };
        self.held.load(Relaxed) < limit
    }

    pub(super) fn charge(self: &Arc<Self>, client: Option<&Arc<Usage>>, bytes: usize) -> Charge {
        self.held.fetch_add(bytes, Relaxed);
        if let Some(client) = client {
            client.unsent.fetch_add(bytes, Relaxed);
        }
        Charge { memory: self.clone(), client: client.cloned(), bytes }
    }

    /// Counts the memory of the response `outgoing` against the limit, until its last piece has
    /// been sent. Until then the response also holds a clone of `connection`, whose reference count
    /// tells that the connection has an unsent response.
    ///
    /// `reserved` is room that the request has already waited for. It lets the response in, and is
    /// released once the response's real size is charged.
    ///
    /// # Errors
    /// There is no room, and none was reserved. The error is the room to wait for.
    pub(super) fn admit(
        self: &Arc<Self>,
        client: &Arc<Usage>,
        connection: &Arc<()>,
        reserved: Option<Charge>,
        outgoing: &mut Outgoing,
    ) -> Result<(), Need> {
        let bytes = outgoing.head.len() + outgoing.tail.iter().map(Part::len).sum::<usize>();
        if bytes <= FREE_BYTES {
            return Ok(());
        }

        // The last piece may be shared with other responses. It is charged only once, for all of
        // them, and is recognized by its address and length.
        let shared_key = match outgoing.tail.last() {
            Some(Part::Shared(piece)) => Some((piece.as_ptr().addr(), piece.len())),
            _ => None,
        };
        let own_bytes = bytes - shared_key.map_or(0, |(_, len)| len);
        let mut shared_charges = self.shared_charges.lock();
        let mut shared_charge =
            shared_key.and_then(|shared_key| shared_charges.get(&shared_key)?.upgrade());

        let is_paid = reserved.is_some() || (shared_charge.is_some() && own_bytes <= FREE_BYTES);
        // A response that others can share may go beyond the limit: see the table in the header.
        let need = Need { bytes, may_exceed_limit: shared_key.is_some() };
        if !is_paid && !self.has_room(client, need) {
            return Err(need);
        }

        // The first response with this shared piece pays for it. Expired entries are dropped too.
        if let Some(key @ (_, len)) = shared_key
            && shared_charge.is_none()
        {
            shared_charges.retain(|_, charge| charge.strong_count() > 0);
            let no_client = None;
            let charge = Arc::new(self.charge(no_client, len));
            shared_charges.insert(key, Arc::downgrade(&charge));
            shared_charge = Some(charge);
        }

        // Tie the charges to the last piece, which the connection drops when it has sent it.
        // Dropping a charge gives its bytes back. A part of a file cannot carry the charges, so such
        // a response goes uncounted.
        if let Some(piece) = take_last_piece(outgoing) {
            outgoing.tail.push(Part::Shared(Bytes::from_owner(Unsent {
                _shared: shared_charge,
                _own: self.charge(Some(client), own_bytes),
                _connection: connection.clone(),
                piece: DropAside::new(piece),
            })));
        }
        Ok(())
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(client) = &self.client {
            client.unsent.fetch_sub(self.bytes, Relaxed);
        }
        self.memory.held.fetch_sub(self.bytes, Relaxed);
        self.memory.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    const MAX: usize = 4 << 20;

    fn memory() -> Arc<ResponseMemory> {
        Arc::new(ResponseMemory { max: MAX.into(), ..Default::default() })
    }

    /// The response for a new client, if it is let in.
    fn respond(
        memory: &Arc<ResponseMemory>,
        own: usize,
        shared: Option<Bytes>,
    ) -> Option<Outgoing> {
        let mut response = Outgoing::from(BytesMut::zeroed(own));
        response.tail.extend(shared.map(Part::Shared));
        memory.admit(&Arc::default(), &Arc::default(), None, &mut response).ok().map(|()| response)
    }

    #[test]
    fn shared_bytes_count_once_and_small_responses_always_fit() {
        let memory = memory();
        let full = respond(&memory, MAX, None).unwrap();
        assert!(respond(&memory, FREE_BYTES + 1, None).is_none());
        let body = Bytes::from(vec![0; MAX / 2]);
        let mut readers =
            Vec::from_iter((0..100).map(|_| respond(&memory, 8, Some(body.clone())).unwrap()));
        assert_eq!(memory.held.load(Relaxed), MAX + body.len() + 800);
        assert!(
            respond(&memory, 8, Some(body.to_vec().into())).is_none(),
            "the reserve is used up"
        );
        assert!(respond(&memory, FREE_BYTES, None).is_some());
        drop((full, readers.drain(..99)));
        assert_eq!(memory.held.load(Relaxed), body.len() + 8);
        drop(readers);
        assert_eq!(memory.held.load(Relaxed), 0);
    }

    #[tokio::test]
    async fn a_serving_thread_does_not_free_a_large_response() {
        /// Tells whether a serving thread has dropped it.
        struct Body(std::sync::mpsc::SyncSender<bool>);
        impl AsRef<[u8]> for Body {
            fn as_ref(&self) -> &[u8] {
                &[0; FREE_BYTES + 1]
            }
        }
        impl Drop for Body {
            fn drop(&mut self) {
                self.0.send(vltava_runtime::blocking::is_serving()).unwrap();
            }
        }
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        let response = respond(&memory(), 0, Some(Bytes::from_owner(Body(tell)))).unwrap();
        vltava_runtime::blocking::set_serving(true);
        drop(response);
        assert_eq!(told.recv(), Ok(false));
    }
}

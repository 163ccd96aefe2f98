//! Limits the memory of all requests: from the first received byte to the answer, or for requests that may wait for
//! long, until the bytes are no longer used.
//!
//! A connection is charged for received bytes, not for announced ones, and small requests are free.
//! If the memory is used up, connections stop reading until others release some. One connection at
//! a time may exceed the limit, so that a request that has begun can end. This module never closes
//! a connection.
//!
//! Slow connections leave a part of the memory to the others, and reserve a whole request at once:
//! otherwise each would begin a request, and none could end it. The buffers of large requests are
//! recycled while there are connections that send such requests.
//!
//! ```text
//! bytes of a connection    charged to
//! up to 64 KiB             nobody: ten thousand idle clients with small requests never reach the limit
//! more                     the connection, in the sum `held`, up to `max`; for a slow one, three quarters of it
//! beyond that              the one overdrawn connection; without it two half-read requests could block each other
//! ```

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

/// The bytes that each connection may use without counting towards the limit.
const FREE_BYTES: usize = 64 << 10;
/// Buffer sizes are multiples of this, so that a buffer fits slightly larger requests too.
const BUFFER_STEP: usize = 128 << 10;
/// The largest size of all recycled buffers.
const SPARE_MAX: usize = 8 << 20;

/// The limit for requests without `queued.max.request.bytes`, and that for the responses to long requests.
pub fn default_bytes() -> usize {
    (vltava_runtime::system::memory_limit() / 16).clamp(32 << 20, 1 << 30)
}

/// The request memory that all connections share.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    /// The limit for all connections together, in bytes.
    max: usize,
    /// The bytes in use.
    held: AtomicUsize,
    /// Whether one connection is currently allowed to exceed the request memory limit.
    overdrawn: AtomicBool,
    /// Connections that have stopped reading. All are woken when memory is released.
    waiting: Mutex<Vec<Waker>>,
    spare: Mutex<Spare>,
}

/// Buffers for the next large requests.
#[derive(Debug, Default)]
struct Spare {
    /// The recycled buffers, the most recently used one last.
    buffers: Vec<Vec<u8>>,
    /// The number of open connections that have used a buffer. The last of them frees all buffers.
    users: usize,
}

impl RequestMemory {
    pub(crate) fn new(max: Option<usize>) -> Arc<Self> {
        Arc::new(Self {
            max: max.unwrap_or_else(default_bytes),
            held: AtomicUsize::new(0),
            overdrawn: AtomicBool::new(false),
            waiting: Mutex::default(),
            spare: Mutex::default(),
        })
    }

    /// A buffer of at least `bytes` bytes.
    fn buffer(self: &Arc<Self>, bytes: usize) -> Buffer {
        let spare = &mut self.spare.lock().buffers;
        let bytes = match spare.iter().rposition(|buffer| buffer.len() >= bytes) {
            Some(index) => spare.remove(index),
            None => vec![0; bytes.next_multiple_of(BUFFER_STEP)],
        };
        Buffer { bytes, memory: self.clone() }
    }

    /// Recycles a buffer, unless there are enough, or no connection that uses them.
    fn recycle(&self, buffer: Vec<u8>) {
        let Spare { buffers, users } = &mut *self.spare.lock();
        let spare_bytes: usize = buffers.iter().map(Vec::len).sum();
        if *users > 0 && spare_bytes + buffer.len() <= SPARE_MAX {
            buffers.push(buffer);
        }
    }

    /// How many connections have stopped reading.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.lock().len()
    }

    /// Adds `bytes` to the memory in use, and returns `false` if that would exceed the limit.
    fn take(&self, bytes: usize, is_slow: bool) -> bool {
        let max = if is_slow { self.max - self.max / 4 } else { self.max };
        let add = |held: usize| held.checked_add(bytes).filter(|held| *held <= max);
        self.held.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
    }

    fn wake(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// One connection's share of the request memory. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct Share {
    memory: Arc<RequestMemory>,
    /// This connection's part of the memory in use, in bytes.
    held: usize,
    /// Whether this is the one connection that may exceed the limit.
    overdrawn: bool,
    /// Whether this connection has used a recycled buffer.
    uses_buffers: bool,
    /// Whether the connection's requests take long to arrive.
    pub(super) is_slow: bool,
}

impl Share {
    pub(crate) fn new(memory: Arc<RequestMemory>) -> Self {
        Self { memory, held: 0, overdrawn: false, uses_buffers: false, is_slow: false }
    }

    /// Whether this connection uses more than its free allowance.
    pub(crate) const fn is_held(&self) -> bool {
        self.held > 0 || self.overdrawn
    }

    /// Whether other connections wait for memory.
    pub(crate) fn is_wanted(&self) -> bool {
        !self.memory.waiting.lock().is_empty()
    }

    /// Whether the connection may use `bytes` in all. If not, it is woken when memory is released.
    pub(crate) fn may_hold(&mut self, bytes: usize, cx: &mut Context<'_>) -> bool {
        if bytes <= FREE_BYTES || bytes <= self.held || self.overdrawn {
            return true;
        }
        if self.try_hold(bytes) {
            return true;
        }
        self.memory.waiting.lock().push(cx.waker().clone());
        // Tries again: memory that was released before the waker was stored woke nobody.
        self.try_hold(bytes)
    }

    /// Raises this connection's share to `bytes`, or else makes it the one that may exceed the
    /// limit, if no other is.
    fn try_hold(&mut self, bytes: usize) -> bool {
        if self.memory.take(bytes - self.held, self.is_slow) {
            self.held = bytes;
        } else if !self.memory.overdrawn.swap(true, Ordering::AcqRel) {
            self.overdrawn = true;
        } else {
            return false;
        }
        true
    }

    /// A buffer for a request of `bytes` bytes, for which [`Share::may_hold`] has agreed.
    pub(crate) fn buffer(&mut self, bytes: usize) -> Buffer {
        if !self.uses_buffers {
            self.uses_buffers = true;
            self.memory.spare.lock().users += 1;
        }
        self.memory.buffer(bytes)
    }

    /// Moves the frame's memory charge from the connection to the frame, and returns both. The memory is released when
    /// the last reference to either is dropped.
    pub(crate) fn hand_over(&mut self, frame: Bytes) -> (Bytes, Arc<Mutex<Self>>) {
        let mut share = Self::new(self.memory.clone());
        share.held = self.held.min(frame.len());
        share.overdrawn = std::mem::take(&mut self.overdrawn);
        self.held -= share.held;
        let share = Arc::new(Mutex::new(share));
        (Bytes::from_owner(ChargedFrame { frame, _share: share.clone() }), share)
    }

    /// Releases the request memory that this connection holds beyond `bytes`. If the connection has
    /// exceeded the limit, and `bytes` fit again, it lets another connection exceed it.
    pub(crate) fn keep(&mut self, bytes: usize) {
        let bytes = if bytes <= FREE_BYTES { 0 } else { bytes };
        let lacking = bytes.saturating_sub(self.held);
        let given_back = self.held.saturating_sub(bytes);
        let ends_overdraft =
            self.overdrawn && (lacking == 0 || self.memory.take(lacking, self.is_slow));

        if given_back > 0 {
            let before = self.memory.held.fetch_sub(given_back, Ordering::AcqRel);
            debug_assert!(before >= given_back, "gives back {given_back} of {before} bytes");
        }
        if ends_overdraft {
            self.overdrawn = false;
            self.memory.overdrawn.store(false, Ordering::Release);
        }
        self.held = if ends_overdraft { bytes } else { self.held.min(bytes) };

        if given_back > 0 || ends_overdraft {
            self.memory.wake();
        }
    }
}

/// A frame together with its charge against the request memory limit.
struct ChargedFrame {
    frame: Bytes,
    /// The frame's memory charge. Declared after the frame, so that it is released after the frame is freed.
    _share: Arc<Mutex<Share>>,
}

impl AsRef<[u8]> for ChargedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

/// The buffer of one large request. It is recycled when it is dropped.
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    memory: Arc<RequestMemory>,
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.memory.recycle(std::mem::take(&mut self.bytes));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.keep(0);
        if self.uses_buffers {
            let mut spare = self.memory.spare.lock();
            spare.users -= 1;
            if spare.users == 0 {
                spare.buffers = Vec::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_recycled_while_connections_use_them() {
        let memory = RequestMemory::new(Some(64 << 20));
        let mut share = Share::new(memory.clone());
        let spare = || memory.spare.lock().buffers.iter().map(Vec::len).collect::<Vec<_>>();
        assert!(share.may_hold(1 << 20, &mut Context::from_waker(Waker::noop())));
        let buffers: Vec<_> = (0..10).map(|n| share.buffer((1 << 20) - n)).collect();
        assert!(buffers.iter().all(|buffer| buffer.len() == 1 << 20));
        drop(buffers);
        assert_eq!(spare(), [1 << 20; SPARE_MAX >> 20]);
        let one = share.buffer(1 << 20);
        let other = share.buffer((1 << 20) + 1);
        assert_eq!((spare().len(), other.len()), ((SPARE_MAX >> 20) - 1, (1 << 20) + BUFFER_STEP));
        drop(one);
        share.keep(0);
        assert_eq!(spare().len(), SPARE_MAX >> 20, "the next is about to come");
        drop(share);
        assert!(spare().is_empty());
        drop(other);
        assert!(spare().is_empty(), "nobody is left to use it");
    }

    #[test]
    fn a_frame_holds_its_memory_until_its_last_slice_is_dropped() {
        let memory = RequestMemory::new(Some(1 << 20));
        let mut cx = Context::from_waker(Waker::noop());
        let mut share = Share::new(memory.clone());
        let mut other = Share::new(memory.clone());
        assert!(share.may_hold(2 << 20, &mut cx) && other.may_hold(900 << 10, &mut cx));
        let (frame, _) = share.hand_over(vec![0; 2 << 20].into());
        assert!(!share.is_held());
        let part = frame.slice(7..9);
        drop(frame);
        assert!(!share.may_hold(200 << 10, &mut cx), "there is no room, and one goes beyond");
        drop(part);
        assert!(share.may_hold(200 << 10, &mut cx));
        drop((share, other));
        assert_eq!(memory.held.load(Ordering::Relaxed), 0);
        assert!(!memory.overdrawn.load(Ordering::Relaxed));
    }

    #[test]
    fn slow_connections_leave_room_for_the_others() {
        let memory = RequestMemory::new(Some(4 << 20));
        let mut cx = Context::from_waker(Waker::noop());
        let mut slow = Vec::from_iter((0..10).map(|_| Share::new(memory.clone())));
        slow.iter_mut().for_each(|share| share.is_slow = true);
        let admitted = slow.iter_mut().map(|share| share.may_hold(1 << 20, &mut cx));
        assert_eq!(admitted.filter(|is| *is).count(), 4, "three, and the one beyond the limit");
        assert!(Share::new(memory).may_hold(1 << 20, &mut cx));
    }

    #[test]
    fn one_connection_may_exceed_the_limit_and_the_others_wait() {
        let memory = RequestMemory::new(Some(1 << 20));
        let mut cx = Context::from_waker(Waker::noop());
        let mut shares: Vec<_> = (0..4).map(|_| Share::new(memory.clone())).collect();
        assert!(shares[0].may_hold(FREE_BYTES, &mut cx) && !shares[0].is_held());
        assert!(shares[0].may_hold(900 << 10, &mut cx));
        assert!(shares[1].may_hold(200 << 10, &mut cx), "the one");
        assert!(shares[1].may_hold(90 << 20, &mut cx));
        assert!(!shares[1].is_wanted());
        assert!(!shares[2].may_hold(200 << 10, &mut cx));
        assert!(shares[1].is_wanted());
        assert!(shares[3].may_hold(124 << 10, &mut cx));
        shares[0].keep(0);
        assert!(!shares[1].is_wanted());
        assert!(shares[2].may_hold(200 << 10, &mut cx));
        drop(shares);
        assert_eq!(memory.held.load(Ordering::Relaxed), 0);
        assert!(!memory.overdrawn.load(Ordering::Relaxed));
    }
}

//! Work that may wait for a disk, away from the threads that serve requests.
//!
//! In a simulation it runs on the simulation's own thread, after a delay derived from the seed.

use std::any::Any;
use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::task::{JoinError, JoinHandle};

use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::random::{self, Random};

thread_local! {
    static IS_SERVING: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as one that serves sockets, and so must not wait for a disk.
pub fn set_serving(is_serving: bool) {
    IS_SERVING.set(is_serving);
}

/// Whether this thread serves sockets. Never in a simulation, where one thread does everything.
pub fn is_serving() -> bool {
    IS_SERVING.get()
}

/// A value that a serving thread hands to the blocking pool instead of dropping it. The last close of a deleted file
/// frees its blocks, and waits for the disk.
#[derive(Debug)]
pub struct DropAside<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropAside<T> {
    /// Wraps `value`.
    pub const fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T: Send + 'static> Deref for DropAside<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only the drop takes the value")
    }
}

impl<T: Send + 'static> Drop for DropAside<T> {
    fn drop(&mut self) {
        if is_serving()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let value = self.0.take();
            drop(runtime.spawn_blocking(move || drop(value)));
        }
    }
}

/// Runs `work` on the blocking pool. Works only within a tokio runtime.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking(start(Box::new(move || Box::new(work()))), PhantomData)
}

/// Runs `work` on the blocking pool, and takes a panic in it for an error.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err(ErrorCode::UnknownServerError.into()))
}

/// The result of any work. Tokio's machinery is compiled for each type of work and result, so all share one.
type Untyped = Box<dyn Any + Send>;

/// Work on the blocking pool. It goes on if this is dropped.
#[derive(Debug)]
pub struct Blocking<T>(JoinHandle<Untyped>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = Pin::new(&mut self.0).poll(cx);
        ended.map_ok(|result| *result.downcast().expect("the work has returned this type"))
    }
}

/// Starts `work` on the blocking pool or, in a simulation, on this thread after a random delay.
fn start(work: Box<dyn FnOnce() -> Untyped + Send>) -> JoinHandle<Untyped> {
    match random::seeded(simulated_delay) {
        None => tokio::task::spawn_blocking(work),
        Some(delay) => tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            work()
        }),
    }
}

/// How long a simulated disk takes: mostly no time, now and then half a second.
fn simulated_delay(random: &mut Random) -> Duration {
    Duration::from_millis(match random.below(100) {
        0 => 500,
        1..10 => 1 + random.below(20) as u64,
        _ => 0,
    })
}

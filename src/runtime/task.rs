//! Starts tasks on this thread.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Like `actix_rt::spawn`. Tokio's machinery is compiled for each type of future, so all share one type here.
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T>>> = Box::pin(task);
    actix_rt::spawn(task)
}

//! Starts tasks on this thread.

use tokio::task::JoinHandle;

use crate::relay::relayed;

/// Like `actix_rt::spawn`. Tokio's machinery is compiled for each type of future, so all share one type here.
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    actix_rt::spawn(relayed(task))
}

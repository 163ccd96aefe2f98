//! The thread for transfers, so that TLS and the copying of old records never hold a thread that serves clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::Error;

/// The most helper threads that the worker starts for files, checksums and compression.
const HELPERS_MAX: usize = 32;

/// Runs object store transfers on a dedicated thread, which ends with the last clone.
#[derive(Clone)]
pub(super) struct Worker(Option<(Handle, Arc<oneshot::Sender<()>>)>);

/// A task handle that aborts its task when it is dropped.
struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Worker {
    /// A worker without a thread: tasks run on the runtime of their caller.
    pub(super) const fn on_caller() -> Self {
        Self(None)
    }

    /// Starts the thread, with a runtime of its own and a low priority.
    pub(super) fn start() -> Result<Self, String> {
        let failed = |error| format!("the thread for the store cannot be started: {error}");
        // The thread runs until the last clone of the worker drops `alive`.
        let (alive, ended) = oneshot::channel();
        let (started, handle) = std::sync::mpsc::channel();
        let run = move || {
            give_way();
            let mut builder = Builder::new_current_thread();
            builder.enable_all().thread_name("objects-aside").max_blocking_threads(HELPERS_MAX);
            match builder.build() {
                Ok(runtime) => {
                    let _ = started.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(ended);
                }
                Err(error) => {
                    let _ = started.send(Err(error));
                }
            }
        };

        std::thread::Builder::new().name("objects".to_owned()).spawn(run).map_err(failed)?;
        let handle = handle.recv().unwrap_or_else(|error| Err(std::io::Error::other(error)));
        Ok(Self(Some((handle.map_err(failed)?, Arc::new(alive)))))
    }

    /// Starts a task that goes on by itself.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        match &self.0 {
            Some((handle, _)) => handle.spawn(task),
            None => tokio::spawn(task),
        }
    }

    /// Blocks the caller's thread for a task. None after `limit`, or if the task would need that thread.
    pub(super) fn block_on<T: Send + 'static>(
        &self,
        limit: Duration,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (handle, _) = self.0.as_ref()?;
        let (done, outcome) = std::sync::mpsc::channel();
        let _task = AbortOnDrop(handle.spawn(async move { drop(done.send(task.await)) }));
        outcome.recv_timeout(limit).ok()
    }

    /// The outcome of a task, which ends early if this future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let mut task = AbortOnDrop(self.spawn(task));
        let ended = (&mut task.0).await;
        ended.unwrap_or_else(|error| {
            Err(Error::Unavailable(format!("the transfer task was aborted: {error}")))
        })
    }
}

/// Lets the threads that serve clients come first when cores are short.
fn give_way() {
    vltava_runtime::system::system().lower_thread_priority();
}

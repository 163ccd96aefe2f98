//! Follows the metadata, and gives a thread to each capture that this broker should run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use crate::runner::{self, Job};
use vltava_metadata::captures;
use vltava_network::transport::Admission;
use vltava_protocol::captures::{Capture, Report};
use vltava_requests::api::context::Context;
use vltava_runtime::system::system;
use vltava_runtime::task;

/// The shortest time between two looks at the metadata, while there are captures.
const PAUSE: Duration = Duration::from_millis(100);
/// How often the actor looks for a runner that has panicked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A capture's thread, which is stopped when this is dropped. A runner may end at any point.
struct Running {
    context: Arc<Context>,
    name: String,
    /// The capture as it was at the start. Any change starts it anew.
    capture: Capture,
    thread: Arbiter,
    /// Is closed when the runner has ended.
    is_alive: oneshot::Sender<()>,
}

impl Running {
    fn start(context: &Arc<Context>, name: String, capture: Capture) -> Self {
        let report = Arc::new(Mutex::new(Report::default()));
        context.captures.reports.lock().insert(name.clone(), report.clone());
        let job = Job::new(context.clone(), name.clone(), capture.clone(), report);

        let (is_alive, life) = oneshot::channel();
        let thread = Arbiter::new();
        thread.spawn_fn(move || {
            // Clients come first: a capture that waits loses nothing.
            system().name_thread("capture");
            system().lower_thread_priority();
            system().make_thread_preemptible();
            task::spawn(async move {
                runner::run(job).await;
                drop(life);
            });
        });
        Self { context: context.clone(), name, capture, thread, is_alive }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.thread.stop();
        self.context.captures.reports.lock().remove(&self.name);
    }
}

/// Runs the captures whose positions this broker leads, for as long as the node does.
pub async fn run(context: Arc<Context>, mut admission: watch::Receiver<Admission>) {
    // Until the broker serves, the metadata may be old, and name captures that were deleted since.
    let _ = admission.wait_for(|state| *state == Admission::Serve).await;

    let mut metadata_changes = context.shown.subscribe();
    let mut running: BTreeMap<String, Running> = BTreeMap::new();
    loop {
        let image = context.image();
        let mut wanted = BTreeMap::new();
        for (name, capture) in captures::all(&image) {
            if captures::broker_of(&image, &capture) == Some(context.node_id) {
                wanted.insert(name.to_owned(), capture);
            }
        }

        running
            .retain(|name, it| wanted.get(name) == Some(&it.capture) && !it.is_alive.is_closed());
        for (name, capture) in wanted {
            running.entry(name.clone()).or_insert_with(|| Running::start(&context, name, capture));
        }

        if captures::texts(&image).next().is_some() {
            sleep(PAUSE).await;
        }
        drop(image);
        tokio::select! {
            _ = metadata_changes.changed() => {}
            () = sleep(CHECK_INTERVAL), if !running.is_empty() => {}
        }
    }
}

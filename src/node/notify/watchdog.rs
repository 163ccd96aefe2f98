//! Sends watchdog keep-alives to the service manager, for as long as the supervision tree and all threads of the node
//! respond.
//!
//! The supervision tree restarts actors that die, and ends the process when that does not help. It cannot repair a hung
//! thread: then the keep-alives stop, and the service manager restarts the node. Each keep-alive also extends the
//! timeout of a slow start or stop (logs are recovered or closed, controllers are not there yet).

use std::rc::Rc;
use std::sync::Arc;

use actix::Addr;
use actix_rt::ArbiterHandle;
use tokio::sync::oneshot;

use super::Notifier;
use crate::parts::NodeParts;
use vltava_broker::lifecycle::State;
use vltava_runtime::supervision::{Settle, Supervisor};

/// Sends keep-alives to the service manager until the supervision tree has ended.
pub(crate) async fn attend(notifier: Rc<Notifier>, parts: Arc<NodeParts>, root: Addr<Supervisor>) {
    let Some(pause) = notifier.pause() else { return };
    while root.send(Settle).await.is_ok() && all_answer(&parts.vital_threads()).await {
        notifier.alive(awaited_condition(&parts));
        tokio::time::sleep(pause).await;
    }
}

/// Waits until every thread has run a ping task. False if a thread has ended.
async fn all_answer(threads: &[ArbiterHandle]) -> bool {
    for thread in threads {
        let (answer, answered) = oneshot::channel();
        let is_sent = thread.spawn(async move {
            // The node may have ended meanwhile.
            let _ = answer.send(());
        });
        if !is_sent || answered.await.is_err() {
            return false;
        }
    }
    true
}

/// Says what a starting node waits for.
fn awaited_condition(parts: &NodeParts) -> &'static str {
    let (state, _) = *parts.standing.borrow();
    if parts.quorum.leader_and_epoch().leader_id.is_none() {
        "a majority of the controllers"
    } else if matches!(state, State::NotRunning | State::Starting) {
        "its logs and the metadata of the cluster"
    } else {
        "the controller to let clients in"
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use actix_rt::{Arbiter, System};

    use super::*;

    #[test]
    fn a_thread_that_hangs_does_not_answer() {
        System::new().block_on(async {
            let well = Arbiter::new();
            let hanging = Arbiter::new();
            let threads = [well.handle(), hanging.handle()];
            assert!(all_answer(&threads).await);
            let (free, freed) = mpsc::channel::<()>();
            hanging.spawn_fn(move || {
                let _ = freed.recv();
            });
            let mut answers = std::pin::pin!(all_answer(&threads));
            let soon = Duration::from_millis(100);
            assert!(tokio::time::timeout(soon, &mut answers).await.is_err());
            drop(free);
            assert!(answers.await);
            well.stop();
            assert!(well.join().is_ok() && !all_answer(&threads).await);
        });
    }
}

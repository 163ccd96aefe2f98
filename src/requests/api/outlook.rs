//! The latest findings of the looks that `node::conditions` runs. A request can ask for fresh ones, but never does the
//! work itself: any number of requests cost one look, and a look that hangs holds none up for long.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use vltava_protocol::problems::Problem;

/// The longest wait for fresh findings.
const FRESH_MAX: Duration = Duration::from_secs(1);

/// The findings of each look, by its name.
#[derive(Default)]
pub struct Board {
    /// The number of requests for fresh findings.
    asked: watch::Sender<u64>,
    /// With each look's findings, the number of requests that they answer.
    found: watch::Sender<BTreeMap<&'static str, (u64, Vec<Problem>)>>,
}

impl Board {
    /// All findings.
    pub fn problems(&self) -> Vec<Problem> {
        self.found.borrow().values().flat_map(|(_, found)| found).cloned().collect()
    }

    /// Sets the findings of a look for which no request waits.
    pub fn post(&self, name: &'static str, found: Vec<Problem>) {
        self.found.send_modify(|all| drop(all.insert(name, (u64::MAX, found))));
    }

    /// Runs `look` for ever: after the pause that it returns, and for requests once its findings are `stale`.
    pub async fn keep(
        &self,
        name: &'static str,
        stale: Duration,
        mut look: impl AsyncFnMut() -> (Vec<Problem>, Duration),
    ) {
        let mut asked = self.asked.subscribe();
        loop {
            let mut number = *asked.borrow_and_update();
            let (found, pause) = look().await;
            let at = Instant::now();
            loop {
                self.found.send_modify(|all| drop(all.insert(name, (number, found.clone()))));
                if timeout_at(at + pause, asked.changed()).await.is_err() || at.elapsed() >= stale {
                    break;
                }
                number = *asked.borrow_and_update();
            }
        }
    }

    /// Waits a short time for fresh findings.
    pub(super) async fn refresh(&self) {
        self.asked.send_modify(|number| *number += 1);
        let number = *self.asked.borrow();
        let mut found = self.found.subscribe();
        let fresh = found.wait_for(|all| all.values().all(|(answered, _)| *answered >= number));
        // The earlier findings of a slow look will do.
        drop(timeout(FRESH_MAX, fresh).await);
    }
}

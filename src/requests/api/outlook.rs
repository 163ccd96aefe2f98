//! The latest findings of the health checks that `node::conditions` runs.
//!
//! A request can ask for fresh findings, but never runs a check itself. So any number of requests
//! cost one run, and a check that hangs delays no request for long.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use vltava_protocol::problems::Problem;

/// The longest wait for fresh findings.
const FRESH_MAX: Duration = Duration::from_secs(1);

/// The findings of each health check, by the check's name.
#[derive(Default)]
pub struct HealthCheckResults {
    /// The number of requests for fresh findings so far.
    refreshes: watch::Sender<u64>,
    /// For each check, the last value of `refreshes` that it has answered, and its findings.
    findings: watch::Sender<BTreeMap<&'static str, (u64, Vec<Problem>)>>,
}

impl HealthCheckResults {
    /// The findings of all checks.
    pub fn problems(&self) -> Vec<Problem> {
        self.findings.borrow().values().flat_map(|(_, problems)| problems).cloned().collect()
    }

    /// Sets the findings of a check for which no request ever waits.
    pub fn post(&self, name: &'static str, problems: Vec<Problem>) {
        self.set_findings(name, u64::MAX, problems);
    }

    fn set_findings(&self, name: &'static str, answered: u64, problems: Vec<Problem>) {
        self.findings.send_modify(|findings| {
            findings.insert(name, (answered, problems));
        });
    }

    /// Runs `check` for ever, and publishes its findings under `name`.
    ///
    /// `check` also returns the pause until its next run. A request for fresh findings ends the
    /// pause early, unless the findings are younger than `stale_after`.
    ///
    /// These requests are numbered. Each waits until all checks have published findings with its
    /// number or a higher one: see [`Self::refresh`].
    pub async fn run_repeatedly(
        &self,
        name: &'static str,
        stale_after: Duration,
        mut check: impl AsyncFnMut() -> (Vec<Problem>, Duration),
    ) {
        let mut latest_request = self.refreshes.subscribe();
        loop {
            let mut last_request_served = *latest_request.borrow_and_update();
            let (problems, pause) = check().await;
            let checked_at = Instant::now();

            loop {
                self.set_findings(name, last_request_served, problems.clone());
                if timeout_at(checked_at + pause, latest_request.changed()).await.is_err() {
                    // The pause is over.
                    break;
                }
                // A request has come. Recent findings are published again, with its number.
                if checked_at.elapsed() >= stale_after {
                    break;
                }
                last_request_served = *latest_request.borrow_and_update();
            }
        }
    }

    /// Asks all checks for fresh findings, and waits a short time for them.
    pub(super) async fn refresh(&self) {
        self.refreshes.send_modify(|count| *count += 1);
        let wanted = *self.refreshes.borrow();
        let mut findings = self.findings.subscribe();
        let fresh = findings
            .wait_for(|findings| findings.values().all(|(answered, _)| *answered >= wanted));
        // The earlier findings of a slow check will do.
        drop(timeout(FRESH_MAX, fresh).await);
    }
}

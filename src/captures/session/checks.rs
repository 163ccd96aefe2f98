//! Stores and reports what a check has found. The check itself is in [`crate::checking`].

use super::Session;
use crate::checking::Finished;

impl Session<'_> {
    /// Takes the result of a check, if one has ended.
    pub(super) async fn take_check(&mut self) {
        let Ok(Finished { check, is_whole, doubts }) = self.checks.try_recv() else { return };
        for (oid, doubt) in doubts {
            if doubt.is_some_and(|doubt| !self.tables.has_doubt(oid, doubt)) {
                self.upkeep.pace.note_finding(oid, self.job.now());
            }
            self.tables.follow_check(oid, doubt);
        }
        if check.order.is_some() {
            self.position.check.clone_from(&check.order);
        }
        if is_whole {
            self.position.checked_at = Some(check.ended_at);
        }

        // Whoever is shown the result also finds the condition, even after a restart.
        self.commit().await;
        self.update_report();
        tracing::info!(
            capture = self.job.name,
            tables = check.tables,
            rows = check.rows,
            findings = check.findings.len(),
            failures = check.failures.len(),
            "a check has ended"
        );

        let mut report = self.job.report.lock();
        report.checking = None;
        report.check_order.clone_from(&self.position.check);
        report.check = Some(check);
    }
}

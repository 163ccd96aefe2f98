//! A progress bar on standard error. It appears on terminals only, and disappears when the work is done.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use crate::output::control;

const INTERVAL: Duration = Duration::from_millis(200);
/// The clock is read only once per this many progress updates, if the total is large.
const STEPS: u64 = 1024;
const WIDTH: u64 = 30;

/// A bar for work with a known number of steps.
pub struct Progress {
    what: &'static str,
    total: u64,
    /// The bar may be drawn when the number of complete steps is a multiple of this.
    stride: u64,
    shown: bool,
    last: Instant,
}

impl Progress {
    /// A bar for `total` steps, counted as `what`, such as "records". It appears after a short while.
    pub fn new(what: &'static str, total: u64) -> Self {
        let shown = std::io::stderr().is_terminal() && total < u64::MAX;
        let stride = if total > STEPS * STEPS { STEPS } else { 1 };
        Self { what, total, stride, shown, last: Instant::now() }
    }

    /// As [`Progress::new`], for work that completes many steps between two updates.
    pub fn in_large_steps(what: &'static str, total: u64) -> Self {
        Self { stride: 1, ..Self::new(what, total) }
    }

    /// As [`Progress::new`], for work that prints meanwhile: there is no bar if the output goes to a terminal too.
    pub fn beside_output(what: &'static str, total: u64) -> Self {
        let mut progress = Self::new(what, total);
        progress.shown &= !std::io::stdout().is_terminal();
        progress
    }

    /// Updates the bar: `done` steps are complete.
    pub fn at(&mut self, done: u64) {
        if !self.shown || !done.is_multiple_of(self.stride) || self.last.elapsed() < INTERVAL {
            return;
        }
        self.last = Instant::now();
        control(std::io::stderr(), &format!("\r{}", bar(self.what, done, self.total)));
    }

    /// Removes the bar.
    pub fn end(&mut self) {
        if self.shown {
            control(std::io::stderr(), "\r\x1b[K");
        }
    }
}

fn bar(what: &str, done: u64, total: u64) -> String {
    let total = total.max(1);
    let filled = (done.min(total) * WIDTH / total) as usize;
    let empty = WIDTH as usize - filled;
    let percent = done.min(total) * 100 / total;
    format!("[{}{}] {percent:3} %  {done} {what}", "=".repeat(filled), " ".repeat(empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_show_the_progress() {
        assert_eq!(
            bar("records", 512, 1024),
            format!("[{}{}]  50 %  512 records", "=".repeat(15), " ".repeat(15))
        );
        assert!(bar("records", 7, 7).contains("100 %"));
    }
}

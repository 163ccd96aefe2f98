//! The signals that a node handles: those that stop it, one that makes it log its state, and one that must not end it.

use tokio::signal::unix::{Signal, SignalKind, signal};

use vltava_runtime::supervision::StatusTree;
use vltava_runtime::system::system;

/// Keeps the process alive when a write goes beyond its limit on file sizes (`ulimit -f`): such a write then fails with
/// `EFBIG`, which concerns one partition. The default action of `SIGXFSZ` ends the process.
pub(super) fn survive_large_files() {
    let number = rustix::process::Signal::XFSZ.as_raw();
    // The handler stays when the receiver is dropped.
    if let Err(error) = signal(SignalKind::from_raw(number)) {
        tracing::warn!(%error, "cannot handle SIGXFSZ: exceeding the file size limit will end the node");
    }
}

/// Takes over `SIGQUIT`, whose default action ends the process.
pub(super) fn quit_signal() -> Option<Signal> {
    signal(SignalKind::quit()).ok()
}

/// Logs the state of all actors at each `SIGQUIT`, as Java prints its threads.
pub(super) async fn report_on_quit(quit: Option<Signal>, status: StatusTree) {
    let Some(mut quit) = quit else { return };
    while quit.recv().await.is_some() {
        // Logged as a warning, so that it appears at a quiet log level too: an operator has asked for it.
        tracing::warn!("the supervision tree:\n{}", status.snapshot());
    }
}

/// The signals that stop the node. They keep their default action until the first wait, and none is lost after that.
#[derive(Default)]
pub(super) struct StopSignals {
    /// `SIGTERM`, `SIGINT` and `SIGHUP`, and whether the last one counts.
    taken: Option<([Signal; 3], bool)>,
}

impl StopSignals {
    /// Waits for a signal to stop. `SIGHUP` counts only as the first one: a closed terminal may send it twice.
    pub(super) async fn next(&mut self) {
        if self.taken.is_none() {
            // Asked before the handler is installed, which would change the answer.
            let heeds_hangup = system().ignores_hangup() != Some(true);
            let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
            if let [Ok(terminate), Ok(interrupt), Ok(hangup)] = kinds.map(signal) {
                self.taken = Some(([terminate, interrupt, hangup], heeds_hangup));
            }
        }

        let Some(([terminate, interrupt, hangup], heeds_hangup)) = &mut self.taken else {
            return std::future::pending().await;
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = hangup.recv(), if *heeds_hangup => {}
        }
        *heeds_hangup = false;
    }
}

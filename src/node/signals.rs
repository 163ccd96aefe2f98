//! The signals that a node heeds: those that stop it, one that has it report, and one that must not end it.

use tokio::signal::unix::{Signal, SignalKind, signal};

use vltava_runtime::supervision::StatusTree;

/// Keeps the process alive when a write goes beyond its limit on file sizes (`ulimit -f`): such a write then fails with
/// `EFBIG`, which concerns one partition. The default action of `SIGXFSZ` ends the process.
pub(super) fn survive_large_files() {
    let number = rustix::process::Signal::XFSZ.as_raw();
    // The handler stays when the receiver is dropped.
    if let Err(error) = signal(SignalKind::from_raw(number)) {
        tracing::warn!(%error, "a limit on file sizes will end the node");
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
        // An operator has asked for it: a quiet log shows it too.
        tracing::warn!("the supervision tree:\n{}", status.snapshot());
    }
}

/// Waits for a signal to stop. A terminal that is closed sends one too, which counts where `heeds_hangup`.
pub(super) async fn stop_signal(heeds_hangup: bool) {
    let (Ok(mut terminate), Ok(mut interrupt), Ok(mut hangup)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
        signal(SignalKind::hangup()),
    ) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hangup.recv(), if heeds_hangup => {}
    }
}

/// Whether the end of the terminal ends the node: not if it was started with that signal ignored, as by `nohup`. Only
/// Linux tells; elsewhere the signal is heeded. Must be asked before [`stop_signal`] listens, which changes the answer.
pub(super) fn heeds_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_none_or(|mask| mask & 1 == 0)
}

//! The node or cluster that is measured, as a separate process with its own directory. It is stopped when dropped.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// The process of a node or a cluster.
pub(crate) struct Process {
    pub(crate) child: Child,
    /// The addresses of all brokers, separated by commas.
    pub(crate) address: String,
    is_cluster: bool,
}

impl Process {
    /// Starts so many nodes with these settings, and returns when it serves.
    pub(crate) fn start(dir: &Path, nodes: u16, settings: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_vltava"))
            .args(["dev", "--port", "0", "--dir"])
            .arg(dir)
            .args((nodes > 1).then(|| format!("--nodes={nodes}")))
            .args(["--override", "log.flush.interval.messages=9223372036854775807"])
            .args(settings.iter().flat_map(|setting| ["--override", setting]))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("a process");
        let said = BufReader::new(child.stdout.take().expect("its output"));
        let line = said
            .lines()
            .map_while(Result::ok)
            .find(|line| line.starts_with("vltava is running: "))
            .expect("a node that serves");
        let address = line.rsplit(' ').next().expect("an address").to_owned();
        Self { child, address, is_cluster: nodes > 1 }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already. A cluster gets SIGTERM, so that it stops its nodes.
        let signal = if self.is_cluster { Signal::TERM } else { Signal::KILL };
        let _ = kill_process(Pid::from_child(&self.child), signal);
        let _ = self.child.wait();
    }
}

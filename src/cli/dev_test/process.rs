//! One node of a test cluster, as its parent sees it: its process, the signals to it, and the questions to it.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;

use super::child::{self, Reply, Setup};
use super::directory::{Directory, node_dir};
use super::settings::NodePlan;
use super::{refuse, until};
use crate::cli::dev_cluster::{last_line, log_file, own_command};
use vltava_client::{Cluster, Settings};
use vltava_protocol::error::Error;
use vltava_protocol::types::NodeId;

/// How long a request to a node is retried.
const RETRY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Running,
    Paused,
    Down,
}

impl State {
    const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Down => "down",
        }
    }
}

/// A node of the cluster, whether or not its process runs.
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) plan: NodePlan,
    dir: PathBuf,
    /// Whether the node logs to standard error instead of its file.
    logs_here: bool,
    process: Option<Process>,
}

/// A process that is killed when this is dropped.
struct Process {
    child: Child,
    is_paused: bool,
    socket: Lines<BufReader<UnixStream>>,
    /// The number of questions so far.
    asked: u64,
}

impl Drop for Process {
    fn drop(&mut self) {
        // Errors mean that the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Node {
    pub(super) fn new(id: NodeId, plan: NodePlan, directory: &Directory, logs_here: bool) -> Self {
        Self { id, plan, dir: node_dir(directory.path(), id), logs_here, process: None }
    }

    /// The state at the last [`Node::refresh`] or command.
    pub(super) fn state(&self) -> State {
        match &self.process {
            Some(process) if process.is_paused => State::Paused,
            Some(_) => State::Running,
            None => State::Down,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state() == State::Running
    }

    /// Notices if the process has ended.
    pub(super) fn refresh(&mut self) {
        self.process.take_if(|process| !matches!(process.child.try_wait(), Ok(None)));
    }

    /// Refuses a command unless the node is in one of the `allowed` states.
    pub(super) fn require(&self, allowed: &[State]) -> Result<(), Error> {
        let id = self.id;
        let state = self.state();
        if allowed.contains(&state) {
            return Ok(());
        }
        match state {
            State::Running => refuse(format!("node {id} is already running")),
            State::Paused => refuse(format!("node {id} is paused; first: resume {id}")),
            State::Down => refuse(format!("node {id} is down; first: start {id}")),
        }
    }

    /// Starts the process, without waiting for it to serve.
    pub(super) fn start(&mut self, directory: &Directory, cluster_id: &str) -> Result<(), Error> {
        self.require(&[State::Down])?;
        std::fs::create_dir_all(&self.dir)?;

        let (mut socket, theirs) = std::os::unix::net::UnixStream::pair()?;
        let mut command = own_command()?;
        command.args(["dev", child::NODE]).stdin(OwnedFd::from(theirs)).stdout(directory.keeper()?);
        if !self.logs_here {
            command.stderr(log_file(&self.dir)?);
        }
        let child = command.spawn()?;
        // Close the child's end of the socket here, so that reading ends when the child does.
        drop(command);

        let setup: Setup =
            (directory.path().to_owned(), cluster_id.to_owned(), self.plan.settings.clone());
        // If the process has ended already, the first question reports that.
        let _ = socket.write_all(format!("{}\n", json!(setup)).as_bytes());
        socket.set_nonblocking(true)?;
        let socket = BufReader::new(UnixStream::from_std(socket)?).lines();
        self.process = Some(Process { child, is_paused: false, socket, asked: 0 });
        Ok(())
    }

    pub(super) fn kill(&mut self) -> Result<(), Error> {
        self.require(&[State::Running, State::Paused])?;
        self.process = None;
        Ok(())
    }

    /// Tells the node to shut down.
    pub(super) fn begin_stop(&mut self) -> Result<(), Error> {
        self.require(&[State::Running, State::Paused])?;
        self.signal(Signal::TERM)?;
        // A paused process handles no signal.
        self.signal(Signal::CONT).map(drop)
    }

    pub(super) async fn await_end(&mut self) -> Result<(), Error> {
        until(async || {
            self.refresh();
            Ok(self.process.is_none().then_some(()))
        })
        .await
    }

    /// Freezes the process, and waits until all its threads have stopped.
    pub(super) async fn pause(&mut self) -> Result<(), Error> {
        self.require(&[State::Running])?;
        let pid = self.signal(Signal::STOP)?;
        let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
        let options = changes | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        until(async || Ok(waitid(WaitId::Pid(pid), options).map_err(std::io::Error::from)?))
            .await
            .map(drop)
    }

    pub(super) fn resume(&mut self) -> Result<(), Error> {
        self.require(&[State::Paused])?;
        self.signal(Signal::CONT).map(drop)
    }

    fn signal(&mut self, signal: Signal) -> Result<Pid, Error> {
        let Some(process) = &mut self.process else { return self.ended() };
        let pid = Pid::from_child(&process.child);
        kill_process(pid, signal).map_err(std::io::Error::from)?;
        process.is_paused = signal == Signal::STOP;
        Ok(pid)
    }

    /// Sends a question to the node, which replies once it serves. Returns `false` if the node cannot
    /// do the work, or not yet.
    pub(super) async fn ask(&mut self, words: &[&str]) -> Result<bool, Error> {
        let Some(process) = &mut self.process else { return self.ended() };
        process.asked += 1;
        let question = format!("{}\n", json!([process.asked, words]));
        // After an error the process has ended, and there is no line to read.
        let _ = process.socket.get_mut().write_all(question.as_bytes()).await;

        while let Ok(Some(line)) = process.socket.next_line().await {
            // Replies to commands that have timed out are skipped.
            if let Ok((number, outcome)) = serde_json::from_str::<Reply>(&line)
                && number == process.asked
            {
                return outcome.map_err(Error::Config);
            }
        }
        self.process = None;
        self.ended()
    }

    /// The error for a node whose process has ended by itself.
    pub(super) fn ended<T>(&self) -> Result<T, Error> {
        let why = if self.logs_here {
            "see its log".to_owned()
        } else {
            last_line(&self.dir.join("log"))
        };
        refuse(format!("node {} has ended: {why}", self.id))
    }

    /// Returns a client for a single request to this node. A second request could go to another node,
    /// which may be paused.
    pub(super) fn client(&self) -> Cluster {
        Cluster::new(&self.plan.internal_address, Settings::default(), RETRY_MAX)
    }

    pub(super) fn description(&self) -> Value {
        json!({
            "id": self.id,
            "address": self.plan.address,
            "state": self.state().name(),
            "pid": self.process.as_ref().map(|process| process.child.id()),
            "log": (!self.logs_here).then(|| self.dir.join("log")),
        })
    }
}

//! Carries a plan out: stops one program on a node, starts the other, and waits until everything is in sync.
//!
//! In a takeover, Vltava replaces Kafka on the nodes of a running cluster, one at a time, by the
//! operator's shell commands. *Going back* is the reverse.

use std::time::{Duration, Instant};

use super::commands::Commands;
use super::ends::Ends;
use super::plan::{Plan, Software};
use crate::brokers::look::layout_of;
use crate::command::counted;
use crate::rolling::order::{self, Member};
use crate::rolling::waiting::Watcher;
use crate::rolling::{report, shell};
use vltava_client::{Connection, identity};
use vltava_protocol::types::NodeId;
use vltava_tools::complain;

/// The timeout for the leaders to report the end offsets of their partitions.
const ENDS_TIMEOUT: Duration = Duration::from_secs(20);

/// A takeover in one direction. An error in any step ends the run.
pub(super) struct Takeover<'a> {
    pub(super) watcher: Watcher<'a>,
    pub(super) commands: Commands,
    /// The program that the nodes get.
    pub(super) target: Software,
    /// Whether the operator accepts that partitions are unavailable while a node is stopped.
    pub(super) accepts_harm: bool,
    pub(super) remaining: Vec<Member>,
    pub(super) done: Vec<NodeId>,
}

/// The program at the other end of a connection, if it answers.
pub(super) async fn software_at(connection: &Connection) -> Option<Software> {
    let is_vltava = identity::is_vltava(connection).await.ok()?;
    Some(if is_vltava { Software::Vltava } else { Software::Kafka })
}

impl Takeover<'_> {
    /// Replaces all nodes that are left: first those that are down, then the one that the plan marks as
    /// faulty, and then each of the others once the cluster is healthy.
    pub(super) async fn run(&mut self, plan: &Plan) -> Result<(), String> {
        let members = self.remaining.clone();
        let down: Vec<_> = self
            .remaining
            .iter()
            .filter(|member| plan.down.contains(&member.id))
            .cloned()
            .collect();
        self.start_all(&down).await?;
        if let Some(member) = self.remaining.iter().find(|member| plan.faulty == Some(member.id)) {
            self.replace(&member.clone()).await?;
        }

        // The nodes were listed without an active controller, so the list may be incomplete.
        if plan.is_partial {
            self.remaining.clear();
            return Err("the quorum is back: run the same command again for the other nodes".into());
        }

        while !self.remaining.is_empty() {
            let state = self.watcher.await_healthy().await?;
            if let Some(index) = order::next(&self.remaining, state.active()) {
                // Compute the harm again: a takeover may last for hours, in which topics are created and changed.
                let harm = report::Harm::assess(
                    &state,
                    &layout_of(&state),
                    std::slice::from_ref(&self.remaining[index]),
                );
                harm.refuse_unless(self.accepts_harm).map_err(|failure| failure.why)?;
                self.replace(&self.remaining[index].clone()).await?;
            }
        }

        // Check all nodes again: a service manager may have restarted the replaced program meanwhile.
        for member in &members {
            self.confirm(member).await?;
        }
        Ok(())
    }

    /// Starts nodes that are down, all before it waits for any: there may be no quorum without them.
    async fn start_all(&mut self, down: &[Member]) -> Result<(), String> {
        let end = Instant::now() + self.watcher.time_limit;
        for member in down {
            let Member { id, host, .. } = member;
            complain(&format!("node {id} ({host}) is down: {} starts\n", self.target));
            // Stop the old program, which may hang or be in a restart loop. Ignore errors: it may be gone.
            let _ = shell::run(&order::command(&self.commands.stop, member)?, end).await;
            shell::run(&order::command(&self.commands.start, member)?, end).await?;
        }
        if !down.is_empty() {
            self.watcher.await_healthy().await?;
        }
        for member in down {
            self.confirm(member).await?;
            self.finish(member.id);
        }
        Ok(())
    }

    /// Stops the old program on a running node, starts the new one, and checks that everything is in
    /// sync again and that no partition has lost records.
    async fn replace(&mut self, member: &Member) -> Result<(), String> {
        let Member { id, host, .. } = member;
        // Note the end offset of each partition, to check afterwards that none is lower.
        let timeout = ENDS_TIMEOUT.min(self.watcher.time_limit);
        let ends = Ends::read(self.watcher.cluster, timeout).await;
        if ends.unknown() > 0 {
            let count = counted(ends.unknown(), "partition");
            complain(&format!("the ends of {count} are not known, and will not be checked\n"));
        }

        let target = self.target;
        let began = Instant::now();
        let end = began + self.watcher.time_limit;
        complain(&format!("node {id} ({host}): {} stops, {target} starts\n", target.other()));
        // The witness is a connection whose end shows that the old process is gone.
        let witness = self.watcher.witness(member).await;
        shell::run(&order::command(&self.commands.stop, member)?, end).await?;
        witness.await_gone(end).await?;

        // Any failure from here on leaves the node without its old program, so the error is given
        // advice on how to get Kafka back.
        let started = async {
            shell::run(&order::command(&self.commands.start, member)?, end).await?;
            self.watcher.await_listening(member, witness.is_connected(), end).await?;
            self.watcher.await_back(*id, end).await?;
            let checked = ends.check(self.watcher.cluster, timeout).await;
            checked.map_err(|why| {
                format!("node {id} is back, but {why}. Does it have the same log.dirs?")
            })?;
            // Ask the node which program it runs. The result is `false` if it cannot be asked.
            self.confirm(member).await
        };
        let is_confirmed = started.await.map_err(|why| match target {
            Software::Vltava => format!(
                "{}\nto put Kafka on node {id} again, run the same command with --back --nodes {id}, or stop Vltava \
                 and start Kafka on {host} by hand",
                why.trim_end()
            ),
            Software::Kafka => why,
        })?;

        let took = report::since(began);
        let state = if is_confirmed {
            format!("runs {target}")
        } else {
            "cannot be asked for its program, and is back".to_owned()
        };
        complain(&format!("node {id} {state} after {took}, and everything is in sync\n"));
        self.finish(*id);
        Ok(())
    }

    /// Makes sure that the commands have started the right program. False if the node cannot be asked.
    async fn confirm(&mut self, member: &Member) -> Result<bool, String> {
        let Some(connection) = self.watcher.reconnect(member).await else { return Ok(false) };
        match software_at(&connection).await {
            Some(runs) if runs != self.target => {
                Err(format!("node {} is back, but it runs {runs}: look at the commands", member.id))
            }
            answer => Ok(answer.is_some()),
        }
    }

    fn finish(&mut self, id: NodeId) {
        self.remaining.retain(|member| member.id != id);
        self.done.push(id);
    }
}

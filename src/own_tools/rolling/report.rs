//! Prints the plan of a roll or takeover, what each node's stop would break, and the result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::{Value, json};

use super::order::{self, Member};
use crate::brokers::stopping;
use crate::command::{FAILED, Failure, list};
use crate::units;
use vltava_operations::health::ClusterState;
use vltava_planner::layout::Layout;
use vltava_protocol::types::NodeId;
use vltava_tools::say;

/// The most lines printed for each node about what its stop would break.
const LISTED_MAX: usize = 5;

/// For each node, what its stop would break even if all replicas are in sync.
pub(crate) struct Harm(BTreeMap<NodeId, Vec<stopping::Harm>>);

impl Harm {
    /// Works out what stopping each of `members` would break.
    pub(crate) fn assess(seen: &ClusterState, layout: &Layout, members: &[Member]) -> Self {
        let mut by_node = BTreeMap::new();
        for member in members {
            let harm = stopping::harm(seen, layout, member.id);
            if !harm.is_empty() {
                by_node.insert(member.id, harm);
            }
        }
        Self(by_node)
    }

    /// The first reason why harm cannot be ruled out, or why a node may not return.
    pub(crate) fn unknown(&self) -> Option<&str> {
        self.0.values().flatten().find_map(|harm| match harm {
            stopping::Harm::Unknown(why) | stopping::Harm::NoReturn(_, why) => Some(why.as_str()),
            _ => None,
        })
    }

    /// Fails if stopping any node would break something, unless the operator has `accepted` that. An outage that would
    /// not end cannot be accepted.
    pub(crate) fn refuse_unless(&self, accepted: bool) -> Result<(), Failure> {
        for (id, harm) in &self.0 {
            if let Some(no_return) =
                harm.iter().find(|item| matches!(item, stopping::Harm::NoReturn(..)))
            {
                return Err(Failure::new(format!("node {id} must not be stopped: {no_return}")));
            }
        }

        if self.0.is_empty() || accepted {
            return Ok(());
        }
        if let Some(why) = self.unknown() {
            return Err(Failure::new(format!(
                "it is unknown whether a stop would do harm: {why}. --accept-harm continues anyway"
            )));
        }
        let ids = list(self.0.keys());
        Err(Failure::new(format!(
            "stopping these nodes would make something unavailable: {ids}. --dry-run says what, --accept-harm \
             continues anyway"
        )))
    }
}

/// Lists the `remaining` nodes in the order of their restarts, each with what its stop would break.
/// `active` is the active controller. Returns the list as text, and as one JSON object for each node.
pub(crate) fn plan(
    mut remaining: Vec<Member>,
    active: Option<NodeId>,
    harm: &Harm,
) -> (String, Vec<Value>) {
    let Harm(harm_by_node) = harm;
    let mut text = String::new();
    let mut nodes = Vec::new();
    while let Some(index) = order::next(&remaining, active) {
        let Member { id, host, votes, .. } = remaining.remove(index);
        let lines =
            Vec::from_iter(harm_by_node.get(&id).into_iter().flatten().map(ToString::to_string));
        nodes.push(json!({"id": id, "host": host, "controller": votes, "harm": lines}));

        let role = if active == Some(id) {
            " (active controller)"
        } else if votes {
            " (controller)"
        } else {
            ""
        };
        text += &format!("{id}  {host}{role}\n");
        for line in lines.iter().take(LISTED_MAX) {
            text += &format!("    {line}\n");
        }
        if lines.len() > LISTED_MAX {
            text += &format!("    and {} more: --json has all\n", lines.len() - LISTED_MAX);
        }
    }
    (text, nodes)
}

/// The time since `began`, formatted for output.
pub(crate) fn since(began: Instant) -> String {
    units::span(i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX))
}

/// The result of a roll or a takeover.
pub(crate) struct Outcome<'a> {
    /// The word for the nodes that are done, such as `restarted`.
    pub(crate) verb: &'static str,
    pub(crate) done: &'a [NodeId],
    pub(crate) left: &'a [Member],
    /// The unexpected problem that stopped the roll or takeover.
    pub(crate) surprise: Option<String>,
}

impl Outcome<'_> {
    /// Prints the result. Returns the exit code.
    pub(crate) fn print(self, as_json: bool) -> i32 {
        let Self { verb, done, left, surprise } = self;
        let ids: BTreeSet<_> = left.iter().map(|member| member.id).collect();
        let code = if surprise.is_none() { 0 } else { FAILED };
        if as_json {
            say(&format!("{}\n", json!({verb: done, "left": ids, "surprise": surprise})));
            return code;
        }

        say(&format!("{verb}: {}\n", if done.is_empty() { "none".to_owned() } else { list(done) }));
        if let Some(why) = surprise {
            say(&format!("stopped: {}\n", why.trim_end()));
            let nodes: Vec<_> = ids.iter().map(ToString::to_string).collect();
            if !nodes.is_empty() {
                let nodes = nodes.join(",");
                say(&format!(
                    "when this is fixed, continue with the same command and --nodes {nodes}\n"
                ));
            }
        }
        code
    }
}

//! The state of every supervised actor, readable without asking any of them. Never decides anything.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};

use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// The widest column of names; longer names push the rest of their line to the right.
const NAME_CHARS_MAX: usize = 50;

/// The state of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Started, as far as its supervisor knows.
    Running,
    /// Asked to stop, not yet gone.
    Stopping,
    /// Stopped normally.
    Stopped,
    /// Died too often: left down.
    Offline,
}

impl State {
    /// The name of the state in all output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::Offline => "offline",
        }
    }
}

/// One actor and those below it, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The child's name in its supervisor.
    pub name: String,
    /// Whether the actor is running, stopping or down.
    pub state: State,
    /// How often the actor was restarted.
    pub restarts: u64,
    /// How long the actor's current incarnation has run; none for an actor that is down.
    pub uptime_ms: Option<Millis>,
    /// A status line that the actor has set itself.
    pub detail: String,
    /// The children, in start order.
    pub children: Vec<Self>,
}

impl Status {
    /// The child of that name, if there is one.
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    pub fn to_json(&self) -> Value {
        json!({
            "name": self.name,
            "state": self.state.name(),
            "restarts": self.restarts,
            "uptime_ms": self.uptime_ms,
            "detail": self.detail,
            "children": self.children.iter().map(Self::to_json).collect::<Vec<_>>(),
        })
    }

    /// Adds one row for each actor: its name after the tree-drawing prefix, and its status text.
    /// `lead` is the prefix of this actor's row, and `below` the start of the prefix of all rows
    /// under it.
    fn rows(&self, lead: &str, below: &str, rows: &mut Vec<(String, String)>) {
        let mut words = vec![self.state.name().to_owned()];
        words.extend(self.uptime_ms.map(|ms| format!("for {}", format_duration(ms))));
        match self.restarts {
            0 => {}
            1 => words.push("1 restart".to_owned()),
            restarts => words.push(format!("{restarts} restarts")),
        }
        let detail = if self.detail.is_empty() { "" } else { "  " };
        let rest = format!("{}{detail}{}", words.join(", "), self.detail);
        rows.push((format!("{lead}{}", self.name), rest));

        for (index, child) in self.children.iter().enumerate() {
            let last = index + 1 == self.children.len();
            let (branch, under) = if last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            child.rows(&format!("{below}{branch}"), &format!("{below}{under}"), rows);
        }
    }
}

impl fmt::Display for Status {
    /// Formats the supervision tree as text, with one line for each actor.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Vec::new();
        self.rows("", "", &mut rows);
        let width = rows
            .iter()
            .map(|(name, _)| name.chars().count())
            .max()
            .unwrap_or(0)
            .min(NAME_CHARS_MAX);
        rows.iter().try_for_each(|(name, rest)| writeln!(f, "{name:<width$}  {rest}"))
    }
}

/// Formats a duration as `45 s`, `12 min`, `3 h 5 min` or `2 d 4 h`.
fn format_duration(ms: Millis) -> String {
    let seconds = ms / 1_000;
    let minutes = seconds / 60;
    let hours = seconds / 3_600;
    let days = seconds / 86_400;
    if minutes == 0 {
        format!("{seconds} s")
    } else if hours == 0 {
        format!("{minutes} min")
    } else if days == 0 {
        format!("{hours} h {} min", minutes % 60)
    } else {
        format!("{days} d {} h", hours % 24)
    }
}

/// One actor in the [`StatusTree`].
#[derive(Debug)]
struct Node {
    name: Arc<str>,
    clock: Clock,
    current: Mutex<NodeState>,
}

/// The part of a [`Node`] that changes.
#[derive(Debug)]
struct NodeState {
    state: State,
    /// When the actor's current incarnation started, in monotonic time.
    started: Millis,
    restarts: u64,
    /// The total restarts of this actor's children, removed ones included; none for an actor that is not a supervisor.
    child_restarts: Option<u64>,
    detail: String,
    /// The children by the number that their supervisor gave them, which is their start order.
    children: BTreeMap<u64, StatusTree>,
}

/// The shared tree in which supervisors record the states of their children.
#[derive(Clone, Debug)]
pub struct StatusTree(Arc<Node>);

impl StatusTree {
    /// The status tree of an actor that starts now.
    pub fn new(name: impl Into<Arc<str>>, clock: Clock) -> Self {
        let current = NodeState {
            state: State::Running,
            started: clock.monotonic(),
            restarts: 0,
            child_restarts: None,
            detail: String::new(),
            children: BTreeMap::new(),
        };
        Self(Arc::new(Node { name: name.into(), clock, current: Mutex::new(current) }))
    }

    /// The name of the actor at the top.
    pub(crate) fn name(&self) -> &str {
        &self.0.name
    }

    /// A snapshot of this actor's status and that of all actors below it.
    pub fn snapshot(&self) -> Status {
        let current = self.0.current.lock();
        let is_alive = matches!(current.state, State::Running | State::Stopping);
        let uptime_ms = is_alive.then(|| self.0.clock.monotonic() - current.started);
        let children: Vec<_> = current.children.values().cloned().collect();
        let mut status = Status {
            name: self.0.name.to_string(),
            state: current.state,
            restarts: current.restarts,
            uptime_ms,
            detail: current.detail.clone(),
            children: Vec::with_capacity(children.len()),
        };
        drop(current);
        status.children.extend(children.iter().map(Self::snapshot));
        status
    }

    /// How often each supervisor has started a child again, by the supervisor's path, such as `node/broker`.
    pub fn restarts(&self) -> Vec<(String, u64)> {
        let mut counts = Vec::new();
        self.collect_restarts("", &mut counts);
        counts
    }

    fn collect_restarts(&self, above: &str, counts: &mut Vec<(String, u64)>) {
        let current = self.0.current.lock();
        let Some(restarts) = current.child_restarts else { return };
        let children: Vec<_> = current.children.values().cloned().collect();
        drop(current);
        let path = format!("{above}{}", self.0.name);
        let below = format!("{path}/");
        counts.push((path, restarts));
        for child in &children {
            child.collect_restarts(&below, counts);
        }
    }

    pub(super) fn set_state(&self, state: State) {
        self.0.current.lock().state = state;
    }

    pub(super) fn set_detail(&self, detail: String) {
        self.0.current.lock().detail = detail;
    }

    /// Marks the actor as a supervisor.
    pub(super) fn supervises(&self) {
        self.0.current.lock().child_restarts.get_or_insert(0);
    }

    /// Records a child's restart; the tree `child` belonged to its previous incarnation.
    pub(super) fn child_restarted(&self, child: &Self) {
        *self.0.current.lock().child_restarts.get_or_insert(0) += 1;
        child.0.current.lock().restarts += 1;
    }

    /// Forgets what the earlier incarnation has shown.
    pub(super) fn start_again(&self) {
        let mut current = self.0.current.lock();
        current.state = State::Running;
        current.started = self.0.clock.monotonic();
        current.detail.clear();
        current.children.clear();
    }

    pub(super) fn add(&self, id: u64, child: Self) {
        self.0.current.lock().children.insert(id, child);
    }

    pub(super) fn remove(&self, id: u64) {
        self.0.current.lock().children.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_and_programs_read_the_same_tree() {
        let clock = Clock::manual(0);
        let tree = |name| StatusTree::new(name, clock.clone());
        let top = tree("top");
        let first = tree("first");
        let inner = tree("inner");
        let leaf = tree("leaf");
        top.supervises();
        inner.supervises();
        top.add(0, first.clone());
        top.add(1, inner.clone());
        clock.advance(3 * 3_600_000 + 5 * 60_000);
        top.child_restarted(&inner);
        inner.start_again();
        inner.add(0, leaf.clone());
        inner.child_restarted(&leaf);
        inner.child_restarted(&leaf);
        leaf.start_again();
        leaf.set_detail("epoch 7".to_owned());
        first.set_state(State::Offline);
        clock.advance(59_999);
        let lines = [
            "top         running, for 3 h 5 min",
            "├─ first    offline",
            "└─ inner    running, for 59 s, 1 restart",
            "   └─ leaf  running, for 59 s, 2 restarts  epoch 7",
        ];
        let status = top.snapshot();
        assert_eq!(status.to_string().lines().collect::<Vec<_>>(), lines);
        let json = status.to_json();
        assert_eq!(json["children"][0]["uptime_ms"], Value::Null);
        let leaf = &json["children"][1]["children"][0];
        let expected = json!({
            "name": "leaf", "state": "running", "restarts": 2, "uptime_ms": 59_999, "detail": "epoch 7", "children": []
        });
        assert_eq!(leaf, &expected);
        assert_eq!(top.restarts(), [("top".to_owned(), 1), ("top/inner".to_owned(), 2)]);
        assert_eq!(
            (format_duration(61_000), format_duration(100 * 3_600_000)),
            ("1 min".into(), "4 d 4 h".into())
        );
    }
}

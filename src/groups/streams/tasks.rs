//! Tasks: the units of work of a streams application. Task `1_2` processes partition 2 of the input topics of
//! subtopology `1`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use vltava_protocol::types::PartitionId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TaskId {
    pub(crate) subtopology: Arc<str>,
    /// The partition that the task reads in each of its input topics.
    pub(crate) partition: PartitionId,
}

impl TaskId {
    pub(crate) fn new(subtopology: &Arc<str>, partition: PartitionId) -> Self {
        Self { subtopology: subtopology.clone(), partition }
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

/// A set of tasks, ordered by subtopology and partition.
pub(crate) type TaskSet = BTreeSet<TaskId>;

/// The tasks of a member by role, as a target or as a client reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tasks {
    /// The tasks that the member processes.
    pub(crate) active: TaskSet,
    /// The tasks whose state the member replicates.
    pub(crate) standby: TaskSet,
    /// The tasks whose state the member restores, to process them later.
    pub(crate) warmup: TaskSet,
}

impl Tasks {
    pub(crate) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }
}

/// The tasks that a member has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AssignedTasks {
    /// The member's active tasks, each with the group epoch at which it was assigned. An offset commit with an older
    /// member epoch is accepted if it is not older than that.
    pub(crate) active: BTreeMap<TaskId, i32>,
    pub(crate) standby: TaskSet,
    pub(crate) warmup: TaskSet,
}

impl AssignedTasks {
    pub(crate) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    /// Whether these are the same tasks in the same roles.
    pub(crate) fn equals(&self, tasks: &Tasks) -> bool {
        self.active.keys().eq(&tasks.active)
            && self.standby == tasks.standby
            && self.warmup == tasks.warmup
    }

    /// Whether some of these tasks are among `tasks`, in the same role.
    pub(crate) fn overlaps(&self, tasks: &Tasks) -> bool {
        tasks.active.iter().any(|task| self.active.contains_key(task))
            || !self.standby.is_disjoint(&tasks.standby)
            || !self.warmup.is_disjoint(&tasks.warmup)
    }

    /// Removes the tasks that `other` has in any role.
    pub(crate) fn remove_all(&mut self, other: &Self) {
        for task in other.active.keys().chain(&other.standby).chain(&other.warmup) {
            self.active.remove(task);
            self.standby.remove(task);
            self.warmup.remove(task);
        }
    }

    pub(crate) fn has_standby(&self, task: &TaskId) -> bool {
        self.standby.contains(task)
    }
}

/// Groups tasks into a partition list per subtopology, the form used in messages and records.
pub(crate) fn grouped<'a>(
    tasks: impl IntoIterator<Item = &'a TaskId>,
) -> Vec<(String, Vec<PartitionId>)> {
    let mut groups: Vec<(String, Vec<PartitionId>)> = Vec::new();
    for task in tasks {
        match groups.last_mut() {
            Some((subtopology, partitions)) if **subtopology == *task.subtopology => {
                partitions.push(task.partition);
            }
            _ => groups.push((task.subtopology.as_ref().into(), vec![task.partition])),
        }
    }
    groups
}

/// The tasks of some partitions of a subtopology.
pub(crate) fn subtopology_tasks(
    subtopology: &str,
    partitions: &[PartitionId],
) -> impl Iterator<Item = TaskId> {
    let subtopology: Arc<str> = subtopology.into();
    partitions.iter().map(move |partition| TaskId::new(&subtopology, *partition))
}

//! The assignor `sticky`: balances tasks over processes and their members, and leaves tasks where their state is.
//!
//! An active task goes to its previous member, else to one with a replica of its state (both only up to the member's
//! quota), else to the least loaded process. Standby tasks are placed in the same way, never on a process that already
//! has the task. Pure: the same input gives the same result.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::configure::Configured;
use super::tasks::{AssignedTasks, TaskId, Tasks};

/// The assignor's name, as shown in group descriptions.
pub(super) const NAME: &str = "sticky";

pub(crate) struct Spec<'a> {
    /// The group's members, ordered by id.
    pub(crate) members: Vec<SpecMember<'a>>,
    /// The subtopologies with the number of their tasks.
    pub(crate) subtopologies: &'a BTreeMap<Arc<str>, Configured>,
    /// The number of standby tasks for each stateful task.
    pub(crate) standbys: usize,
}

/// A member in the input of the assignor.
pub(crate) struct SpecMember<'a> {
    /// The id of the member's process. One process may run several members.
    pub(crate) process_id: &'a str,
    pub(crate) current: &'a AssignedTasks,
    /// The offset up to which the member reports having restored each task's state.
    pub(crate) offsets: &'a BTreeMap<TaskId, i64>,
}

/// Limits the tasks of one member, so that the others get a fair share.
struct Quota {
    /// The number of tasks for the members that have not filled their quota.
    tasks: usize,
    /// The number of those members.
    members: usize,
    /// The quota of each of them.
    each: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members, each: if members == 0 { 0 } else { tasks.div_ceil(members) } }
    }

    /// Notes that a member has `count` tasks. If that fills its quota, the quota is recomputed for the others.
    fn update(&mut self, count: usize) {
        if count == self.each {
            *self = Self::new(self.tasks.saturating_sub(count), self.members.saturating_sub(1));
        }
    }
}

/// An application process, with the group members that it runs.
#[derive(Default)]
struct Process {
    /// The process's members as (task count, member index), the least loaded first.
    members: BTreeSet<(usize, usize)>,
    /// The process's tasks, in any role.
    tasks: HashSet<TaskId>,
    task_count: usize,
}

impl Process {
    fn load(&self) -> f64 {
        self.task_count as f64 / self.members.len().max(1) as f64
    }

    /// The process's load as an integer sort key: positive floats are ordered like their bits.
    fn load_key(&self) -> u64 {
        self.load().to_bits()
    }
}

/// The assignment under construction. Members and processes are identified by their indexes.
struct Assignment {
    processes: Vec<Process>,
    /// The process of each member.
    process_of: Vec<usize>,
    /// The number of tasks of each member.
    counts: Vec<usize>,
    targets: Vec<Tasks>,
    active_quota: Quota,
    total_quota: Quota,
    /// The member that had each active task.
    active_before: HashMap<TaskId, usize>,
    /// The members with a replica of each task's state, best first.
    copies: HashMap<TaskId, Vec<usize>>,
}

/// Assigns all tasks. Returns one target for each member of `spec`, in their order.
pub(crate) fn assign(spec: &Spec<'_>) -> Vec<Tasks> {
    if spec.members.is_empty() {
        return Vec::new();
    }
    let mut assignment = Assignment::new(spec);
    assignment.assign_active(
        spec.subtopologies.iter().flat_map(|(id, subtopology)| tasks_of(id, subtopology)).collect(),
    );
    if spec.standbys > 0 {
        let stateful_tasks = spec
            .subtopologies
            .iter()
            .filter(|(_, subtopology)| subtopology.is_stateful)
            .flat_map(|(id, subtopology)| tasks_of(id, subtopology))
            .collect();
        assignment.assign_standby(stateful_tasks, spec.standbys);
    }
    assignment.targets
}

fn tasks_of(id: &Arc<str>, subtopology: &Configured) -> impl Iterator<Item = TaskId> {
    (0..subtopology.tasks).map(move |partition| TaskId::new(id, partition))
}

fn task_count(subtopology: &Configured) -> usize {
    usize::try_from(subtopology.tasks).unwrap_or(0)
}

fn by_partition(task: &TaskId) -> (i32, Arc<str>) {
    (task.partition, task.subtopology.clone())
}

impl Assignment {
    /// Prepares an assignment in which no member has tasks yet. It has the members' quotas, for
    /// active tasks and for all tasks, and each task's previous locations: the member on which it
    /// was active, and the members with a copy of its state. Members are named by their position
    /// in `spec.members`.
    fn new(spec: &Spec<'_>) -> Self {
        let members = spec.members.len();
        let active: usize = spec.subtopologies.values().map(task_count).sum();
        // Only tasks with state have standbys.
        let stateful = spec.subtopologies.values().filter(|subtopology| subtopology.is_stateful);
        let total = active + stateful.map(task_count).sum::<usize>() * spec.standbys;

        // Number the processes in the order in which their members appear.
        let mut ids: BTreeMap<&str, usize> = BTreeMap::new();
        for member in &spec.members {
            let next = ids.len();
            ids.entry(member.process_id).or_insert(next);
        }
        let mut processes: Vec<Process> =
            std::iter::repeat_with(Process::default).take(ids.len()).collect();
        let process_of: Vec<usize> =
            spec.members.iter().map(|member| ids[member.process_id]).collect();
        for (member, process) in process_of.iter().enumerate() {
            // A process keeps its members as pairs of (number of tasks, member), sorted by load.
            processes[*process].members.insert((0, member));
        }

        let active_before = spec.members.iter().enumerate().flat_map(|(index, member)| {
            member.current.active.keys().map(move |task| (task.clone(), index))
        });
        Self {
            processes,
            process_of,
            counts: vec![0; members],
            targets: vec![Tasks::default(); members],
            active_quota: Quota::new(active, members),
            total_quota: Quota::new(total, members),
            active_before: active_before.collect(),
            copies: copies(&spec.members),
        }
    }

    /// Gives a task to a member, as an active or as a standby task.
    fn add(&mut self, member: usize, task: TaskId, is_active: bool) {
        let process = &mut self.processes[self.process_of[member]];
        let count = self.counts[member];
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.tasks.insert(task.clone());
        process.task_count += 1;
        self.counts[member] = count + 1;

        if is_active {
            self.targets[member].active.insert(task);
            self.active_quota.update(count + 1);
        } else {
            self.targets[member].standby.insert(task);
        }
        self.total_quota.update(count + 1);
    }

    fn process_has(&self, member: usize, task: &TaskId) -> bool {
        self.processes[self.process_of[member]].tasks.contains(task)
    }

    /// Of the members below their quota that have a replica of the task's state, the one whose process has the least
    /// load. With `is_standby` the process must not have the task yet.
    fn copy_with_least_load(&self, task: &TaskId, is_standby: bool) -> Option<usize> {
        let quota = if is_standby { &self.total_quota } else { &self.active_quota };
        let mut best: Option<(usize, f64, usize)> = None;
        for member in self.copies.get(task)?.iter().copied() {
            if self.counts[member] >= quota.each || (is_standby && self.process_has(member, task)) {
                continue;
            }
            let load = self.processes[self.process_of[member]].load();
            let count = self.counts[member];
            if best.is_none_or(|(_, least, fewest)| load < least && count < fewest) {
                best = Some((member, load, count));
            }
        }
        best.map(|(member, ..)| member)
    }

    /// The processes as pairs of load and index, the least loaded first.
    fn by_load(&self) -> BTreeSet<(u64, usize)> {
        self.processes
            .iter()
            .enumerate()
            .map(|(index, process)| (process.load_key(), index))
            .collect()
    }

    /// Adds the task to the process with the least load that may have it. False if none may.
    fn add_to_least_load(
        &mut self,
        by_load: &mut BTreeSet<(u64, usize)>,
        task: TaskId,
        is_active: bool,
    ) -> bool {
        let least_loaded = by_load
            .iter()
            .copied()
            .find(|(_, index)| is_active || !self.processes[*index].tasks.contains(&task));
        let Some((load, process)) = least_loaded else { return false };
        let Some((_, member)) = self.processes[process].members.first().copied() else {
            return false;
        };

        self.add(member, task, is_active);
        by_load.remove(&(load, process));
        by_load.insert((self.processes[process].load_key(), process));
        true
    }

    /// Assigns each task to its previous member, else to a member with a replica of its state, else
    /// to the least loaded process.
    fn assign_active(&mut self, mut tasks: Vec<TaskId>) {
        tasks.sort_by_cached_key(by_partition);
        tasks.retain(|task| {
            !self.add_active_within_quota(self.active_before.get(task).copied(), task)
        });
        tasks.retain(|task| {
            !self.add_active_within_quota(self.copy_with_least_load(task, false), task)
        });

        tasks.sort_unstable();
        let mut by_load = self.by_load();
        for task in tasks {
            self.add_to_least_load(&mut by_load, task, true);
        }
    }

    /// Gives an active task to `member`, if there is one and it is below its quota. Returns whether
    /// it did.
    fn add_active_within_quota(&mut self, member: Option<usize>, task: &TaskId) -> bool {
        let Some(member) = member else { return false };
        if self.counts[member] >= self.active_quota.each {
            return false;
        }
        self.add(member, task.clone(), true);
        true
    }

    /// A member that has the state of `task` and may take a standby for it: the member that ran the task
    /// before, or else the least loaded one with a replica. It must be below its quota, and its process
    /// must not have the task yet.
    fn standby_candidate(&self, task: &TaskId) -> Option<usize> {
        if let Some(&previous) = self.active_before.get(task)
            && !self.process_has(previous, task)
            && self.counts[previous] < self.total_quota.each
        {
            return Some(previous);
        }

        let is_standby = true;
        self.copy_with_least_load(task, is_standby)
    }

    /// Places `standbys` standby tasks for each of `tasks`: first on members that have the task's
    /// state and are below their quota, then on the least loaded processes.
    fn assign_standby(&mut self, mut tasks: Vec<TaskId>, standbys: usize) {
        let is_active = false;
        // The order decides which tasks stay with their state before the quotas are full. Here it
        // is by partition number and then by subtopology, highest first.
        tasks.sort_by_cached_key(|task| Reverse(by_partition(task)));

        // The tasks that still need standbys, each with their number.
        let mut unplaced = Vec::new();
        for task in tasks {
            for placed in 0..standbys {
                let Some(member) = self.standby_candidate(&task) else {
                    unplaced.push((task.clone(), standbys - placed));
                    break;
                };
                self.add(member, task.clone(), is_active);
            }
        }

        // The remaining standbys go to the least loaded processes, in descending order of task id.
        unplaced.sort_unstable_by(|a, b| b.cmp(a));
        let mut by_load = self.by_load();
        for (task, standbys) in unplaced {
            // With too few processes, the task gets fewer standbys than configured.
            for _ in 0..standbys {
                if !self.add_to_least_load(&mut by_load, task.clone(), is_active) {
                    break;
                }
            }
        }
    }
}

/// The members with a replica of each task's state. Those that are assigned a standby task come before those that only
/// report some state, and members with more state before others.
fn copies(members: &[SpecMember<'_>]) -> HashMap<TaskId, Vec<usize>> {
    // Sorts best first: whether the state is only reported, then its offset, then the member's
    // index.
    type Rank = (bool, Reverse<i64>, usize);
    let mut copies: HashMap<&TaskId, Vec<Rank>> = HashMap::new();
    for (index, member) in members.iter().enumerate() {
        for task in &member.current.standby {
            let offset = member.offsets.get(task).copied().unwrap_or(0);
            copies.entry(task).or_default().push((false, Reverse(offset), index));
        }
        let reported = member.offsets.iter().filter(|(task, _)| !member.current.has_standby(task));
        for (task, offset) in reported {
            copies.entry(task).or_default().push((true, Reverse(*offset), index));
        }
    }

    let ranked = copies.into_iter().map(|(task, mut ranks)| {
        ranks.sort_unstable();
        (task.clone(), ranks.into_iter().map(|(.., index)| index).collect())
    });
    ranked.collect()
}

//! Schedules one kind of work for partitions: the one that has been due for longest is next, and none runs twice at a
//! time.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::types::{Millis, TopicIdPartition};

/// The partitions that are scheduled, and those that are running.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The scheduled partitions, in the order of their times.
    queue: BTreeSet<(Millis, TopicIdPartition)>,
    /// The same entries, by partition.
    due: BTreeMap<TopicIdPartition, Millis>,
    /// The partitions being worked on, each with whether it must run again immediately afterwards.
    running: BTreeMap<TopicIdPartition, bool>,
}

impl Schedule {
    /// Schedules a partition for `time`, unless it is scheduled or running: a backoff is not cut
    /// short.
    pub(crate) fn want(&mut self, id: TopicIdPartition, time: Millis) {
        if !self.running.contains_key(&id) && !self.due.contains_key(&id) {
            self.due.insert(id, time);
            self.queue.insert((time, id));
        }
    }

    /// Schedules a partition now, or right after its current run.
    pub(crate) fn hurry(&mut self, id: TopicIdPartition, now: Millis) {
        let due = self.due.get(&id).map_or(now, |due| now.min(*due));
        self.forget(&id);
        self.running.entry(id).and_modify(|is_hurried| *is_hurried = true);
        self.want(id, due);
    }

    /// Cancels the scheduled run of a partition.
    pub(crate) fn forget(&mut self, id: &TopicIdPartition) {
        if let Some(due) = self.due.remove(id) {
            self.queue.remove(&(due, *id));
        }
    }

    /// Begins the next run that is due, if fewer than `running_max` are running.
    pub(crate) fn begin(&mut self, running_max: usize, now: Millis) -> Option<TopicIdPartition> {
        let (due, id) = *self.queue.first()?;
        if due > now || self.running.len() >= running_max {
            return None;
        }
        self.forget(&id);
        self.running.insert(id, false);
        Some(id)
    }

    /// Ends a run. The next one is scheduled after `pause_ms`, if that is given.
    pub(crate) fn end(&mut self, id: TopicIdPartition, pause_ms: Option<Millis>, now: Millis) {
        let is_hurried = self.running.remove(&id) == Some(true);
        let pause_ms = if is_hurried { Some(0) } else { pause_ms };
        if let Some(pause_ms) = pause_ms {
            self.want(id, now.saturating_add(pause_ms));
        }
    }

    /// The number of runs in progress.
    pub(crate) fn running(&self) -> usize {
        self.running.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    const fn id(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: Uuid::ZERO, partition }
    }

    #[test]
    fn a_partition_with_much_work_does_not_starve_the_others() {
        let mut schedule = Schedule::default();
        (0..3).for_each(|n| schedule.want(id(n), 0));
        let mut turn = |now| {
            let next = schedule.begin(1, now).expect("one is due");
            assert_eq!(schedule.begin(1, now), None, "one runs at a time");
            schedule.end(next, (next == id(0)).then_some(0), now);
            next.partition
        };
        assert_eq!([1, 2, 3, 4].map(&mut turn), [0, 1, 2, 0]);
    }

    #[test]
    fn a_backoff_holds_unless_the_partition_is_hurried() {
        let mut schedule = Schedule::default();
        schedule.want(id(0), 50);
        schedule.want(id(0), 0);
        assert_eq!(schedule.begin(9, 10), None);
        schedule.hurry(id(0), 10);
        assert_eq!(schedule.begin(9, 10), Some(id(0)));
        schedule.hurry(id(0), 11);
        assert_eq!(schedule.begin(9, 11), None, "it has its turn");
        schedule.end(id(0), None, 12);
        assert_eq!(schedule.begin(9, 12), Some(id(0)));
    }
}

//! Chooses among the available records of a share group whose [`Selection`](super::selection::Selection) holds some of
//! them back. Pure.
//!
//! A record is left out for good if the filter says so. It is delayed until it is due. It waits as long as an earlier
//! record with the same key is not done: delayed, held by a member, or not yet acquired. Of the others those with the
//! highest priority are chosen, and the oldest of them first. A choice has records of one priority only: members read a
//! response in the order of offsets.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::rule::{Rule, Verdict, pause_end};
use super::runs::{Runs, Span, State};
use super::selection::Facts;
use vltava_protocol::types::{Millis, Offset};

/// The verdicts about available records.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// The verdict for each decided record, in offset order. Records without one are not delivered for now.
    verdicts: Vec<(Offset, Verdict)>,
}

impl Choice {
    /// Decides about the available records of `within`, by the rules in the module's documentation,
    /// and chooses up to `wanted` of them for delivery. `runs` has the state of each record in flight,
    /// and `facts` its key, priority, due time and filter result.
    pub(super) fn new(
        runs: &Runs,
        facts: &Facts,
        within: Span,
        wanted: usize,
        now: Millis,
    ) -> Self {
        let mut verdicts = Vec::new();
        let mut candidates = Vec::new();
        // The keys of the records before the current one that are not done.
        let mut busy_keys = HashSet::new();
        let in_order = runs.iter().take_while(|(records, _)| records.first <= within.last);
        for (records, run) in in_order.filter(|(_, run)| !run.state.is_final()) {
            let is_available = run.state == State::Available;
            let examined = Span::new(records.first, records.last.min(within.last));
            for (offset, fact) in facts.within(examined) {
                // A record without a fact is missing from the log. The group's filter matters only
                // for available records: any other was delivered or delayed already.
                let fact = match fact {
                    Some(fact) if fact.is_wanted || !is_available => fact,
                    _ => {
                        if is_available {
                            verdicts.push((offset, Verdict::Archive));
                        }
                        continue;
                    }
                };

                // Only the oldest unfinished record of a key may be delivered. The key is noted
                // even if this record cannot be delivered now, because it still blocks later ones.
                let is_first_of_key = match fact.key {
                    Some(key) => busy_keys.insert(key),
                    None => true,
                };
                if !is_available || offset < within.first {
                    continue;
                }
                if fact.due > now {
                    // The time is rounded up, so that records that are due nearly together wake a
                    // member only once.
                    verdicts.push((offset, Verdict::Later(pause_end(fact.due))));
                } else if is_first_of_key {
                    candidates.push((Reverse(fact.priority), offset));
                }
            }
        }

        // Deliver the oldest candidates of the highest priority. Records without a verdict wait.
        candidates.sort_unstable();
        let highest = candidates.first().map(|(priority, _)| *priority);
        let chosen = candidates
            .into_iter()
            .take(wanted)
            .take_while(|(priority, _)| Some(*priority) == highest);
        verdicts.extend(chosen.map(|(_, offset)| (offset, Verdict::Deliver)));
        verdicts.sort_unstable_by_key(|(offset, _)| *offset);
        Self { verdicts }
    }
}

impl Rule for Choice {
    fn judge(&self, records: Span, _: i16) -> (Offset, Verdict) {
        let index = self.verdicts.partition_point(|(offset, _)| *offset < records.first);
        let rest = &self.verdicts[index..];
        match rest.first() {
            Some(&(first, verdict)) if first == records.first => {
                let same = (first..)
                    .zip(rest)
                    .take_while(|(next, (offset, other))| next == offset && *other == verdict);
                let last = same.last().map_or(first, |(offset, _)| offset);
                (last.min(records.last), verdict)
            }
            Some(&(next, _)) => (records.last.min(next - 1), Verdict::Wait),
            None => (records.last, Verdict::Wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::runs::Lock;
    use crate::partition::selection::{BatchFacts, Fact};

    /// Ten records in one batch. The third is missing.
    fn facts(change: impl Fn(&mut Fact)) -> Facts {
        let fact = |offset| {
            let mut fact = Fact { offset, due: 0, key: None, priority: 0, is_wanted: true };
            change(&mut fact);
            fact
        };
        let batch = Span::new(0, 9);
        let mut facts = Facts::default();
        facts.add([BatchFacts { batch, facts: (0..10).filter(|at| *at != 2).map(fact).collect() }]);
        facts
    }

    fn runs(held: Option<Offset>) -> Runs {
        let mut runs = Runs::default();
        let all = Span::new(0, 9);
        runs.push(all, State::Available, 0, all);
        if let Some(offset) = held {
            let lock = Lock { member: "m".into(), until: 100 };
            runs.set(Span::new(offset, offset), State::Acquired(lock), 1);
        }
        runs
    }

    /// One letter a record: delivered, archived, delayed, waiting.
    fn verdicts(choice: &Choice) -> String {
        let mut all = String::new();
        let mut next = 0;
        while next < 10 {
            let (last, verdict) = choice.judge(Span::new(next, 9), 0);
            let letter = match verdict {
                Verdict::Deliver => "d",
                Verdict::Archive => "a",
                Verdict::Later(_) => "r",
                Verdict::Wait => ".",
            };
            assert!(last >= next);
            all += &letter.repeat((last - next + 1) as usize);
            next = last + 1;
        }
        all
    }

    fn choose(held: Option<Offset>, wanted: usize, change: impl Fn(&mut Fact)) -> String {
        verdicts(&Choice::new(&runs(held), &facts(change), Span::new(0, 9), wanted, 50))
    }

    #[test]
    fn the_oldest_records_come_first() {
        assert_eq!(choose(None, 4, |_| {}), "ddadd.....");
        assert_eq!(choose(None, 100, |_| {}), "ddaddddddd");
    }

    #[test]
    fn a_higher_priority_comes_first() {
        assert_eq!(
            choose(None, 3, |fact| fact.priority = i32::from(fact.offset >= 7)),
            "..a....ddd"
        );
        assert_eq!(
            choose(None, 4, |fact| fact.priority = i32::from(fact.offset >= 7)),
            "..a....ddd",
            "the others come with the next response"
        );
    }

    #[test]
    fn filtered_records_are_left_out() {
        assert_eq!(choose(None, 2, |fact| fact.is_wanted = fact.offset % 2 == 1), "adada.a.a.");
    }

    #[test]
    fn records_are_delayed_until_they_are_due() {
        assert_eq!(choose(None, 9, |fact| fact.due = fact.offset * 10), "ddadddrrrr");
    }

    #[test]
    fn records_that_are_due_nearly_together_are_delayed_as_one_run() {
        let facts = facts(|fact| fact.due = 91 + fact.offset);
        let choice = Choice::new(&runs(None), &facts, Span::new(0, 9), 9, 50);
        assert_eq!(choice.judge(Span::new(3, 9), 0), (9, Verdict::Later(100)));
    }

    #[test]
    fn one_record_of_a_key_comes_at_a_time() {
        let by_parity = |fact: &mut Fact| fact.key = Some(fact.offset as u64 % 2);
        assert_eq!(choose(None, 9, by_parity), "dda.......");
        assert_eq!(choose(Some(0), 9, by_parity), ".da.......");
        // A delayed record holds up later ones with its key.
        assert_eq!(
            choose(None, 9, |fact| {
                by_parity(fact);
                fact.due = if fact.offset == 1 { 60 } else { 0 };
            }),
            "dra......."
        );
        // Records that the filter leaves out hold up no others.
        assert_eq!(
            choose(None, 9, |fact| {
                by_parity(fact);
                fact.is_wanted = fact.offset > 3;
            }),
            "aaaadd...."
        );
    }

    #[test]
    fn records_that_were_not_inspected_go_to_no_member() {
        let choice = Choice::new(&runs(None), &Facts::default(), Span::new(0, 9), 9, 50);
        assert_eq!(verdicts(&choice), "..........");
    }
}

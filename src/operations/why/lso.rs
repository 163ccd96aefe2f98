//! Explains why `read_committed` consumers do not see the newest records: which transaction holds
//! back the last stable offset (LSO). Pure.
//!
//! [`Open`] is a transaction as the partition's leader sees it, and its field `known` is the same
//! transaction as its coordinator describes it, if a coordinator was found.

use super::answer::{Answer, Cause};
use vltava_protocol::advice::Command;
use vltava_protocol::text::span;
use vltava_protocol::types::{Millis, Offset, TRANSACTION_TIMEOUT_MAX_MS, TopicPartition};

/// How long a transaction may be open before it is reported: the default of `transaction.timeout.ms`.
pub const TRANSACTION_USUAL_MS: Millis = 60_000;

/// A partition, and the transaction that holds its last stable offset.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) place: TopicPartition,
    pub(super) stable: Offset,
    pub(super) end: Offset,
    /// The earliest open transaction.
    pub(super) open: Option<Open>,
    /// Whether the last stable offset has moved on while the facts were collected.
    pub(super) has_moved: bool,
    /// Whether the coordinators would list any transaction to this user.
    pub(super) sees_all: bool,
    /// How long a transaction may be open before it is reported.
    pub(super) usual_ms: Millis,
    pub(super) now: Millis,
}

/// A transaction that is open in a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Open {
    pub(super) producer_id: i64,
    pub(super) start: Offset,
    /// The time of the transaction's newest record in the partition.
    pub(super) last_write: Millis,
    /// The transaction as its coordinator knows it, if it does.
    pub(super) known: Option<Known>,
}

/// What a coordinator knows about the transaction of a transactional id.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    pub(super) id: String,
    pub(super) coordinator: i32,
    pub(super) state: String,
    /// The start time of the transaction; none if none is in progress.
    pub(super) since: Option<Millis>,
    pub(super) timeout_ms: Millis,
    /// Whether the coordinator counts the partition among the transaction's.
    pub(super) has_partition: bool,
}

impl Known {
    /// Whether the coordinator will end the transaction in this partition by itself.
    fn will_be_ended(&self) -> bool {
        self.has_partition || self.state.starts_with("Prepare")
    }
}

/// Explains the last stable offset of the partition `facts.place`.
///
/// The answer has no cause if the LSO is at the end of the log, if it has moved while the facts
/// were collected, or if it is held by a young transaction. Otherwise the cause is the open
/// transaction, or, if none is open, an end marker that is not replicated yet.
pub(super) fn explain(facts: &Facts) -> Answer {
    let Facts { place, stable, end, now, .. } = facts;
    if stable >= end {
        return Answer::new(format!("the last stable offset of {place} is its end, {end}"));
    }

    if facts.has_moved {
        return Answer::new(format!(
            "the last stable offset of {place} was {stable}, and has moved on since"
        ));
    }

    let hidden_records = end - stable;
    let answer = Answer::new(format!(
        "the last stable offset of {place} is {stable}; read_committed hides the {hidden_records} records up to {end}"
    ));

    let Some(open) = &facts.open else {
        return answer.because(
            Cause::new("a transaction has just ended, or its end is not replicated yet")
                .seen("no transaction is open in the partition")
                .next(format!(
                    "ask again; if it stays so: {}",
                    Command::new("vltava why isr").operand(place)
                )),
        );
    };

    // A transaction is normal if its coordinator will end it in this partition, and if it is younger
    // than both its own time-out and `usual_ms`, the age from which transactions are reported.
    if let Some(known @ Known { since: Some(since), .. }) = &open.known
        && known.will_be_ended()
        && now - since < facts.usual_ms.min(known.timeout_ms)
    {
        let age = span(now - since);
        return Answer::new(format!(
            "{}; the transaction of '{}' began only {age} ago",
            answer.state, known.id
        ));
    }

    let producer = open.producer_id;
    let start = open.start;
    let idle_time = span(now.saturating_sub(open.last_write));
    let seen =
        format!("producer {producer} began at offset {start}, and last wrote {idle_time} ago");
    answer.because(find_cause(facts, open).seen(seen))
}

/// The cause for a transaction that is open in the partition, but that no coordinator is known to
/// end. Advises an abort only if it is certain that the transaction hangs.
fn orphan_cause(facts: &Facts, open: &Open) -> Cause {
    let place = &facts.place;
    let why = match &open.known {
        Some(known) => format!(
            "the coordinator's transaction of '{}' ({}) does not include {place}",
            known.id, known.state
        ),
        None => "no coordinator lists a transaction of this producer".to_owned(),
    };

    // Coordinators list only the transactions that the user may describe. Unless this user is sure
    // to see all, the transaction's absence proves nothing.
    if open.known.is_none() && !facts.sees_all {
        return Cause::new("a transaction is open, and its state is unknown").seen(why).next(
            "ask as a user who may describe all transactional ids, while all coordinators run",
        );
    }

    // No coordinator lets a transaction live longer than the maximum time-out. So once that time
    // has passed since its last write, the transaction is certain to hang.
    let left_ms =
        open.last_write.saturating_add(TRANSACTION_TIMEOUT_MAX_MS).saturating_sub(facts.now);
    if open.known.is_none() && left_ms > 0 {
        // Do not advise an abort yet: if the coordinator still commits the transaction, only this
        // partition would lose its records.
        return Cause::new("a transaction is open, and its coordinator is not found")
            .seen(why)
            .next("ask again: the coordinator may have just moved, or hide the transaction from this user")
            .next(format!("if it is still so in {}, the transaction hangs", span(left_ms)));
    }

    let abort = Command::new("vltava transactions abort")
        .option("--topic", &place.topic)
        .option("--partition", place.partition)
        .option("--start-offset", open.start);
    Cause::new("a transaction hangs: nobody will end it").seen(why).next(abort)
}

/// Says why the transaction `open` has not ended, and what to do about it.
fn find_cause(facts: &Facts, open: &Open) -> Cause {
    let Some(known) = open.known.as_ref().filter(|known| known.will_be_ended()) else {
        return orphan_cause(facts, open);
    };

    let Known { id, coordinator, state, timeout_ms, .. } = known;
    let age = known.since.map(|since| facts.now - since);
    let seen = format!(
        "'{id}' is in state {state} at coordinator {coordinator}{}",
        age.map(|age| format!(", for {}", span(age))).unwrap_or_default()
    );
    // In PrepareCommit or PrepareAbort the outcome is decided, and only markers are left to write.
    if state.starts_with("Prepare") {
        return Cause::new(format!(
            "the transaction of '{id}' ends, and a partition lacks its marker"
        ))
        .seen(seen)
        .next("look for partitions without a leader: vltava cluster status");
    }

    let cause = Cause::new(format!("the transaction of '{id}' is open")).seen(seen);
    let terminate_step = format!(
        "only if its producer is gone, discard its records now: {}",
        Command::new("vltava transactions forceTerminateTransaction")
            .option("--transactionalId", id)
    );
    // The coordinator aborts the transaction at its time-out. Advise ending it sooner only if the
    // producer has stopped writing.
    match age.map(|age| timeout_ms - age) {
        Some(left_ms) if left_ms > 0 => {
            let cause =
                cause.next(format!("wait: it is aborted in {} at the latest", span(left_ms)));
            let still_writes = facts.now.saturating_sub(open.last_write) < facts.usual_ms;
            if still_writes { cause } else { cause.next(terminate_step) }
        }
        _ => cause
            .seen(format!("its time-out of {} is over", span(*timeout_ms)))
            .next(format!("look at the log of broker {coordinator}, which should have aborted it"))
            .next(terminate_step),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(change: impl FnOnce(&mut Facts, &mut Open, &mut Known)) -> (String, String) {
        let mut known = Known {
            id: "pay".to_owned(),
            coordinator: 2,
            state: "Ongoing".to_owned(),
            since: Some(40_000),
            timeout_ms: 60_000,
            has_partition: true,
        };
        let mut open = Open { producer_id: 5, start: 10, last_write: 45_000, known: None };
        let place = TopicPartition::new("t", 0);
        let mut facts = Facts {
            place,
            stable: 10,
            end: 30,
            open: None,
            has_moved: false,
            sees_all: true,
            usual_ms: 8_000,
            now: 50_000,
        };
        change(&mut facts, &mut open, &mut known);
        open.known = Some(known).filter(|known| !known.id.is_empty());
        facts.open = Some(open).filter(|open| open.start >= 0);
        let cause = explain(&facts).causes.pop().unwrap_or_default();
        (cause.what, cause.next.join("; "))
    }

    #[test]
    fn open_transactions() {
        let (cause, next) = told(|_, _, _| ());
        assert_eq!(cause, "the transaction of 'pay' is open");
        assert!(next.starts_with("wait: it is aborted in 50 s"), "{next}");
        let (_, next) = told(|facts, _, _| facts.now = 200_000);
        assert!(next.contains("broker 2, which should have aborted it"), "{next}");
        let (cause, _) = told(|_, _, known| known.state = "PrepareCommit".to_owned());
        assert!(cause.ends_with("a partition lacks its marker"));
    }

    #[test]
    fn a_transaction_that_may_be_alive_is_left_alone() {
        assert!(!told(|_, _, _| ()).1.contains("vltava transactions"));
        assert_eq!(told(|facts, _, _| facts.usual_ms = TRANSACTION_USUAL_MS).0, "");
        let hidden = told(|facts, _, known| {
            known.id.clear();
            facts.sees_all = false;
            facts.now += TRANSACTION_TIMEOUT_MAX_MS;
        });
        assert_eq!(hidden.0, "a transaction is open, and its state is unknown");
    }

    #[test]
    fn hanging_transactions() {
        let abort = "vltava transactions abort --topic t --partition 0 --start-offset 10";
        let unknown = told(|facts, _, known| {
            known.id.clear();
            facts.now = 45_000 + TRANSACTION_TIMEOUT_MAX_MS;
        });
        for found in [unknown, told(|_, _, known| known.has_partition = false)] {
            assert_eq!(found, ("a transaction hangs: nobody will end it".into(), abort.into()));
        }
    }

    #[test]
    fn a_transaction_whose_coordinator_moves_does_not_hang() {
        let (cause, next) = told(|_, _, known| known.id.clear());
        assert_eq!(cause, "a transaction is open, and its coordinator is not found");
        assert!(!next.contains("abort"), "{next}");
    }

    #[test]
    fn no_cause_is_named_without_an_open_transaction() {
        assert!(told(|facts, _, _| facts.stable = 30).0.is_empty());
        assert!(told(|_, open, _| open.start = -1).0.contains("has just ended"));
    }
}

//! The refusals that all nodes of a cluster know, and the turns in which they try an account. Pure: time is passed in.
//!
//! A refusal names a secret by a mark, which is a hash of only 12 bits. One in 4,096 of all secrets
//! has the same mark, so it cannot confirm a guess. Ledgers are merged by the later time of each
//! entry, in any order and any number of times.

use std::collections::BTreeMap;

use vltava_protocol::types::Millis;

/// How long a refusal counts. It outlasts the 15 or 30 minutes for which services usually count failures.
pub(super) const PAUSE_MS: Millis = 35 * 60_000;
/// How long a turn lasts if its node does not give it back.
pub(super) const TURN_MS: Millis = 8_000;
/// The bits of a mark.
pub(super) const MARK: u16 = 0xfff;
/// In place of an account: all accounts.
pub(super) const ALL: u64 = 0;
/// In place of a mark: the account's refusals up to this time no longer count.
const END: u16 = u16::MAX;
/// The most entries, and the most turns. The oldest entries make room.
const ENTRIES_MAX: usize = 512;
/// The most marks of one account. With many, a stranger could hit that of the right password.
const MARKS_MAX: usize = 4;

/// The time of each refusal, by account and mark.
#[derive(Default)]
pub(super) struct Ledger(BTreeMap<(u64, u16), Millis>);

impl Ledger {
    /// The time up to which the refusals of an account are void.
    pub(super) fn end_of(&self, account: u64) -> Millis {
        let end = |account| self.0.get(&(account, END)).copied().unwrap_or(0);
        end(account).max(end(ALL))
    }

    /// The marks of an account that must not be sent now.
    pub(super) fn marks(&self, account: u64, now: Millis) -> impl Iterator<Item = u16> {
        let since = self.end_of(account).max(now - PAUSE_MS);
        self.0
            .range((account, 0)..=(account, MARK))
            .filter(move |(_, refused_at)| **refused_at > since)
            .map(|((_, mark), _)| *mark)
    }

    /// Records that the secret with `mark` was refused. The refusal is dated after the account's
    /// last end, so that it counts even if that end came from a clock that is ahead.
    pub(super) fn refuse(&mut self, account: u64, mark: u16, now: Millis) {
        self.add((account, mark), now.max(self.end_of(account) + 1));
    }

    /// Ends the refusals of an account, also those from clocks that are ahead.
    pub(super) fn end(&mut self, account: u64, now: Millis) {
        let latest = self
            .0
            .iter()
            .filter(|((entry_account, _), _)| account == ALL || *entry_account == account)
            .fold(now, |latest, (_, time)| latest.max(*time));
        self.add((account, END), latest);
    }

    /// Adds an entry, or moves it to a later time. If its account or the whole ledger then has too
    /// many entries, the oldest of them is dropped.
    fn add(&mut self, key: (u64, u16), time: Millis) {
        self.0.entry(key).and_modify(|stored| *stored = time.max(*stored)).or_insert(time);

        let (account, _) = key;
        let account_marks = self.0.range((account, 0)..=(account, MARK));
        let overfull = if account_marks.clone().count() > MARKS_MAX {
            account_marks
        } else if self.0.len() > ENTRIES_MAX {
            self.0.range(..)
        } else {
            return;
        };
        if let Some((&oldest, _)) = overfull.min_by_key(|(_, time)| **time) {
            self.0.remove(&oldest);
        }
    }

    /// Adds the entries of another ledger's text, and drops those that are over. Other lines are skipped.
    pub(super) fn merge(&mut self, text: &str, now: Millis) {
        // A clock that is far ahead must not make a pause endless.
        let current = now - PAUSE_MS..now + PAUSE_MS;
        self.0.retain(|_, time| current.contains(time));
        for (key, time) in text.lines().take(2 * ENTRIES_MAX).filter_map(parse_entry) {
            if current.contains(&time) {
                self.add(key, time);
            }
        }
    }

    /// Encodes the ledger with a line for each entry: the account, the mark and the time.
    pub(super) fn text(&self) -> String {
        let lines: Vec<String> = self
            .0
            .iter()
            .map(|((account, mark), time)| format!("{account:x} {mark:x} {time}\n"))
            .collect();
        lines.concat()
    }
}

/// Parses a line of [`Ledger::text`].
fn parse_entry(line: &str) -> Option<((u64, u16), Millis)> {
    let mut words = line.split_whitespace();
    let account = u64::from_str_radix(words.next()?, 16).ok()?;
    let mark = u16::from_str_radix(words.next()?, 16).ok()?;
    let time = words.next()?.parse().ok()?;
    (mark <= MARK || mark == END).then_some(((account, mark), time))
}

/// For each account that is being tried: the holder of its turn, and the turn's end.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<u64, (u64, Millis)>);

impl Turns {
    /// Gives the account's turn to `holder` if it is free. Returns whether `holder` may try the
    /// account now. If there is no room for another turn, it may do so without one.
    pub(super) fn take(&mut self, account: u64, holder: u64, now: Millis) -> bool {
        self.0.retain(|_, (_, until)| now < *until);
        if self.0.len() >= ENTRIES_MAX {
            return true;
        }
        let (current_holder, _) = self.0.entry(account).or_insert((holder, now + TURN_MS));
        *current_holder == holder
    }

    /// Ends the account's turn if `holder` has it.
    pub(super) fn give_back(&mut self, account: u64, holder: u64) {
        if self.0.get(&account).is_some_and(|(current_holder, _)| *current_holder == holder) {
            self.0.remove(&account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = 1_800_000_000_000;

    fn marks(ledger: &Ledger, now: Millis) -> Vec<u16> {
        ledger.marks(7, now).collect()
    }

    #[test]
    fn an_ended_refusal_does_not_come_back_from_another_node() {
        for account in [7, ALL] {
            let mut ahead = Ledger::default();
            let mut other = Ledger::default();
            ahead.refuse(7, 1, NOW + 5_000);
            other.merge(&ahead.text(), NOW);
            assert_eq!([NOW, NOW + 5_000 + PAUSE_MS].map(|now| marks(&other, now).len()), [1, 0]);
            other.end(account, NOW);
            other.refuse(7, 2, NOW);
            other.merge(&ahead.text(), NOW);
            ahead.merge(&other.text(), NOW);
            assert_eq!([marks(&other, NOW), marks(&ahead, NOW)], [[2], [2]]);
        }
    }

    #[test]
    fn a_ledger_is_bounded_and_skips_invalid_lines() {
        let mut ledger = Ledger::default();
        let far = NOW + PAUSE_MS;
        ledger.merge(&format!("7 1 {far}\n7 1000 {NOW}\n7 1 {}\n7 1\n\0", Millis::MIN), NOW);
        assert_eq!(ledger.text(), "");
        (0..9).for_each(|mark| ledger.refuse(7, mark, NOW + Millis::from(mark)));
        assert_eq!(marks(&ledger, NOW), [5, 6, 7, 8]);
        (8..1_000).for_each(|account| ledger.refuse(account, 1, NOW));
        assert_eq!(ledger.text().lines().count(), ENTRIES_MAX);
    }

    #[test]
    fn a_turn_passes_on_when_it_is_given_back_or_over() {
        let mut turns = Turns::default();
        assert!(turns.take(7, 1, 0) && turns.take(8, 2, 0));
        turns.give_back(7, 2);
        assert!(!turns.take(7, 2, TURN_MS - 1) && turns.take(7, 2, TURN_MS));
        turns.give_back(7, 2);
        assert!(turns.take(7, 3, TURN_MS));
    }
}

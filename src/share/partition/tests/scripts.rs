//! Golden scripts, one for each concern, in `scripts/`. `UPDATE_GOLDENFILES=1` rewrites them.
//!
//! Output begins with the answer, then has the changes to store (`>`) and the dead letters (`!`), and ends with the
//! state: `start..next`, and each run with its deliveries.

use std::fmt::Write as _;

use goldenscript::{ArgumentConsumer, Command, Runner};

use super::super::machine::{DeadLetter, Machine};
use super::super::request::{AcknowledgementBatch, AcquireLimits, FetchedBatch};
use super::super::rule::Committed;
use super::super::runs::{Run, Span, State};
use super::super::settings::DeliverySettings;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::read_share_group_state::StateBatch as StoredBatch;
use vltava_protocol::wire::messages::write_share_group_state::StateBatch;
use vltava_testing::{Outcome, named, number, scripts, word};

struct Script {
    machine: Machine,
    settings: DeliverySettings,
    now: Millis,
    /// The changes that are being stored, by request.
    storing: Vec<Vec<StateBatch>>,
}

impl Script {
    fn new() -> Self {
        let settings = DeliverySettings::default();
        let (machine, _) = Machine::load(0, &[], &settings).expect("nothing is stored");
        Self { machine, settings, now: 0, storing: Vec::new() }
    }

    fn set(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome<()> {
        let settings = &mut self.settings;
        settings.deliveries_max = number(args, "deliveries", settings.deliveries_max)?;
        settings.in_flight_max = number(args, "in_flight", settings.in_flight_max)?;
        settings.may_renew = number(args, "renew", settings.may_renew)?;
        settings.has_dead_letters = number(args, "letters", settings.has_dead_letters)?;
        Ok(())
    }

    /// Runs a script command such as `load 5 7-9@available@2 12@acknowledged@1`.
    fn load(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome<String> {
        let start = word(args)?.parse()?;
        let mut stored = Vec::new();
        while let Some(batch) = args.next_pos() {
            let mut parts = batch.value.split('@');
            let span = span(parts.next().unwrap_or_default())?;
            let states = ["available", "acquired", "acknowledged", "archiving", "archived"];
            let state = parts.next().ok_or("no state")?;
            let state = states.iter().position(|name| *name == state).ok_or("no such state")?;
            stored.push(StoredBatch {
                first_offset: span.first,
                last_offset: span.last,
                delivery_state: i8::try_from(state)?,
                delivery_count: parts.next().ok_or("no count")?.parse()?,
                ..Default::default()
            });
        }
        match Machine::load(start, &stored, &self.settings) {
            Ok((machine, letters)) => {
                self.machine = machine;
                Ok(show_letters(&letters))
            }
            Err(code) => Ok(format!("{code:?}\n")),
        }
    }

    /// Runs a script command such as `fetch amy 0-9 10-19 20-29@aborted max=5`, whose last batch was aborted.
    fn fetch(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome<String> {
        let member = word(args)?;
        let mut fetched = Vec::new();
        while let Some(batch) = args.next_pos() {
            let Span { first: base, last } = span(batch.value.trim_end_matches("@aborted"))?;
            let is_aborted = batch.value.ends_with("@aborted");
            fetched.push(FetchedBatch { base, last, is_aborted });
        }
        let next = self.machine.next_fetch_offset(&self.settings);
        let order = AcquireLimits {
            from: number(args, "from", next.unwrap_or(-1))?,
            records_max: number(args, "max", 500)?,
            batch_size: number(args, "size", 500)?,
            is_strict: number(args, "strict", false)?,
        };
        let rule = Committed(&fetched);
        let now = self.now;
        let settings = &self.settings;
        let acquired = self.machine.acquire(&member, &fetched, &order, &rule, now, settings);
        let mut out = String::new();
        for range in acquired {
            writeln!(
                out,
                "{}-{} x{}",
                range.first_offset, range.last_offset, range.delivery_count
            )?;
        }
        Ok(out)
    }

    /// Runs a script command such as `ack amy 0-4@accept 5-6@accept/release`.
    fn acknowledge(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome<String> {
        let member = word(args)?;
        let mut batches = Vec::new();
        while let Some(batch) = args.next_pos() {
            let (range, words) = batch.value.split_once('@').ok_or("no word")?;
            let Span { first, last } = span(range)?;
            let known = ["gap", "accept", "release", "reject", "renew"];
            let code = |word: &str| known.iter().position(|one| *one == word).unwrap_or(9) as i8;
            batches.push(AcknowledgementBatch {
                first,
                last,
                types: words.split('/').map(code).collect(),
            });
        }
        let done = self.machine.acknowledge(&member, &batches, self.now, &self.settings);
        Ok(match done {
            Ok(changes) => self.store(changes),
            Err(code) => format!("{code:?}\n"),
        })
    }

    fn store(&mut self, changes: Vec<StateBatch>) -> String {
        let out = show_changes(&changes);
        self.storing.push(changes);
        out
    }

    fn at(&mut self, time: Millis) -> String {
        self.now = time;
        let expired = self.machine.expire(time, &self.settings);
        show_changes(&expired.changes) + &show_letters(&expired.letters)
    }

    fn show(&self) -> String {
        self.machine.assert_invariants();
        let next = match self.machine.next_fetch_offset(&self.settings) {
            Some(next) => format!("next {next}"),
            None => "full".to_owned(),
        };
        let start = self.machine.start;
        let complete = self.machine.runs.complete();
        let runs: String = self
            .machine
            .runs
            .iter()
            .map(|(span, run)| show_run(span, run))
            .map(|run| format!("  {run}\n"))
            .collect();
        format!("{start}..{} {next}, {complete} complete\n{runs}", self.machine.next)
    }
}

fn span(text: &str) -> Outcome<Span> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Ok(Span::new(first.parse()?, last.parse()?))
}

fn show_run(span: Span, run: &Run) -> String {
    let state = match &run.state {
        State::Acquired(lock) => format!("{} until {}", lock.member, lock.until),
        State::Settling(lock, outcome) => format!("{} gave back: {outcome:?}", lock.member),
        other => format!("{other:?}"),
    };
    format!("{}-{} x{} {state}", span.first, span.last, run.deliveries)
}

fn show_changes(changes: &[StateBatch]) -> String {
    let states = ["available", "acquired", "acknowledged", "archiving", "archived"];
    let show = |change: &StateBatch| {
        let state = states[usize::try_from(change.delivery_state).expect("a state")];
        let StateBatch { first_offset, last_offset, delivery_count, .. } = change;
        format!("> {first_offset}-{last_offset} {state} x{delivery_count}\n")
    };
    changes.iter().map(show).collect()
}

fn show_letters(letters: &[DeadLetter]) -> String {
    let show = |letter: &DeadLetter| {
        let DeadLetter { records, deliveries, cause } = letter;
        format!("! {}-{} x{deliveries} {cause:?}\n", records.first, records.last)
    };
    letters.iter().map(show).collect()
}

impl Runner for Script {
    fn run(&mut self, command: &Command) -> Outcome<String> {
        let mut args = command.consume_args();
        let out = match command.name.as_str() {
            "settings" => self.set(&mut args).map(|()| String::new())?,
            "load" => self.load(&mut args)?,
            "fetch" => self.fetch(&mut args)?,
            "ack" => self.acknowledge(&mut args)?,
            "release" => {
                let freed = self.machine.release(&word(&mut args)?, &self.settings);
                show_changes(&freed.changes) + &show_letters(&freed.letters)
            }
            // The oldest request to the share coordinator is answered.
            "stored" | "failed" => {
                let changes = self.storing.remove(0);
                show_letters(&self.machine.stored(&changes, command.name == "stored"))
            }
            "written" => show_changes(&self.machine.archive(span(&word(&mut args)?)?)),
            "forget" => {
                self.machine.forget_before(word(&mut args)?.parse()?);
                String::new()
            }
            "at" => self.at(word(&mut args)?.parse()?),
            other => return Err(format!("unknown command {other}").into()),
        };
        let is_quiet = named(&mut args, "quiet").is_some();
        args.reject_rest()?;
        Ok(if is_quiet { out } else { out + &self.show() })
    }
}

scripts!(
    "partition/tests/scripts", Script::new();
    acknowledging acquiring dead_letters expiry failures limits loading often_delivered
);

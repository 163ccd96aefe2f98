//! The answer of `vltava why`, which explains a symptom such as a lag: the current state, its causes
//! with their evidence, and the next steps.

use std::fmt::Write as _;

use serde_json::{Value, json};

use vltava_protocol::text::OnOneLine;

/// The most lines of evidence that the text has for one cause.
const EVIDENCE_MAX: usize = 10;
/// The most partitions in one line of evidence.
const NAMED_MAX: usize = 50;

/// The answer to a question. Without causes nothing is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The first line of the answer, which describes the current state.
    pub state: String,
    /// The things that are wrong.
    pub causes: Vec<Cause>,
    /// Events that concern the question, the oldest first.
    pub history: Vec<String>,
}

/// Something that is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// The cause in a few words.
    pub what: String,
    /// Observed values, and since when they hold.
    pub evidence: Vec<String>,
    /// Steps to take, or commands.
    pub next: Vec<String>,
}

impl Cause {
    /// A cause without evidence or steps.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), ..Self::default() }
    }

    /// Adds evidence.
    pub fn seen(mut self, evidence: impl Into<String>) -> Self {
        self.evidence.push(evidence.into());
        self
    }

    /// Adds a line of evidence. Lines of the form `PARTITIONS: FACT` with the same fact are merged.
    fn add_evidence(&mut self, line: String) {
        if let Some((place, fact)) = split_partitions(&line) {
            for existing in &mut self.evidence {
                if let Some((places, existing_fact)) = split_partitions(existing)
                    && existing_fact == fact
                {
                    *existing = format!("{places}, {place}: {fact}");
                    return;
                }
            }
        }
        self.evidence.push(line);
    }

    /// Adds a step.
    pub fn next(mut self, step: impl Into<String>) -> Self {
        self.next.push(step.into());
        self
    }
}

/// Splits a line of the form `PARTITIONS: FACT`. Returns `None` for other lines, and for a line that
/// already names [`NAMED_MAX`] partitions.
fn split_partitions(line: &str) -> Option<(&str, &str)> {
    let (places, fact) = line.split_once(": ")?;
    let (_, number) = places.rsplit_once('-')?;
    let has_room = places.matches(", ").count() + 1 < NAMED_MAX;
    (has_room && number.parse::<u32>().is_ok()).then_some((places, fact))
}

impl Answer {
    /// An answer without causes.
    pub fn new(state: impl Into<String>) -> Self {
        Self { state: state.into(), ..Self::default() }
    }

    /// Adds a cause to the answer. The evidence of equal causes is merged.
    pub fn because(mut self, cause: Cause) -> Self {
        match self.causes.iter_mut().find(|existing| existing.what == cause.what) {
            Some(existing) => {
                for line in cause.evidence {
                    existing.add_evidence(line);
                }
                let new: Vec<_> =
                    cause.next.into_iter().filter(|step| !existing.next.contains(step)).collect();
                existing.next.extend(new);
            }
            None => self.causes.push(cause),
        }
        self
    }

    /// Formats the answer for a person: the state, each cause, and the history.
    pub fn text(&self) -> String {
        // Names that clients have chosen could contain line breaks, which `OnOneLine` keeps out of
        // the output. But the state may have indented lines of its own, as that of the automatic
        // replacement of lost replicas has. So split the state there, and treat each line alone.
        let lines = self.state.split("\n  ").map(|line| OnOneLine(line).to_string());
        let mut text = format!("{}\n", Vec::from_iter(lines).join("\n  "));

        for cause in &self.causes {
            let _ = writeln!(text, "\ncause: {}", OnOneLine(&cause.what));
            for line in cause.evidence.iter().take(EVIDENCE_MAX) {
                let _ = writeln!(text, "  seen: {}", OnOneLine(line));
            }
            if cause.evidence.len() > EVIDENCE_MAX {
                let more = cause.evidence.len() - EVIDENCE_MAX;
                let _ = writeln!(text, "  and {more} more: --json has all");
            }
            for step in &cause.next {
                let _ = writeln!(text, "  next: {}", OnOneLine(step));
            }
        }
        if self.causes.is_empty() {
            text.push_str("nothing is wrong\n");
        }

        if !self.history.is_empty() {
            text.push_str("\nhistory:\n");
        }
        for line in &self.history {
            let _ = writeln!(text, "  {}", OnOneLine(line));
        }
        text
    }

    pub fn json(&self) -> Value {
        let causes = self.causes.iter().map(
            |cause| json!({"cause": cause.what, "evidence": cause.evidence, "next": cause.next}),
        );
        json!({
            "state": self.state,
            "history": self.history,
            "causes": causes.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_causes_are_merged() {
        let cause = |seen: &str| Cause::new("broker 3 is down").seen(seen).next("start it");
        let answer = Answer::new("t lacks replicas").because(cause("t-0")).because(cause("t-1"));
        assert_eq!(
            answer.text(),
            "t lacks replicas\n\ncause: broker 3 is down\n  seen: t-0\n  seen: t-1\n  next: start it\n"
        );
        assert_eq!(answer.json()["causes"][0]["evidence"][1], "t-1");
        let long =
            (0..12).fold(Answer::new("t"), |answer, n| answer.because(cause(&n.to_string())));
        assert!(long.text().contains("  and 2 more"));
    }
}

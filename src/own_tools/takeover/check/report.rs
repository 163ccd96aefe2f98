//! The findings of the check, and their two forms: for people and for programs. Pure.

use std::fmt::Display;

use serde_json::{Value, json};

use super::judge::time::Estimate;
use crate::command::{counted, list};
use vltava_protocol::text::OnOneLine;

/// The most names in one finding.
const NAMED_MAX: usize = 5;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    /// The node will not start, or something that works today will not.
    Obstacle,
    /// Something will work, but differently.
    Difference,
    /// Something could not be checked.
    Unchecked,
}

impl Level {
    const ALL: [Self; 3] = [Self::Obstacle, Self::Difference, Self::Unchecked];

    const fn name(self) -> &'static str {
        match self {
            Self::Obstacle => "obstacle",
            Self::Difference => "difference",
            Self::Unchecked => "not checked",
        }
    }
}

/// One thing that the operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    /// A machine-readable category, such as `plug-in`.
    pub(crate) kind: &'static str,
    /// The setting, file, topic or node that the finding is about.
    pub(crate) place: String,
    pub(crate) cause: String,
    /// The next step of the operator.
    pub(crate) next: String,
}

fn finding_json(finding: &Finding) -> Value {
    json!({"kind": finding.kind, "place": finding.place, "cause": finding.cause, "next": finding.next})
}

/// The findings so far, each once.
#[derive(Debug, Default)]
pub(crate) struct Findings(Vec<Finding>);

impl Findings {
    pub(crate) fn add(
        &mut self,
        level: Level,
        kind: &'static str,
        place: impl Display,
        cause: impl Display,
        next: impl Display,
    ) {
        let place = place.to_string();
        let cause = cause.to_string();
        let next = next.to_string();
        let finding = Finding { level, kind, place, cause, next };
        if !self.0.contains(&finding) {
            self.0.push(finding);
        }
    }

    pub(crate) fn obstacle(
        &mut self,
        kind: &'static str,
        place: impl Display,
        cause: impl Display,
        next: impl Display,
    ) {
        self.add(Level::Obstacle, kind, place, cause, next);
    }

    pub(crate) fn difference(
        &mut self,
        kind: &'static str,
        place: impl Display,
        cause: impl Display,
        next: impl Display,
    ) {
        self.add(Level::Difference, kind, place, cause, next);
    }

    pub(crate) fn unchecked(
        &mut self,
        kind: &'static str,
        place: impl Display,
        cause: impl Display,
        next: impl Display,
    ) {
        self.add(Level::Unchecked, kind, place, cause, next);
    }

    pub(crate) fn retain(&mut self, is_kept: impl FnMut(&Finding) -> bool) {
        self.0.retain(is_kept);
    }

    pub(crate) fn with_level(&self, level: Level) -> impl Iterator<Item = &Finding> {
        self.0.iter().filter(move |finding| finding.level == level)
    }
}

/// The first few of many names: `a, b, c, d, e and 7 more`.
pub(crate) fn list_some<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = list(names.by_ref().take(NAMED_MAX));
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// The result of the check.
pub(crate) struct Report {
    /// The report's first line, which names the node and the program that will replace it.
    pub(crate) subject: String,
    pub(crate) findings: Findings,
    /// The downtime estimate; none if the directories were not read.
    pub(crate) estimate: Option<Estimate>,
}

impl Report {
    /// Formats the findings by level, then the estimate, and a summary line.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}\n\n", self.subject);
        for level in Level::ALL {
            for Finding { place, cause, next, .. } in self.findings.with_level(level) {
                let place = OnOneLine(place);
                text.push_str(&format!("{}: {place}: {cause}\n  next: {next}\n", level.name()));
            }
            if self.findings.with_level(level).next().is_some() {
                text.push('\n');
            }
        }
        if let Some(estimate) = &self.estimate {
            text.push_str(&format!("time: {}\n\n", estimate.lines().join("\n      ")));
        }

        let [obstacles, differences, unchecked] =
            Level::ALL.map(|level| self.findings.with_level(level).count());
        let obstacles =
            if obstacles == 0 { "no obstacle".to_owned() } else { counted(obstacles, "obstacle") };
        let unchecked = match unchecked {
            0 => String::new(),
            count => format!(", {} not checked", counted(count, "part")),
        };
        format!("{text}{obstacles}, {}{unchecked}\n", counted(differences, "difference"))
    }

    pub(crate) fn json(&self) -> Value {
        let [obstacles, differences, unchecked] = Level::ALL
            .map(|level| self.findings.with_level(level).map(finding_json).collect::<Vec<_>>());
        json!({
            "ok": obstacles.is_empty(),
            "subject": self.subject,
            "obstacles": obstacles,
            "differences": differences,
            "unchecked": unchecked,
            "time": self.estimate.as_ref().map(Estimate::json),
        })
    }
}

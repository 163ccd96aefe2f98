//! Whether one JSON Schema accepts all that another does, by the rules and with the kinds of Confluent's registry.
//!
//! The compatibility rules compare keywords. They refuse some harmless changes, and do not look at `if`, `contains`,
//! `propertyNames` and `format`. This file has all rules but those for the contents of objects and arrays.

use std::collections::{HashMap, HashSet, VecDeque};

use serde_json::Number;

use super::JsonSchema;
use super::explain::explain;
use super::model::{Branch, Criterion, Id, Kind, Rules, Typed, compare_numbers};
use crate::comparison::{Comparison, Pair};
use crate::decimal::Decimal;
use crate::{Incompatibility, Policy};

pub(super) fn compare(
    reader: &JsonSchema,
    writer: &JsonSchema,
    policy: Policy,
) -> Vec<Incompatibility> {
    let judge = |pair: Pair, run: &mut Comparison| {
        let (reader, writer) = if pair.is_swapped { (writer, reader) } else { (reader, writer) };
        Judge { reader, writer, is_swapped: pair.is_swapped, policy, run }
            .nodes(pair.reader, pair.writer);
    };
    Comparison::run((reader.follow(reader.root), writer.follow(writer.root)), judge, explain)
}

/// The compatibility check of one reader node against one writer node.
pub(super) struct Judge<'a> {
    pub(super) reader: &'a JsonSchema,
    pub(super) writer: &'a JsonSchema,
    is_swapped: bool,
    pub(super) policy: Policy,
    pub(super) run: &'a mut Comparison,
}

impl Judge<'_> {
    fn pair(&self, reader: Id, writer: Id) -> Pair {
        let reader = self.reader.follow(reader);
        let writer = self.writer.follow(writer);
        Pair { reader, writer, is_swapped: self.is_swapped }
    }

    pub(super) fn require(
        &mut self,
        reader: Id,
        writer: Id,
        path: impl FnOnce() -> String,
    ) -> bool {
        self.run.require(self.pair(reader, writer), path)
    }

    pub(super) fn refuse(&mut self, kind: &'static str, path: &str) {
        self.run.refuse(kind, path, "");
    }

    fn first_fit(&mut self, pairs: impl Iterator<Item = (Id, Id)>) -> Option<usize> {
        let pairs: Vec<_> = pairs.map(|(reader, writer)| self.pair(reader, writer)).collect();
        self.run.spend(pairs.len() / 16);
        self.run.first_fit(pairs.into_iter())
    }

    fn nodes(&mut self, reader_id: Id, writer_id: Id) {
        let reader = &self.reader.nodes[reader_id];
        let writer = &self.writer.nodes[writer_id];
        let is_same_type = match (&reader.kind, &writer.kind) {
            (Kind::Any, _) | (_, Kind::Never) => true,
            (Kind::Combined(reader, readers), Kind::Combined(writer, writers)) => {
                self.combined((*reader, readers), (*writer, writers));
                true
            }
            (Kind::Combined(criterion, branches), _) => {
                (branches.len() == 1 || *criterion != Criterion::All)
                    && self
                        .first_fit(branches.iter().map(|branch| (branch.id, writer_id)))
                        .is_some()
            }
            (_, Kind::Combined(criterion, branches)) => {
                (branches.len() == 1 || *criterion == Criterion::All)
                    && self
                        .first_fit(branches.iter().map(|branch| (reader_id, branch.id)))
                        .is_some()
            }
            (Kind::Typed(reader), Kind::Typed(writer)) => self.typed(reader, writer),
            (Kind::Enum(reader), Kind::Enum(writer)) => {
                self.values(reader, writer);
                true
            }
            (Kind::Const(reader), Kind::Const(writer)) => {
                self.run.spend_on(reader);
                if reader != writer {
                    self.refuse("ENUM_ARRAY_CHANGED", "/const");
                }
                true
            }
            (Kind::Not(reader), Kind::Not(writer)) => {
                let Pair { reader, writer, is_swapped } = self.pair(*reader, *writer);
                if !self.run.fits(Pair { reader: writer, writer: reader, is_swapped: !is_swapped })
                {
                    self.refuse("NOT_TYPE_EXTENDED", "/not");
                }
                true
            }
            (Kind::Conditional { .. }, Kind::Conditional { .. }) => true,
            (Kind::Foreign { uri: reader, .. }, Kind::Foreign { uri: writer, .. }) => {
                self.run.spend_on(reader);
                reader == writer
            }
            _ => false,
        };
        if !(is_same_type || (reader.is_connect_bytes && writer.is_connect_bytes)) {
            self.refuse("TYPE_CHANGED", "");
        }
    }

    fn values(&mut self, reader: &HashSet<String>, writer: &HashSet<String>) {
        writer.iter().chain(reader).for_each(|value| self.run.spend_on(value));
        if let Some(lost) = writer.difference(reader).min() {
            let kind =
                if reader.is_subset(writer) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            self.run.refuse(kind, "/enum", lost);
        }
    }

    /// Compares the type-specific keywords of two nodes. Returns whether both are for the same JSON type.
    fn typed(&mut self, reader: &Typed, writer: &Typed) -> bool {
        match (&reader.rules, &writer.rules) {
            (Rules::Null, Rules::Null) | (Rules::Boolean, Rules::Boolean) => {}
            (Rules::String { pattern: reader }, Rules::String { pattern: writer }) => {
                let reader = reader.map(|id| self.reader.patterns.source(id));
                let writer = writer.map(|id| self.writer.patterns.source(id));
                self.run.spend_on(reader.unwrap_or_default());
                if reader.is_some() && reader != writer {
                    self.refuse(
                        if writer.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" },
                        "/pattern",
                    );
                }
            }
            (
                Rules::Number { is_integer, multiple_of },
                Rules::Number { is_integer: writes_integers, multiple_of: written },
            ) => {
                if let Some(kind) =
                    multiple_of.as_ref().and_then(|own| multiples(own, written.as_ref()))
                {
                    self.refuse(kind, "/multipleOf");
                }
                if *is_integer && !writes_integers {
                    self.refuse("TYPE_NARROWED", "");
                }
            }
            (Rules::Array(reader), Rules::Array(writer)) => self.arrays(reader, writer),
            (Rules::Object(reader), Rules::Object(writer)) => self.objects(reader, writer),
            _ => return false,
        }
        for limit in &reader.limits {
            let bound = limit.bound;
            let kind =
                match writer.limits.iter().find(|written| written.bound.keyword == bound.keyword) {
                    None => bound.added,
                    Some(written)
                        if compare_numbers(&written.value, &limit.value) == bound.beyond() =>
                    {
                        bound.tightened
                    }
                    Some(_) => continue,
                };
            self.refuse(kind, &format!("/{}", bound.keyword));
        }
        true
    }

    fn combined(
        &mut self,
        (reader, readers): (Criterion, &[Branch]),
        (writer, writers): (Criterion, &[Branch]),
    ) {
        let is_comparable = reader == writer
            || reader == Criterion::Any
            || (writers.len() == 1 && (readers.len() == 1 || reader == Criterion::One))
            || (readers.len() == 1 && writer == Criterion::All);
        if !is_comparable {
            return self.refuse("COMBINED_TYPE_CHANGED", "");
        }
        self.run.spend(readers.len() + writers.len());
        let readers = distinct(readers);
        let writers = distinct(writers);
        if readers.len() > writers.len() && reader == Criterion::All {
            self.refuse("PRODUCT_TYPE_EXTENDED", "");
        } else if readers.len() < writers.len() && writer != Criterion::All {
            self.refuse("SUM_TYPE_NARROWED", "");
        }
        if self.pair_off(&readers, &writers) < readers.len().min(writers.len()) {
            self.refuse("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "");
        }
    }

    /// The size of a maximum matching of the writer's branches to distinct compatible branches of the reader.
    fn pair_off(&mut self, readers: &[Branch], writers: &[Branch]) -> usize {
        let by_digest: HashMap<_, _> =
            readers.iter().zip(0..).map(|(r, at)| (r.digest, at)).collect();
        // For each branch of the reader, the position of the writer's branch that it reads.
        let mut partners: Vec<Option<usize>> = vec![None; readers.len()];
        let mut single = Vec::new();
        for (at, writer) in writers.iter().enumerate() {
            let twin: Option<&usize> = by_digest.get(&writer.digest);
            match twin.filter(|twin| self.run.fits(self.pair(readers[**twin].id, writer.id))) {
                Some(twin) => partners[*twin] = Some(at),
                None => single.push(at),
            }
        }
        for at in single {
            self.find_partner(at, readers, writers, &mut partners);
        }
        partners.iter().flatten().count()
    }

    /// Finds a branch of the reader for the writer's branch `start`, if need be by moving others to new partners.
    fn find_partner(
        &mut self,
        start: usize,
        readers: &[Branch],
        writers: &[Branch],
        partners: &mut [Option<usize>],
    ) {
        if !self.run.spend(1 + readers.len() / 16) {
            return;
        }
        let (free, mut taken): (Vec<usize>, Vec<usize>) =
            (0..readers.len()).partition(|at| partners[*at].is_none());
        // The queue holds a writer's branch with the reader's branch that it would give up. `wanted` says which
        // writer's branch would then take that one.
        let mut waiting = VecDeque::from([(start, None)]);
        let mut wanted: HashMap<usize, (usize, Option<usize>)> = HashMap::new();
        while let Some((at, left)) = waiting.pop_front()
            && !free.is_empty()
            && self.run.spend(1)
        {
            let writer = writers[at].id;
            if let Some(found) = self.first_fit(free.iter().map(|free| (readers[*free].id, writer)))
            {
                partners[free[found]] = Some(at);
                let mut left = left;
                while let Some(place) = left {
                    let (next, further) = wanted[&place];
                    (partners[place], left) = (Some(next), further);
                }
                return;
            }
            taken.retain(|place| {
                let fits = self.run.fits(self.pair(readers[*place].id, writer));
                if let Some(partner) = partners[*place]
                    && fits
                {
                    wanted.insert(*place, (at, left));
                    waiting.push_back((partner, Some(*place)));
                }
                !fits
            });
        }
    }
}

fn distinct(branches: &[Branch]) -> Vec<Branch> {
    let mut seen = HashSet::new();
    branches.iter().copied().filter(|branch| seen.insert(branch.digest)).collect()
}

/// The incompatible change of `multipleOf`, if any.
fn multiples(reader: &Number, writer: Option<&Number>) -> Option<&'static str> {
    match writer {
        None => Some("MULTIPLE_OF_ADDED"),
        Some(writer) if is_multiple(writer, reader) => None,
        Some(writer) if is_multiple(reader, writer) => Some("MULTIPLE_OF_EXPANDED"),
        Some(_) => Some("MULTIPLE_OF_CHANGED"),
    }
}

pub(super) fn is_multiple(number: &Number, divisor: &Number) -> bool {
    let [number, divisor] = [number, divisor].map(|number| Decimal::parse(&number.to_string()));
    number.zip(divisor).is_some_and(|(number, divisor)| number.is_multiple_of(&divisor))
}

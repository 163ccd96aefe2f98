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
    Comparison::run(reader.follow(reader.root), writer.follow(writer.root), judge, explain)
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

    /// Compares two nodes by the rule for their kinds. Nodes of different kinds are a
    /// `TYPE_CHANGED`.
    fn nodes(&mut self, reader_id: Id, writer_id: Id) {
        let reader = &self.reader.nodes[reader_id];
        let writer = &self.writer.nodes[writer_id];

        // Each arm reports the differences within one kind, and gives `false` if the kinds do not
        // match.
        let is_same_type = match (&reader.kind, &writer.kind) {
            (Kind::Any, _) | (_, Kind::Never) => true,
            (Kind::Combined(reader, readers), Kind::Combined(writer, writers)) => {
                self.combined(*reader, readers, *writer, writers);
                true
            }
            // If only one side has branches, one of them must fit the other side. That suffices if
            // the reader's node is an `anyOf` or a `oneOf`, if the writer's is an `allOf`, or if
            // there is just one branch.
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
                self.run.spend_on_name(reader);
                if reader != writer {
                    self.refuse("ENUM_ARRAY_CHANGED", "/const");
                }
                true
            }
            (Kind::Not(reader), Kind::Not(writer)) => {
                // Under `not` the roles swap: the reader accepts all that the writer does if it
                // excludes less.
                let Pair { reader, writer, is_swapped } = self.pair(*reader, *writer);
                if !self.run.fits(Pair { reader: writer, writer: reader, is_swapped: !is_swapped })
                {
                    self.refuse("NOT_TYPE_EXTENDED", "/not");
                }
                true
            }
            // The contents of `if`, `then` and `else` are not compared.
            (Kind::Conditional { .. }, Kind::Conditional { .. }) => true,
            // These are `$ref`s to documents that are not loaded, so only their URIs can be
            // compared.
            (Kind::Foreign { uri: reader, .. }, Kind::Foreign { uri: writer, .. }) => {
                self.run.spend_on_name(reader);
                reader == writer
            }
            _ => false,
        };

        // Two nodes that Kafka Connect marks as `bytes` match whatever their JSON types are.
        if !(is_same_type || (reader.is_connect_bytes && writer.is_connect_bytes)) {
            self.refuse("TYPE_CHANGED", "");
        }
    }

    /// Checks that the reader's `enum` has all of the writer's values.
    fn values(&mut self, reader: &HashSet<String>, writer: &HashSet<String>) {
        for value in writer.iter().chain(reader) {
            self.run.spend_on_name(value);
        }
        if let Some(lost) = writer.difference(reader).min() {
            let kind =
                if reader.is_subset(writer) { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            self.run.refuse(kind, "/enum", lost);
        }
    }

    /// Compares the type-specific keywords of two nodes, and records each way in which the reader
    /// is stricter than the writer. Returns whether both are for the same JSON type.
    fn typed(&mut self, reader: &Typed, writer: &Typed) -> bool {
        match (&reader.rules, &writer.rules) {
            (Rules::Null, Rules::Null) | (Rules::Boolean, Rules::Boolean) => {}
            (Rules::String { pattern: reader }, Rules::String { pattern: writer }) => {
                let reader = reader.map(|id| self.reader.patterns.source(id));
                let writer = writer.map(|id| self.writer.patterns.source(id));
                self.run.spend_on_name(reader.unwrap_or_default());
                if reader.is_some() && reader != writer {
                    self.refuse(
                        if writer.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" },
                        "/pattern",
                    );
                }
            }
            (
                Rules::Number { is_integer, multiple_of },
                Rules::Number { is_integer: writes_integers, multiple_of: writer_divisor },
            ) => {
                if let Some(kind) = multiple_of
                    .as_ref()
                    .and_then(|divisor| multiple_of_change(divisor, writer_divisor.as_ref()))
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

        self.check_limits(reader, writer);
        true
    }

    /// Checks that the writer has each of the reader's limits, such as `maxLength`, and that none
    /// of them is wider.
    fn check_limits(&mut self, reader: &Typed, writer: &Typed) {
        for limit in &reader.limits {
            let bound = limit.bound;
            let writer_divisor = writer
                .limits
                .iter()
                .find(|writer_divisor| writer_divisor.bound.keyword == bound.keyword);
            let kind = match writer_divisor {
                None => bound.added,
                Some(writer_divisor)
                    if compare_numbers(&writer_divisor.value, &limit.value)
                        == bound.wider_direction() =>
                {
                    bound.tightened
                }
                Some(_) => continue,
            };
            self.refuse(kind, &format!("/{}", bound.keyword));
        }
    }

    /// Compares two nodes with `allOf`, `anyOf` or `oneOf`: which of these keywords they use (their
    /// criteria), their numbers of distinct branches, and whether these can be matched one to one.
    fn combined(
        &mut self,
        reader: Criterion,
        readers: &[Branch],
        writer: Criterion,
        writers: &[Branch],
    ) {
        // Different criteria can be compared only if the reader's is no stricter for these
        // branches: `anyOf` is the most lenient, and with a single branch all three mean the same.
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
        // A further branch narrows an `allOf`, and widens an `anyOf` or a `oneOf`.
        if readers.len() > writers.len() && reader == Criterion::All {
            self.refuse("PRODUCT_TYPE_EXTENDED", "");
        } else if readers.len() < writers.len() && writer != Criterion::All {
            self.refuse("SUM_TYPE_NARROWED", "");
        }
        // Each branch of the shorter list needs a compatible branch of the other list for itself.
        if self.count_matched_branches(&readers, &writers) < readers.len().min(writers.len()) {
            self.refuse("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "");
        }
    }

    /// The size of a maximum matching of the writer's branches to distinct compatible branches of the reader.
    fn count_matched_branches(&mut self, readers: &[Branch], writers: &[Branch]) -> usize {
        let by_digest: HashMap<_, _> =
            readers.iter().zip(0..).map(|(reader, position)| (reader.digest, position)).collect();

        // First pair the branches with the same content, which is the usual case and cheap.
        // For each branch of the reader, the position of the writer's branch that it reads.
        let mut partners: Vec<Option<usize>> = vec![None; readers.len()];
        let mut unmatched = Vec::new();
        for (position, writer) in writers.iter().enumerate() {
            let twin: Option<&usize> = by_digest.get(&writer.digest);
            match twin.filter(|twin| self.run.fits(self.pair(readers[**twin].id, writer.id))) {
                Some(twin) => partners[*twin] = Some(position),
                None => unmatched.push(position),
            }
        }

        for position in unmatched {
            self.find_partner(position, readers, writers, &mut partners);
        }
        partners.iter().flatten().count()
    }

    /// Finds a branch of the reader for the writer's branch `start`, if need be by moving other
    /// branches to new partners. This is a breadth-first search for an augmenting path. `partners`
    /// has, for each branch of the reader, the position of the writer's branch that it reads.
    fn find_partner(
        &mut self,
        start: usize,
        readers: &[Branch],
        writers: &[Branch],
        partners: &mut [Option<usize>],
    ) {
        // Give up if the comparison's work budget is used up.
        if !self.run.spend(1 + readers.len() / 16) {
            return;
        }
        let (free, mut taken): (Vec<usize>, Vec<usize>) =
            (0..readers.len()).partition(|writer_index| partners[*writer_index].is_none());
        // The queue holds the writer's branches that look for a partner, each with the reader's
        // branch that it would give up for a new one. For each reader's branch that may be given
        // up, `claimants` has the queue entry that would then take it.
        let mut queue = VecDeque::from([(start, None)]);
        let mut claimants: HashMap<usize, (usize, Option<usize>)> = HashMap::new();
        while let Some((writer_index, given_up)) = queue.pop_front()
            && !free.is_empty()
            && self.run.spend(1)
        {
            let writer = writers[writer_index].id;
            if let Some(free_index) =
                self.first_fit(free.iter().map(|free| (readers[*free].id, writer)))
            {
                // Take the free branch, and pass each branch that is given up along the path.
                partners[free[free_index]] = Some(writer_index);
                let mut given_up = given_up;
                while let Some(reader_index) = given_up {
                    let (claimant, claimants_old_branch) = claimants[&reader_index];
                    partners[reader_index] = Some(claimant);
                    given_up = claimants_old_branch;
                }
                return;
            }

            // No free branch fits. For each taken branch that fits, queue its present partner to
            // look for another. The branch leaves `taken`, so that it is claimed only once.
            taken.retain(|reader_index| {
                let fits = self.run.fits(self.pair(readers[*reader_index].id, writer));
                if let Some(partner) = partners[*reader_index]
                    && fits
                {
                    claimants.insert(*reader_index, (writer_index, given_up));
                    queue.push_back((partner, Some(*reader_index)));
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
fn multiple_of_change(reader: &Number, writer: Option<&Number>) -> Option<&'static str> {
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

//! Checks a value against a JSON Schema, within limits of depth and work. `format` is an annotation, and is not
//! checked.

use std::cmp::Ordering;
use std::collections::HashSet;

use serde_json::{Map, Number, Value};

use super::JsonSchema;
use super::compare::is_multiple;
use super::model::{
    Additional, Array, Branch, Criterion, Id, Kind, Limit, Measure, Node, Object, Rules, Typed,
    compare_numbers, key_of,
};
use super::pattern::PatternId;
use crate::SchemaError;
use crate::limits::VALUE_DEPTH_MAX;
use crate::mismatch::{Mismatch, kind_of, short};

const WORK_MAX: usize = 4_000_000;
/// The recursion limit. Each level of a value may pass through a few `$ref`s and combinators.
const DEPTH_MAX: usize = 4 * VALUE_DEPTH_MAX;

type Checked = Result<(), Mismatch>;

pub(super) fn validate(schema: &JsonSchema, value: &Value) -> Result<(), SchemaError> {
    let mut validator =
        Validator { schema, evaluated: Vec::new(), unevaluated_checks_open: 0, depth: 0, work: 0 };
    Ok(validator.check(schema.root, value)?)
}

struct Validator<'a> {
    schema: &'a JsonSchema,
    /// The positions of the properties or items that a keyword has accepted. A failing check removes the ones that it
    /// added.
    evaluated: Vec<usize>,
    /// The number of `unevaluated…` keywords that wait for `evaluated`.
    unevaluated_checks_open: usize,
    depth: usize,
    work: usize,
}

fn demand(is_met: bool, message: impl FnOnce() -> String) -> Checked {
    if is_met { Ok(()) } else { Err(Mismatch::new(message())) }
}

/// Whether a check passed. A fatal error, which aborts the whole validation, is passed on.
fn passed(result: Checked) -> Result<bool, Mismatch> {
    match result {
        Err(error) if error.is_fatal() => Err(error),
        result => Ok(result.is_ok()),
    }
}

fn check_limits(limits: &[Limit], measure: Measure, number: &Number) -> Checked {
    for Limit { bound, value, is_exclusive } in
        limits.iter().filter(|limit| limit.bound.measure == measure)
    {
        let order = compare_numbers(number, value);
        let is_beyond =
            order == bound.wider_direction() || (*is_exclusive && order == Ordering::Equal);
        demand(!is_beyond, || format!("\"{}\" is {value}, but found {number}", bound.keyword))?;
    }
    Ok(())
}

impl Validator<'_> {
    fn spend(&mut self, work: usize) -> Checked {
        self.work = self.work.saturating_add(work);
        if self.work > WORK_MAX {
            return Err(Mismatch::fatal("the value takes too long to validate with this schema"));
        }
        Ok(())
    }

    /// Validates `value` against the node `id`.
    fn check(&mut self, id: Id, value: &Value) -> Checked {
        self.spend(1)?;
        if self.depth == DEPTH_MAX {
            return Err(Mismatch::fatal(
                "the value is nested too deeply, or the schema's $refs form a cycle",
            ));
        }

        // `unevaluatedProperties` and `unevaluatedItems` apply to what no other keyword has
        // covered. While a node with such a keyword is being checked, the other keywords list in
        // `evaluated` the properties and items that they cover.
        let node = &self.schema.nodes[id];
        let has_unevaluated_keyword =
            node.unevaluated_properties.or(node.unevaluated_items).is_some();
        let evaluated_before = self.evaluated.len();

        self.depth += 1;
        if has_unevaluated_keyword {
            self.unevaluated_checks_open += 1;
        }
        let mut result = self.kind(&node.kind, value);
        if has_unevaluated_keyword && result.is_ok() {
            result = self.unevaluated(node, value, evaluated_before);
        }
        self.depth -= 1;
        if has_unevaluated_keyword {
            self.unevaluated_checks_open -= 1;
        }

        // A schema that fails has evaluated nothing.
        if result.is_err() {
            self.evaluated.truncate(evaluated_before);
        }
        result
    }

    /// Validates `value` without marking properties or items as evaluated for the `unevaluated…` keywords.
    fn check_apart(&mut self, id: Id, value: &Value) -> Checked {
        let start = self.evaluated.len();
        let result = self.check(id, value);
        self.evaluated.truncate(start);
        result
    }

    /// Checks a property, or an item if there is no name.
    fn check_member(
        &mut self,
        id: Id,
        position: usize,
        name: Option<&str>,
        value: &Value,
    ) -> Checked {
        let result = self.check_apart(id, value);
        result.map_err(|error| error.within(name.unwrap_or(&position.to_string())))?;
        self.evaluated.push(position);
        Ok(())
    }

    /// Validates `value` against the keywords of one node, except for the `unevaluated…` ones.
    ///
    /// `demand` fails with the given message unless its condition holds. `passed` turns the result
    /// of a nested check into a boolean, but passes on the error if a limit was reached.
    fn kind(&mut self, kind: &Kind, value: &Value) -> Checked {
        match kind {
            Kind::Ref(id) => self.check(*id, value),
            Kind::Typed(typed) => match (&typed.rules, value) {
                (Rules::Array(array), Value::Array(items)) => {
                    self.array(array, &typed.limits, items)
                }
                (Rules::Object(object), Value::Object(values)) => {
                    self.object(object, &typed.limits, values)?;
                    // A property that is present can bring a further schema for the whole object.
                    let mut dependents =
                        values.keys().filter_map(|name| object.dependent_schemas.get(name));
                    dependents.try_for_each(|id| self.check(*id, value))
                }
                _ => self.scalar(typed, value),
            },
            Kind::Combined(criterion, branches) => self.combined(*criterion, branches, value),
            // `check_apart` keeps what `not` looks at from counting as evaluated.
            Kind::Not(id) => demand(!passed(self.check_apart(*id, value))?, || {
                "the value matches \"not\"".to_owned()
            }),
            Kind::Conditional { test, then, otherwise } => {
                let holds = test.map_or(Ok(true), |test| passed(self.check(test, value)))?;
                let branch = if holds { then } else { otherwise };
                branch.map_or(Ok(()), |id| self.check(id, value))
            }
            // The remaining kinds, such as `enum`, contain no other schema.
            _ => self.leaf(kind, value),
        }
    }

    fn leaf(&mut self, kind: &Kind, value: &Value) -> Checked {
        match kind {
            Kind::Never => Err(Mismatch::new("the schema allows no value here")),
            Kind::Enum(keys) => demand(keys.contains(&self.key(value)?), || {
                "the value is not in \"enum\"".to_owned()
            }),
            Kind::Const(key) => {
                demand(*key == self.key(value)?, || format!("expected {}", short(key)))
            }
            Kind::Foreign { uri, is_meta_schema: false } => Err(Mismatch::fatal(format!(
                "the $ref \"{}\" is not among the schema's references",
                short(uri)
            ))),
            _ => Ok(()),
        }
    }

    fn key(&mut self, value: &Value) -> Result<String, Mismatch> {
        let key = key_of(value);
        self.spend(key.len() / 8)?;
        Ok(key)
    }

    /// Validates `allOf`, `anyOf` or `oneOf`. An `anyOf` stops at its first match, unless an
    /// `unevaluated…` keyword needs to know all that its branches accept.
    fn combined(&mut self, criterion: Criterion, branches: &[Branch], value: &Value) -> Checked {
        let mut matches = 0;
        let mut deepest = None::<Mismatch>;
        for branch in branches {
            match self.check(branch.id, value) {
                Ok(()) if criterion == Criterion::Any && self.unevaluated_checks_open == 0 => {
                    return Ok(());
                }
                Ok(()) => matches += 1,
                Err(error) if criterion == Criterion::All || error.is_fatal() => return Err(error),
                // Report the branch whose error is deepest: it was most likely the intended one.
                Err(error) if error.depth() > deepest.as_ref().map_or(0, Mismatch::depth) => {
                    deepest = Some(error);
                }
                Err(_) => {}
            }
        }

        match (criterion, matches) {
            (Criterion::All, _) | (Criterion::Any, 1..) | (Criterion::One, 1) => Ok(()),
            (_, 0) => Err(deepest.unwrap_or_else(|| {
                Mismatch::new(format!("{} matches none of the alternatives", kind_of(value)))
            })),
            _ => Err(Mismatch::new("the value matches more than one branch of \"oneOf\"")),
        }
    }

    /// Validates a scalar. A value of another type passes, unless `type` demands this type.
    fn scalar(&mut self, typed: &Typed, value: &Value) -> Checked {
        // The first arms check a value of the right type. The others name the type for the error.
        let expected = match (&typed.rules, value) {
            (Rules::Null, Value::Null) | (Rules::Boolean, Value::Bool(_)) => return Ok(()),
            (Rules::String { pattern }, Value::String(text)) => {
                self.spend(text.len() / 256)?;
                check_limits(&typed.limits, Measure::Length, &text.chars().count().into())?;
                let Some(pattern) = *pattern else { return Ok(()) };
                let source = self.schema.patterns.source(pattern);
                return demand(self.finds(pattern, text)?, || {
                    format!("the text does not match {}", short(source))
                });
            }
            (Rules::Number { is_integer, multiple_of }, Value::Number(number))
                if !is_integer || number.as_f64().is_some_and(|number| number.fract() == 0.0) =>
            {
                check_limits(&typed.limits, Measure::Value, number)?;
                let Some(divisor) = multiple_of else { return Ok(()) };
                return demand(is_multiple(number, divisor), || {
                    format!("{number} is not a multiple of {divisor}")
                });
            }
            (Rules::Null, _) => "null",
            (Rules::Boolean, _) => "a boolean",
            (Rules::String { .. }, _) => "a string",
            (Rules::Number { is_integer: true, .. }, _) => "an integer",
            (Rules::Number { .. }, _) => "a number",
            (Rules::Array(_), _) => "an array",
            (Rules::Object(_), _) => "an object",
        };
        let allows_other_types = !typed.is_demanded;
        demand(allows_other_types, || format!("expected {expected}, found {}", kind_of(value)))
    }

    fn finds(&mut self, pattern: PatternId, text: &str) -> Result<bool, Mismatch> {
        let schema = self.schema;
        schema
            .patterns
            .finds(pattern, text, |work| self.spend(work).is_ok())
            .map_err(Mismatch::fatal)
    }

    /// Validates a property, or without a `name` an item, that has no schema of its own.
    fn additional(
        &mut self,
        rule: Additional,
        position: usize,
        name: Option<&str>,
        value: &Value,
    ) -> Checked {
        match (rule, name) {
            (Additional::Absent, _) => {}
            (Additional::True, _) => self.evaluated.push(position),
            (Additional::Schema(id), _) => return self.check_member(id, position, name, value),
            (Additional::False, Some(name)) => {
                return Err(Mismatch::new(format!(
                    "the schema has no property \"{}\"",
                    short(name)
                )));
            }
            (Additional::False, None) => {
                return Err(Mismatch::new(format!("the array may have only {position} items")));
            }
        }
        Ok(())
    }

    fn array(&mut self, array: &Array, limits: &[Limit], items: &[Value]) -> Checked {
        self.spend(items.len() / 2)?;
        check_limits(limits, Measure::Items, &items.len().into())?;
        for (position, item) in items.iter().enumerate() {
            let tuple = array.tuple.as_ref();
            match tuple.and_then(|tuple| tuple.get(position)).or(array.items.as_ref()) {
                Some(id) => self.check_member(*id, position, None, item)?,
                None if tuple.is_some() => {
                    self.additional(array.rest.additional, position, None, item)?
                }
                None => break,
            }
        }
        self.whole_array(array, limits, items)
    }

    /// Validates `contains` and `uniqueItems`.
    fn whole_array(&mut self, array: &Array, limits: &[Limit], items: &[Value]) -> Checked {
        if let Some(id) = array.contains {
            let mut count = 0_usize;
            for (position, item) in items.iter().enumerate() {
                count += usize::from(passed(self.check_member(id, position, None, item))?);
            }
            check_limits(limits, Measure::Contained, &count.into())?;
            let has_limits = limits.iter().any(|limit| limit.bound.measure == Measure::Contained);
            demand(count > 0 || has_limits, || "no item matches \"contains\"".to_owned())?;
        }

        if array.is_unique {
            let mut keys = HashSet::new();
            for (position, item) in items.iter().enumerate() {
                demand(keys.insert(self.key(item)?), || {
                    format!("item {position} repeats an earlier one")
                })?;
            }
        }
        Ok(())
    }

    /// Validates each property of an object by its own schema and by all patterns that match its
    /// name, or else as an additional property.
    fn object(
        &mut self,
        object: &Object,
        limits: &[Limit],
        values: &Map<String, Value>,
    ) -> Checked {
        check_limits(limits, Measure::Properties, &values.len().into())?;
        for (position, (name, value)) in values.iter().enumerate() {
            self.spend(1 + name.len() / 32)?;
            let mut has_own_schema = false;
            if let Some(id) = object.properties.get(name) {
                has_own_schema = true;
                self.check_member(*id, position, Some(name), value)?;
            }
            for (pattern, id) in &object.patterns {
                if self.finds(*pattern, name)? {
                    has_own_schema = true;
                    self.check_member(*id, position, Some(name), value)?;
                }
            }
            if !has_own_schema {
                self.additional(object.rest.additional, position, Some(name), value)?;
            }
        }
        // Last, the keywords about the presence and the names of properties, such as `required`.
        self.names(object, values)
    }

    /// Checks the keywords about the presence and the names of properties, such as `required`.
    fn names(&mut self, object: &Object, values: &Map<String, Value>) -> Checked {
        let needed = values.keys().filter_map(|name| object.dependent_names.get(name)).flatten();
        for name in object.required.iter().chain(needed) {
            self.spend(1 + name.len() / 32)?;
            demand(values.contains_key(name), || {
                format!("the property \"{}\" is missing", short(name))
            })?;
        }
        if let Some(id) = object.names {
            for name in values.keys() {
                self.check_apart(id, &name.as_str().into()).map_err(|error| error.within(name))?;
            }
        }
        Ok(())
    }

    /// Validates the members of `value` that no other keyword has accepted. The accepted positions
    /// are in `self.evaluated` from `start` on.
    fn unevaluated(&mut self, node: &Node, value: &Value, start: usize) -> Checked {
        self.spend(self.evaluated.len() - start)?;
        let evaluated: HashSet<usize> = self.evaluated[start..].iter().copied().collect();
        let (id, members): (_, Vec<(Option<&str>, &Value)>) =
            match (value, node.unevaluated_properties, node.unevaluated_items) {
                (Value::Object(values), Some(id), _) => {
                    (id, values.iter().map(|(name, value)| (Some(name.as_str()), value)).collect())
                }
                (Value::Array(items), _, Some(id)) => {
                    (id, items.iter().map(|item| (None, item)).collect())
                }
                _ => return Ok(()),
            };
        self.spend(members.len() / 2)?;
        for (position, (name, member)) in members.into_iter().enumerate() {
            if !evaluated.contains(&position) {
                self.check_member(id, position, name, member)?;
            }
        }
        Ok(())
    }
}

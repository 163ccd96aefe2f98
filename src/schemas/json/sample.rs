//! A sample value. It has the right types, but may break a pattern or a length, which the person then sees.

use serde_json::{Map, Value, json};

use super::JsonSchema;
use super::model::{Criterion, Id, Kind, Rules, Typed};
use crate::sample::Budget;

impl JsonSchema {
    pub(crate) fn sample(&self) -> Option<Value> {
        self.sample_of(self.root, 0, &Budget::default())
    }

    /// Returns a sample of the node `id`, or `None` if it has none within the limits.
    fn sample_of(&self, id: Id, depth: usize, budget: &Budget) -> Option<Value> {
        // The budget counts values and levels. Past a first limit, optional parts are left out, so
        // that a recursive schema ends. Past a second limit, the sample is given up.
        let has_optional_parts = budget.spend(depth)?;
        let nested_sample = |id: Id| self.sample_of(id, depth + 1, budget);
        Some(match &self.nodes[id].kind {
            Kind::Ref(id) => nested_sample(*id)?,
            Kind::Const(text) => serde_json::from_str(text).unwrap_or_default(),
            Kind::Enum(texts) => serde_json::from_str(texts.iter().min()?).unwrap_or_default(),
            Kind::Combined(Criterion::All, branches) => {
                // The sample must fit all branches. Objects are merged. Otherwise the value of an
                // `enum` or a `const` wins, or else the first that is not null.
                let mut merged_sample = Value::Null;
                for branch in branches {
                    let is_enum_or_const =
                        matches!(self.nodes[branch.id].kind, Kind::Enum(_) | Kind::Const(_));
                    match (&mut merged_sample, nested_sample(branch.id)?) {
                        (Value::Object(merged), Value::Object(more)) => merged.extend(more),
                        (_, part) if is_enum_or_const => return Some(part),
                        (Value::Null, part) => merged_sample = part,
                        _ => {}
                    }
                }
                merged_sample
            }
            // For `anyOf` and `oneOf`, take the first sample that is not null, if there is one.
            Kind::Combined(_, branches) => branches
                .iter()
                .filter_map(|branch| nested_sample(branch.id))
                .find(|value| !value.is_null())
                .into(),
            Kind::Typed(Typed { rules, limits, .. }) => match rules {
                Rules::Null => Value::Null,
                Rules::Boolean => json!(false),
                Rules::String { .. } => json!(""),
                // An inclusive minimum or maximum is itself an allowed value.
                Rules::Number { .. } => limits
                    .iter()
                    .find(|limit| !limit.is_exclusive)
                    .map_or(json!(0), |limit| json!(limit.value)),
                Rules::Array(array) if has_optional_parts => {
                    array.items.and_then(nested_sample).into_iter().collect()
                }
                Rules::Array(_) => json!([]),
                Rules::Object(object) => {
                    let wanted = object
                        .properties
                        .iter()
                        .filter(|(name, _)| has_optional_parts || object.required.contains(*name));
                    let mut fields = Map::new();
                    for (name, id) in wanted {
                        fields.insert(name.clone(), nested_sample(*id)?);
                    }
                    fields.into()
                }
            },
            _ => Value::Null,
        })
    }
}

//! A sample value. It has the right types, but may break a pattern or a length, which the person then sees.

use serde_json::{Map, Value, json};

use super::JsonSchema;
use super::model::{Criterion, Id, Kind, Rules, Typed};
use crate::sample::Budget;

impl JsonSchema {
    pub(crate) fn sample(&self) -> Option<Value> {
        self.sample_of(self.root, 0, &Budget::default())
    }

    fn sample_of(&self, id: Id, depth: usize, budget: &Budget) -> Option<Value> {
        let is_full = budget.spend(depth)?;
        let inner = |id: Id| self.sample_of(id, depth + 1, budget);
        Some(match &self.nodes[id].kind {
            Kind::Ref(id) => inner(*id)?,
            Kind::Const(text) => serde_json::from_str(text).unwrap_or_default(),
            Kind::Enum(texts) => serde_json::from_str(texts.iter().min()?).unwrap_or_default(),
            Kind::Combined(Criterion::All, branches) => {
                let mut whole = Value::Null;
                for branch in branches {
                    let is_listed =
                        matches!(self.nodes[branch.id].kind, Kind::Enum(_) | Kind::Const(_));
                    match (&mut whole, inner(branch.id)?) {
                        (Value::Object(known), Value::Object(more)) => known.extend(more),
                        (_, part) if is_listed => return Some(part),
                        (Value::Null, part) => whole = part,
                        _ => {}
                    }
                }
                whole
            }
            Kind::Combined(_, branches) => {
                branches.iter().filter_map(|it| inner(it.id)).find(|it| !it.is_null()).into()
            }
            Kind::Typed(Typed { rules, limits, .. }) => match rules {
                Rules::Null => Value::Null,
                Rules::Boolean => json!(false),
                Rules::String { .. } => json!(""),
                Rules::Number { .. } => {
                    limits.iter().find(|it| !it.is_exclusive).map_or(json!(0), |it| json!(it.value))
                }
                Rules::Array(array) => {
                    array.items.filter(|_| is_full).and_then(inner).into_iter().collect()
                }
                Rules::Object(object) => {
                    let wanted = object
                        .properties
                        .iter()
                        .filter(|(name, _)| is_full || object.required.contains(*name));
                    let fields = wanted.map(|(name, id)| Some((name.clone(), inner(*id)?)));
                    fields.collect::<Option<Map<_, _>>>()?.into()
                }
            },
            _ => Value::Null,
        })
    }
}

//! A property test of masks: random histories of schemas, and records as serializers frame them.
//!
//! No secret may arrive, and all other values of a record with one reading must. `model` has the types and the oracle,
//! `texts` their schemas, and `values` their records. None of them uses the code that parses or masks.
//!
//! `MASK_SEEDS=FIRST..END` chooses the histories.

mod model;
mod texts;
mod values;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Registry;
use crate::{Masked, MaskedTopic, Masks, Strategy};
use model::{Dice, LEAF, LOCAL, Model, Secrets};
use values::Writer;
use vltava_schemas::Format;

#[derive(Default)]
struct History {
    registry: Registry,
    masks: Masks,
    secrets: Secrets,
    /// The versions that the registry has accepted, each with its answer.
    versions: Vec<(Model, Value)>,
    /// The last accepted body of each subject, with the answer.
    latest: BTreeMap<String, (Value, Value)>,
    names_records: bool,
}

#[derive(Default)]
struct Tally {
    hidden: usize,
    shown: usize,
    /// For each kind of failure: how many records have it, and the first one.
    failures: BTreeMap<String, (usize, String)>,
}

impl History {
    fn register(&mut self, model: &Model, root: usize, references: &[Value]) -> Option<Value> {
        let subject = match root {
            0 if self.names_records => format!("t-{}", model.types[0].names[0]),
            0 => "t-value".to_owned(),
            _ => format!("s{root}"),
        };
        let (mut body, declared) = model.registration(root);
        body["references"] = json!(references);
        if let Some((_, answer)) = self.latest.get(&subject).filter(|(last, _)| *last == body) {
            return Some(answer.clone());
        }
        // Without the acceptance, the records of a version that drops a tagged field would only wait.
        let line = format!("POST /subjects/{subject}/versions?acceptMaskChanges=true");
        let answer = self.registry.with(&line, &body);
        if answer["error_code"] == 409 {
            return None;
        }
        assert!(answer["id"].is_u64(), "{body}: {answer}");
        declared.into_iter().for_each(|owner| self.secrets.note(model, owner));
        self.latest.insert(subject, (body, answer.clone()));
        Some(answer)
    }

    /// Registers the model. None if a part is not compatible.
    fn release(&mut self, model: &Model, dice: &mut Dice) -> Option<()> {
        let mut references = Vec::new();
        for at in (LOCAL..=LEAF).filter(|_| model.has_references) {
            let answer = self.register(model, at, &[])?;
            let name = model.reference_name(at);
            references.push(
                json!({"name": name, "subject": format!("s{at}"), "version": answer["version"]}),
            );
        }
        // The topic's schema may stay with the old versions of its references.
        if self.versions.is_empty() || references.is_empty() || dice.one_in(2) {
            let answer = self.register(model, 0, &references)?;
            self.versions.push((model.clone(), answer));
        }
        Some(())
    }

    /// Masks one record of a producer that was built with `model`.
    fn try_record(
        &self,
        version: usize,
        dice: &mut Dice,
        tally: &mut Tally,
    ) -> Result<(), (String, String)> {
        let (model, own) = &self.versions[version];
        // With use.latest.version or use.schema.id, only Avro's serializers write by the schema that they name.
        let named = if model.format != Format::Avro && dice.one_in(2) {
            &self.versions[dice.below(self.versions.len())].1
        } else {
            own
        };
        let mut root = 0;
        let mut indexes = Vec::new();
        let mut is_unambiguous = named == own;
        if model.format == Format::Protobuf {
            let at = dice.below(model.order.len());
            root = model.order[at];
            is_unambiguous &= !model.is_nested
                && self.versions.iter().all(|it| it.0.order.get(at) == Some(&root));
            indexes = match at {
                // A serializer that counts in the descriptor also counts the entry of the map.
                _ if model.is_nested => vec![4, 0, 2 * (at + dice.below(2)) as u8],
                0 => vec![0],
                _ => vec![2, 2 * at as u8],
            };
        }
        let guid = u128::from_str_radix(&named["guid"].as_str().unwrap().replace('-', ""), 16);
        let prefix = if dice.one_in(3) {
            [&[1][..], &guid.unwrap().to_be_bytes(), &indexes].concat()
        } else {
            [&named["id"].as_u64().unwrap().to_be_bytes()[3..], &indexes].concat()
        };
        let header = dice.one_in(3).then_some(&prefix[..]);
        let mut writer = Writer { model, secrets: &self.secrets, dice, markers: Vec::new() };
        let data =
            [header.map_or(prefix.clone(), |_| Vec::new()), writer.record(root, 0, false)].concat();
        let served = self.served(header, &data);
        for (marker, is_secret) in writer.markers.iter().filter(|it| it.1 || is_unambiguous) {
            *if *is_secret { &mut tally.hidden } else { &mut tally.shown } += 1;
            if served.windows(marker.len()).any(|it| it == marker) == *is_secret {
                let kind = format!(
                    "{:?}{}{}, {} id: {}",
                    model.format,
                    if model.has_references { " with references" } else { "" },
                    if self.names_records || indexes.len() > 2 {
                        ", by name or nested"
                    } else {
                        ""
                    },
                    if named == own { "its own" } else { "another version's" },
                    if *is_secret { "a secret arrives" } else { "a value is lost" }
                );
                let [marker, prefix, data, served] =
                    [marker, &prefix, &data, &served].map(|it| it.escape_ascii());
                return Err((
                    kind,
                    format!("{marker} of T{root} under {prefix}\n  {data}\n  {served}"),
                ));
            }
        }
        Ok(())
    }

    fn served(&self, header: Option<&[u8]>, data: &[u8]) -> Vec<u8> {
        let hidden = &["PII".to_owned()];
        let mut out = Vec::new();
        let value_strategy =
            if self.names_records { Strategy::TopicRecord } else { Strategy::Topic };
        let topic = MaskedTopic {
            name: "t",
            hidden,
            details: None,
            key_strategy: Strategy::Topic,
            value_strategy,
        };
        let mut masker = self.masks.masker(&self.registry.state, topic);
        if masker.value(header, data, &mut out) == Masked::Same { data.to_vec() } else { out }
    }

    fn schemas(&self) -> String {
        let values = self.registry.topic.iter().filter_map(|record| record.value.as_deref());
        values.map(|value| format!("\n  {}", String::from_utf8_lossy(value))).collect()
    }
}

fn run(seed: u64, tally: &mut Tally) {
    let dice = &mut Dice(seed);
    let mut model = Model::new(dice);
    let names_records = model.format == Format::Avro && dice.one_in(4);
    let mut history = History { names_records, ..History::default() };
    let level = dice.pick(&["BACKWARD", "FORWARD", "NONE"]);
    history.registry.with("PUT /config", &json!({"compatibility": level}));
    for left in (0..2 + dice.below(3)).rev() {
        (0..=dice.below(4)).for_each(|_| model.change(dice));
        history.release(&model, dice);
        // Some histories are read on their way too, so that the cache has plans that a new version outdates.
        let records = if left == 0 || dice.one_in(8) { 3 * history.versions.len() } else { 0 };
        for record in 0..records {
            if let Err((kind, story)) = history.try_record(record / 3, dice, tally) {
                let first = || (0, format!("seed {seed}: {story}{}", history.schemas()));
                tally.failures.entry(kind).or_insert_with(first).0 += 1;
            }
        }
    }
}

#[test]
fn no_secret_arrives_and_no_other_value_is_lost() {
    let seeds = std::env::var("MASK_SEEDS").unwrap_or("0..1000".to_owned());
    let (first, end) = seeds.split_once("..").expect("MASK_SEEDS is FIRST..END");
    let mut tally = Tally::default();
    (first.parse().unwrap()..end.parse().unwrap()).for_each(|seed| run(seed, &mut tally));
    for (kind, (count, story)) in &tally.failures {
        println!("{kind}, in {count} records. The first has the {story}");
    }
    println!("histories {seeds}: {} secrets, {} other values", tally.hidden, tally.shown);
    assert!(tally.failures.is_empty() && tally.hidden + tally.shown > 0);
}

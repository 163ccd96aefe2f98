//! Tests of the registry by its requests, over a topic in memory.

mod contexts;
mod copies;
mod histories;
mod limits;
mod masks;
mod routes;
mod scopes;
mod spellings;
mod topics;
mod transfers;
mod validation;

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::{Need, Record, Request, Rights, Setup, State, answer};

/// Grants all rights on the subjects with this prefix. An empty prefix also grants those on the whole registry.
struct Owns(&'static str);

/// Grants all rights, in a cluster with mirrored topics.
struct Mirroring;

impl Rights for Mirroring {
    fn may(&self, _: Need, _: Option<&str>) -> bool {
        true
    }

    fn sees(&self, _: &str) -> bool {
        true
    }

    fn has_mirrored_topics(&self) -> bool {
        true
    }
}

impl Rights for Owns {
    fn may(&self, _: Need, subject: Option<&str>) -> bool {
        subject.unwrap_or_default().starts_with(self.0)
    }

    fn sees(&self, subject: &str) -> bool {
        subject.starts_with(self.0)
    }
}

/// A registry with its topic.
#[derive(Default)]
struct Registry {
    topic: Vec<Record>,
    state: State,
    /// The prefix of the subjects that the client owns.
    owns: &'static str,
    bytes_max: Option<usize>,
    departure: Option<&'static str>,
}

impl Registry {
    fn append(&mut self, record: Record) {
        self.state.apply(&record.key, record.value.as_deref(), 1).expect("it can be read");
        self.topic.push(record);
    }

    /// Appends the record of another registry. An empty value is a tombstone.
    fn foreign(&mut self, key: &str, value: &str) {
        self.append(Record { key: key.into(), value: (!value.is_empty()).then(|| value.into()) });
    }

    fn send(&mut self, request: &Request) -> Value {
        let bytes_max = self.bytes_max.unwrap_or(usize::MAX);
        let setup =
            Setup { cluster_id: "c", level: "BACKWARD", bytes_max, departure: self.departure };
        let outcome = answer(&self.state, setup, &Owns(self.owns), request);
        assert!(outcome.records.is_empty() || request.is_change(), "{request:?}");
        outcome.records.into_iter().for_each(|record| self.append(record));
        serde_json::from_slice(&outcome.answer.body).unwrap_or_default()
    }

    /// The answer to a line such as `GET /subjects`.
    fn with(&mut self, line: &str, body: &Value) -> Value {
        let (method, target) = line.split_once(' ').expect("a method and a path");
        self.send(&Request::new(method, target, body.to_string().into_bytes()))
    }

    fn ask(&mut self, line: &str) -> Value {
        self.with(line, &Value::Null)
    }

    fn code(&mut self, line: &str) -> Value {
        self.ask(line)["error_code"].clone()
    }

    fn register(&mut self, subject: &str, body: &Value) -> Value {
        self.with(&format!("POST /subjects/{subject}/versions"), body)
    }

    /// Keeps the last record of each key's bytes, drops the tombstones, and reads the topic again.
    fn compact_and_restart(&mut self) {
        let topic = std::mem::take(&mut self.topic);
        let last: HashMap<_, _> =
            topic.iter().enumerate().map(|(at, one)| (&one.key, at)).collect();
        self.state = State::default();
        for (at, record) in topic.iter().enumerate() {
            if last[&record.key] == at && record.value.is_some() {
                self.append(record.clone());
            }
        }
    }
}

/// A request body with an Avro record schema whose fields are ints without defaults.
fn record(name: &str, fields: &[&str]) -> Value {
    let fields: Vec<_> = fields.iter().map(|name| json!({"name": name, "type": "int"})).collect();
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
}

/// The body for an Avro record with one field of the type `used`, which is version 1 of the subject of that name.
fn referring(name: &str, used: &str) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": "f", "type": used}]});
    json!({"schema": schema.to_string(), "references": [{"name": used, "subject": used, "version": 1}]})
}

/// `body` with one more field.
fn and(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

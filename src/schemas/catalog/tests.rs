//! A catalog against a registry that answers from a table.

use std::cell::RefCell;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde_json::json;

use super::*;

const VALUES: (&str, Part) = ("t", Part::Value);

struct Table {
    answers: Vec<(&'static str, Value)>,
    calls: RefCell<Vec<String>>,
}

impl Source for Table {
    async fn call(&self, method: &str, target: &str, _: Option<&Value>) -> Result<Value, Refusal> {
        let call = format!("{method} {target}");
        let found = self.answers.iter().find(|(known, _)| *known == call);
        self.calls.borrow_mut().push(call);
        let missing = || Refusal { status: 404, message: "not found".to_owned() };
        found.map(|(_, answer)| answer.clone()).ok_or_else(missing)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        Ok(work())
    }
}

fn catalog(answers: &[(&'static str, Value)]) -> Catalog<Table> {
    Catalog::new(Table { answers: answers.to_vec(), calls: RefCell::default() }, Cache::default())
}

fn now<T>(work: impl Future<Output = T>) -> T {
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => done,
        Poll::Pending => panic!("nothing here waits"),
    }
}

fn refers(text: &str, subjects: &[&str]) -> Value {
    let references = subjects.iter().map(|one| json!({"name": one, "subject": one, "version": 1}));
    json!({"id": 7, "version": 1, "schema": text, "references": references.collect::<Vec<_>>()})
}

fn writer(catalog: &Catalog<Table>, choice: &Choice) -> Result<Writer, Refusal> {
    now(catalog.writer(("t", Part::Value), &Naming::Topic, choice, None))
}

#[test]
fn references_come_in_dependency_order_and_cycles_end() {
    let catalog = catalog(&[
        ("GET /subjects/%3A.c%3Aa%2Fb/versions/1?deleted=true", refers("A", &["z"])),
        ("GET /subjects/%3A.c%3Az/versions/1?deleted=true", refers("Z", &["a/b"])),
    ]);
    let found = now(catalog.references(&refers("", &["a/b", "z"]), ":.c:top")).expect("all exist");
    assert_eq!(found.iter().map(|(_, text)| text).collect::<Vec<_>>(), ["Z", "A"]);
    let missing = now(catalog.references(&refers("", &["z"]), "top")).expect_err("another context");
    assert_eq!(missing.message, "the reference z: not found");
}

#[test]
fn a_record_is_read_as_it_was_written() {
    let order =
        refers(r#"{"type":"record","name":"O","fields":[{"name":"c","type":"C"}]}"#, &["C"]);
    let colour = refers(r#"{"type":"enum","name":"C","symbols":["RED","BLUE"]}"#, &[]);
    let catalog = catalog(&[
        ("GET /subjects/t-value/versions/latest", order.clone()),
        ("GET /schemas/ids/7", order),
        ("GET /subjects/C/versions/1?deleted=true", colour),
    ]);
    let writer = writer(&catalog, &Choice::Version(-1)).expect("it is registered");
    let bytes = writer.encode(br#"{"c":"BLUE"}"#).expect("it fits");
    assert_eq!(bytes, [0, 0, 0, 0, 7, 2]);
    let mut readers = Readers::default();
    assert_eq!(now(readers.learn(&catalog, VALUES, SchemaId::Id(7))), Ok(()));
    let decoded = readers.decode(VALUES, None, &bytes, Style::Exact).expect("it is whole");
    assert_eq!(decoded.value.to_string(), r#"{"c":"BLUE"}"#);
    assert!(now(readers.learn(&catalog, VALUES, SchemaId::Id(8))).is_err());
    let unknown =
        readers.decode(VALUES, None, &[0, 0, 0, 0, 8], Style::Exact).expect_err("no schema");
    assert_eq!(unknown.message, "the schema 8: not found");
}

#[test]
fn a_schema_is_registered_only_if_that_is_wanted() {
    let catalog = catalog(&[("POST /subjects/t-value/versions", json!({"id": 3}))]);
    let described = json!({"schema": "\"int\""});
    let given =
        |registers| Choice::Given { described: described.clone(), registers, normalizes: false };
    assert!(writer(&catalog, &given(false)).expect_err("it is unknown").is_missing());
    assert_eq!(*catalog.source.calls.borrow(), ["POST /subjects/t-value"]);
    assert_eq!(writer(&catalog, &given(true)).expect("it is registered").id, 3);
}

#[test]
fn foreign_ids_and_schemas_with_rules_write_nothing() {
    let mut ruled = refers("\"int\"", &[]);
    ruled["ruleSet"] = json!({"domainRules": [{"name": "encrypt", "mode": "WRITEREAD"}]});
    let catalog = catalog(&[
        ("GET /subjects/t-value/versions/1", ruled),
        ("GET /schemas/ids/7", refers("\"int\"", &[])),
        ("GET /schemas/ids/7/versions?subject=t-value", json!([{"subject": "u", "version": 1}])),
    ]);
    let says = |choice| writer(&catalog, &choice).expect_err("it is refused").message;
    assert!(says(Choice::Version(1)).starts_with("the schema has the rule \"encrypt\""));
    assert_eq!(says(Choice::Id(7)), "the schema 7 is not a version of t-value");
}

#[test]
fn a_given_schema_is_no_larger_than_a_new_one() {
    let described = json!({"schema": format!("\"int\"{}", " ".repeat(1 << 20))});
    let choice = Choice::Given { described, registers: true, normalizes: false };
    assert_eq!(writer(&catalog(&[]), &choice).expect_err("it is too large").status, 422);
}

#[test]
fn readers_are_full_with_a_few_large_schemas() {
    let large = |more: usize| refers(&format!("\"int\"{}", " ".repeat((1 << 20) + more)), &[]);
    let targets = ["GET /schemas/ids/1", "GET /schemas/ids/2", "GET /schemas/ids/3"];
    let catalog =
        catalog(&targets.map(|target| (target, large(usize::from(target.as_bytes()[17])))));
    let mut readers = Readers::default();
    for id in 1..=3 {
        assert!(!readers.is_full());
        assert_eq!(now(readers.learn(&catalog, VALUES, SchemaId::Id(id))), Ok(()));
    }
    assert!(readers.is_full());
}

#[test]
fn an_id_and_its_references_count_in_the_context_of_the_topic() {
    let symbols = |symbol: &str| {
        refers(&format!(r#"{{"type":"enum","name":"C","symbols":["{symbol}"]}}"#), &[])
    };
    let usual =
        refers(r#"{"type":"record","name":"O","fields":[{"name":"c","type":"C"}]}"#, &["C"]);
    let mut staged = usual.clone();
    staged["subject"] = ":.x:t-value".into();
    let catalog = catalog(&[
        ("GET /schemas/ids/7", usual.clone()),
        ("GET /schemas/ids/7?subject=t-value", staged.clone()),
        (
            "GET /schemas/ids/7/versions?subject=t-value",
            json!([{"subject": ":.x:t-value", "version": 1}]),
        ),
        ("GET /subjects/t-value/versions/latest", staged.clone()),
        ("POST /subjects/t-value", staged),
        ("GET /subjects/C/versions/1?deleted=true", symbols("USUAL")),
        ("GET /subjects/%3A.x%3AC/versions/1?deleted=true", symbols("STAGED")),
    ]);
    let mut readers = Readers::default();
    let bytes = [0, 0, 0, 0, 7, 0];
    for (of, symbol) in
        [(VALUES, "STAGED"), (("t", Part::Key), "USUAL"), (("u", Part::Value), "USUAL")]
    {
        assert_eq!(now(readers.learn(&catalog, of, SchemaId::Id(7))), Ok(()));
        let decoded = readers.decode(of, None, &bytes, Style::Exact).expect("it is whole");
        assert_eq!(decoded.value.to_string(), format!(r#"{{"c":"{symbol}"}}"#), "{of:?}");
    }
    let given = Choice::Given { described: usual, registers: false, normalizes: false };
    for choice in [Choice::Id(7), Choice::Version(-1), given] {
        let writer = writer(&catalog, &choice).expect("it is registered");
        assert_eq!(writer.encode(br#"{"c":"STAGED"}"#), Ok(bytes.to_vec()), "{choice:?}");
    }
}

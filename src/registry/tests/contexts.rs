//! An id is valid only in its context.

use serde_json::json;

use super::{Registry, record};
use crate::{State, Strategy, Validator};

#[test]
fn a_hidden_context_does_not_make_its_id_another_schema() {
    let mut registry = Registry::default();
    registry.register("stock-value", &record("Stock", &[]));
    registry.register(":.x:pay-value", &record("Pay", &[]));
    let line = "GET /schemas/ids/1?subject=pay-value";
    assert_eq!(registry.ask(line)["subject"], ":.x:pay-value");
    registry.owns = "stock";
    assert_eq!(registry.code(line), 40301);
    assert_eq!(registry.ask("GET /schemas/ids/1?subject=other-value")["subject"], "stock-value");
}

#[test]
fn the_subject_chooses_the_context_of_a_guid() {
    let mut registry = Registry::default();
    let mut guid = json!(null);
    for (context, field) in [("", "a"), (":.x:", "b")] {
        registry.register(&format!("{context}U"), &record("U", &[field]));
        let subject = if context.is_empty() { "other" } else { ":.x:t-value" };
        guid = registry.register(subject, &super::referring("T", "U"))["guid"].take();
    }
    let guid = guid.as_str().unwrap();
    let found = registry
        .ask(&format!("GET /schemas/guids/{guid}?referenceFormat=qualified&subject=t-value"));
    assert_eq!(found["references"][0]["subject"], ":.x:U");
}

#[test]
fn a_guid_whose_references_differ_between_contexts_needs_its_context() {
    let mut registry = Registry::default();
    let mut guid = json!(null);
    for (context, field) in [(":.eu:", "a"), (":.us:", "b")] {
        registry.register(&format!("{context}U"), &record("U", &[field]));
        let body = super::referring("T", "U");
        guid = registry.register(&format!("{context}T"), &body)["guid"].take();
    }
    let line = format!("GET /schemas/guids/{}?referenceFormat=qualified", guid.as_str().unwrap());
    assert_eq!(registry.code(&line), 40403);
    let found = registry.ask(&format!("{line}&subject=:.us:"));
    assert_eq!(found["references"][0]["subject"], ":.us:U");
}

#[test]
fn a_record_name_and_its_subject_come_from_one_context() {
    let mut registry = Registry::default();
    registry.register("stock", &record("Stock", &[]));
    registry.register(":.x:pay", &record("Pay", &[]));
    registry.with("PUT /config/Stock", &json!({"alias": ":.x:pay"}));
    let validator = || Validator::new(&registry.state, "t", false, Strategy::Record);
    let mut early = validator();
    assert!(early.check(None, &[0, 0, 0, 0, 1]).is_err());
    early.unparsed.parse(&registry.state);
    assert!(
        validator().check(None, &[0, 0, 0, 0, 1]).unwrap_err().contains("not registered under")
    );
}

#[test]
fn an_alias_into_another_context_is_copied() {
    let mut source = Registry::default();
    let mut here = Registry::default();
    source.register("stock-value", &record("Stock", &[]));
    source.register(":.x:pay", &record("Pay", &[]));
    source.with("PUT /config/t-value", &json!({"alias": ":.x:pay"}));
    here.with("PUT /mode", &json!({"mode": "READONLY"}));
    for (_, step) in source.state.copies_for(&State::default()) {
        here.send(&step.unwrap().unwrap());
    }
    assert_eq!(here.ask("GET /schemas/ids/1?subject=t-value")["subject"], ":.x:pay");
    assert!(source.state.copies_for(&here.state).all(|(_, step)| matches!(step, Ok(None))));
    here.ask("DELETE /mode");
    here.with("PUT /config/t-value", &json!({"alias": "stock-value"}));
    assert!(source.state.copies_for(&here.state).last().unwrap().1.is_err());
}

//! A request shows only the schemas that its client may read, and stays within its work budget.

use std::cell::Cell;

use serde_json::{Value, json};

use super::{Need, Registry, Request, Rights, Setup, and, answer, record, referring};
use crate::Outcome;

/// `MyEvent` uses `MyPart`, which uses `Pay`. The client owns only the first two.
fn with_a_denied_schema_two_deep() -> Registry {
    let mut registry = Registry::default();
    registry.register("Pay", &record("Pay", &["bonus"]));
    registry.register("MyPart", &referring("MyPart", "Pay"));
    registry.register("MyEvent", &referring("MyEvent", "MyPart"));
    registry.with("PUT /config/MyEvent", &json!({"compatibility": "FULL"}));
    Registry { owns: "My", ..registry }
}

#[test]
fn no_route_shows_a_denied_schema_through_references() {
    let mut registry = with_a_denied_schema_two_deep();
    let guid = registry.ask("GET /schemas/ids/3")["guid"].as_str().unwrap().to_owned();
    for path in [
        "/schemas",
        "/schemas/ids/3",
        "/schemas/ids/3/schema",
        &format!("/schemas/guids/{guid}"),
        "/subjects/MyEvent/versions/1",
        "/subjects/MyEvent/versions/1/schema",
    ] {
        assert_eq!(registry.code(&format!("GET {path}?format=resolved")), 40301, "{path}");
        assert_eq!(registry.code(&format!("GET {path}")), Value::Null, "{path}");
    }
    // Incompatibility messages would name the fields of the stored version's references.
    let inner = json!({"type": "record", "name": "Pay", "fields": []});
    let part =
        json!({"type": "record", "name": "MyPart", "fields": [{"name": "f", "type": inner}]});
    let probe =
        json!({"type": "record", "name": "MyEvent", "fields": [{"name": "f", "type": part}]});
    for (line, body) in [
        ("POST /subjects/MyNew/versions?format=resolved", referring("MyNew", "MyPart")),
        ("POST /subjects/MyEvent?format=resolved", referring("MyEvent", "MyPart")),
        ("POST /subjects/MyEvent/versions", json!({"schema": probe.to_string()})),
        (
            "POST /compatibility/subjects/MyEvent/versions?verbose=true",
            json!({"schema": probe.to_string()}),
        ),
    ] {
        let answer = registry.with(line, &body);
        assert_eq!(answer["error_code"], 40301, "{line}: {answer}");
    }
}

#[test]
fn a_look_up_confirms_no_guess_of_a_denied_schema() {
    let mut registry = Registry { owns: "", ..with_a_denied_schema_two_deep() };
    let guess = json!({"schema": registry.ask("GET /schemas/ids/3?format=resolved")["schema"]});
    assert_eq!(registry.with("POST /subjects/MyEvent", &guess)["id"], 3);
    registry.owns = "My";
    assert_eq!(registry.with("POST /subjects/MyEvent", &guess)["error_code"], 40403);
}

/// Grants all rights, with a limit on work steps and a limit on memory.
struct Limited(Cell<usize>, usize);

impl Rights for Limited {
    fn may(&self, _: Need, _: Option<&str>) -> bool {
        true
    }

    fn sees(&self, _: &str) -> bool {
        true
    }

    fn weight_max(&self) -> usize {
        self.1
    }

    fn may_spend(&self, weight: usize) -> bool {
        let left = self.0.get().checked_sub(usize::from(weight > 0));
        left.inspect(|left| self.0.set(*left)).is_some()
    }
}

fn within(registry: &Registry, limits: (usize, usize), line: &str, body: &Value) -> Outcome {
    let (method, target) = line.split_once(' ').unwrap();
    let setup = Setup { cluster_id: "c", level: "NONE", bytes_max: usize::MAX, departure: None };
    let request = Request::new(method, target, body.to_string().into_bytes());
    answer(&registry.state, setup, &Limited(Cell::new(limits.0), limits.1), &request)
}

#[test]
fn a_search_that_is_cut_short_stores_no_second_version() {
    let mut registry = Registry::default();
    let key = json!({"keytype": "SCHEMA", "subject": "s", "version": 1, "magic": 1});
    let spaced = json!({"id": 1, "schema": r#"{ "type": "array",  "items": "int" }"#});
    registry.foreign(&key.to_string(), &spaced.to_string());
    // The budget suffices to parse the sent text, but not the stored one.
    let cut = within(
        &registry,
        (1, usize::MAX),
        "POST /subjects/s/versions",
        &json!({"schema": spaced["schema"]}),
    );
    assert!(cut.is_cut_short && cut.records.is_empty() && cut.answer.status == 500);
    assert_eq!(registry.register("s", &json!({"schema": spaced["schema"]}))["version"], 1);
}

#[test]
fn a_format_that_does_not_apply_costs_no_parsing() {
    let registry = with_a_denied_schema_two_deep();
    let list = |format: &str| {
        within(&registry, (0, 0), &format!("GET /schemas?format={format}"), &Value::Null)
    };
    assert_eq!((list("serialized").answer.status, list("resolved").answer.status), (200, 422));
}

#[test]
fn references_count_for_the_memory_of_a_schema() {
    let mut registry = Registry::default();
    let dense = json!({"type": "record", "name": "Dense", "fields": [], "x": vec![0; 1_000]});
    registry.register("Dense", &json!({"schema": dense.to_string()}));
    let status = |weight_max| {
        within(&registry, (9, weight_max), "POST /subjects/s/versions", &referring("A", "Dense"))
            .answer
            .status
    };
    assert_eq!((status(100_000), status(200_000)), (422, 200));
}

#[test]
fn a_body_of_many_small_values_is_not_parsed() {
    let body = and(record("A", &[]), "other", json!(vec![0; 60_000]));
    assert_eq!(Registry::default().register("s", &body)["error_code"], 42209);
}

//! The routes for exports and imports in few requests.

use super::*;

fn import(registry: &mut Registry, versions: &[(&str, i32, Value)]) -> Value {
    let versions = versions.iter().map(|(subject, id, body)| {
        and(and(body.clone(), "subject", json!(subject)), "id", json!(id))
    });
    registry.with("PUT /import", &json!({"versions": Vec::from_iter(versions)}))
}

#[test]
fn an_import_stores_all_versions_or_none_and_leaves_the_modes_alone() {
    let mut registry = Registry::default();
    registry.with("PUT /mode/b", &json!({"mode": "READONLY"}));
    let good = [("a", 7, record("a", &[])), ("b", 8, referring("b", "a"))];
    let taken_id = ("c", 7, record("c", &[]));
    let refused = import(&mut registry, &[&good[..], &[taken_id]].concat());
    assert_eq!(refused["error_code"], 42205);
    assert_eq!(registry.ask("GET /subjects"), json!([]));

    assert_eq!(import(&mut registry, &good), json!({"imported": 2}));
    assert_eq!(import(&mut registry, &good), json!({"imported": 0}));
    registry.compact_and_restart();
    assert_eq!(registry.ask("GET /subjects/b/versions/1")["id"], 8);
    assert_eq!(registry.ask("GET /outline")["modes"], json!({"b": "READONLY"}));

    registry.with("PUT /mode", &json!({"mode": "READONLY_OVERRIDE"}));
    assert_eq!(import(&mut registry, &[("c", 9, record("c", &[]))])["error_code"], 42205);
}

#[test]
fn a_client_imports_and_sees_only_its_own_subjects() {
    let mut registry = Registry::default();
    for subject in ["own", "foreign"] {
        registry.register(subject, &record("r", &[]));
        registry.with(&format!("PUT /config/{subject}"), &json!({"compatibility": "NONE"}));
        registry.with(&format!("PUT /mode/{subject}"), &json!({"mode": "READWRITE"}));
        registry.register(subject, &record("r", &["more"]));
        registry.ask(&format!("DELETE /subjects/{subject}/versions/1"));
    }

    registry.owns = "own";
    let outline = json!({
        "versions": {"own": [-1, 2]},
        "aliases": [],
        "configs": {"own": {"compatibilityLevel": "NONE"}},
        "modes": {"own": "READWRITE"},
    });
    assert_eq!(registry.ask("GET /outline"), outline);
    let refused = import(&mut registry, &[("foreign", 9, record("c", &[]))]);
    assert_eq!(refused["error_code"], crate::fault::Fault::DENIED);
}

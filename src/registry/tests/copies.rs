//! Tests of the schema sync from one registry to another.

use serde_json::json;

use super::{Mirroring, Registry, record, referring};
use crate::{Request, Setup, answer};

#[test]
fn copies_keep_their_ids_and_replace_nothing() {
    let mut source = Registry::default();
    let mut here = Registry::default();
    source.register("taken", &record("theirs", &["a"]));
    source.register("b", &record("b", &["a"]));
    source.register("a", &referring("a", "b"));
    here.register("own", &record("ours", &["a"]));
    let before = here.state.clone();
    let mut steps = source.state.copies_for(&before).map(|(_, step)| step);
    assert!(steps.next().unwrap().unwrap_err().contains("the id 1"));
    for (step, id) in steps.zip([2, 3]) {
        let request = step.unwrap().unwrap();
        let mut outsider = Registry { owns: "b", ..Registry::default() };
        assert_eq!(outsider.send(&request)["error_code"], 40301);
        assert_eq!(here.send(&request)["id"], id);
    }
    here.compact_and_restart();
    assert_eq!(here.ask("GET /subjects/a/versions/1")["id"], 3);
    assert!(source.state.copies_for(&here.state).all(|(_, step)| !matches!(step, Ok(Some(_)))));

    // The target registry checks a sync request against its own state, even if it was planned for another.
    let first = source.state.copies_for(&Registry::default().state).next().unwrap().1;
    assert_eq!(here.send(&first.unwrap().unwrap())["error_code"], 409);
}

#[test]
fn a_handover_brings_settings_modes_deletions_and_used_ids() {
    let mut source = Registry::default();
    for subject in ["strict", "frozen", "deleted", "relaxed"] {
        source.register(subject, &record(subject, &["a"]));
    }
    source.with("PUT /config/relaxed", &json!({"compatibility": "NONE"}));
    let mut here = Registry::default();
    source.topic.iter().for_each(|record| here.append(record.clone()));
    here.register(":.own:kept", &record("kept", &["a"]));
    here.with("PUT /config/:.own:kept", &json!({"compatibility": "FULL"}));
    here.with("PUT /mode", &json!({"mode": "READONLY"}));

    source.with("PUT /config", &json!({"compatibility": "FORWARD"}));
    source.with("PUT /config/strict", &json!({"compatibility": "FULL_TRANSITIVE"}));
    source.ask("DELETE /config/relaxed");
    source.with("PUT /mode/frozen", &json!({"mode": "READONLY"}));
    source.ask("DELETE /subjects/deleted");
    source.register("erased", &record("erased", &["a"]));
    source.ask("DELETE /subjects/erased");
    source.ask("DELETE /subjects/erased?permanent=true");

    source.with("PUT /mode/strict", &json!({"mode": "READWRITE"}));
    let [rehearsal, last] =
        [false, true].map(|is_last| source.state.handover_for(&here.state, is_last));
    assert_eq!(rehearsal.len() + 1, last.len(), "only the last round opens a subject");
    for (_, request) in last {
        let mut outsider = Registry { owns: "s", ..Registry::default() };
        assert_eq!(outsider.send(&request)["error_code"], 40301);
        assert_eq!(here.send(&request), json!({}));
    }
    here.compact_and_restart();
    assert!(source.state.handover_for(&here.state, true).is_empty());
    for path in [
        "/config",
        "/config/strict",
        "/config/relaxed",
        "/mode/frozen",
        "/subjects/deleted/versions",
    ] {
        assert_eq!(here.ask(&format!("GET {path}")), source.ask(&format!("GET {path}")), "{path}");
    }
    assert_eq!(here.ask("GET /config/:.own:kept")["compatibilityLevel"], "FULL");
    assert_eq!(here.state.highest_id("."), 5);
    assert_eq!(Vec::from_iter(here.state.missing_in(&source.state)), [":.own:kept"]);
}

#[test]
fn a_registry_that_its_clients_have_left_takes_no_change_until_it_is_opened() {
    let mut left = Registry { departure: Some("Go west."), ..Registry::default() };
    left.with("PUT /mode/open", &json!({"mode": "READWRITE"}));
    left.with("PUT /mode", &json!({"mode": "READONLY"}));

    let schema = json!({"schema": "\"int\""});
    let changes = [
        ("POST /subjects/open/versions", schema.clone()),
        ("POST /subjects/:.other:a/versions", schema.clone()),
        ("PUT /mode/a", json!({"mode": "READWRITE"})),
    ];
    for (line, body) in &changes {
        assert!(left.with(line, body)["message"].to_string().contains("Go west."), "{line}");
    }

    left.with("PUT /mode", &json!({"mode": "READWRITE"}));
    assert_eq!(left.with("POST /subjects/open/versions", &schema)["id"], 1);
}

#[test]
fn a_subject_is_incomplete_while_one_that_it_refers_to_is() {
    let mut source = Registry::default();
    source.register("b", &record("b", &["a"]));
    source.register("a", &referring("a", "b"));
    source.register("other", &record("other", &["a"]));
    let here = source.state.clone();
    assert!(source.state.incomplete_in(&here).is_empty());
    source.register("b", &record("b", &[]));
    assert_eq!(Vec::from_iter(source.state.incomplete_in(&here)), ["a", "b"]);
    source.with("PUT /config/short", &json!({"alias": "a"}));
    assert!(source.state.incomplete_in(&here).contains("short"));
}

#[test]
fn a_copy_takes_no_guid_of_another_schema() {
    let mut here = Registry::default();
    let copy = |id: i32, schema: &str| {
        let md5 = "AAAAAAAAAAAAAAAAAAAAAA==";
        json!({"subject": "a", "version": id, "id": id, "md5": md5, "schema": schema})
    };
    assert_eq!(here.with("PUT /copies", &copy(1, "\"int\""))["id"], 1);
    assert_eq!(here.with("PUT /copies", &copy(2, "\"long\""))["error_code"], 409);
}

#[test]
fn an_id_that_means_another_schema_here_is_found_and_never_served_for_its_subject() {
    let mut source = Registry::default();
    let mut here = Registry::default();
    source.register("orders-value", &record("order", &["customer", "cents"]));
    here.register("refunds-value", &record("order", &["cents", "customer"]));
    source.register("orders-old-value", &record("equal", &["a"]));
    here.register("other-value", &record("equal", &["a"]));
    source.register("com.example.Event", &record("event", &["a"]));
    here.register("third-value", &record("third", &["a"]));

    let misread = source.state.misread_in(&here.state, None);
    assert_eq!(misread.subject_of("orders"), Some("orders-value"));
    assert_eq!(misread.possible_subject_of("orders-old"), None);
    assert_eq!(misread.subject_of("events"), None);
    assert_eq!(misread.possible_subject_of("events"), Some("com.example.Event"));

    // A reader of a hub that asks by the id alone gets the hub's own schema.
    let topics = [("orders".to_owned(), "eu.orders".to_owned())].into();
    let renamed = source.state.renamed(".eu", &topics, &|_| false);
    assert!(renamed.misread_in(&here.state, Some(".eu")).subject_of("eu.orders").is_some());

    here.send(&source.state.comparison_for(&here.state, "east").unwrap());
    assert_eq!(
        Vec::from_iter(here.state.subjects_in_doubt()),
        ["com.example.Event", "orders-value"]
    );
    assert_eq!(here.code("GET /schemas/ids/1?subject=orders-value"), 40403);
    assert!(here.ask("GET /schemas/ids/1?subject=unrelated-value")["schema"].is_string());
}

#[test]
fn a_cluster_with_mirrored_topics_gives_out_no_id_of_their_source() {
    let register = |registry: &mut Registry, cluster_id, name: &str| {
        let setup = Setup { cluster_id, level: "NONE", bytes_max: usize::MAX, departure: None };
        let body = record(name, &[]).to_string().into_bytes();
        let request = Request::new("POST", &format!("/subjects/{name}/versions"), body);
        let outcome = answer(&registry.state, setup, &Mirroring, &request);
        outcome.records.into_iter().for_each(|record| registry.append(record));
        registry.ask(&format!("GET /subjects/{name}/versions/1"))["id"].as_i64().unwrap()
    };
    let mut west = Registry::default();
    let first = register(&mut west, "west", "a");
    assert!(first >= 100_000_000);

    // The standby has copied that id, and the next ones are lost with their cluster.
    let mut standby = Registry::default();
    west.topic.iter().for_each(|record| standby.append(record.clone()));
    let lost = ["b", "c"].map(|name| register(&mut west, "west", name));
    assert_eq!(lost, [first + 1_000, first + 2_000]);
    for cluster in ["east", "north"] {
        let own = register(&mut standby, cluster, cluster);
        assert!(own > first && (own - first) % 1_000 != 0, "{own} after {first}");
    }
}

//! Tests of the schema sync from one registry to another.

use serde_json::json;

use super::{Registry, record, referring};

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

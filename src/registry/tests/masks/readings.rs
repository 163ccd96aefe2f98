//! Bytes with more than one reading, doubts that pass, and the list of masked fields.

use super::*;
use crate::{Origin, Progress};

fn person(fields: &[&str]) -> Value {
    named("P", fields)
}

/// A record of strings. Those with `!` are tagged.
fn named(name: &str, fields: &[&str]) -> Value {
    let field = |name: &&str| name.strip_suffix('!').map_or(text(name), |it| tagged(text(it)));
    avro(record(name, &fields.iter().map(field).collect::<Vec<_>>()))
}

#[test]
fn an_id_may_be_that_of_another_context() {
    let mut rig = Rig::new();
    rig.add("t-value", &person(&["a", "s!"]));
    rig.add("t-value", &person(&["a", "s", "b"]));
    rig.add(":.b:t-value", &person(&["s", "a"]));
    rig.add(":.b:t-value", &person(&["s"]));
    assert_eq!(rig.mask(1, b"\x02x\x02y"), None);
    rig.gives(2, b"\x02a\x02x\x02b", b"\x02a\x00\x02b");
    rig.gives(2, b"\x02x", b"\x00");

    let mut rig = Rig::new();
    rig.add("t-value", &proto("syntax = \"proto3\"; message A { string a = 1; string b = 2; }"));
    rig.add(":.b:t-value", &proto("syntax = \"proto3\"; message B { string s = 1 PII; }"));
    rig.gives(1, b"\x00\x0a\x01x\x12\x01b", b"\x00\x12\x01b");
}

#[test]
fn a_read_only_registry_takes_tags_in_their_own_context() {
    let mut rig = Rig::new();
    rig.add("t-value", &person(&["a", "s"]));
    rig.registry.with("PUT /mode", &json!({"mode": "READONLY"}));
    rig.gives(1, b"\x02a\x02x", b"\x02a\x02x");
    rig.add(":.tags:t-value", &person(&["s!", "a"]));
    rig.gives(1, b"\x02a\x02x", b"\x02a\x00");
}

#[test]
fn protobuf_hides_bytes_that_are_a_message_in_another_reading() {
    let mut rig = Rig::new();
    let file = |kind| {
        proto(&format!(
            "syntax = \"proto3\"; message M {{ {kind} p = 1; }} message P {{ string s = 1 PII; }}"
        ))
    };
    rig.add("t-value", &file("bytes"));
    rig.add("t-value", &file("P"));
    rig.gives(1, b"\x00\x0a\x03\x0a\x01x", b"\x00");

    let mut rig = Rig { strategy: Strategy::Record, ..Rig::new() };
    rig.add("P", &proto("syntax = \"proto3\"; message P { string s = 1 PII; }"));
    assert_eq!([rig.add("P", &file("string")), rig.add("M", &file("string"))], [2, 2]);
    rig.gives(2, b"\x00\x0a\x01x", b"\x00");
}

#[test]
fn protobuf_from_an_unregistered_class_may_be_any_message_of_the_file() {
    let mut rig = Rig::new();
    let first = "syntax = \"proto3\"; message P { string s = 1 PII; string b = 2; }";
    let order = "message O { string a = 1; string b = 2;";
    rig.add("t-value", &proto(&format!("{first} {order} string gone = 3; }}")));
    let id = rig.add("t-value", &proto(&format!("{first} {order} }}")));
    rig.gives(id, b"\x02\x02\x0a\x01a\x12\x01b\x1a\x01c", b"\x02\x02\x0a\x01a\x12\x01b");
    // The class has a new message in front, so P has the index of O, and it has a new field.
    assert_eq!(rig.mask(id, b"\x02\x02\x0a\x01x\x12\x01b\x22\x01d"), None);
    assert_eq!(rig.mask(id, b"\x00\x0a\x01x\x12\x01b\x22\x01d"), None);
    assert_eq!(rig.mask(id, b"\x02\x02\x0a\x01x\x10\x07"), None);
}

#[test]
fn protobuf_that_contradicts_its_schema_is_emptied() {
    let mut rig = Rig::new();
    let text = "syntax = \"proto2\"; message P { optional string s = 1 PII; optional string b = 2;
        optional P p = 3; extensions 10 to 12; }";
    let id = rig.add("t-value", &proto(text));
    rig.gives(id, b"\x00\x0a\x01x\x12\x01b", b"\x00\x12\x01b");
    rig.gives(id, b"\x00\x0a\x01x\x12\x01b\x62\x01e", b"\x00\x12\x01b");

    // In each of these records, a new field has moved the secret `x` to the number of `b`.
    for (payload, sign) in [
        (&b"\x00\x0a\x01n\x12\x01x\x22\x01b"[..], "an unknown number"),
        (b"\x00\x1a\x06\x12\x01x\x22\x01b", "an unknown number in a nested message"),
        (b"\x00\x08\x07\x12\x01x", "another wire type under the hidden number"),
    ] {
        assert_eq!(rig.mask(id, payload), None, "{sign}");
    }
}

#[test]
fn json_follows_references_into_parts_of_other_versions() {
    let plain = json!({"properties": {"s": {}}});
    let secret = json!({"properties": {"s": tagged(json!({}))}});
    for later in [
        json_schema(json!({"allOf": [secret]})),
        json_schema(json!({"$ref": "#/$defs/P", "$defs": {"P": secret}})),
        json_schema(tagged(plain.clone())),
        json_schema(json!({"unevaluatedProperties": tagged(json!({}))})),
        json_schema(json!({"properties": {"s": {"contentSchema": secret}}})),
        with_path(json_schema(plain.clone()), "$.s"),
    ] {
        let mut rig = Rig::new();
        rig.add("shared", &json_schema(plain.clone()));
        let body = json_schema(json!({"properties": {"a": {}, "b": {"$ref": "c#/properties/s"}}}));
        let id = rig.add("t-value", &referring(body, "c", "shared"));
        rig.add("shared", &later);
        rig.gives(id, br#"{"a":1,"b":2}"#, br#"{"a":1}"#);
    }
}

#[test]
fn every_header_with_an_id_counts() {
    let mut rig = Rig::new();
    let [first, last] =
        [["s!", "a"], ["a", "s"]].map(|it| framed(rig.add("t-value", &person(&it)), b""));
    let objects =
        |earlier| rig.with(|it| it.header_conflicts(earlier, &last, b"\x02x\x02a", b"\x02x\x00"));
    assert!(objects(&first) && !objects(&last));
}

#[test]
fn a_key_of_another_subject_is_hidden_only_if_it_fits() {
    let mut rig = Rig::new();
    let id =
        rig.add("t-value", &avro(record("R", &[tagged(text("s")), field("n", json!("long"))])));
    let windowed = |key: &[u8]| [key, &1_798_000_000_000_u64.to_be_bytes()].concat();
    for number in [16_778_000_u64, 0x0102_0304] {
        assert!(!rig.hides_key(&windowed(&number.to_be_bytes())));
    }
    let key = framed(id, b"\x06abc\x02");
    assert!(rig.hides_key(&key) && rig.hides_key(&windowed(&key)));
}

fn outcome(rig: &Rig, id: u8, progress: Option<Progress>) -> Masked {
    rig.with(|masker| {
        masker.set_origin(progress.map(|progress| Origin { cluster: "east", progress }));
        masker.value(None, &framed(id, b"\x02a\x02x"), &mut Vec::new())
    })
}

#[test]
fn a_schema_that_may_still_come_holds_the_reader_back() {
    let mut rig = Rig::new();
    assert_eq!(outcome(&rig, 200, None), Masked::Withheld);
    rig.add("t-value", &person(&["a", "s!"]));
    assert_eq!([2, 200].map(|id| outcome(&rig, id, None)), [Masked::Withheld, Masked::Emptied]);
    let mirrored = [Progress::Syncing, Progress::Complete].map(|it| outcome(&rig, 200, Some(it)));
    assert_eq!(mirrored, [Masked::Withheld, Masked::Emptied]);
    rig.registry.with("PUT /mode/t-value?force=true", &json!({"mode": "IMPORT"}));
    assert_eq!(outcome(&rig, 200, None), Masked::Withheld);
}

#[test]
fn a_mirrored_id_counts_only_if_the_source_means_the_same() {
    use Masked::{Changed, Withheld};
    let mut source = Rig::new();
    let mut rig = Rig::new();
    let compare = |source: &Rig, rig: &mut Rig| {
        let request = |rig: &Rig| source.registry.state.comparison_for(&rig.registry.state, "east");
        rig.registry.send(&request(rig).unwrap());
        rig.registry.compact_and_restart();
        assert!(request(rig).is_none());
    };
    let both = |rig: &Rig, progress| [1, 2].map(|id| outcome(rig, id, progress));
    source.add("t-value", &person(&["a", "s"]));
    rig.add("t-value", &person(&["a", "s"]));
    rig.add("t-value", &person(&["a", "s!"]));
    assert_eq!(both(&rig, Some(Progress::Syncing)), [Withheld; 2]);
    compare(&source, &mut rig);
    assert_eq!(both(&rig, Some(Progress::Syncing)), [Changed, Withheld]);
    assert_eq!(both(&rig, Some(Progress::Stopped)), [Changed, Withheld]);
    let uncopied = |rig: &Rig, name: &str| rig.registry.state.uncopied(&|it| it == name).len();
    assert_eq!(uncopied(&rig, "t-value"), 0);
    source.add("t-value", &person(&["s", "a"]));
    compare(&source, &mut rig);
    assert_eq!([uncopied(&rig, "t-value"), uncopied(&rig, "u-value")], [1, 0]);
    assert_eq!(both(&rig, Some(Progress::Complete)), [Changed, Withheld]);
    // A version with tags that has not arrived holds all others back.
    source.add("t-value", &person(&["s", "a!"]));
    compare(&source, &mut rig);
    assert_eq!(both(&rig, Some(Progress::Stopped)), [Withheld; 2]);
    assert_eq!(both(&rig, None), [Changed; 2]);
    assert_eq!(ask_without_tags(&rig, "DELETE", "/copies/east")["error_code"], 40301);
    rig.registry.ask("DELETE /copies/east");
    assert_eq!(both(&rig, Some(Progress::Stopped)), [Changed; 2]);
}

#[test]
fn an_imported_version_that_may_reveal_a_field_holds_the_reader_back() {
    use Masked::{Changed, Same, Withheld};
    let all = |rig: &Rig| [1, 2, 3].map(|id| outcome(rig, id, None));
    let imported = || {
        let mut rig = Rig::new();
        rig.registry.with("PUT /mode", &json!({"mode": "IMPORT"}));
        for (id, fields) in [(1, ["a", "ssn!"]), (2, ["a", "number"]), (3, ["b", "number"])] {
            let body = and(person(&fields), "id", json!(id));
            assert_eq!(rig.registry.register("t-value", &body)["id"], id);
        }
        rig.registry.with("PUT /mode", &json!({"mode": "READONLY"}));
        assert_eq!(all(&rig), [Changed, Withheld, Withheld]);
        rig
    };

    let mut rig = imported();
    let problems = ask_without_tags(&rig, "GET", "/masks/t")["problems"].to_string();
    assert!(problems.contains("Version 2 of 't-value': its records are held back"), "{problems}");
    assert!(problems.contains("drops the masked P.ssn, and adds P.number in"), "{problems}");
    rig.add(":.tags:t-value", &person(&["number!"]));
    assert_eq!(all(&rig), [Changed; 3]);

    // Only a user with the tags can accept the version. That lasts, and a mirror copies it.
    let mut rig = imported();
    let second = person(&["a", "number"]);
    let target = "/subjects/t-value/versions?acceptMaskChanges=true";
    let request = Request::new("POST", target, second.to_string().into_bytes());
    let setup = Setup { cluster_id: "c", level: "NONE", bytes_max: usize::MAX, departure: None };
    let refused = answer(&rig.registry.state, setup, &WithoutTags, &request);
    assert!(refused.answer.status == 403 && refused.records.is_empty(), "{refused:?}");
    assert_eq!(rig.add("t-value", &second), 2);
    rig.registry.compact_and_restart();
    assert_eq!(all(&rig), [Changed, Same, Same]);
    let mut mirror = Rig::new();
    let empty = mirror.registry.state.clone();
    for (_, request) in rig.registry.state.copies_for(&empty) {
        mirror.registry.send(&request.unwrap().unwrap());
    }
    assert_eq!(all(&mirror), [Changed, Same, Same]);
}

/// Whether readers wait at the records of `second`, which is registered after `first`.
fn is_held(rig: &mut Rig, first: (&str, Value), second: (&str, Value)) -> bool {
    rig.registry.register(first.0, &first.1);
    let id = rig.registry.register(second.0, &second.1)["id"].as_u64().unwrap() as u8;
    let data = framed(id, b"\x00");
    rig.with(|masker| masker.value(None, &data, &mut Vec::new())) == Masked::Withheld
}

#[test]
fn another_tagged_field_does_not_excuse_a_renaming() {
    let message = |fields: &str| proto(&format!("syntax = \"proto3\"; message P {{ {fields} }}"));
    let aliased = and(text("number"), "aliases", json!(["ssn"]));
    for (first, second, expected) in [
        (person(&["ssn!"]), person(&["number", "phone!"]), true),
        (person(&["ssn!"]), person(&["number!"]), false),
        (person(&["ssn!"]), avro(record("P", &[aliased, text("note")])), false),
        (message("string ssn = 1 PII;"), message("string n = 2; string p = 3 PII;"), true),
        (message("string ssn = 1 PII;"), message("string n = 1; string note = 2;"), false),
    ] {
        let found = is_held(&mut Rig::new(), ("t-value", first), ("t-value", second.clone()));
        assert_eq!(found, expected, "{second}");
    }
}

#[test]
fn a_renamed_type_with_its_own_subject_needs_the_tags_of_the_old_one() {
    for (name, fields, expected) in [
        ("v2.User", &["id", "city", "number", "note"][..], true),
        ("Customer", &["id", "city", "number"][..], true),
        ("Customer", &["id", "city", "ssn", "note"][..], true),
        ("Customer", &["id", "city", "number!"][..], false),
        ("v2.User", &["id", "city", "ssn", "note"][..], false),
        ("Order", &["id", "item", "amount"][..], false),
    ] {
        let mut rig = Rig { strategy: Strategy::Record, ..Rig::new() };
        let user = named("User", &["id", "city", "ssn!"]);
        let second = named(name, fields);
        assert_eq!(is_held(&mut rig, ("User", user), (name, second.clone())), expected, "{second}");

        let id = rig.add(name, &second);
        assert_ne!(outcome(&rig, id, None), Masked::Withheld, "it is accepted");
    }
}

#[test]
fn a_renaming_that_is_older_than_the_mask_holds_back_keys_too() {
    let mut rig = Rig::new();
    for name in ["ssn!", "number"] {
        rig.registry.register("t-key", &person(&[name]));
    }
    rig.with(|masker| {
        assert!(masker.key_is_hidden(None, &framed(2, b"\x02x")));
        assert!(masker.doubt().is_some_and(|why| why.contains("version 2 of 't-key'")));
    });
}

fn ask_without_tags(rig: &Rig, method: &str, target: &str) -> Value {
    let setup = Setup { cluster_id: "c", level: "NONE", bytes_max: usize::MAX, departure: None };
    let outcome =
        answer(&rig.registry.state, setup, &WithoutTags, &Request::new(method, target, Vec::new()));
    serde_json::from_slice(&outcome.answer.body).unwrap()
}

#[test]
fn the_list_has_the_fields_of_each_version_and_the_idle_paths() {
    let object = json_schema(json!({"properties": {"l": {"items": {"properties": {"s": {}}}}}}));
    let file =
        |text: &str| proto(&format!("syntax = \"proto3\"; {text} message P {{ string s = 1; }}"));
    for (first, second, [used, idle], field, ambiguous) in [
        (person(&["s"]), person(&["s", "a"]), ["s", "home.s"], "P.s", json!([])),
        (object.clone(), object.clone(), ["**.s", "$..s"], "$.l[].s", json!([])),
        (object.clone(), object, ["$.l.s", "s"], "$.l[].s", json!([])),
        (file(""), file("message A { string a = 1; }"), ["P.s", "x"], "P.s", json!(["A.a"])),
    ] {
        let mut rig = Rig::new();
        rig.add("t-value", &with_path(first, idle));
        rig.add("t-value", &with_path(second, used));
        let list = ask_without_tags(&rig, "GET", "/masks/t");
        assert!((0..2).all(|at| list["versions"][at]["fields"] == json!([field])), "{list}");
        assert_eq!(list["versions"][1]["ambiguous"], ambiguous);
        let idle = format!("The path '{idle}' of the tag PII masks nothing.");
        assert_eq!(list["problems"], json!([idle, "The tag PCI masks nothing."]));
    }
}

//! Which records meet several conditions, and what a search says about those that it cannot see.

use serde_json::{Value, json};

use super::*;
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader, split};

/// The timestamp, the key, the value, and the value of the header `trace`.
type Given<'a> = (i64, &'a str, Option<&'a [u8]>, &'a [u8]);

const RECORDS: [Given<'static>; 4] = [
    (10, "k1", Some(br#"{"customer": "acme", "to": {"city": "Brno"}, "note": null}"#), b"T-1"),
    (20, r#"{"id": 7}"#, Some(br#"{"customer": "ACME", "to": {"city": "Prague"}}"#), b"T-2"),
    (30, "k1", Some(br#"{"customer": "acme", "to": {"city": "Prague"}}"#), b"U-\xff"),
    (40, "k1", None, b"T-4"),
];

/// The indexes of the matching records, and the findings.
fn run(records: &[Given<'_>], conditions: &Value) -> (Vec<i64>, Findings) {
    let conditions = serde_json::from_value(conditions.clone()).expect("they are conditions");
    let search = Search::new(&conditions, Means { has_registry: false, bytes_max: 1 << 20 });
    let search = search.expect("they are within the limits");

    let mut batch = BatchBuilder::new();
    for (timestamp, key, value, trace) in records {
        let headers = [RecordHeader { key: b"trace", value: Some(trace) }].into_iter();
        batch.append_with_headers(*timestamp, Some(key.as_bytes()), *value, headers);
    }
    let bytes = batch.build();
    let batch = split(&bytes).next().expect("there is one").expect("it is whole");
    let mut findings = Findings::default();
    let mut found = Vec::new();
    for record in batch.payload(1 << 24).expect("it unpacks").records() {
        let record = record.expect("it is whole");
        if matches!(search.screen("t", &record, &mut findings), Verdict::Match) {
            found.push(record.offset);
        }
    }
    (found, findings)
}

fn named(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

#[test]
fn a_record_must_meet_all_conditions() {
    let acme = named("customer", "acme");
    for (conditions, expected) in [
        (json!({}), &[0, 1, 2, 3][..]),
        (json!({"fields": [acme]}), &[0, 2]),
        (json!({"fields": [acme], "ignoreCase": true}), &[0, 1, 2]),
        (json!({"fields": [acme, named("to.city", "Prague")]}), &[2]),
        (json!({"fields": [named("note", "null")]}), &[0]),
        (json!({"keyFields": [named("id", "7")], "fields": [{"name": "to"}]}), &[1]),
        (json!({"key": "k1", "headers": [named("trace", "T-*")]}), &[0, 3]),
        (json!({"headers": [named("trace", "U*")]}), &[2]),
        (json!({"since": 20, "until": 40}), &[1, 2]),
        (json!({"texts": ["PRAGUE", "k1"]}), &[2]),
        (json!({"texts": ["t-4"], "within": "headers"}), &[3]),
        (json!({"texts": ["brno"], "within": "key"}), &[]),
        (json!({"texts": ["b.no"]}), &[]),
    ] {
        let (found, findings) = run(&RECORDS, &conditions);
        assert_eq!((&found[..], findings.notes()), (expected, Vec::new()), "{conditions}");
    }
}

#[test]
fn a_name_that_no_record_has_is_reported() {
    let notes = |conditions: Value| run(&RECORDS, &conditions).1.notes();
    assert_eq!(
        notes(json!({"fields": [named("customer", "nobody"), named("to.citty", "Brno")]})),
        ["No searched record has the field to.citty in its value. Did you mean to.city?"]
    );
    assert_eq!(
        notes(json!({"headers": [{"name": "Trace"}], "fields": [{"name": "customer"}]})),
        ["No searched record has the header Trace. Did you mean trace?"]
    );
    assert!(notes(json!({"key": "other", "fields": [{"name": "customer"}]})).is_empty());
}

#[test]
fn records_that_cannot_be_read_are_reported() {
    let large = vec![b' '; 2 << 20];
    for (value, why) in [(&b"\0\0\0\0\x07ab"[..], "no registry"), (&large, "larger than 1 MiB")] {
        let (found, findings) =
            run(&[(1, "k", Some(value), b"")], &json!({"fields": [{"name": "a"}]}));
        assert!(found.is_empty() && findings.is_incomplete() && !findings.has_absent_name());
        assert!(findings.notes()[0].contains(why));
    }
    let (_, findings) = run(&[(1, "k", Some(b"\0\0\0\0\x07ab"), b"")], &json!({"texts": ["x"]}));
    assert!(!findings.is_incomplete() && findings.notes()[0].contains("as they are stored"));
}

#[test]
fn the_number_of_conditions_is_limited() {
    let means = Means { has_registry: false, bytes_max: 0 };
    let with = |count| Conditions { texts: vec!["k".to_owned(); count], ..Conditions::default() };
    assert!(Search::new(&with(CONDITIONS_MAX + 1), means).is_err());
    assert_eq!(run(&RECORDS, &json!({"texts": with(CONDITIONS_MAX).texts})).0, [0, 2, 3]);
}

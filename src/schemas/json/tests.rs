//! JSON Schema's texts, references, rules of compatibility and validation.

use serde_json::{Value, json};

use crate::{Format, Policy, Reader, Reference, Schema, SchemaError, Strictness};

const MODERN: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse_with(text: &Value, references: &[(&str, Value)]) -> Result<Schema, SchemaError> {
    let texts: Vec<_> = references.iter().map(|(name, text)| (*name, text.to_string())).collect();
    let references: Vec<_> = texts.iter().map(|(name, text)| Reference { name, text }).collect();
    Schema::parse(Format::Json, &text.to_string(), &references, Strictness::Strict)
}

fn parse(text: &Value) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn problems(reader: &Schema, writer: &Schema, policy: Policy) -> String {
    let found = reader.incompatibilities(writer, policy);
    found
        .iter()
        .map(|found| format!("{} {}", found.kind, found.path))
        .collect::<Vec<_>>()
        .join(", ")
}

fn validate(schema: &Schema, value: &Value) -> Result<(), String> {
    schema.encode(&[], value, &mut Vec::new()).map_err(|error| error.message)
}

#[test]
fn the_canonical_text_is_compact_and_the_normalized_one_sorted() {
    let text = "\u{feff}{ \"title\": \"T\",\r\n \"properties\": {\"b\": {\"maximum\": 1.50}, \"$$a\": true} }";
    let schema = Schema::parse(Format::Json, text, &[], Strictness::Strict).unwrap();
    assert_eq!(
        schema.canonical(),
        r#"{"title":"T","properties":{"b":{"maximum":1.50},"$$a":true}}"#
    );
    assert_eq!(
        schema.normalized(),
        r#"{"properties":{"$$a":true,"b":{"maximum":1.50}},"title":"T"}"#
    );
    assert_eq!(schema.record_name(&[]).unwrap(), "T");
    assert!(schema.has_top_level_field("b") && !schema.has_top_level_field("title"));
    assert!(schema.check_fields().unwrap_err().message.contains("$$a"));
}

#[test]
fn wrong_keywords_are_refused_in_a_new_schema_and_ignored_in_a_stored_one() {
    let cases = [
        (json!({"type": "record"}), "\"type\" must be"),
        (json!({"required": "a"}), "an array of strings"),
        (json!({"properties": {"a": 1}}), "the schema for \"a\""),
        (json!({"minLength": 1.5}), "an integer"),
        (json!({"exclusiveMinimum": true}), "a number"),
        (json!({"multipleOf": 0}), "other than 0"),
        (json!({"pattern": "(a"}), "is not valid"),
        (json!({"$ref": "#/nowhere"}), "not in the schema"),
        (json!({"$ref": "https://schemas.invalid/a.json"}), "nothing is fetched"),
        (
            json!({"$ref": "#/$defs/a", "$defs": {"a": {"$ref": "#/$defs/b"}, "b": {"$ref": "#/$defs/a"}}}),
            "cycle",
        ),
    ];
    for (text, words) in cases {
        let error = parse_with(&text, &[]).unwrap_err();
        assert!(error.message.contains(words), "{text}: {error}");
        let stored =
            Schema::parse(Format::Json, &text.to_string(), &[], Strictness::Lenient).unwrap();
        assert_eq!(problems(&stored, &stored, Policy::Strict), "");
    }
    assert!(Schema::parse(Format::Json, "[]", &[], Strictness::Lenient).is_err());
}

#[test]
fn a_ref_finds_pointers_anchors_ids_and_references() {
    let references = [
        ("common/id.json", json!({"type": "integer"})),
        ("common/all.json", json!({"definitions": {"id": {"$ref": "id.json"}}})),
        ("other", json!({"$id": "urn:number", "type": "integer"})),
    ];
    let definitions = json!({"a/b c": {"type": "integer"}, "n": {"$id": "#n", "type": "integer"}});
    let targets = [
        "#/definitions/a~1b%20c",
        "#/$defs/n",
        "#n",
        "./common/id.json",
        "https://example.org/v1/common/id.json#",
        "../v1/common/all.json#/definitions/id",
        "urn:number",
    ];
    for target in targets {
        let text = json!({"$id": "https://example.org/v1/root.json", "items": {"$ref": target}, "definitions": definitions});
        let schema = parse_with(&text, &references).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(
            validate(&schema, &json!([1, "a"])).unwrap_err(),
            "at /1: expected an integer, found a string"
        );
    }
    parse(&json!({"$ref": "http://json-schema.org/draft-07/schema#"}));
}

#[test]
fn a_change_in_a_reference_is_a_change_of_the_schema() {
    let text = json!({"properties": {"a": {"$ref": "a.json"}}});
    let [old, new] = ["number", "integer"]
        .map(|name| parse_with(&text, &[("a.json", json!({"type": name}))]).unwrap());
    assert_eq!(problems(&new, &old, Policy::Strict), "TYPE_NARROWED #/properties/a");
    assert_eq!(problems(&old, &new, Policy::Strict), "");
}

#[test]
fn a_wider_schema_reads_a_narrower_one_and_not_the_reverse() {
    let text = json!({"type": "string"});
    let number = json!({"type": "number"});
    let closed =
        |properties: Value| json!({"properties": properties, "additionalProperties": false});
    let tree = |leaf: &str| json!({"properties": {"next": {"$ref": "#"}, "leaf": {"type": leaf}}});
    let cases = [
        (json!({}), text.clone(), "TYPE_CHANGED #/"),
        (json!({"maxLength": 5}), json!({"maxLength": 4}), "MAX_LENGTH_DECREASED #/maxLength"),
        (number.clone(), json!({"type": "number", "minimum": 0}), "MINIMUM_ADDED #/minimum"),
        (
            json!({"multipleOf": 0.1}),
            json!({"multipleOf": 0.3}),
            "MULTIPLE_OF_EXPANDED #/multipleOf",
        ),
        (text.clone(), json!({"type": "string", "pattern": "a"}), "PATTERN_ADDED #/pattern"),
        (json!({"enum": [1.0, 2]}), json!({"enum": [1]}), "ENUM_ARRAY_NARROWED #/enum"),
        (json!({"type": ["null", "string"]}), text.clone(), "TYPE_CHANGED #/"),
        (json!({"oneOf": [number, text]}), json!({"oneOf": [text]}), "SUM_TYPE_NARROWED #/"),
        (
            json!({"type": "string", "enum": ["a", "b"]}),
            json!({"type": "string", "enum": ["a"]}),
            "COMBINED_TYPE_SUBSCHEMAS_CHANGED #/",
        ),
        (json!({"not": {"type": "integer"}}), json!({"not": number}), "NOT_TYPE_EXTENDED #/not"),
        (
            json!({"properties": {}}),
            json!({"properties": {"a": text}}),
            "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a",
        ),
        (
            closed(json!({"a": text})),
            closed(json!({})),
            "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a",
        ),
        (
            json!({"properties": {"a": text}}),
            json!({"properties": {"a": text}, "required": ["a"]}),
            "REQUIRED_ATTRIBUTE_ADDED #/required/a",
        ),
        (
            json!({"type": "object"}),
            json!({"type": "object", "dependencies": {"a": ["b"]}}),
            "DEPENDENCY_ARRAY_ADDED #/dependencies/a",
        ),
        (
            json!({"items": [text]}),
            json!({"items": [text, text]}),
            "ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/1",
        ),
        (
            json!({"$schema": MODERN, "type": "object"}),
            json!({"$schema": MODERN, "unevaluatedProperties": false}),
            "UNEVALUATED_PROPERTIES_REMOVED #/unevaluatedProperties",
        ),
        (tree("number"), tree("integer"), "TYPE_NARROWED #/properties/leaf"),
    ];
    for (wide, narrow, expected) in cases {
        assert_eq!(problems(&parse(&wide), &parse(&narrow), Policy::Strict), "", "{wide}");
        assert_eq!(problems(&parse(&narrow), &parse(&wide), Policy::Strict), expected, "{wide}");
    }
}

#[test]
fn branches_are_paired_even_if_the_first_choice_must_be_undone() {
    let up_to = |limits: &[u32]| {
        parse(&json!({"anyOf": limits.iter().map(|n| json!({"maximum": n})).collect::<Vec<_>>()}))
    };
    assert_eq!(problems(&up_to(&[9, 5, 3]), &up_to(&[2, 4, 8]), Policy::Strict), "");
    assert_eq!(problems(&up_to(&[5, 9]), &up_to(&[5, 2, 2]), Policy::Strict), "");
    assert_eq!(
        problems(&up_to(&[9, 3]), &up_to(&[4, 8]), Policy::Strict),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED #/"
    );
}

#[test]
fn an_open_object_gains_a_property_only_under_the_lenient_policy_and_the_message_says_so() {
    let old = parse(&json!({"type": "object"}));
    let new = parse(&json!({"properties": {"a": {"type": "string"}}}));
    let message = new.incompatibilities(&old, Policy::Strict)[0].message(Reader::New);
    for words in [
        "{errorType:\"OPTIONAL_PROPERTY_ADDED",
        "The old schema is open",
        "'#/properties/a'",
        "LENIENT",
    ] {
        assert!(message.contains(words), "{message}");
    }
    assert_eq!(problems(&new, &old, Policy::Lenient), "");
    let required = parse(&json!({"properties": {"a": {"type": "string"}}, "required": ["a"]}));
    assert_ne!(problems(&required, &old, Policy::Lenient), "");
}

#[test]
fn each_keyword_takes_one_value_and_refuses_another() {
    let draft_4 = "http://json-schema.org/draft-04/schema#";
    let cases = [
        (json!({"type": "integer"}), json!(1.0), json!(1.5)),
        (json!({"maxLength": 1}), json!("😀"), json!("ab")),
        (json!({"minLength": 1}), json!(7), json!("")),
        (json!({"maximum": i64::MAX - 1}), json!(i64::MAX - 1), json!(i64::MAX)),
        (json!({"exclusiveMinimum": 1}), json!(1.1), json!(1)),
        (json!({"$schema": draft_4, "maximum": 1, "exclusiveMaximum": true}), json!(0), json!(1)),
        (json!({"multipleOf": 0.01}), json!(19.99), json!(0.001)),
        (json!({"pattern": r"^[\w-.]+\/\d$"}), json!("a-b.c/1"), json!("é/1")),
        (json!({"pattern": r"^(?=.*\d)\p{L}"}), json!("é1"), json!("éa")),
        (json!({"enum": [{"a": 1, "b": [2]}]}), json!({"b": [2.0], "a": 1}), json!({"a": 1})),
        (json!({"const": null}), json!(null), json!(false)),
        (json!({"oneOf": [{"minimum": 1}, {"maximum": 2}]}), json!(3), json!(2)),
        (json!({"not": {"type": "null"}}), json!(1), json!(null)),
        (
            json!({"if": {"minimum": 5}, "then": {"multipleOf": 5}, "else": {"const": 1}}),
            json!(10),
            json!(2),
        ),
        (json!({"items": [true], "additionalItems": false}), json!([1]), json!([1, 2])),
        (json!({"uniqueItems": true}), json!([1, "1"]), json!([1, 1.0])),
        (json!({"contains": {"const": 1}}), json!([0, 1]), json!([])),
        (json!({"required": ["a"]}), json!({"a": null}), json!({})),
        (
            json!({"patternProperties": {"^x": true}, "additionalProperties": false}),
            json!({"x1": 1}),
            json!({"y": 1}),
        ),
        (json!({"propertyNames": {"maxLength": 1}}), json!({"a": 1}), json!({"ab": 1})),
        (json!({"dependencies": {"a": ["b"]}}), json!({"b": 1}), json!({"a": 1})),
        (
            json!({"dependencies": {"a": {"maxProperties": 1}}}),
            json!({"a": 1}),
            json!({"a": 1, "b": 1}),
        ),
        (
            json!({"$schema": MODERN, "prefixItems": [true], "items": {"type": "null"}}),
            json!([1, null]),
            json!([1, 1]),
        ),
        (json!({"$schema": MODERN, "contains": true, "maxContains": 1}), json!([1]), json!([1, 2])),
        (
            json!({"$schema": MODERN, "$ref": "#/$defs/a", "maximum": 1, "$defs": {"a": {}}}),
            json!(1),
            json!(2),
        ),
        (
            json!({"$schema": MODERN, "anyOf": [true, {"properties": {"a": {"const": 1}}}], "unevaluatedProperties": false}),
            json!({"a": 1}),
            json!({"a": 2}),
        ),
    ];
    for (text, good, bad) in cases {
        let schema = parse(&text);
        assert_eq!(validate(&schema, &good), Ok(()), "{text}");
        assert!(validate(&schema, &bad).is_err(), "{text}");
    }
}

#[test]
fn a_record_is_decoded_even_if_it_does_not_fit() {
    let schema = parse(&json!({"type": "string"}));
    assert_eq!(schema.decode(&[], br#" {"a": [1, 0.1]} "#).unwrap(), json!({"a": [1, 0.1]}));
    assert!(schema.decode(&[], b"{\xff").unwrap_err().message.contains("not UTF-8"));
    assert!(
        schema.decode(&[], &[b'['; 100_000]).unwrap_err().message.contains("nested too deeply")
    );
}

#[test]
fn a_pattern_that_explodes_costs_an_error() {
    let backtracks = parse(&json!({"pattern": r"^(a*)*\1b(?=c)"}));
    assert!(validate(&backtracks, &json!("a".repeat(40))).is_err());
    let huge = parse(&json!({"pattern": "((a{1000}){1000}){1000}"}));
    assert!(validate(&huge, &json!("a")).unwrap_err().contains("too large"));
}

#[test]
fn refs_into_a_constant_do_not_multiply_it() {
    let nested = (0..50).fold(json!("a".repeat(900_000)), |inner, _| json!({"const": inner}));
    let refs: Vec<_> =
        (0..50).map(|depth| json!({"$ref": format!("#/a{}", "/const".repeat(depth))})).collect();
    let error = parse_with(&json!({"a": nested, "allOf": refs}), &[]).map(drop).unwrap_err();
    assert!(error.message.ends_with("are too large"), "{error}");
}

#[test]
fn wide_classes_that_ignore_case_are_counted() {
    let with = |class: &str| parse(&json!({"pattern": format!("(?i){}", class.repeat(300))}));
    assert!(validate(&with(r"\p{L}{0}"), &json!("a")).unwrap_err().contains("too large"));
    assert_eq!(validate(&with("[a-z]"), &json!("A".repeat(300))), Ok(()));
}

#[test]
fn a_match_pays_for_its_states_and_for_each_pass_over_the_text() {
    let check = |pattern: &str, bytes: usize| {
        validate(&parse(&json!({"pattern": pattern})), &json!("a".repeat(bytes)))
    };
    assert!(check("[ab]*a[ab]{1000}c", 1_000_000).unwrap_err().contains("too long"));
    assert!(check("(?=a*b)", 15_000).unwrap_err().contains("too long"));
    assert_eq!(check("^[a-z]+$", 1_000_000), Ok(()));
    assert_eq!(check("^(?!b)[a-z]+$", 15_000), Ok(()));
}

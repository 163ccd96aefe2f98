//! Avro's texts, rules and records. The expected texts and bytes are those of Apache Avro 1.12 for Java.

use serde_json::{Value, json};

use crate::{ErrorKind, Format, Policy, Reader, Reference, Schema, Strictness};

fn parse(text: &str) -> Schema {
    Schema::parse(Format::Avro, text, &[], Strictness::Strict)
        .unwrap_or_else(|e| panic!("{text}: {e}"))
}

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

/// The kind and the path of each incompatibility.
fn problems(reader: &str, writer: &str) -> String {
    let found = parse(reader).incompatibilities(&parse(writer), Policy::Strict);
    found
        .iter()
        .map(|found| format!("{} {}", found.kind, found.path))
        .collect::<Vec<_>>()
        .join(", ")
}

fn encode(schema: &Schema, value: &Value) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    schema.encode(&[], value, &mut out).map(|()| out).map_err(|error| error.message)
}

#[test]
fn the_canonical_text_has_javas_order_and_short_names() {
    let schema = parse(
        r#"{"aliases":["a.Old","b.Older"], "x":1.50, "fields":[ // a comment
            {"y":[], "aliases":["q"], "order":"DESCENDING", "default":"NaN", "doc":"d", "type":{"type":"double"}, "name":"p"},
            {"name":"early", "type":"a.E"},
            {"name":"e", "type":{"default":"X", "symbols":["X"], "name":"E", "type":"enum"}},
            {"name":"f", "type":{"size":2, "namespace":"", "name":"F", "type":"fixed"}, "order":"ascending"},
            {"name":"next", "type":["null", {"type":"a.R"}]}
        ], "doc":"", "name":"a.R", "type":"record"}"#,
    );
    let expected = concat!(
        r#"{"type":"record","name":"R","namespace":"a","doc":"","fields":["#,
        r#"{"name":"p","type":"double","doc":"d","default":"NaN","order":"descending","aliases":["q"],"y":[]},"#,
        r#"{"name":"early","type":{"type":"enum","name":"E","symbols":["X"],"default":"X"}},{"name":"e","type":"E"},"#,
        r#"{"name":"f","type":{"type":"fixed","name":"F","namespace":"","size":2}},"#,
        r#"{"name":"next","type":["null","R"]}],"x":1.5,"aliases":["Old","b.Older"]}"#
    );
    assert_eq!(schema.canonical(), expected);
    assert_eq!(parse(expected).canonical(), expected);
    assert_eq!(schema.record_name(&[]).unwrap(), "a.R");
    assert!(schema.has_top_level_field("next") && !schema.has_top_level_field("q"));
}

#[test]
fn the_normalized_text_sorts_attributes_and_spells_defaults_in_one_way() {
    let schema = parse(&record(
        r#"{"name":"a","type":"double","default":1,"z":{"b":1,"a":2},"y":0,"aliases":["c","b"]},
           {"name":"d","type":{"type":"bytes","scale":2,"a":1,"precision":4,"logicalType":"decimal"}}"#,
    ));
    let fields = concat!(
        r#"{"name":"a","type":"double","default":1.0,"aliases":["b","c"],"y":0,"z":{"a":2,"b":1}},"#,
        r#"{"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2,"a":1}}"#
    );
    assert_eq!(schema.normalized(), record(fields));
}

#[test]
fn references_are_named_in_the_canonical_text_and_written_into_the_resolved_one() {
    let inner = r#"{"type":"fixed","name":"F","namespace":"a","size":1}"#;
    let middle =
        r#"{"type":"record","name":"M","namespace":"b","fields":[{"name":"f","type":"a.F"}]}"#;
    let references =
        [Reference { name: "a.F", text: inner }, Reference { name: "b.M", text: middle }];
    let resolved =
        record(&format!(r#"{{"name":"m","type":{}}}"#, middle.replace("\"a.F\"", inner)));
    let named = record(r#"{"name":"m","type":"b.M"}"#);
    for text in [&named, &resolved] {
        let schema = Schema::parse(Format::Avro, text, &references, Strictness::Strict).unwrap();
        assert_eq!(
            (schema.canonical(), schema.formatted("resolved")),
            (named.as_str(), resolved.clone())
        );
    }
    let error =
        Schema::parse(Format::Avro, &named, &references[1..], Strictness::Strict).unwrap_err();
    assert!(
        error.message.starts_with(r#"in the reference "b.M": the type "a.F" is not defined"#),
        "{error}"
    );
}

#[test]
fn wrong_schemas_are_refused_and_stored_ones_may_have_wrong_names_and_defaults() {
    let fixed = |size| {
        format!(r#"{{"name":"f{size}","type":{{"type":"fixed","name":"F","size":{size}}}}}"#)
    };
    let cases = [
        (record(r#"{"name":"a-b","type":"int"}"#), "not a valid name", true),
        (
            r#"{"type":"fixed","name":"F","namespace":"1a","size":1}"#.into(),
            "not a valid name",
            true,
        ),
        (
            record(r#"{"name":"a","type":"int","default":2147483648}"#),
            "does not fit its type int",
            true,
        ),
        (record(r#"{"name":"a","type":["null","int"],"default":"x"}"#), "does not fit", true),
        (record(r#"{"name":"a","type":"R","default":{}}"#), "contains itself", true),
        (
            record(r#"{"name":"a","type":"int"},{"name":"a","type":"int"}"#),
            "field \"a\" twice",
            false,
        ),
        (record(r#"{"name":"a","type":"str"}"#), "\"str\" is not defined", false),
        (record(r#"{"name":"a"}"#), "needs \"type\"", false),
        (record(&[fixed(1), fixed(2)].join(",")), "defined twice", false),
        (
            r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#.into(),
            "one of its symbols",
            false,
        ),
        (r#"{"type":"fixed","name":"int","size":1}"#.into(), "cannot be named", false),
        (r#"["int",{"type":"int","logicalType":"date"}]"#.into(), "\"int\" twice", false),
        (r#"["int",["long"]]"#.into(), "cannot contain a union", false),
        ("7".into(), "needs \"type\"", false),
    ];
    for (text, words, is_tolerated) in cases {
        let error = Schema::parse(Format::Avro, &text, &[], Strictness::Strict).unwrap_err();
        assert!(error.message.contains(words), "{text}: {error}");
        let stored = Schema::parse(Format::Avro, &text, &[], Strictness::Lenient);
        assert_eq!(stored.is_ok(), is_tolerated, "{text}");
    }
}

#[test]
fn primitives_are_promoted_only_as_avro_allows() {
    let names = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
    let promotions = "int>long int>float int>double long>float long>double float>double bytes>string string>bytes";
    for (writer, reader) in names.iter().flat_map(|writer| names.map(|reader| (*writer, reader))) {
        let fits = writer == reader || promotions.contains(&format!("{writer}>{reader}"));
        let found = problems(&format!("\"{reader}\""), &format!("\"{writer}\""));
        assert_eq!(found, if fits { "" } else { "TYPE_MISMATCH /" }, "{writer} to {reader}");
    }
}

#[test]
fn each_rule_of_resolution_names_its_place() {
    let symbols = |rest: &str| format!(r#"{{"type":"enum","name":"E","symbols":{rest}}}"#);
    let fixed = |rest: &str| format!(r#"{{"type":"fixed",{rest}}}"#);
    let a = r#"{"name":"a","type":"int"}"#;
    let b = r#"{"name":"b","type":"int"}"#;
    let renamed = r#"{"name":"b","type":"long","aliases":["a"]}"#;
    let list = |of: &str| {
        record(&format!(r#"{{"name":"n","type":["null","R"]}},{{"name":"v","type":"{of}"}}"#))
    };
    let cases = [
        (record(a), record(&[a, b].join(",")), ""),
        (record(&[a, b].join(",")), record(a), "READER_FIELD_MISSING_DEFAULT_VALUE /fields/1"),
        (record(r#"{"name":"b","type":"int","default":0}"#), record(a), ""),
        (record(renamed), record(a), ""),
        (record(a), record(renamed), "READER_FIELD_MISSING_DEFAULT_VALUE /fields/0"),
        (record(renamed), record(&[a, b].join(",")), "READER_FIELD_AMBIGUOUS /fields/0"),
        (symbols(r#"["A"]"#), symbols(r#"["A","B"]"#), "MISSING_ENUM_SYMBOLS /symbols"),
        (symbols(r#"["A"],"default":"A""#), symbols(r#"["A","B"]"#), ""),
        (fixed(r#""name":"x.F","size":1"#), fixed(r#""name":"y.F","size":1"#), ""),
        (fixed(r#""name":"x.G","size":1,"aliases":["F"]"#), fixed(r#""name":"x.F","size":1"#), ""),
        (
            fixed(r#""name":"G","size":2"#),
            fixed(r#""name":"F","size":1"#),
            "NAME_MISMATCH /name, FIXED_SIZE_MISMATCH /size",
        ),
        (r#"["null","long"]"#.into(), r#""int""#.into(), ""),
        (r#"["null","long"]"#.into(), r#"["int","string"]"#.into(), "MISSING_UNION_BRANCH /1"),
        (r#""long""#.into(), r#"["int","null"]"#.into(), "TYPE_MISMATCH /1"),
        (
            r#"{"type":"map","values":"int"}"#.into(),
            r#"{"type":"map","values":"long"}"#.into(),
            "TYPE_MISMATCH /values",
        ),
        (list("long"), list("int"), ""),
        (
            list("int"),
            list("long"),
            "MISSING_UNION_BRANCH /fields/0/type/1, TYPE_MISMATCH /fields/1/type",
        ),
    ];
    for (reader, writer, expected) in cases {
        assert_eq!(problems(&reader, &writer), expected, "{reader} reads {writer}");
    }
}

#[test]
fn a_message_names_the_field_whose_type_differs() {
    let with = |inner: &str| {
        let to = format!(
            r#"{{"type":"record","name":"To","fields":[{{"name":"zip","type":"{inner}"}}]}}"#
        );
        parse(&record(&format!(r#"{{"name":"to","type":{{"type":"array","items":{to}}}}}"#)))
    };
    let found = with("string").incompatibilities(&with("int"), Policy::Strict);
    assert!(found[0].message(Reader::New).contains("in the field 'to.zip' (path"));
}

#[test]
fn a_message_advises_a_change_of_the_new_schema() {
    let found = parse(&record(r#"{"name":"a","type":"int"}"#))
        .incompatibilities(&parse(&record("")), Policy::Strict);
    assert_eq!(
        found[0].message(Reader::New),
        "{errorType:'READER_FIELD_MISSING_DEFAULT_VALUE', description:'The old schema does not write the field 'a', \
         and the new schema has no default for it (path '/fields/0'). Give the field a default, or its former name as \
         an alias', additionalInfo:'a'}"
    );
    let forward = found[0].message(Reader::Old);
    assert!(
        forward.contains("The new schema does not write") && forward.contains("Keep the field"),
        "{forward}"
    );
}

#[test]
fn every_type_goes_to_avros_json_and_back() {
    let cases: [(&str, Value, &[u8]); 12] = [
        (r#""null""#, json!(null), &[]),
        (r#""boolean""#, json!(true), &[1]),
        (r#""int""#, json!(-65), &[0x81, 1]),
        (r#""long""#, json!(i64::MIN), &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        (r#""float""#, json!(0.1), &[0xcd, 0xcc, 0xcc, 0x3d]),
        (r#""double""#, json!("-Infinity"), &[0, 0, 0, 0, 0, 0, 0xf0, 0xff]),
        (r#""string""#, json!("é"), &[4, 0xc3, 0xa9]),
        (r#""bytes""#, json!("\0é"), &[0, 0xe9]),
        (r#"{"type":"array","items":"bytes"}"#, json!(["é", ""]), &[4, 2, 0xe9, 0, 0]),
        (
            r#"{"type":"map","values":["null","int"]}"#,
            json!({"a": {"int": 1}, "b": null}),
            &[4, 2, 97, 2, 2, 2, 98, 0, 0],
        ),
        (
            r#"["null",{"type":"enum","name":"a.E","symbols":["X","Y"]}]"#,
            json!({"a.E": "Y"}),
            &[2, 2],
        ),
        (
            &record(r#"{"name":"f","type":{"type":"fixed","name":"F","size":2}}"#),
            json!({"f": "ab"}),
            b"ab",
        ),
    ];
    for (text, value, bytes) in cases {
        let schema = parse(text);
        assert_eq!(encode(&schema, &value).unwrap(), bytes, "{text}");
        assert_eq!(schema.decode(&[], bytes).unwrap(), value, "{text}");
    }
    let in_sized_blocks = [1, 2, 2, 1, 2, 4, 0];
    let array = parse(r#"{"type":"array","items":"int"}"#);
    assert_eq!(array.decode(&[], &in_sized_blocks).unwrap(), json!([1, 2]));
}

#[test]
fn a_logical_type_must_keep_the_meaning_of_stored_values() {
    let logical = |kind: &str, name: &str| json!({"type": kind, "logicalType": name});
    let decimal = |precision: u32, scale: u32| {
        let mut decimal = logical("bytes", "decimal");
        decimal["precision"] = json!(precision);
        decimal["scale"] = json!(scale);
        decimal
    };
    let fixed = |scale: u32| {
        let mut fixed = decimal(9, scale);
        fixed["type"] = json!("fixed");
        fixed["name"] = json!("F");
        fixed["size"] = json!(8);
        fixed
    };
    let millis = || logical("long", "timestamp-millis");
    let micros = || logical("long", "timestamp-micros");
    let debezium =
        |name| json!({"type": "long", "connect.name": format!("io.debezium.time.{name}")});
    for (reader, writer, is_compatible) in [
        (decimal(9, 3), decimal(9, 2), false),
        (decimal(8, 2), decimal(9, 2), false),
        (decimal(9, 2), json!("string"), false),
        (json!("bytes"), decimal(9, 2), false),
        (logical("bytes", "big-decimal"), decimal(9, 2), false),
        (fixed(3), fixed(2), false),
        (micros(), millis(), false),
        (debezium("MicroTimestamp"), debezium("Timestamp"), false),
        (debezium("Timestamp"), debezium("Timestamp"), true),
        (json!(["null", micros(), "double"]), json!(["null", millis()]), false),
        (logical("long", "local-timestamp-millis"), millis(), false),
        (logical("long", "time-micros"), logical("int", "time-millis"), false),
        (millis(), logical("int", "date"), false),
        (decimal(10, 2), decimal(9, 2), true),
        (json!(["null", millis()]), millis(), true),
        (millis(), json!("long"), true),
        (json!("long"), logical("int", "date"), true),
        (logical("string", "uuid"), json!("string"), true),
    ] {
        let found = problems(&reader.to_string(), &writer.to_string());
        let kind = found.split(' ').next();
        let expected = if is_compatible { "" } else { "LOGICAL_TYPE_MISMATCH" };
        assert_eq!(kind, Some(expected), "{reader} reads {writer}");
    }
}

#[test]
fn logical_types_have_a_stored_and_a_readable_form() {
    let decimal = r#""bytes","logicalType":"decimal","precision":20,"scale":2"#;
    let cases = [
        (r#""int","logicalType":"date""#, json!(19_782), json!("2024-02-29")),
        (r#""int","logicalType":"date""#, json!(-719_528), json!("0000-01-01")),
        (r#""int","logicalType":"date""#, json!(i32::MAX), json!(i32::MAX)),
        (r#""int","logicalType":"time-millis""#, json!(3_723_040), json!("01:02:03.040")),
        (
            r#""long","logicalType":"timestamp-millis""#,
            json!(-1),
            json!("1969-12-31T23:59:59.999Z"),
        ),
        (
            r#""long","logicalType":"timestamp-nanos""#,
            json!(i64::MIN),
            json!("1677-09-21T00:12:43.145224192Z"),
        ),
        (
            r#""long","logicalType":"local-timestamp-micros""#,
            json!(1),
            json!("1970-01-01T00:00:00.000001"),
        ),
        (decimal, json!("\u{4}\u{d2}"), json!(12.34)),
        (decimal, json!("\0\u{80}"), json!(1.28)),
        (decimal, json!("\u{80}"), json!(-1.28)),
        (decimal, json!("12"), json!(125.94)),
        (decimal, json!("\u{1}\0\0\0\0\0\0\0"), json!("720575940379279.36")),
        (
            r#""fixed","name":"F","size":3,"logicalType":"decimal","precision":4"#,
            json!("ÿÿÿ"),
            json!(-1),
        ),
        (
            r#""fixed","name":"F","size":16,"logicalType":"uuid""#,
            json!("0123456789abcdef"),
            json!("30313233-3435-3637-3839-616263646566"),
        ),
    ];
    for (rest, stored, readable) in cases {
        let schema = parse(&format!(r#"{{"type":{rest}}}"#));
        let bytes = encode(&schema, &stored).unwrap();
        assert_eq!(schema.decode(&[], &bytes).unwrap(), stored);
        assert_eq!(schema.decode_readable(&[], &bytes).unwrap(), readable);
        assert_eq!(encode(&schema, &readable).unwrap(), bytes, "{readable}");
    }
    let timestamp = parse(r#"{"type":"long","logicalType":"timestamp-millis"}"#);
    assert_eq!(encode(&timestamp, &json!("1970-01-01T01:00:00.001+01:00")).unwrap(), [2]);
    for wrong in ["2023-02-29T00:00:00Z", "2024-01-01T00:00:00", "2024-01-01T00:00:00.0001Z"] {
        assert!(encode(&timestamp, &json!(wrong)).is_err(), "{wrong}");
    }
    assert!(encode(&parse(&format!(r#"{{"type":{decimal}}}"#)), &json!(1.234)).is_err());
}

#[test]
fn a_value_may_leave_out_wrappers_and_defaults_and_an_error_names_its_place() {
    let schema = parse(&record(
        r#"{"name":"a","type":["null","float","int"],"default":null},
           {"name":"b","type":{"type":"array","items":["null","R"]},"default":[]}"#,
    ));
    let bytes = encode(&schema, &json!({"b": [{"a": 7}]})).unwrap();
    assert_eq!(
        schema.decode(&[], &bytes).unwrap(),
        json!({"a": null, "b": [{"R": {"a": {"int": 7}, "b": []}}]})
    );
    assert_eq!(
        schema.decode_readable(&[], &bytes).unwrap(),
        json!({"a": null, "b": [{"a": 7, "b": []}]})
    );
    let errors = [
        (json!({"c": 1}), "the schema has no field \"c\""),
        (
            json!({"b": [null, {"a": "x"}]}),
            "at /b/1/a: a string fits no branch of the union: null, float, int",
        ),
        (json!({"a": {"int": 1_i64 << 31}}), "at /a: the number is too large for an int"),
    ];
    for (value, message) in errors {
        assert_eq!(encode(&schema, &value).unwrap_err(), message);
    }
    let mut out = vec![9];
    assert!(schema.encode(&[], &json!({"a": 1, "b": 2}), &mut out).is_err());
    assert_eq!(out, [9]);
}

#[test]
fn a_small_payload_cannot_announce_a_huge_record() {
    let billion = [0x80, 0xa8, 0xd6, 0xb9, 0x07];
    let nulls = parse(r#"{"type":"array","items":"null"}"#);
    assert_eq!(nulls.decode(&[], &billion).unwrap_err().kind, ErrorKind::TooLarge);
    assert!(parse(r#""string""#).decode(&[], &billion).unwrap_err().message.contains("cut off"));
    let endless = parse(&record(r#"{"name":"a","type":"R"}"#));
    assert!(endless.decode(&[], &[]).unwrap_err().message.contains("nested too deeply"));
}

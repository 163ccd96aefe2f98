//! Hostile schemas and payloads for Avro and JSON Schema: the limits, and random damage.
//!
//! `SCHEMA_FUZZ_ROUNDS=200000 cargo test -p vltava-schemas damaged` runs longer.

use serde_json::{Value, json};

use crate::limits::DEPTH_MAX;
use crate::{
    ErrorKind, Format, Policy, Reference, Schema, SchemaError, Strictness, TEXT_BYTES_MAX,
};

fn parse(format: Format, text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(format, text, &[], Strictness::Strict)
}

/// Runs a test with half the usual thread stack, so that real callers have room too.
fn on_a_small_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

/// Nests `core` in `depth` copies of `level`, which has `@` where the next level goes, and `%` for its number.
fn nested(level: &str, core: &str, depth: usize) -> String {
    let (before, after) = level.split_once('@').unwrap();
    let befores: String = (0..depth).map(|n| before.replace('%', &n.to_string())).collect();
    [befores, core.to_owned(), after.repeat(depth)].concat()
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

#[test]
fn a_new_schema_of_a_megabyte_is_refused_and_a_stored_one_is_read() {
    let text = json!({"type": "string", "doc": "x".repeat(TEXT_BYTES_MAX)}).to_string();
    for format in [Format::Avro, Format::Json] {
        assert_eq!(parse(format, &text).unwrap_err().kind, ErrorKind::TooLarge);
        assert!(Schema::parse(format, &text, &[], Strictness::Lenient).is_ok());
    }
}

#[test]
fn a_number_that_grows_when_printed_is_refused_or_can_be_read_again() {
    let text = |digits: usize| format!(r#"{{"const":{}e-{}}}"#, "1".repeat(digits), digits + 5);
    let longest = parse(Format::Json, &text(993)).unwrap();
    assert_eq!(longest.normalized(), longest.canonical());
    assert!(parse(Format::Json, &text(994)).is_err());
}

#[test]
fn the_deepest_schemas_work_and_deeper_ones_are_refused() {
    on_a_small_stack(|| {
        let record = r#"["null",{"type":"record","name":"R%","fields":[{"name":"a","type":@}]}]"#;
        let cases = [
            (Format::Avro, record, "\"int\"", r#"{"a":@}"#),
            (Format::Avro, r#"{"type":"array","items":@}"#, "\"int\"", "[@]"),
            (
                Format::Json,
                r#"{"type":["object","null"],"not":false,"properties":{"a":@}}"#,
                "{}",
                r#"{"a":@}"#,
            ),
            (Format::Json, r#"{"items":@}"#, "{}", "[@]"),
        ];
        for (format, level, core, value) in cases {
            let schema = parse(format, &nested(level, core, DEPTH_MAX)).unwrap();
            assert_eq!(
                parse(format, &schema.normalized())
                    .unwrap()
                    .incompatibilities(&schema, Policy::Strict),
                []
            );
            let value: Value = serde_json::from_str(&nested(value, "1", DEPTH_MAX)).unwrap();
            let mut bytes = Vec::new();
            schema.encode(&[], &value, &mut bytes).unwrap();
            assert_eq!(schema.decode_readable(&[], &bytes).unwrap(), value);
            for depth in [DEPTH_MAX + 1, 1000] {
                let error = parse(format, &nested(level, core, depth)).unwrap_err();
                assert!(error.message.contains("nested too deeply"), "{error}");
            }
        }
        let deep = nested(r#"{"a":@}"#, "1", 4 * DEPTH_MAX);
        for format in [Format::Avro, Format::Json] {
            let schema = parse(format, &format!(r#"{{"type":"string","const":{deep}}}"#)).unwrap();
            assert!(schema.normalized().contains(&deep));
        }
    });
}

#[test]
fn long_chains_and_cycles_need_no_stack() {
    on_a_small_stack(|| {
        let chain = |last: &str| {
            let links =
                list(3000, |n| format!(r##""{n}":{{"items":{{"$ref":"#/$defs/{}"}}}}"##, n + 1));
            let text = format!(
                r##"{{"$ref":"#/$defs/0","$defs":{{{links},"3000":{{"type":"{last}"}}}}}}"##
            );
            parse(Format::Json, &text).unwrap()
        };
        assert_eq!(
            chain("integer").incompatibilities(&chain("number"), Policy::Strict)[0].kind,
            "TYPE_NARROWED"
        );

        for keyword in [
            r##""allOf":[{"$ref":"#"}]"##,
            r##""dependencies":{"a":{"$ref":"#"}}"##,
            r##""if":{"$ref":"#"}"##,
        ] {
            let circle = parse(Format::Json, &format!("{{{keyword}}}")).unwrap();
            assert!(
                circle
                    .encode(&[], &json!({"a": 1}), &mut Vec::new())
                    .unwrap_err()
                    .message
                    .contains("cycle")
            );
        }

        let link = |n| {
            format!(
                r#"{{"type":"record","name":"R{n}","fields":[{{"name":"a","type":"R{}"}}]}}"#,
                (n + 1) % 3000
            )
        };
        let error = parse(Format::Avro, &format!("[{}]", list(3000, link))).unwrap_err();
        assert!(error.message.contains("nested too deeply"), "{error}");
        let references = [Reference { name: "R1", text: &link(1) }];
        assert!(Schema::parse(Format::Avro, &link(0), &references, Strictness::Strict).is_err());
    });
}

#[test]
fn a_comparison_that_explodes_is_an_incompatibility() {
    let union = |first: usize| {
        let branches = list(1000, |n| format!(r#"{{"const":{}}}"#, first + n));
        parse(Format::Json, &format!(r#"{{"anyOf":[{branches}]}}"#)).unwrap()
    };
    let found = union(0).incompatibilities(&union(1000), Policy::Strict);
    assert_eq!(found[0].kind, "COMPARISON_TOO_COMPLEX");
    assert_eq!(union(0).incompatibilities(&union(0), Policy::Strict), []);
}

#[test]
fn a_value_that_doubles_the_work_at_each_level_costs_an_error() {
    let twice = list(40, |n| {
        format!(r##""{n}":{{"allOf":[{{"$ref":"#/$defs/{0}"}},{{"$ref":"#/$defs/{0}"}}]}}"##, n + 1)
    });
    let json = format!(r##"{{"$ref":"#/$defs/0","$defs":{{{twice},"40":true}}}}"##);
    let both = r#"[{"name":"a","type":["A","B"]}]"#;
    let avro = format!(
        r#"[{{"type":"record","name":"A","fields":{both}}},{{"type":"record","name":"B","fields":{both}}}]"#
    );
    let value: Value = serde_json::from_str(&nested(r#"{"a":@}"#, "1", 60)).unwrap();
    for (format, text) in [(Format::Json, json), (Format::Avro, avro)] {
        let error = parse(format, &text).unwrap().encode(&[], &value, &mut Vec::new()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::TooLarge, "{error}");
    }
}

/// A seeded xorshift generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % end.max(1) as u64) as usize
    }

    fn damage_bytes(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len());
            let end = bytes.len().min(at + self.below(3));
            let new = [self.below(256) as u8, 0xff, 0, b'"', b'\\', b'-'][self.below(6)];
            bytes.splice(at..end, vec![new; [0, 1, 1, 9][self.below(4)]]);
        }
        bytes
    }

    fn part<'a>(&mut self, value: &'a mut Value) -> &'a mut Value {
        let count =
            value.as_array().map(Vec::len).or(value.as_object().map(|o| o.len())).unwrap_or(0);
        if count == 0 || self.below(5) == 0 {
            return value;
        }
        let at = self.below(count);
        match value {
            Value::Array(items) => self.part(&mut items[at]),
            Value::Object(entries) => self.part(entries.values_mut().nth(at).unwrap()),
            _ => value,
        }
    }

    /// Replaces one part of the value by another, so that the result is still JSON.
    fn damage_value(&mut self, value: &Value) -> Value {
        let mut value = value.clone();
        let odd = [
            json!(-1),
            json!(i64::MIN),
            json!(1e300),
            json!(""),
            json!("é.#%"),
            json!([]),
            json!({}),
        ];
        let new = odd.get(self.below(20)).cloned().unwrap_or_else(|| self.part(&mut value).clone());
        *self.part(&mut value) = new;
        value
    }
}

fn samples() -> [(Format, Value, Value); 2] {
    let avro = json!({"type": "record", "name": "a.R", "aliases": ["Q"], "fields": [
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["X", "Y"]}, "default": "X"},
        {"name": "d", "type": {"type": "fixed", "name": "D", "size": 4, "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "t", "type": {"type": "long", "logicalType": "timestamp-micros"}},
        {"name": "m", "type": {"type": "map", "values": ["null", "float", "bytes", "boolean"]}, "default": {}},
        {"name": "n", "type": {"type": "array", "items": ["string", "R"]}, "default": []},
    ]});
    let record = json!({"d": 1.5, "t": "2024-02-29T10:00:00+01:00", "m": {"a": 0.5, "b": "x"}, "n": ["s", {"d": 0, "t": 1}]});
    let json = json!({"$schema": "https://json-schema.org/draft/2020-12/schema", "$id": "a/b", "type": ["object", "null"],
        "properties": {"e": {"enum": [1, "x"]}, "n": {"$ref": "#/$defs/n"}, "d": {"multipleOf": 0.5, "minimum": 0}},
        "patternProperties": {"^t": {"pattern": "\\d"}}, "required": ["d"], "unevaluatedProperties": {"not": {"const": 1}},
        "$defs": {"n": {"prefixItems": [{"maxLength": 3}], "items": {"oneOf": [{"type": "string"}, true]}, "uniqueItems": true}}});
    [(Format::Avro, avro, record.clone()), (Format::Json, json, record)]
}

#[test]
fn damaged_schemas_values_and_payloads_never_panic_and_accepted_ones_stay_consistent() {
    let rounds = std::env::var("SCHEMA_FUZZ_ROUNDS").map_or(300, |rounds| rounds.parse().unwrap());
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    for (format, text, value) in samples() {
        let whole = parse(format, &text.to_string()).unwrap();
        let mut payload = Vec::new();
        let mut parsed = 0;
        let mut encoded = 0;
        whole.encode(&[], &value, &mut payload).unwrap();
        for _ in 0..rounds {
            let torn = random.damage_bytes(text.to_string().as_bytes());
            _ = parse(format, &String::from_utf8_lossy(&torn));
            _ = whole.decode_readable(&[], &random.damage_bytes(&payload));
            let mut bytes = Vec::new();
            if whole.encode(&[], &random.damage_value(&value), &mut bytes).is_ok() {
                let mut again = Vec::new();
                whole.encode(&[], &whole.decode(&[], &bytes).unwrap(), &mut again).unwrap();
                assert_eq!(whole.decode(&[], &again), whole.decode(&[], &bytes));
                encoded += 1;
            }
            let damaged = random.damage_value(&text).to_string();
            let Ok(schema) = Schema::parse(format, &damaged, &[], Strictness::Lenient) else {
                continue;
            };
            let stored =
                Schema::parse(format, schema.canonical(), &[], Strictness::Lenient).unwrap();
            assert_eq!(stored.normalized(), schema.normalized(), "{damaged}");
            assert_eq!(stored.incompatibilities(&schema, Policy::Strict), [], "{damaged}");
            _ = (
                schema.incompatibilities(&whole, Policy::Strict),
                whole.incompatibilities(&schema, Policy::Lenient),
            );
            _ = (schema.decode(&[], &payload), schema.encode(&[], &value, &mut Vec::new()));
            parsed += 1;
        }
        assert!(parsed > rounds / 10 && encoded > rounds / 20, "{format:?}: {parsed}, {encoded}");
    }
}

//! Runs the pairs of schemas from the tests of Confluent's registry.
//!
//! `SCHEMA_VECTORS` names a checkout of github.com/confluentinc/schema-registry.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{Format, Policy, Schema, Strictness};

const FILES: [(&str, usize); 4] = [
    ("diff-schema-examples", 104),
    ("diff-schema-examples-2020-12", 113),
    ("diff-combined-schema-examples", 28),
    ("diff-combined-schema-examples-2020-12", 18),
];

#[test]
#[ignore = "needs SCHEMA_VECTORS"]
fn confluents_pairs_of_json_schemas_get_its_verdicts() {
    let root = std::env::var("SCHEMA_VECTORS").expect("SCHEMA_VECTORS names a folder");
    let last_comma = fancy_regex::Regex::new(r",(\s*[}\]])").unwrap();
    let mut results = Vec::new();
    for (file, count) in FILES {
        let path = format!("{root}/json-schema-provider/src/test/resources/{file}.json");
        let text = std::fs::read_to_string(path).unwrap();
        let cases: Vec<Value> = serde_json::from_str(&last_comma.replace_all(&text, "$1")).unwrap();
        assert_eq!(cases.len(), count, "{file}");
        for case in cases {
            let [old, new] = ["original_schema", "update_schema"].map(|key| {
                Schema::parse(Format::Json, &case[key].to_string(), &[], Strictness::Strict)
                    .unwrap_or_else(|error| panic!("{file}: {}: {error}", case["description"]))
            });
            let fits_leniently = new.incompatibilities(&old, Policy::Lenient).is_empty();
            results.push((file, case, new.incompatibilities(&old, Policy::Strict), fits_leniently));
        }
    }
    // Confluent's test files also list compatible changes, which are filtered out here.
    let harmful: BTreeSet<_> =
        results.iter().flat_map(|result| &result.2).map(|found| found.kind).collect();
    let mut wrong = Vec::new();
    for (file, case, found, fits_leniently) in &results {
        let changes = case["changes"].as_array().unwrap().iter().filter_map(Value::as_str);
        let is_harmful = |change: &&str| harmful.contains(change.split(' ').next().unwrap());
        let expected: BTreeSet<_> = changes.filter(is_harmful).map(str::to_owned).collect();
        let found: BTreeSet<_> =
            found.iter().map(|found| format!("{} {}", found.kind, found.path)).collect();
        let lenient = case.get("compatible_lenient").unwrap_or(&case["compatible"]);
        if case["compatible"] != found.is_empty() || lenient != fits_leniently || found != expected
        {
            wrong.push(format!("{file}: {}: {found:?}, not {expected:?}", case["description"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

//! The list of conditions, the shipped alerts and the manual agree.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::json::encode;
use vltava_protocol::problems::Code;

const ALERTS: &str = include_str!("../../config/prometheus/alerts.yml");

/// It is read when the test runs, so that an edit of the page compiles nothing.
fn page() -> String {
    std::fs::read_to_string("docs/run/conditions.md").expect("the manual has this page")
}

fn alerts_in(text: &str) -> BTreeSet<&str> {
    text.split('`').skip(1).step_by(2).filter(|word| word.starts_with("Vltava")).collect()
}

/// The codes that each alert selects; none if it uses other metrics.
fn shipped() -> BTreeMap<&'static str, Vec<&'static str>> {
    let rule = |text: &'static str| {
        let codes =
            text.split("vltava_conditions{code=~\"").skip(1).filter_map(|it| it.split('"').next());
        (text.lines().next().expect("a name"), codes.flat_map(|it| it.split('|')).collect())
    };
    ALERTS.split("- alert: ").skip(1).map(rule).collect()
}

#[test]
fn each_condition_has_a_row_with_its_severity_and_its_alerts() {
    let page = page();
    let shipped = shipped();
    for code in Code::ALL {
        let name = code.name();
        let start =
            format!("| `{name}` | {} |", encode(&code.problem("").severity).trim_matches('"'));
        let named = alerts_in(page.lines().find(|line| line.starts_with(&start)).expect(&start));
        assert!(!named.is_empty(), "{name} has no alert");
        for (alert, codes) in shipped.iter().filter(|(_, codes)| !codes.is_empty()) {
            assert_eq!(codes.contains(&name.as_str()), named.contains(alert), "{name} in {alert}");
        }
    }
}

#[test]
fn each_alert_is_in_the_manual_and_selects_known_codes() {
    assert_eq!(alerts_in(&page()), shipped().into_keys().collect());
    let names = BTreeSet::from(Code::ALL.map(Code::name));
    assert_eq!(names.len(), Code::ALL.len());
    for code in shipped().into_values().flatten() {
        assert!(names.contains(code), "{code}");
    }
}

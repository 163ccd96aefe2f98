//! `vltava.properties(5)`: every setting of a node and of a topic, from the tables that the program itself uses.

use super::page::Page;
use vltava_config::keys::{BROKER, Fallback, Key, OWN, TOPIC, UpdateMode, Validator};

const SYNTAX: &str = "The file that `vltava server` reads has a line for each setting: its name, an equals sign and the value. Lines that \
     begin with # are comments. If a setting is there twice, the last one counts.";

const SECRETS: &str = "A value may refer to a secret elsewhere: ${file:PATH:KEY} is a setting of another file, \
                       ${dir:DIRECTORY:FILE} the content of a file, and ${env:NAME} a variable of the environment.";

/// Builds the manual page `vltava.properties(5)`.
pub(super) fn page() -> Page {
    let mut page = Page::new("vltava.properties", 5, "settings of a Vltava node");
    page.section("DESCRIPTION");
    page.paragraph(SYNTAX);
    page.paragraph(SECRETS);
    page.section("SETTINGS OF VLTAVA");
    list(&mut page, OWN);
    page.section("SETTINGS OF KAFKA");
    list(&mut page, BROKER);
    page.section("SETTINGS OF TOPICS");
    page.paragraph("For `vltava topics --config` and `vltava configs --entity-type topics`.");
    list(&mut page, TOPIC);
    page.section("SEE ALSO");
    page.paragraph("vltava(1), vltava-server(1), vltava-configs(1)");
    page
}

fn list(page: &mut Page, keys: &[Key]) {
    for key in keys.iter().filter(|key| !key.is_internal()) {
        let text = format!("{} {}", key.documentation, facts(key));
        page.entry(key.name, text.trim());
    }
}

/// The type, the allowed values and the default of a key, and whether it can change while a node runs.
fn facts(key: &Key) -> String {
    let mut facts = vec![key.kind.name().to_lowercase()];
    facts.extend(allowed(&key.validator));
    facts.push(match key.default {
        Fallback::Required => "required".to_owned(),
        Fallback::Null | Fallback::Value("") => "not set by default".to_owned(),
        Fallback::Value(value) => format!("default: {value}"),
    });
    facts.extend(match key.mode {
        UpdateMode::ReadOnly => None,
        UpdateMode::PerBroker => Some("can change while the node runs".to_owned()),
        UpdateMode::ClusterWide => Some("can change while the cluster runs".to_owned()),
    });
    format!("({})", facts.join("; "))
}

/// Describes the values that `validator` allows, if there is a short way to say it.
fn allowed(validator: &Validator) -> Option<String> {
    match validator {
        Validator::AtLeast(least) => Some(format!("at least {least}")),
        Validator::Between(least, most) => Some(format!("{least} to {most}")),
        Validator::BetweenFloats(least, most) => Some(format!("{least} to {most}")),
        Validator::OneOf(texts)
        | Validator::OneOfAnyCase(texts)
        | Validator::ListOf(texts)
        | Validator::FullListOf(texts) => Some(format!("of {}", texts.join(", "))),
        Validator::Voters => Some("as id@host:port".to_owned()),
        Validator::Servers | Validator::Endpoint => Some("as host:port".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_there() {
        let page = page();
        for key in BROKER.iter().chain(OWN).chain(TOPIC).filter(|key| !key.is_internal()) {
            assert!(page.text().contains(&format!("\n\\fB{}\\fR\n", key.name)), "{}", key.name);
        }
    }

    #[test]
    fn the_facts_of_a_key() {
        let of = |name: &str| facts(vltava_config::keys::find_setting(name).expect("a key"));
        assert_eq!(of("node.id"), "(int; at least 0; required)");
        assert_eq!(
            of("num.network.threads"),
            "(int; at least 1; default: 3; can change while the cluster runs)"
        );
        assert_eq!(
            of("audit.log.events"),
            "(string; of denied, all, changes, denied+changes, all+changes; default: denied)"
        );
        assert_eq!(of("metrics.prometheus.listener"), "(string; as host:port; not set by default)");
    }
}

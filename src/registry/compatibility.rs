//! Checks a new schema against the earlier versions that the compatibility level asks for, by its format's rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::content::{Content, Version};
use crate::fault::Fault;
use crate::parsing::{Draft, parse_stored};
use crate::scope::Scope;
use crate::settings::Settings;
use vltava_schemas::{Policy, Reader};

/// The property that lists the fields which no version may have.
const RESERVED: &str = "confluent:reserved";
/// The most characters of an old schema that a message quotes.
const QUOTED_MAX: usize = 10 * 1024;

/// Returns the reasons why `draft`, the schema that a request has sent, is incompatible with the
/// versions `earlier`, which are oldest first. The list is empty if it is compatible. Versions are
/// compared from the newest back, and only the first that is incompatible is reported.
pub(super) fn objections(
    scope: Scope<'_>,
    settings: &Settings,
    draft: &Draft,
    earlier: &[&Arc<Version>],
) -> Result<Vec<String>, Fault> {
    // `validateFields` adds checks of the fields, and of the field names that a subject has
    // reserved.
    let validates_fields = settings.flag("validateFields") == Some(true);
    let mut reasons = Vec::new();
    if validates_fields {
        draft.schema.check_fields()?;
        reasons = check_reserved_fields(draft, earlier.last().map(|version| &*version.content));
    }

    let level = settings.level();
    let versions_to_compare = match level {
        "NONE" => 0,
        _ if level.ends_with("_TRANSITIVE") => usize::MAX,
        _ => 1,
    };
    // With a `compatibilityGroup`, only the versions that have the same value for that metadata
    // property as the new schema are compared.
    let group_property = settings.text("compatibilityGroup");
    let comparable = earlier.iter().rev().filter(|version| {
        group_property
            .is_none_or(|name| version.content.property(name) == draft.content.property(name))
    });
    for version in comparable.take(versions_to_compare) {
        let differences = compare(scope, settings, draft, version)?;
        if !differences.is_empty() {
            reasons.extend(differences);
            break;
        }
    }

    // As in Confluent's registry, the last reason names the settings that applied.
    if !reasons.is_empty() {
        reasons.push(format!("{{validateFields: '{validates_fields}', compatibility: '{level}'}}"));
    }
    Ok(reasons)
}

/// Returns the incompatibilities between `draft`, the new schema, and one stored version, in the
/// directions that the compatibility level asks for. If there are any, the list ends with two more
/// entries: the version's number and its text.
fn compare(
    scope: Scope<'_>,
    settings: &Settings,
    draft: &Draft,
    version: &Version,
) -> Result<Vec<String>, Fault> {
    if version.content.kind != draft.content.kind {
        return Ok(vec!["Incompatible because of different schema type".to_owned()]);
    }
    let old = parse_stored(scope, version).map_err(|fault| {
        let number = version.number;
        let why = fault.message;
        Fault::new(fault.code, format!("The stored version {number} cannot be compared. {why}"))
    })?;
    let policy = match settings.text("compatibilityPolicy") {
        Some("LENIENT") => Policy::Lenient,
        _ => Policy::Strict,
    };

    // FORWARD: the old schema must read the new one's records. BACKWARD: the other way round. FULL
    // needs both, so each direction is checked unless the level names only the other.
    let checks_forward = !settings.level().starts_with("BACKWARD");
    let checks_backward = !settings.level().starts_with("FORWARD");
    let mut reasons = Vec::new();
    if checks_forward {
        let differences = old.incompatibilities(&draft.schema, policy);
        reasons.extend(differences.iter().map(|difference| difference.message(Reader::Old)));
    }
    if checks_backward {
        let differences = draft.schema.incompatibilities(&old, policy);
        reasons.extend(differences.iter().map(|difference| difference.message(Reader::New)));
    }

    if !reasons.is_empty() {
        reasons.push(format!("{{oldSchemaVersion: {}}}", version.number));
        let text = &version.content.text;
        reasons.push(match text.char_indices().nth(QUOTED_MAX) {
            Some((end, _)) => format!("{{oldSchema: <truncated> '{}...'}}", &text[..end]),
            None => format!("{{oldSchema: '{text}'}}"),
        });
    }
    Ok(reasons)
}

fn reserved_fields(content: &Content) -> BTreeSet<&str> {
    let names = content.property(RESERVED).unwrap_or_default().split(',');
    names.map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Returns a reason for each reserved name that the draft no longer reserves, and for each that it
/// uses as a field. Clients match the wording of these messages.
fn check_reserved_fields(draft: &Draft, latest: Option<&Content>) -> Vec<String> {
    let reserved = reserved_fields(&draft.content);
    let before = latest.map(reserved_fields);
    let freed = before.iter().flatten().filter(|name| !reserved.contains(*name)).map(|name| {
        format!(
            "The new schema has reserved field {name} removed from {RESERVED}: list it there again."
        )
    });
    let used = reserved.iter().filter(|name| draft.schema.has_top_level_field(name)).map(|name| {
        format!("A field of the new schema conflicts with the reserved field {name}: give it another name.")
    });
    freed.chain(used).collect()
}

//! The message for each kind of incompatible change: the problem, and the change that solves it.

use super::compare_contents::LENIENTLY_ALLOWED;
use crate::comparison::Finding;
use crate::{ADVICE, Incompatibility, READER, WRITER};

/// How to fix an incompatibility: the advice if the new schema is the reader, and if it is the writer.
type Advice = [&'static str; 2];

const KEEP: Advice = ["Remove it, or keep it as it was", "Keep it as it was"];

/// Words a finding in the shape of Confluent's messages.
pub(super) fn explain(Finding { kind, path, detail }: Finding) -> Incompatibility {
    let path = if path.is_empty() { "#/".to_owned() } else { format!("#{path}") };
    let (problem, advice) =
        explain_content_change(kind).unwrap_or_else(|| explain_keyword_change(kind));
    let problem = problem.replace("{reader}", READER).replace("{writer}", WRITER);
    let detail = if detail.is_empty() { detail } else { format!(": {detail}") };
    let is_allowed = LENIENTLY_ALLOWED.contains(&kind) && !kind.contains("NOT_COVERED");
    let policy =
        if is_allowed { ". The compatibilityPolicy LENIENT allows this change" } else { "" };
    // Confluent's registry mixes its quotes in this way, and scripts match its messages.
    let template = format!(
        "{{errorType:\"{kind}\", description:\"{problem}{detail} (path '{path}'). {ADVICE}{policy}'}}"
    );
    Incompatibility::new(kind, path, template).with_advice(advice)
}

/// Returns the problem and the advice for a change of properties or items; `None` for other kinds.
/// The first piece of advice applies if the new schema is the reader, the second if it is the
/// writer. The caller replaces `{reader}` and `{writer}`.
fn explain_content_change(kind: &str) -> Option<(&'static str, Advice)> {
    Some(match kind {
        // Properties.
        "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
        | "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL" => (
            "The {writer} schema is open (its additionalProperties is not false), so its records may hold this property with any type, but the {reader} schema gives it one",
            [
                "Only a closed object can gain a property with a type",
                "Keep the property, or set additionalProperties to false",
            ],
        ),
        "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL" => (
            "The {reader} schema requires a property that the {writer} schema does not name",
            [
                "Make it optional or give it a default, and because the old object is open, set the compatibilityPolicy LENIENT",
                "Keep the property",
            ],
        ),
        "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL" | "REQUIRED_ATTRIBUTE_ADDED" => (
            "The {reader} schema requires a property that records of the {writer} schema may lack",
            ["Make it optional, or give it a default", "Keep the property, and keep it required"],
        ),
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL" | "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL" => {
            (
                "The {reader} schema is closed, and does not name a property or item of the {writer} schema",
                ["Keep it, or allow additional ones", "Leave it out"],
            )
        }

        // Items of tuples.
        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL" => (
            "The {writer} schema allows any value at this position, but the {reader} schema gives it a type",
            [
                "Only a closed tuple can gain an item with a type",
                "Keep the item, or forbid additional items",
            ],
        ),

        // The rules for additional properties and items.
        _ if kind.contains("_ADDED_NOT_COVERED") => (
            "The {writer} schema allows values for additional properties or items that the {reader} schema refuses for this one",
            ["Give it a type that takes all those values", "Keep it"],
        ),
        _ if kind.contains("_REMOVED_NOT_COVERED") => (
            "The {reader} schema does not name this property or item, and its rule for additional ones refuses values of it",
            ["Keep it, or widen that rule", "Give it a type that this rule takes"],
        ),
        _ if kind.starts_with("ADDITIONAL_") || kind.starts_with("UNEVALUATED_") => (
            "The {reader} schema refuses additional properties or items that the {writer} schema allows",
            KEEP,
        ),
        _ => return None,
    })
}

/// Returns the problem and the advice for a change of a keyword that is not about properties or
/// items. The first piece of advice applies if the new schema is the reader, the second if it is
/// the writer. The caller replaces `{reader}` and `{writer}`.
fn explain_keyword_change(kind: &str) -> (&'static str, Advice) {
    match kind {
        "TYPE_CHANGED" | "COMBINED_TYPE_CHANGED" => (
            "The type in the {reader} schema does not take the type in the {writer} schema",
            ["Keep the type, or offer both with oneOf", "Keep the type, and add another property"],
        ),
        "TYPE_NARROWED" => (
            "The {writer} schema allows fractions, and the {reader} schema only integers",
            ["Keep the type number", "Keep the type integer"],
        ),
        "ENUM_ARRAY_NARROWED" | "ENUM_ARRAY_CHANGED" => (
            "The {writer} schema allows a value that the {reader} schema refuses",
            ["Keep all former values", "Add no values"],
        ),
        "SUM_TYPE_NARROWED" => (
            "The {reader} schema has fewer alternatives than the {writer} schema",
            ["Keep all former alternatives", "Add no alternatives"],
        ),
        "PRODUCT_TYPE_EXTENDED" => (
            "The {reader} schema combines more conditions than the {writer} schema",
            ["Add no conditions", "Keep all former conditions"],
        ),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED" => (
            "A part of the {writer} schema (a branch of oneOf, anyOf or allOf, a type in a list, or an enum beside a type) has no compatible part in the {reader} schema",
            ["Keep each former part, and only widen it", "Keep each part, and only narrow it"],
        ),
        "PATTERN_NOT_COMPARABLE" => {
            ("A name cannot be matched with patternProperties", ["Use a simpler pattern"; 2])
        }

        // All other kinds are limits such as `maxLength`, and are told apart by their endings.
        _ if kind.ends_with("_ADDED") => {
            ("The {reader} schema has a restriction that the {writer} schema lacks", KEEP)
        }
        _ if kind.ends_with("_CHANGED") => {
            ("The {reader} schema has another restriction than the {writer} schema", KEEP)
        }
        _ => (
            "The restriction in the {reader} schema is tighter than in the {writer} schema",
            ["Keep it as it was, or widen it", "Keep it as it was, or tighten it"],
        ),
    }
}

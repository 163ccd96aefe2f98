//! The routes that answer with lists. They leave out the subjects that the client may not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need, reading};
use crate::content::Version;
use crate::fault::Fault;
use crate::names;
use vltava_schemas::framing::read_guid;

/// The most schemas in one answer, as in Confluent's registry, and their size together.
const SCHEMAS_MAX: usize = 1_000;
const SCHEMAS_BYTES_MAX: usize = 32 << 20;
/// No limit: lists of names and numbers are always complete.
const ALL: usize = usize::MAX;

/// Whether an item with this deletion state passes the query parameters `deleted` and `deletedOnly`.
fn is_wanted(call: &Call<'_>, is_deleted: bool) -> bool {
    if call.target.flag("deletedOnly") {
        is_deleted
    } else {
        !is_deleted || call.target.flag("deleted")
    }
}

pub(super) fn subjects(call: &Call<'_>) -> Result<Value, Fault> {
    let everywhere = if call.target.context.is_none() { ":*:" } else { "" };
    let prefix = call.target.name(call.target.values("subjectPrefix").next().unwrap_or(everywhere));
    let matching = call.state.subjects().filter(|(name, versions)| {
        names::has_prefix(name, &prefix)
            && is_wanted(call, versions.iter().all(|version| version.is_deleted))
            && call.rights.sees(name)
    });
    Ok(call.target.page(matching, ALL)?.map(|(name, _)| name).collect())
}

/// Lists a subject's version numbers. With `deletedAsNegative=true` those of soft-deleted versions
/// are included, and negative.
pub(super) fn versions(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    let subject = call.subject(name, Need::Read)?;
    let as_negative = call.target.flag("deletedAsNegative");
    if !call.state.has_subject(&subject, as_negative || is_wanted(call, true)) {
        return Err(Fault::no_subject(&subject));
    }
    let matching = call.state.versions(&subject).iter().filter(|version| {
        (version.is_deleted && as_negative) || is_wanted(call, version.is_deleted)
    });
    let numbers = call.target.page(matching, ALL)?.map(|version| {
        let number = i64::from(version.number);
        if version.is_deleted && as_negative { -number } else { number }
    });
    Ok(numbers.collect())
}

/// Lists the versions of all visible subjects that pass the query's filters, as JSON text.
pub(super) fn schemas(call: &Call<'_>) -> Result<String, Fault> {
    let prefix = call.target.name(call.target.value("subjectPrefix").unwrap_or_default());

    // With `aliases=true`, a subject is also listed if one of its aliases has the prefix.
    let mut aliases: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    if call.target.flag("aliases") {
        for (name, subject) in call.state.aliases() {
            if names::has_prefix(name, &prefix) && call.rights.sees(name) {
                aliases.entry(subject).or_default().push(name);
            }
        }
    }

    let is_latest_only = call.target.flag("latestOnly");
    let rule_type = call.target.value("ruleType");
    let subjects = call.state.subjects().filter(|(name, _)| {
        (names::has_prefix(name, &prefix) || aliases.contains_key(*name)) && call.rights.sees(name)
    });

    let matching = subjects
        .flat_map(|(_, versions)| {
            // `is_wanted` applies the parameters `deleted` and `deletedOnly`.
            let wanted: Vec<_> =
                versions.iter().filter(|version| is_wanted(call, version.is_deleted)).collect();
            let older_count = if is_latest_only { wanted.len().saturating_sub(1) } else { 0 };
            wanted.into_iter().skip(older_count)
        })
        .filter(|version| {
            rule_type.is_none_or(|kind| {
                version.content.rules.as_ref().is_some_and(|rules| rules.has_type(kind))
            })
        });

    // Built as text: a JSON tree of all schemas would take many times the memory.
    let mut json_text = String::from("[");
    for (count, version) in call.target.page(matching, SCHEMAS_MAX)?.enumerate() {
        // This charges nothing, but fails if the request's work budget has run out.
        call.scope.spend(0)?;
        let mut entry = call.show_whole(version)?;
        if let Some(names) = aliases.get(&*version.subject) {
            entry["aliases"] = json!(names);
        }
        let entry = entry.to_string();
        if json_text.len() + entry.len() >= SCHEMAS_BYTES_MAX - 1 {
            let why = format!("The answer is too large: ask with limit={}", count.max(1));
            return Err(Fault::new(422, why));
        }
        if count > 0 {
            json_text.push(',');
        }
        json_text.push_str(&entry);
    }
    json_text.push(']');
    Ok(json_text)
}

/// The newest version with this id in each subject.
fn holders<'a>(call: &Call<'a>, id: &str) -> Result<Vec<&'a Arc<Version>>, Fault> {
    let schema = reading::find_id(call, id)?;
    let visible = call.state.with_id(schema.id).iter().filter(|version| {
        version.context() == schema.context()
            && is_wanted(call, version.is_deleted)
            && call.rights.sees(&version.subject)
    });
    let newest: BTreeMap<_, _> = visible.map(|version| (&version.subject, version)).collect();
    Ok(call.target.page(newest.into_values(), ALL)?.collect())
}

pub(super) fn subjects_of_id(call: &Call<'_>, id: &str) -> Result<Value, Fault> {
    Ok(holders(call, id)?.iter().map(|version| &*version.subject).collect())
}

pub(super) fn versions_of_id(call: &Call<'_>, id: &str) -> Result<Value, Fault> {
    Ok(holders(call, id)?
        .into_iter()
        .map(|version| json!({"subject": &*version.subject, "version": version.number}))
        .collect())
}

pub(super) fn ids_of_guid(call: &Call<'_>, guid: &str) -> Value {
    let holders = read_guid(guid).map_or(&[][..], |guid| call.state.with_guid(&guid));
    let visible = holders.iter().filter(|version| call.rights.sees(&version.subject));
    let ids: BTreeSet<_> = visible.map(|version| (version.context(), version.id)).collect();
    ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})).collect()
}

/// The ids of the schemas that refer to a version.
pub(super) fn referrers(call: &Call<'_>, name: &str, number: &str) -> Result<Value, Fault> {
    let version = reading::find_version(call, name, number, true)?;
    let matching = call
        .state
        .referrers(&version.subject)
        .into_iter()
        .filter(|(referrer, to)| *to == version.number && is_wanted(call, referrer.is_deleted))
        .filter(|(referrer, _)| call.rights.sees(&referrer.subject));
    let ids: BTreeSet<_> = matching.map(|(referrer, _)| referrer.id).collect();
    Ok(call.target.page(ids.into_iter(), ALL)?.collect())
}

/// Lists the default context, and each context in which the client may read a subject or the whole context.
pub(super) fn contexts(call: &Call<'_>) -> Result<Value, Fault> {
    let prefix = call.target.value("contextPrefix").unwrap_or_default();
    let mut visible = BTreeSet::from([names::DEFAULT]);
    for (subject, _) in call.state.subjects() {
        let context = names::context_of(subject);
        if !visible.contains(context) && call.rights.sees(subject) {
            visible.insert(context);
        }
    }
    let matching = call.state.contexts().filter(|context| {
        context.starts_with(prefix)
            && (visible.contains(*context) || call.rights.sees(&names::join(context, "")))
    });
    Ok(call.target.page(matching, ALL)?.collect())
}

/// Answers `GET /visibility`: whether the lists are complete for the sender. An export needs that,
/// since the lists silently leave out the subjects that the sender may not read.
pub(super) fn visibility(call: &Call<'_>) -> Value {
    json!({"complete": call.state.subject_and_alias_names().all(|name| call.rights.sees(name))})
}

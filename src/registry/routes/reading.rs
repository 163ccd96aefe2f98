//! The routes that answer with one stored schema: by its id, its guid, its version or its metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need, version_number};
use crate::content::{Hash, Version};
use crate::fault::Fault;
use crate::state::State;
use crate::{json, misreading, names};
use vltava_schemas::framing::read_guid;

/// Returns the first of `holders` that the client may read. They are versions with the same schema,
/// and `name` is its id or guid, for errors.
fn first_readable<'a>(
    call: &Call<'_>,
    mut holders: impl Iterator<Item = &'a Arc<Version>> + Clone,
    name: &str,
) -> Result<&'a Arc<Version>, Fault> {
    let visible = holders.clone().find(|version| call.rights.sees(&version.subject));
    let version = visible.or_else(|| holders.next()).ok_or_else(|| Fault::no_schema(name))?;
    // Use a custom denial: the standard message would reveal the subject's name.
    call.need(Need::Read, &version.subject)
        .map_err(|_| Fault::denied(Need::Read, &format!("the schema {name}")))?;
    Ok(version)
}

/// The canonical subject name from the query parameter `subject`.
fn asked_subject(call: &Call<'_>) -> String {
    call.state.unaliased(call.target.name(call.target.value("subject").unwrap_or_default()))
}

/// The version of `subject` among `holders`; or, for a subject without a context, that of the same name in another
/// context. The sender's rights are ignored here: they must not decide which schema an id means.
fn holder_in_subject<'a>(holders: &'a [Arc<Version>], subject: &str) -> Option<&'a Arc<Version>> {
    if let Some(version) = holders.iter().rfind(|version| *version.subject == *subject) {
        return Some(version);
    }
    if subject.is_empty() || names::context_of(subject) != names::DEFAULT {
        return None;
    }

    let namesake = holders.iter().find(|version| names::split(&version.subject).1 == subject)?;
    holders.iter().rfind(|version| version.subject == namesake.subject)
}

/// Returns `version`, followed by the versions in `holders` that certainly have the same schema.
/// Across contexts that requires a schema without references, which resolve by context.
fn with_equals<'a>(
    version: &'a Arc<Version>,
    holders: &'a [Arc<Version>],
) -> impl Iterator<Item = &'a Arc<Version>> + Clone {
    let equals = holders.iter().filter(move |other| {
        other.context() == version.context()
            || (other.content == version.content && version.content.references.is_empty())
    });
    [version].into_iter().chain(equals)
}

/// Whether the records of `subject` have `id` from the registry of a mirror's source. The schema that
/// another subject has under that id would then decode them wrongly.
fn is_foreign(call: &Call<'_>, subject: &str, id: i32) -> bool {
    let mut missing = call.state.comparisons.values().flat_map(|comparison| &comparison.missing);
    misreading::topic_of(subject).is_some_and(|topic| call.rights.has_foreign_ids(topic))
        || missing.any(|version| version.id == id && version.subject == subject)
}

/// A version with this id. Ids are per context, so the parameter `subject` decides between them.
pub(super) fn find_id<'a>(call: &Call<'a>, id: &str) -> Result<&'a Arc<Version>, Fault> {
    let holders =
        call.state.with_id(id.parse().map_err(|_| Fault::new(404, "HTTP 404 Not Found"))?);
    let subject = asked_subject(call);
    let (context, bare) = names::split(&subject);
    if let Some(version) = holder_in_subject(holders, &subject) {
        return first_readable(call, with_equals(version, holders), id);
    }

    // Fall back to any subject: a consumer knows only the topic, and the producer's naming strategy
    // may differ. But a subject that was asked for with its context must match.
    if context != names::DEFAULT && !bare.is_empty() {
        return Err(Fault::no_schema(id));
    }
    if holders.first().is_some_and(|holder| is_foreign(call, &subject, holder.id)) {
        return Err(Fault::no_schema(id));
    }
    first_readable(call, holders.iter().filter(|version| version.context() == context), id)
}

pub(super) fn by_id(call: &Call<'_>, id: &str) -> Result<Value, Fault> {
    let version = find_id(call, id)?;
    let names_subject = call.request.takes_new_fields && call.target.value("subject").is_some();
    let mut shown =
        call.show(version, if names_subject { &["subject", "version"] } else { &[] })?;
    if call.target.flag("fetchMaxId") {
        json::put(&mut shown, "maxId", json!(call.state.highest_id(version.context())));
    }
    Ok(shown.into())
}

pub(super) fn text_by_id(call: &Call<'_>, id: &str) -> Result<String, Fault> {
    call.text(find_id(call, id)?)
}

/// Whether `holders`, which have one guid, refer to different schemas.
fn are_ambiguous(state: &State, holders: &[Arc<Version>]) -> bool {
    let mut meanings = holders.iter().map(|holder| referenced_guids(state, holder));
    let first = meanings.next();
    meanings.any(|meaning| Some(meaning) != first)
}

/// The guids of the versions that `version` references, at any depth.
fn referenced_guids<'a>(state: &'a State, version: &'a Version) -> BTreeSet<Hash> {
    let mut guids = BTreeSet::new();
    let mut to_visit = vec![version];
    while let Some(user) = to_visit.pop() {
        for reference in &user.content.references {
            let with_deleted = true;
            let subject = reference.subject_from(&user.subject);
            if let Some(used) = state.version(&subject, reference.version, with_deleted)
                && guids.insert(used.guid)
            {
                to_visit.push(used);
            }
        }
    }
    guids
}

pub(super) fn by_guid(call: &Call<'_>, guid: &str) -> Result<Value, Fault> {
    let holders = read_guid(guid).map_or(&[][..], |guid| call.state.with_guid(&guid));
    let subject = asked_subject(call);
    let context = names::context_of(&subject);
    let in_context = holders.iter().find(|holder| holder.context() == context);
    let version = match holder_in_subject(holders, &subject).or(in_context) {
        Some(version) => first_readable(call, with_equals(version, holders), guid)?,
        // A guid does not cover the referenced schemas, and those may differ between contexts.
        None if are_ambiguous(call.state, holders) => return Err(Fault::no_schema(guid)),
        None => first_readable(call, holders.iter(), guid)?,
    };
    call.show(version, &[]).map(Value::Object)
}

/// The version that a path names.
pub(super) fn find_version<'a>(
    call: &Call<'a>,
    name: &str,
    number: &str,
    with_deleted: bool,
) -> Result<&'a Arc<Version>, Fault> {
    let subject = call.subject(name, Need::Read)?;
    let number = version_number(number)?;
    let subjects = call.in_all_contexts(&subject);
    subjects
        .iter()
        .find_map(|subject| call.state.version(subject, number, with_deleted))
        .ok_or_else(|| call.missing(&subject, with_deleted, Fault::no_version(number)))
}

pub(super) fn by_version(call: &Call<'_>, name: &str, number: &str) -> Result<Value, Fault> {
    call.show_whole(find_version(call, name, number, call.target.flag("deleted"))?)
}

pub(super) fn text_by_version(call: &Call<'_>, name: &str, number: &str) -> Result<String, Fault> {
    call.text(find_version(call, name, number, call.target.flag("deleted"))?)
}

/// The newest version that has all the properties of the query.
pub(super) fn by_metadata(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    let subject = call.subject(name, Need::Read)?;
    let with_deleted = call.target.flag("deleted");
    let newest = call.state.versions(&subject).iter().rfind(|version| {
        let mut wanted = call.target.values("key").zip(call.target.values("value"));
        (with_deleted || !version.is_deleted)
            && version.content.metadata.is_some()
            && wanted.all(|(key, value)| version.content.property(key) == Some(value))
    });
    call.show_whole(newest.ok_or_else(|| {
        call.missing(&subject, with_deleted, Fault::new(40403, "Schema not found"))
    })?)
}

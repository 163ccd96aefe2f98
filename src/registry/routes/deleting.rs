//! The routes that delete. A soft deletion hides a version, and its id stays readable. Only then can it be deleted for
//! good.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need, version_number};
use crate::content::Version;
use crate::fault::Fault;
use crate::names;
use crate::records::{Key, version_value};
use crate::request::Answer;

/// Deletes all versions of a subject softly, or with `permanent=true` for good, which requires that
/// they are all soft-deleted. Returns their numbers.
pub(super) fn subject(call: &mut Call<'_>, name: &str) -> Result<Value, Fault> {
    let state = call.state;
    let subject = call.subject(name, Need::Delete)?;
    let is_permanent = call.target.flag("permanent");
    let versions = state.versions(&subject);
    let live = state.live(&subject).collect::<Vec<_>>();
    let highest = versions.last().ok_or_else(|| Fault::no_subject(&subject))?.number;
    if !is_permanent && live.is_empty() {
        let why = format!(
            "Subject '{subject}' was soft deleted. Set permanent=true to delete it for good"
        );
        return Err(Fault::new(40404, why));
    }

    call.check_writable(&subject)?;
    let to_delete = if is_permanent { versions.iter().collect() } else { live.clone() };
    check_unreferenced(call, &to_delete, is_permanent)?;

    if !is_permanent {
        // One record soft-deletes all versions up to the number that it names. Compaction keeps
        // only the subject's latest such record, so it names the highest number of all, even if
        // that version is deleted already.
        let value = json!({"subject": subject, "version": highest});
        call.write(&Key::DeleteSubject(subject), Some(value));
        call.deleted += to_delete.len() as u64;
    } else if live.is_empty() {
        erase(call, &to_delete)?;
        erase_settings(call, &subject);
    } else {
        let why =
            format!("Subject '{subject}' was not deleted first before being permanently deleted");
        return Err(Fault::new(40405, why));
    }
    Ok(to_delete.iter().map(|version| version.number).collect())
}

/// Deletes a version softly, or with `permanent=true` for good, which requires that it is
/// soft-deleted. A subject's settings are deleted with its last version.
pub(super) fn version(call: &mut Call<'_>, name: &str, number: &str) -> Result<Value, Fault> {
    let state = call.state;
    let subject = call.subject(name, Need::Delete)?;
    let number = version_number(number)?;
    let is_permanent = call.target.flag("permanent");
    let with_deleted = true;
    let version = state
        .version(&subject, number, with_deleted)
        .ok_or_else(|| call.missing(&subject, with_deleted, Fault::no_version(number)))?;
    let named = format!("Subject '{subject}' Version {}", version.number);
    if !is_permanent && version.is_deleted {
        let why = format!("{named} was soft deleted. Set permanent=true to delete it for good");
        return Err(Fault::new(40406, why));
    }

    call.check_writable(&subject)?;
    check_unreferenced(call, &[version], is_permanent)?;

    if !is_permanent {
        let key = Key::Schema(version.subject.clone(), version.number);
        call.write(&key, Some(version_value(&version.deleted())));
        call.deleted += 1;
    } else if version.is_deleted {
        erase(call, &[version])?;
        // `state` is from before this call, so it still has the erased version.
        if state.versions(&subject).len() == 1 {
            erase_settings(call, &subject);
        }
    } else {
        let why = format!("{named} was not deleted first before being permanently deleted");
        return Err(Fault::new(40407, why));
    }
    Ok(json!(version.number))
}

pub(super) fn context(call: &mut Call<'_>, name: &str) -> Result<Answer, Fault> {
    let context = names::context_in_path(name)?;
    call.need(Need::Delete, &names::join(&context, ""))?;
    call.check_not_left()?;
    if call.state.subjects().any(|(subject, _)| names::context_of(subject) == context) {
        return Err(Fault::new(42211, format!("The specified context '{context}' is not empty.")));
    }
    call.write(&Key::Context(context), None);
    Ok(Answer { status: 204, body: Vec::new() })
}

/// Refuses to delete versions that others refer to. A softly deleted schema still decodes records, so its references
/// cannot be deleted for good.
pub(super) fn check_unreferenced(
    call: &Call<'_>,
    to_delete: &[&Arc<Version>],
    is_permanent: bool,
) -> Result<(), Fault> {
    let deleted_keys: BTreeSet<_> =
        to_delete.iter().map(|version| (&*version.subject, version.number)).collect();
    let staying = call
        .state
        .all()
        .filter(|version| !deleted_keys.contains(&(&*version.subject, version.number)));
    for referrer in staying.filter(|version| is_permanent || !version.is_deleted) {
        for reference in &referrer.content.references {
            let subject = reference.subject_from(&referrer.subject);
            let number = reference.version;
            if !deleted_keys.contains(&(subject.as_str(), number)) {
                continue;
            }

            // Name the referrer only to a client that may see it.
            let first = if call.rights.sees(&referrer.subject) {
                format!("the schema with the id {}", referrer.id)
            } else {
                "the schemas that refer to it".to_owned()
            };
            return Err(Fault::new(
                42206,
                format!(
                    "One or more references exist to the schema {{subject={subject},version={number}}}: delete {first} first"
                ),
            ));
        }
    }
    Ok(())
}

/// Deletes versions for good.
pub(super) fn erase(call: &mut Call<'_>, gone: &[&Arc<Version>]) -> Result<(), Fault> {
    let subjects: BTreeSet<_> = gone.iter().map(|version| &*version.subject).collect();
    for subject in subjects {
        call.need_unmask(subject)?;
    }

    for context in gone.iter().map(|version| version.context()).collect::<BTreeSet<_>>() {
        keep_highest_id(call, context);
    }
    for version in gone {
        call.write(&Key::Schema(version.subject.clone(), version.number), None);
    }
    Ok(())
}

/// Records the highest id of a context, so that it outlives the record of its schema.
pub(super) fn keep_highest_id(call: &mut Call<'_>, context: &str) {
    call.records.extend(call.state.records_for_highest_id(context));
}

fn erase_settings(call: &mut Call<'_>, subject: &str) {
    call.write(&Key::Mode(subject.to_owned()), None);
    call.write(&Key::Config(subject.to_owned()), None);
}

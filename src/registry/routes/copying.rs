//! Versions from another registry, for the schema sync of a cluster mirror: which are missing, and the route that
//! stores one with its id and its number. It works in every mode, so that a read-only registry can follow its source.
//!
//! A mirror copies topics from another cluster. Their records have the ids of that cluster's
//! registry, so its *schema sync* copies the schemas with these ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::registering::IMPORTED_ID_MAX;
use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::records::{self, Key, settings_value, version_value};
use crate::request::Request;
use crate::sources::Comparison;
use crate::state::State;
use crate::{json, names};
use vltava_schemas::TEXT_BYTES_MAX;

/// Returns whether `state` lacks `version`. Fails if the version cannot be stored there, because
/// its id, its guid or its number means something else.
fn lacks(state: &State, version: &Version) -> Result<bool, String> {
    let id = version.id;
    let number = version.number;
    let has_other_schema = state
        .with_id(id)
        .iter()
        .any(|other| other.context() == version.context() && other.content != version.content);
    if has_other_schema {
        return Err(format!("Conflict: the id {id} belongs to another schema here"));
    }

    // A version's guid is normally a hash of its content, but its record may state another.
    // Consumers also find a schema by its guid, so a new version must not take the guid of another
    // text.
    let with_deleted = true;
    let stored = state.version(&version.subject, number, with_deleted);
    let same_guid = state.with_guid(&version.guid).first();
    if same_guid.is_some_and(|other| other.content.text != version.content.text) && stored.is_none()
    {
        return Err(format!("Conflict: the guid of id {id} belongs to another schema here"));
    }

    match stored.map(|stored| stored.id) {
        Some(stored_id) if stored_id != id => {
            Err(format!("Conflict: version {number} has the id {stored_id} here, not {id}"))
        }
        stored_id => Ok(stored_id.is_none()),
    }
}

/// The request that makes `name` an alias of `subject`; none if `state` has that alias already.
fn copy_alias(state: &State, name: &str, subject: &str) -> Result<Option<Request>, String> {
    let meant = state.unaliased(name.to_owned());
    if meant == subject {
        return Ok(None);
    }
    if meant != name {
        return Err(format!("Conflict: it is an alias of '{meant}' here, not of '{subject}'"));
    }
    let (context, bare) = names::split(subject);
    // An alias would hide the subject's versions. The source may allow that, but here they may be in use.
    if state.has_subject(name, false) {
        return Err(format!(
            "Conflict: it is an alias of '{subject}' at the source, and has versions here"
        ));
    }
    let body = json!({"subject": name, "alias": format!(":{context}:{bare}")});
    Ok(Some(Request::new("PUT", "/copies", body.to_string().into_bytes())))
}

impl State {
    /// Plans the sync to `other`: each version's subject, with the request that stores the version if it is missing, or
    /// the conflict. Older ids come first, since newer schemas refer to them. Aliases into another context come last.
    pub fn copies_for<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a str, Result<Option<Request>, String>)> {
        let mut by_id: Vec<_> = self.all().collect();
        by_id.sort_by_key(|version| version.id);
        let versions = by_id
            .into_iter()
            .map(move |version| (&*version.subject, self.copy_for(other, version)));
        // An alias into another context decides where the schema ids in a topic's records are resolved.
        let aliases =
            self.aliases().filter(|(name, to)| names::context_of(name) != names::context_of(to));
        versions.chain(aliases.map(move |(name, to)| (name, copy_alias(other, name, &to))))
    }

    /// The subjects with versions that `other` lacks or has with another meaning, and all that refer to them or are
    /// their aliases: any version of a referenced subject can add a tag.
    pub fn incomplete_in(&self, other: &Self) -> BTreeSet<String> {
        let lacking = self.copies_for(other).filter(|(_, step)| !matches!(step, Ok(None)));
        self.with_users(lacking.map(|(subject, _)| subject.to_owned()).collect())
    }

    /// Like [`Self::incomplete_in`], for the versions that `other` cannot take.
    pub fn conflicts_in(&self, other: &Self) -> BTreeSet<String> {
        let conflicts = self.copies_for(other).filter(|(_, step)| step.is_err());
        self.with_users(conflicts.map(|(subject, _)| subject.to_owned()).collect())
    }

    /// The subjects in `to_visit`, and all that reference them or are their aliases, at any depth.
    fn with_users(&self, mut to_visit: Vec<String>) -> BTreeSet<String> {
        let mut referrers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for version in self.all() {
            for reference in &version.content.references {
                let used = reference.subject_from(&version.subject);
                referrers.entry(used).or_default().push(version.subject.to_string());
            }
        }
        for (name, to) in self.aliases() {
            referrers.entry(to).or_default().push(name.to_owned());
        }

        let mut subjects = BTreeSet::new();
        while let Some(subject) = to_visit.pop() {
            to_visit.extend(referrers.remove(&subject).unwrap_or_default());
            subjects.insert(subject);
        }
        subjects
    }

    /// Returns the request that stores `version` in `other`, or `None` if it is there. Fails on a
    /// conflict, also in a version that it references.
    fn copy_for(&self, other: &Self, version: &Version) -> Result<Option<Request>, String> {
        if !lacks(other, version)? {
            return Ok(None);
        }
        for reference in &version.content.references {
            let subject = reference.subject_from(&version.subject);
            let ours = self.version(&subject, reference.version, true);
            let both = ours.zip(other.version(&subject, reference.version, true));
            if both.is_some_and(|(ours, theirs)| ours.content != theirs.content) {
                return Err(format!("Conflict: it refers to '{subject}', which differs here"));
            }
        }
        Ok(Some(Request::new("PUT", "/copies", version_value(version).to_string().into_bytes())))
    }
}

/// Answers `GET /copies`: all versions and aliases that the sender may read, as pairs of a key and
/// a value in the format of the registry's topic.
pub(super) fn list(call: &Call<'_>) -> Value {
    // A subject in the context `TAGS` adds tags for masking to its namesake, and is visible to
    // those who may see that namesake.
    let is_visible = |subject: &str| match names::split(subject) {
        (names::TAGS, bare) => call.rights.sees(bare),
        _ => call.rights.sees(subject),
    };

    let versions = call
        .state
        .subjects()
        .filter(|(subject, _)| is_visible(subject))
        .flat_map(|(_, versions)| versions)
        .map(|version| {
            (Key::Schema(version.subject.clone(), version.number), version_value(version))
        });
    let aliases = call.state.aliases().filter(|(name, to)| is_visible(name) && is_visible(to)).map(
        |(name, to)| {
            // An alias is stored as a setting. Its target is given with its context, even the
            // default.
            let (context, bare) = names::split(&to);
            (Key::Config(name.to_owned()), json!({"alias": format!(":{context}:{bare}")}))
        },
    );

    versions
        .chain(aliases)
        .map(|(key, value): (Key, Value)| {
            json!([String::from_utf8_lossy(&key.to_bytes()), value.to_string()])
        })
        .collect()
}

/// Makes `name` an alias, and keeps its other settings. Does nothing if it is that alias already.
fn store_alias(call: &mut Call<'_>, name: String, alias: &str) -> Result<Value, Fault> {
    let subject = names::within(names::context_of(&name), alias);
    call.need(Need::Configure, &name)?;
    call.need(Need::Read, &subject)?;
    if copy_alias(call.state, &name, &subject).map_err(|why| Fault::new(409, why))?.is_some() {
        call.need_unmask(&name)?;
        let settings = call.state.own_settings(&name);
        let mut fields = settings.map(|settings| settings.fields().clone()).unwrap_or_default();
        fields.insert("alias".to_owned(), alias.into());
        let value = settings_value(&name, fields);
        call.write(&Key::Config(name), Some(value));
    }
    Ok(json!({"alias": alias}))
}

/// Answers `PUT /copies`: stores the version in the body, with its own id and number, unless it is
/// there already. The body is the value of a SCHEMA record, or else an alias. The sender needs the
/// permissions of an import.
pub(super) fn store(call: &mut Call<'_>) -> Result<Value, Fault> {
    // The empty name stands for the whole registry.
    call.need(Need::Configure, "")?;
    let state = call.state;
    let body = call.body()?;
    let subject = names::within(names::DEFAULT, &json::text(&body, "subject")?.unwrap_or_default());
    call.need(Need::Write, &subject)?;
    let has_schemas = true;
    names::check(&subject, has_schemas)?;
    if let Some(alias) = json::text(&body, "alias")? {
        return store_alias(call, subject, &alias);
    }

    let subject: Arc<str> = subject.into();
    let number = records::required(&body, "version")?;
    // The record is not written yet, so it has no timestamp.
    let timestamp = 0;
    let mut version = records::read_version(&subject, number, &body, timestamp)?;
    // Only a sender who could accept what the version reveals can pass on the source's acceptance.
    version.is_accepted = version.is_accepted && call.need_unmask(&subject).is_ok();
    if number < 1 || !(0..=IMPORTED_ID_MAX).contains(&version.id) {
        return Err(Fault::not_permitted("The id or the number of the version is out of range"));
    }
    if version.content.text.len() >= TEXT_BYTES_MAX {
        return Err(Fault::too_large(format!("it must have fewer than {TEXT_BYTES_MAX} bytes")));
    }

    // The references must be copied before the versions that use them, but may be soft-deleted. A
    // soft-deleted version is stored even without its references.
    for reference in &version.content.references {
        let used = reference.subject_from(&subject);
        call.need(Need::Read, &used)?;
        let with_deleted = true;
        if !version.is_deleted && state.version(&used, reference.version, with_deleted).is_none() {
            return Err(Fault::invalid_schema(format!("its reference '{used}' is missing")));
        }
    }

    if lacks(state, &version).map_err(|why| Fault::new(409, why))? {
        let context = version.context();
        // The first version of a context also registers the context.
        if state.contexts().all(|existing| existing != context) {
            let value = json!({"tenant": "default", "context": context});
            call.write(&Key::Context(context.to_owned()), Some(value));
        }
        call.write(&Key::Schema(subject, number), Some(version_value(&version)));
        call.registered += 1;
    }
    Ok(json!({"id": version.id}))
}

/// Shows, stores or deletes the comparison with the registry of `cluster`.
pub(super) fn comparison(call: &mut Call<'_>, cluster: &str) -> Result<Value, Fault> {
    call.need(Need::Configure, "")?;
    let state = call.state;
    let key = Key::Comparison(cluster.to_owned());
    if call.request.method == "PUT" {
        let merged = Comparison::read(&call.body()?)?.merged(state, cluster);
        call.write(&key, Some(merged.to_json()));
        return Ok(json!({}));
    }

    let stored = state.comparisons.get(cluster).ok_or_else(|| {
        Fault::new(404, "This registry was not compared with that of this cluster")
    })?;
    if call.request.method == "DELETE" {
        if !state.subjects().all(|(name, _)| call.rights.may_unmask(names::split(name).1)) {
            let why =
                "This change could uncover masked fields, and needs the right to all their tags";
            return Err(Fault::new(Fault::DENIED, why));
        }
        call.write(&key, None);
    }
    Ok(stored.to_json())
}

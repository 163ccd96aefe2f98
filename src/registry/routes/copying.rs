//! Versions from another registry, for the schema sync of a cluster mirror: which are missing, and the route that
//! stores one with its id and its number. It works in every mode, so that a read-only registry can follow its source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::registering::IMPORTED_ID_MAX;
use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::records::{self, Key, value_of, version_value};
use crate::request::Request;
use crate::sources::Comparison;
use crate::state::State;
use crate::{json, names};
use vltava_schemas::TEXT_BYTES_MAX;

/// Whether `state` lacks the version. The error names the conflict that keeps it out.
fn lacks(state: &State, version: &Version) -> Result<bool, String> {
    let id = version.id;
    let number = version.number;
    let is_rival = |other: &Arc<Version>| {
        other.context() == version.context() && other.content != version.content
    };
    if state.with_id(id).iter().any(is_rival) {
        return Err(format!("Conflict: the id {id} belongs to another schema here"));
    }
    // A schema record may state its own guid, which consumers also use to find the schema.
    let is_known = || state.version(&version.subject, number, true).is_some();
    let namesake = state.with_guid(&version.guid).first();
    if namesake.is_some_and(|other| other.content.text != version.content.text) && !is_known() {
        return Err(format!("Conflict: the guid of id {id} belongs to another schema here"));
    }
    match state.version(&version.subject, number, true).map(|known| known.id) {
        Some(known) if known != id => {
            Err(format!("Conflict: version {number} has the id {known} here, not {id}"))
        }
        known => Ok(known.is_none()),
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
        let mut all: Vec<_> = self.all().collect();
        all.sort_by_key(|version| version.id);
        let versions =
            all.into_iter().map(move |version| (&*version.subject, self.copy_for(other, version)));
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
        self.with_users(
            self.copies_for(other).filter(|it| it.1.is_err()).map(|it| it.0.to_owned()).collect(),
        )
    }

    fn with_users(&self, mut open: Vec<String>) -> BTreeSet<String> {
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
        let mut found = BTreeSet::new();
        while let Some(subject) = open.pop() {
            open.extend(referrers.remove(&subject).unwrap_or_default());
            found.insert(subject);
        }
        found
    }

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

/// The records that give another registry all versions and aliases that the sender may read.
pub(super) fn list(call: &Call<'_>) -> Value {
    let is_seen = |subject: &str| match names::split(subject) {
        (names::TAGS, bare) => call.rights.sees(bare),
        _ => call.rights.sees(subject),
    };
    let versions = call
        .state
        .subjects()
        .filter(|it| is_seen(it.0))
        .flat_map(|it| it.1)
        .map(|it| (Key::Schema(it.subject.clone(), it.number), version_value(it)));
    let aliases =
        call.state.aliases().filter(|(name, to)| is_seen(name) && is_seen(to)).map(|(name, to)| {
            let (context, bare) = names::split(&to);
            (Key::Config(name.to_owned()), json!({"alias": format!(":{context}:{bare}")}))
        });
    let record = |(key, value): (Key, Value)| {
        json!([String::from_utf8_lossy(&key.spelled()), value.to_string()])
    };
    versions.chain(aliases).map(record).collect()
}

fn store_alias(call: &mut Call<'_>, name: String, alias: &str) -> Result<Value, Fault> {
    let subject = names::within(names::context_of(&name), alias);
    call.need(Need::Configure, &name)?;
    call.need(Need::Read, &subject)?;
    if copy_alias(call.state, &name, &subject).map_err(|why| Fault::new(409, why))?.is_some() {
        call.need_unmask(&name)?;
        let own = call.state.own_settings(&name);
        let mut fields = own.map(|own| own.fields().clone()).unwrap_or_default();
        fields.insert("alias".to_owned(), alias.into());
        let value = value_of(&name, fields);
        call.write(&Key::Config(name), Some(value));
    }
    Ok(json!({"alias": alias}))
}

/// Stores the version in the body, which is the value of a SCHEMA record, or an alias. It needs the permissions of an
/// import.
pub(super) fn store(call: &mut Call<'_>) -> Result<Value, Fault> {
    call.need(Need::Configure, "")?;
    let state = call.state;
    let body = call.body()?;
    let subject = names::within(names::DEFAULT, &json::text(&body, "subject")?.unwrap_or_default());
    call.need(Need::Write, &subject)?;
    names::check(&subject, true)?;
    if let Some(alias) = json::text(&body, "alias")? {
        return store_alias(call, subject, &alias);
    }
    let subject: Arc<str> = subject.into();
    let number = records::required(&body, "version")?;
    let version = records::read_version((&subject, number), &body, 0)?;
    if number < 1 || !(0..=IMPORTED_ID_MAX).contains(&version.id) {
        return Err(Fault::not_permitted("The id or the number of the version is out of range"));
    }
    if version.content.text.len() >= TEXT_BYTES_MAX {
        return Err(Fault::too_large(format!("it must have fewer than {TEXT_BYTES_MAX} bytes")));
    }
    for reference in &version.content.references {
        let used = reference.subject_from(&subject);
        call.need(Need::Read, &used)?;
        if !version.is_deleted && state.version(&used, reference.version, true).is_none() {
            return Err(Fault::invalid_schema(format!("its reference '{used}' is missing")));
        }
    }
    if lacks(state, &version).map_err(|why| Fault::new(409, why))? {
        let context = version.context();
        if state.contexts().all(|known| known != context) {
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
    let unknown = || Fault::new(404, "This registry was not compared with that of this cluster");
    let known = state.comparisons.get(cluster).ok_or_else(unknown)?;
    if call.request.method == "DELETE" {
        if !state.subjects().all(|(name, _)| call.rights.may_unmask(names::split(name).1)) {
            let why =
                "This change could uncover masked fields, and needs the right to all their tags";
            return Err(Fault::new(Fault::DENIED, why));
        }
        call.write(&key, None);
    }
    Ok(known.to_json())
}

//! What a registry takes over from another, besides its versions, when a *switch* moves all clients
//! from that registry's cluster to this one: settings, modes, soft deletions and the highest ids.
//!
//! The sync of a mirror does not copy these in its regular rounds, because the destination may have
//! rules of its own. Like `copying`, the route works in every mode.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::registering::IMPORTED_ID_MAX;
use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names::{self, GLOBAL};
use crate::records::{self, Key, settings_value, version_value};
use crate::request::Request;
use crate::settings::{Mode, Settings};
use crate::state::State;

fn step(owner: &str, mut body: Value) -> (String, Request) {
    body["subject"] = owner.into();
    (owner.to_owned(), Request::new("PUT", "/handover", body.to_string().into_bytes()))
}

impl State {
    /// The requests after which the registry `other` behaves like this one, each with the subject or
    /// context that it changes. `other` must have this registry's versions already.
    ///
    /// Before the switch's last round, `is_last`, no subject is opened for changes: if the switch
    /// were taken back, both registries would give out ids.
    pub fn handover_for(&self, other: &Self, is_last: bool) -> Vec<(String, Request)> {
        let mut steps = Vec::new();

        let with_settings: BTreeSet<_> =
            self.settings_owners().chain(other.settings_owners()).collect();
        for owner in with_settings {
            let wanted = self.own_settings(owner).map(Settings::fields);
            let stays = wanted.is_none() && self.leaves_to(other, owner);
            if wanted != other.own_settings(owner).map(Settings::fields) && !stays {
                steps.push(step(owner, json!({"config": wanted})));
            }
        }

        // The switch itself sets the mode of the whole registry, whose name is empty.
        let with_modes: BTreeSet<_> = self.mode_owners().chain(other.mode_owners()).collect();
        for owner in with_modes.into_iter().filter(|owner| !owner.is_empty()) {
            let wanted = self.own_mode(owner);
            let stays = wanted.is_none() && self.leaves_to(other, owner);
            let may_open = !wanted.is_some_and(Mode::is_read_only);
            if wanted != other.own_mode(owner) && !stays && (is_last || !may_open) {
                steps.push(step(owner, json!({"mode": wanted.map(Mode::name)})));
            }
        }

        let with_deleted = true;
        for version in self.all() {
            let copy = other.version(&version.subject, version.number, with_deleted);
            if copy
                .is_some_and(|copy| copy.id == version.id && copy.is_deleted != version.is_deleted)
            {
                let body = json!({"version": version.number, "deleted": version.is_deleted});
                steps.push(step(&version.subject, body));
            }
        }

        // Records may still have the id of a schema that is deleted for good.
        for (context, id) in &self.highest_ids {
            if *id > other.highest_id(context) {
                steps.push(step(&names::join(context, ""), json!({"highestId": id})));
            }
        }
        steps
    }

    /// Whether a subject or a context belongs to the registry `other` alone, so that its settings
    /// stay although this registry has none for it.
    fn leaves_to(&self, other: &Self, owner: &str) -> bool {
        let with_deleted = true;
        if owner == GLOBAL || self.has_subject(owner, with_deleted) {
            return false;
        }
        let is_alias = other.unaliased(owner.to_owned()) != owner;
        let has_context = self.contexts().any(|context| context == names::context_of(owner));
        other.has_subject(owner, with_deleted) || is_alias || !has_context
    }

    /// The subjects with a version that `other` lacks, and the aliases that it lacks.
    pub fn missing_in(&self, other: &Self) -> BTreeSet<String> {
        let with_deleted = true;
        let subjects = self
            .all()
            .filter(|version| {
                other.version(&version.subject, version.number, with_deleted).is_none()
            })
            .map(|version| version.subject.to_string());
        let aliases = self
            .aliases()
            .filter(|(name, subject)| other.unaliased((*name).to_owned()) != *subject)
            .map(|(name, _)| name.to_owned());
        subjects.chain(aliases).collect()
    }
}

/// Answers `PUT /handover`, whose body is one step of [`State::handover_for`]. The sender needs the
/// permission to configure the whole registry, and that of the same change by its usual route.
pub(super) fn store(call: &mut Call<'_>) -> Result<Value, Fault> {
    call.need(Need::Configure, "")?;
    let mut body = call.body()?;
    let owner = names::within(names::DEFAULT, &json::text(&body, "subject")?.unwrap_or_default());
    let has_schemas = false;
    names::check(&owner, has_schemas)?;

    if let Some(config) = body.shift_remove("config") {
        store_settings(call, owner, config)?;
    } else if body.contains_key("mode") {
        store_mode(call, owner, &body)?;
    } else if let Some(is_deleted) = json::flag(&body, "deleted")? {
        store_deletion(call, &owner, records::required(&body, "version")?, is_deleted)?;
    } else {
        let id = records::required(&body, "highestId")?;
        let context = names::context_of(&owner);
        if id > IMPORTED_ID_MAX {
            return Err(Fault::not_permitted("The id is out of range"));
        }
        if id > call.state.highest_id(context) {
            call.write(&Key::HighestId(context.to_owned()), Some(json!({"id": id})));
        }
    }
    Ok(json!({}))
}

/// Replaces all settings of `owner` by `config`, or removes them if that is null.
fn store_settings(call: &mut Call<'_>, owner: String, config: Value) -> Result<(), Fault> {
    call.need(Need::Configure, &owner)?;
    let settings = match config {
        Value::Object(fields) => Some(Settings::from_record(fields)),
        Value::Null => None,
        _ => return Err(Fault::malformed("its config is no object")),
    };

    // An alias decides which tags mask a topic's fields.
    let alias = settings.as_ref().and_then(|settings| settings.text("alias"));
    if alias != call.state.own_settings(&owner).and_then(|old| old.text("alias")) {
        call.need_unmask(&owner)?;
        if let Some(alias) = alias {
            call.need(Need::Read, &names::within(names::context_of(&owner), alias))?;
        }
    }

    let value = settings.map(|settings| settings_value(&owner, settings.fields().clone()));
    call.write(&Key::Config(owner), value);
    Ok(())
}

fn store_mode(call: &mut Call<'_>, owner: String, body: &Object) -> Result<(), Fault> {
    call.need(Need::Configure, &owner)?;
    let value = match json::text(body, "mode")? {
        Some(name) => {
            let mode =
                Mode::from_name(&name).ok_or_else(|| Fault::malformed("its mode is not known"))?;
            let fields = Object::from_iter([("mode".to_owned(), json!(mode.name()))]);
            Some(settings_value(&owner, fields))
        }
        None => None,
    };
    call.write(&Key::Mode(owner), value);
    Ok(())
}

/// Deletes a version softly, or makes it live again.
fn store_deletion(
    call: &mut Call<'_>,
    subject: &str,
    number: i32,
    is_deleted: bool,
) -> Result<(), Fault> {
    call.need(if is_deleted { Need::Delete } else { Need::Write }, subject)?;
    let with_deleted = true;
    let stored = call
        .state
        .version(subject, number, with_deleted)
        .ok_or_else(|| Fault::no_version(number))?;

    let changed = Version { is_deleted, ..stored.deleted() };
    call.write(
        &Key::Schema(changed.subject.clone(), changed.number),
        Some(version_value(&changed)),
    );
    Ok(())
}

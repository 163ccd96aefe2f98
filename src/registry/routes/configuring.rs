//! The routes `/config` and `/mode`, for a subject or a context (the "owner"). They do not follow aliases.

use serde_json::{Value, json};

use super::{Call, Need, deleting};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names::{self, GLOBAL};
use crate::records::{Key, settings_value};
use crate::settings::{Mode, Settings, unknown};

/// Answers a request for `/config` or `/mode`, as `kind` says. An empty `name` is the whole
/// registry.
pub(super) fn route(call: &mut Call<'_>, kind: &str, name: &str) -> Result<Value, Fault> {
    let method = call.request.method.as_str();
    let owner = call.target.name(name);
    call.need(if method == "GET" { Need::Read } else { Need::Configure }, &owner)?;
    // Whether a GET answers with the settings in effect, which may come from the context or the
    // registry, and not only with those set on the owner itself.
    let inherits = call.target.flag("defaultToGlobal") || matches!(owner.as_str(), "" | GLOBAL);
    // The mode of the whole registry can always be changed, because that opens it again.
    if kind == "mode" && method != "GET" && !owner.is_empty() {
        call.check_not_left()?;
    }

    match (kind, method) {
        ("config", "GET") if inherits => Ok(json!(call.settings(&owner).fields())),
        ("config", "GET") => own_settings(call, &owner).ok_or_else(|| {
            let why =
                format!("Subject '{owner}' does not have subject-level compatibility configured");
            Fault::new(40408, why)
        }),
        ("config", "PUT") => change_settings(call, owner),
        ("config", _) => delete_settings(call, owner),
        (_, "GET") if inherits || call.state.own_mode(&owner).is_some() => {
            Ok(json!({"mode": call.state.mode_in_effect(&owner).name()}))
        }
        (_, "GET") => {
            let why = format!("Subject '{owner}' does not have subject-level mode configured");
            Err(Fault::new(40409, why))
        }
        (_, "PUT") => change_mode(call, owner),
        _ => delete_mode(call, &owner),
    }
}

/// The settings stored for this subject or context itself, plus the effective compatibility level.
pub(super) fn own_settings(call: &Call<'_>, owner: &str) -> Option<Value> {
    let settings = match call.state.own_settings(owner) {
        Some(settings) => settings.clone(),
        None if matches!(owner, "" | GLOBAL) => Settings::default(),
        None => return None,
    };
    Some(json!(settings.or_level(call.settings(owner).level()).fields()))
}

/// Applies a `PUT /config` to the owner's settings. An alias changes which tags mask a topic's
/// fields, so only a user who may see these fields can change it.
fn change_settings(call: &mut Call<'_>, owner: String) -> Result<Value, Fault> {
    let mut settings = call.state.own_settings(&owner).cloned().unwrap_or_default();
    let body = call.body()?;
    settings.change(&body)?;
    let (_, bare_subject) = names::split(&owner);
    let sets_alias = body.contains_key("alias") && settings.text("alias").is_some();
    if sets_alias && bare_subject.is_empty() {
        return Err(Fault::new(422, "Only a subject can have an alias"));
    }

    // Refuse reserved names. The owner need not be able to have schemas: it may be a context.
    let has_schemas = false;
    names::check(&owner, has_schemas)?;
    call.check_writable(&owner)?;
    // An alias redirects the subject's producers, and the validation of its topic, so it needs read permission on its
    // target.
    if let Some(alias) = settings.text("alias") {
        call.need(Need::Read, &names::within(names::context_of(&owner), alias))?;
    }
    let old_alias = call.state.own_settings(&owner).and_then(|old| old.text("alias"));
    if settings.text("alias") != old_alias {
        call.need_unmask(&owner)?;
    }

    let value = settings_value(&owner, settings.fields().clone());
    call.write(&Key::Config(owner), Some(value));
    Ok(settings.as_sent())
}

fn delete_settings(call: &mut Call<'_>, owner: String) -> Result<Value, Fault> {
    let former = own_settings(call, &owner).ok_or_else(|| Fault::no_subject(&owner))?;
    call.check_writable(&owner)?;
    if call.state.unaliased(owner.clone()) != owner {
        call.need_unmask(&owner)?;
    }
    call.write(&Key::Config(owner), None);
    Ok(former)
}

/// Sets the owner's mode, or removes it if the body names none. Without `force=true`, import mode
/// can begin only if the owner has no live versions.
fn change_mode(call: &mut Call<'_>, owner: String) -> Result<Value, Fault> {
    // Refuse reserved names. The owner need not be able to have schemas: it may be a context.
    let has_schemas = false;
    names::check(&owner, has_schemas)?;
    let body = call.body()?;
    // Refuse unknown fields: a misspelt `mode` would remove the mode.
    if let Some((name, _)) = body.iter().find(|(name, value)| *name != "mode" && !value.is_null()) {
        return Err(unknown(name));
    }
    let Some(name) = json::text(&body, "mode")? else {
        call.write(&Key::Mode(owner), None);
        return Ok(json!({}));
    };
    let invalid =
        "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";
    let mode = Mode::from_name(&name).ok_or_else(|| Fault::new(42204, invalid))?;
    if mode == Mode::Forward && owner != GLOBAL {
        return Err(Fault::new(42204, "Forward mode only supported on global level"));
    }

    let state = call.state;
    let begins_import = mode == Mode::Import && state.mode_in_effect(&owner) != Mode::Import;
    if begins_import && !call.target.flag("force") {
        let present: Vec<_> =
            state.all().filter(|version| names::covers(&owner, &version.subject)).collect();
        if present.iter().any(|version| !version.is_deleted) {
            return Err(Fault::not_permitted(
                "Cannot import since found existing subjects: delete them, or set force=true",
            ));
        }
        // Only soft-deleted versions are left. They would conflict with the import, so they are
        // deleted for good, which needs the right to that, and no remaining reference to them.
        for version in &present {
            call.need(Need::Delete, &version.subject)?;
        }
        let is_permanent = true;
        deleting::check_unreferenced(call, &present, is_permanent)?;
        deleting::erase(call, &present)?;
    }

    let fields = Object::from_iter([("mode".to_owned(), json!(mode.name()))]);
    let value = settings_value(&owner, fields.clone());
    call.write(&Key::Mode(owner), Some(value));
    Ok(fields.into())
}

/// Removes the owner's mode. With `recursive=true` a context loses the modes of its subjects too.
fn delete_mode(call: &mut Call<'_>, owner: &str) -> Result<Value, Fault> {
    let state = call.state;
    let is_recursive = call.target.flag("recursive");
    let former = state.own_mode(owner).or(matches!(owner, "" | GLOBAL).then_some(Mode::ReadWrite));
    if former.is_none() && !is_recursive {
        return Err(Fault::no_subject(owner));
    }
    for name in state.mode_owners() {
        if name == owner || (is_recursive && names::covers(owner, name)) {
            call.need(Need::Configure, name)?;
            call.write(&Key::Mode(name.to_owned()), None);
        }
    }
    Ok(former.map_or(json!({}), |mode| json!({"mode": mode.name()})))
}

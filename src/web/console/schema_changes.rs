//! Changes of the schema registry: new versions, deletions and settings. The registry checks the user's rights.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::schemas::{Draft, settings, version_numbers};
use crate::local_registry::Schemas;
use vltava_schemas::catalog::{Source as _, diff, escaped};

/// A subject as a part of a path. An empty one would lead to another route.
fn in_path(subject: &str) -> Result<String, Fault> {
    if subject.trim().is_empty() {
        Err(Fault::wrong("A subject needs a name."))
    } else {
        Ok(escaped(subject))
    }
}

/// Registers a version, or finds the one that has this schema already.
pub(super) async fn register(schemas: &Schemas, asked: Draft) -> Result<Value, Fault> {
    let target = format!("/subjects/{}/versions", in_path(&asked.subject)?);
    let body = asked.body();
    let answer = match schemas.source.call("POST", &target, Some(&body)).await {
        // The message of this refusal is a dump for programs. A check gives the reasons one by one.
        Err(mut refusal) if refusal.status == 409 => {
            let check = format!("/compatibility{target}?verbose=true");
            let checked = schemas.source.call("POST", &check, Some(&body)).await;
            let reasons = checked.map(|answer| diff::reasons(&answer)).unwrap_or_default();
            if !reasons.is_empty() {
                refusal.message = format!("The schema is incompatible.\n{}", reasons.join("\n"));
            }
            return Err(refusal.into());
        }
        answer => answer?,
    };
    Ok(json!({"id": answer["id"], "version": answer["version"]}))
}

#[derive(Deserialize)]
pub(super) struct Deletion {
    subject: String,
    /// None for all versions.
    version: Option<i64>,
    /// Whether to remove for good what was deleted softly before.
    #[serde(default)]
    permanent: bool,
    /// The latest version that the user has seen, deleted or not.
    latest: Option<i64>,
}

/// Deletes a version or a subject, unless the subject has got another version meanwhile.
pub(super) async fn delete(schemas: &Schemas, asked: Deletion) -> Result<Value, Fault> {
    if asked.latest.is_some()
        && version_numbers(schemas, &asked.subject).await?.last() != asked.latest.as_ref()
    {
        return Err(Fault::changed(format!("{} has other versions now.", asked.subject)));
    }

    let version = asked.version.map(|number| format!("/versions/{number}")).unwrap_or_default();
    let subject = in_path(&asked.subject)?;
    let permanent = asked.permanent;
    let target = format!("/subjects/{subject}{version}?permanent={permanent}");
    schemas.source.call("DELETE", &target, None).await?;
    Ok(json!({}))
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Setting {
    Compatibility,
    Mode,
}

#[derive(Deserialize)]
pub(super) struct Change {
    /// None for the whole registry.
    subject: Option<String>,
    setting: Setting,
    /// None removes the subject's own settings of this kind.
    value: Option<String>,
    /// The value that the user has seen.
    seen: Option<String>,
}

/// Sets the compatibility level or the mode of a subject or of the whole registry, or lets a
/// subject inherit it again.
pub(super) async fn configure(schemas: &Schemas, asked: Change) -> Result<Value, Fault> {
    let (route, field) = match asked.setting {
        Setting::Compatibility => ("/config", "compatibility"),
        Setting::Mode => ("/mode", "mode"),
    };
    let target = match &asked.subject {
        Some(subject) => format!("{route}/{}", in_path(subject)?),
        None => route.to_owned(),
    };

    if let Some(seen) = asked.seen.as_deref() {
        let (level, mode) = settings(schemas, asked.subject.as_deref()).await;
        let present = match asked.setting {
            Setting::Compatibility => level,
            Setting::Mode => mode,
        };
        if let Some(present) = present.as_str().filter(|present| *present != seen) {
            return Err(Fault::changed(format!(
                "The {field} was changed meanwhile, to {present}."
            )));
        }
    }

    match (asked.value, asked.subject) {
        (Some(value), _) => {
            schemas.source.call("PUT", &target, Some(&json!({field: value}))).await?
        }
        (None, Some(_)) => match schemas.source.call("DELETE", &target, None).await {
            // The subject has no such setting of its own, which is what was asked for.
            Err(refusal) if refusal.status == 404 => Value::Null,
            answer => answer?,
        },
        (None, None) => return Err(Fault::wrong("The registry's own setting needs a value.")),
    };
    Ok(json!({}))
}

//! `vltava schemas export` and `import`: all versions with their ids, and the settings, in one file of JSON.
//!
//! An import never replaces a version. It can be repeated, and then adds what is missing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::listing::{Inventory, Outline};
use super::{Outcome, Run, optional, plain, read};
use crate::command::{Failure, counted};
use vltava_protocol::collect::CollectMap;
use vltava_registry::no_such_setting;
use vltava_schemas::catalog::{Refusal, Source as _, escaped, referred_subject};
use vltava_tools::complain;

/// The version of the file format.
const LAYOUT: u32 = 1;
/// The fields of a version that make up its content.
const CONTENT: [&str; 5] = ["schemaType", "schema", "references", "metadata", "ruleSet"];
/// The most versions in one request of an import, and the size from which it takes no more. They
/// become one batch of records.
const IMPORTED_MAX: usize = 200;
const IMPORTED_BYTES: usize = 256 << 10;

#[derive(Deserialize, Serialize)]
struct Export {
    layout: u32,
    /// The settings of the whole registry.
    config: Value,
    /// The settings and the modes of subjects and contexts.
    configs: BTreeMap<String, Value>,
    modes: BTreeMap<String, String>,
    versions: Vec<Version>,
}

#[derive(Deserialize, Serialize)]
struct Version {
    subject: String,
    version: i64,
    id: i64,
    #[serde(default)]
    deleted: bool,
    #[serde(flatten)]
    content: Map<String, Value>,
}

impl Version {
    fn key(&self) -> (String, i64) {
        (self.subject.clone(), self.version)
    }

    /// The body of the request that imports the version.
    fn for_import(&self) -> Value {
        let mut body = Value::Object(self.content.clone());
        body["id"] = self.id.into();
        body["version"] = self.version.into();
        body
    }

    fn references(&self) -> impl Iterator<Item = (String, i64)> {
        self.content.get("references").and_then(Value::as_array).into_iter().flatten().map(
            |reference| {
                let subject = referred_subject(
                    &self.subject,
                    reference["subject"].as_str().unwrap_or_default(),
                );
                (subject, reference["version"].as_i64().unwrap_or_default())
            },
        )
    }
}

/// The versions, each after those that it refers to. A cycle comes last, and the registry refuses it.
fn in_order(versions: &[Version]) -> Vec<&Version> {
    let mut waiting: Vec<_> = versions.iter().collect();
    waiting.sort_by_key(|version| (version.version, version.id));
    let mut unplaced: BTreeSet<_> = versions.iter().map(Version::key).collect();
    let mut ordered = Vec::new();
    loop {
        let before = ordered.len();
        waiting.retain(|version| {
            let is_ready = !version.references().any(|key| unplaced.contains(&key));
            if is_ready {
                unplaced.remove(&version.key());
                ordered.push(*version);
            }
            !is_ready
        });
        if ordered.len() == before {
            ordered.extend(waiting);
            return ordered;
        }
    }
}

/// Converts settings as the registry returns them into the form that its update request takes.
fn for_request(config: &Value) -> Value {
    let fields = config.as_object().into_iter().flatten().map(|(name, value)| {
        (
            if name == "compatibilityLevel" { "compatibility" } else { name }.to_owned(),
            value.clone(),
        )
    });
    Value::Object(fields.collect())
}

/// Escapes the control characters that JSON allows as they are, so that no terminal is controlled by the file.
fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\u{7f}'..='\u{9f}' => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
    escaped
}

fn with_context(name: &str, refusal: Refusal) -> Refusal {
    Refusal { message: format!("{name}: {refusal}"), ..refusal }
}

impl Run<'_> {
    /// Reads all versions of all subjects, including the soft-deleted ones, and the names that are
    /// aliases of subjects.
    async fn versions(
        &self,
        outline: Option<&Outline>,
    ) -> Result<(Vec<Version>, BTreeSet<String>), Failure> {
        let Inventory { versions: listed, live, aliases } = self.inventory(outline).await?;

        let mut versions = Vec::new();
        for (key, described) in listed {
            let mut version = serde_json::from_value::<Version>(described).map_err(|error| {
                Failure::new(format!("the registry's list of schemas is invalid: {error}"))
            })?;
            if version.key() != key || !version.content.get("schema").is_some_and(Value::is_string)
            {
                let (subject, number) = key;
                return Err(Failure::new(format!(
                    "the registry lists {subject}, version {number}, but does not return its schema"
                )));
            }

            version.deleted = !live.contains(&key);
            version
                .content
                .retain(|name, value| CONTENT.contains(&name.as_str()) && !value.is_null());
            versions.push(version);
        }
        Ok((versions, aliases))
    }

    /// The mode that is set for a subject or a context itself, not inherited.
    async fn own_mode(&self, name: &str) -> Result<Option<String>, Refusal> {
        Ok(optional(self.get(&format!("/mode/{}", escaped(name))).await)?
            .map(|answer| plain(&answer["mode"])))
    }

    /// Fails if the registry says that it hides subjects from this user. Other registries and older
    /// releases lack the route, and cannot tell.
    async fn check_visibility(&self) -> Result<(), Failure> {
        let visibility = optional(self.get("/visibility").await)?;
        if visibility.is_some_and(|visibility| visibility["complete"] == false) {
            return Err(Failure::new(
                "the registry has subjects that this user may not read: nothing is exported. Add \
                 --force to export only the others",
            ));
        }
        Ok(())
    }

    /// Exports all versions, settings and modes to `file`, or to standard output.
    pub(super) async fn export(&self, file: Option<&str>) -> Result<Outcome, Failure> {
        if !self.parsed.has("force") {
            self.check_visibility().await?;
        }

        // Collect each name that may have a setting or a mode: aliases, subjects and contexts.
        let outline = self.outline().await?;
        let (versions, mut names) = self.versions(outline.as_ref()).await?;
        names.extend(versions.iter().map(|version| version.subject.clone()));
        let mut configs = BTreeMap::new();
        let mut modes = BTreeMap::new();
        if let Some(outline) = outline {
            configs.extend(outline.configs.into_iter().filter(|(name, _)| names.contains(name)));
            modes.extend(outline.modes.into_iter().filter(|(name, _)| names.contains(name)));
            names.clear();
        }

        // The outline would silently leave out a context whose settings this user may not read.
        let contexts = optional(self.get("/contexts").await)?.unwrap_or_default();
        for context in contexts.as_array().into_iter().flatten().map(plain) {
            // "." is the default context.
            if context != "." {
                names.insert(format!(":{context}:"));
            }
        }
        for name in names {
            if let Some(config) = optional(self.get(&format!("/config/{}", escaped(&name))).await)?
            {
                configs.insert(name.clone(), config);
            }
            if let Some(mode) = self.own_mode(&name).await? {
                modes.insert(name, mode);
            }
        }

        let count = versions.len();
        let export = json!(Export {
            layout: LAYOUT,
            config: self.get("/config").await?,
            configs,
            modes,
            versions
        });
        // Escape the control characters that JSON allows, because printing would replace them.
        let text = escape_controls(&format!("{export:#}\n"));
        let Some(file) = file.filter(|file| *file != "-") else {
            return Ok(Outcome::new(export, text));
        };

        // Write to a temporary file, so that an earlier export stays intact until the new one is complete.
        let unfinished = format!("{file}.part");
        let written = std::fs::write(&unfinished, text)
            .and_then(|()| std::fs::File::open(&unfinished)?.sync_all())
            .and_then(|()| std::fs::rename(&unfinished, file));
        written.map_err(|error| Failure::new(format!("{file} cannot be written: {error}")))?;
        Ok(Outcome::new(
            json!({"exported": count}),
            format!("exported {} to {file}\n", counted(count, "version")),
        ))
    }

    /// Adds the versions of an export that the registry lacks, with their ids. Nothing is imported if
    /// a version has another id there. The global settings are applied only to an empty registry.
    pub(super) async fn import(&self, file: &str) -> Result<Outcome, Failure> {
        let export = serde_json::from_str::<Export>(&read(file)?).map_err(|error| {
            Failure::new(format!("{file} is not an export of schemas: {error}"))
        })?;
        if export.layout != LAYOUT {
            return Err(Failure::new(format!(
                "{file} is from a later release of Vltava: import it with that release"
            )));
        }

        let outline = self.outline().await?;
        let (present, _) = self.versions(outline.as_ref()).await?;
        let existing: BTreeMap<_, _> =
            present.into_iter().map(|version| (version.key(), version)).collect_map();
        // Order the versions so that each comes after those that it refers to.
        let ordered = in_order(&export.versions);
        for exported in &ordered {
            if let Some(other) =
                existing.get(&exported.key()).filter(|other| other.id != exported.id)
            {
                let Version { subject, version, id, .. } = exported;
                return Err(Failure::new(format!(
                    "{subject}, version {version}, has the id {id} in {file} and {} in the registry: nothing is imported",
                    other.id
                )));
            }
        }

        // Versions that are soft-deleted in the export are deleted after their import. Delete them
        // in reverse order, so that each is deleted before the versions that it refers to.
        let to_delete: Vec<_> = ordered
            .iter()
            .rev()
            .filter(|exported| {
                exported.deleted
                    && !existing.get(&exported.key()).is_some_and(|other| other.deleted)
            })
            .copied()
            .collect();
        // A version that the registry has with the same id but another text counts as missing too.
        // The registry then decides whether it is the same schema.
        let mut missing = ordered;
        missing.retain(|exported| {
            existing.get(&exported.key()).is_none_or(|other| other.content != exported.content)
        });

        if existing.is_empty() {
            self.configure("/config", &export.config).await?;
        }

        // Importing a single version puts its subject into the mode IMPORT. The subjects get their
        // former modes back even if the import fails.
        let left = if outline.is_some() { self.add_together(&missing).await } else { &missing };
        let mut former_modes = BTreeMap::new();
        let added = self.add_versions(left, &to_delete, &mut former_modes).await;
        let restored =
            self.restore_modes(&export, outline.as_ref(), former_modes, added.is_ok()).await;
        added.and(restored)?;

        let new = missing.len();
        let old = export.versions.len() - missing.len();
        let text =
            format!("imported {}; the registry had {old} already\n", counted(new, "version"));
        Ok(Outcome::new(json!({"imported": new, "present": old}), text))
    }

    async fn put(&self, target: &str, body: &Value) -> Result<(), Refusal> {
        self.catalog.source.call("PUT", target, Some(body)).await.map(drop)
    }

    /// Sets exported settings. Those that this registry refuses as unknown are left out.
    async fn configure(&self, path: &str, config: &Value) -> Result<(), Refusal> {
        let mut body = for_request(config);
        loop {
            let Err(refusal) = self.put(path, &body).await else { return Ok(()) };
            let mut names = body.as_object().into_iter().flat_map(|fields| fields.keys());
            let name = names.find(|name| refusal.message == no_such_setting(name)).cloned();
            if name.and_then(|name| body.as_object_mut()?.remove(&name)).is_none() {
                return Err(refusal);
            }
            complain(&format!("{path}: {refusal}, so it is left out\n"));
        }
    }

    /// Registers the `missing` versions in Vltava's registry, many in a request. Returns those from
    /// the first refused request on. Sent one by one, they either pass or show which of them is wrong.
    async fn add_together<'a, 'v>(&self, mut missing: &'a [&'v Version]) -> &'a [&'v Version] {
        while !missing.is_empty() {
            let mut versions = Vec::new();
            let mut bytes = 0;
            for version in missing.iter().take(IMPORTED_MAX) {
                let mut body = version.for_import();
                body["subject"] = version.subject.clone().into();
                bytes += body.to_string().len();
                if bytes > IMPORTED_BYTES && !versions.is_empty() {
                    break;
                }
                versions.push(body);
            }

            let count = versions.len();
            if self.put("/import", &json!({"versions": versions})).await.is_err() {
                break;
            }
            missing = &missing[count..];
        }
        missing
    }

    /// Registers the `missing` versions in the mode IMPORT, and soft-deletes those in `to_delete`.
    /// `modes` gets the former mode of each subject whose mode it changes.
    async fn add_versions<'a>(
        &self,
        missing: &[&'a Version],
        to_delete: &[&Version],
        modes: &mut BTreeMap<&'a str, Option<String>>,
    ) -> Result<(), Refusal> {
        let source = &self.catalog.source;
        for exported in missing {
            let Version { subject, version, .. } = exported;
            let name = escaped(subject);
            // Only the mode IMPORT lets a request choose the id and the version.
            if !modes.contains_key(subject.as_str()) {
                let former = self.own_mode(subject).await?;
                let importing =
                    self.put(&format!("/mode/{name}?force=true"), &json!({"mode": "IMPORT"})).await;
                importing.map_err(|refusal| with_context(subject, refusal))?;
                modes.insert(subject, former);
            }

            let body = exported.for_import();
            let registered =
                source.call("POST", &format!("/subjects/{name}/versions"), Some(&body)).await;
            registered.map_err(|refusal| {
                with_context(&format!("{subject}, version {version}"), refusal)
            })?;
        }

        for Version { subject, version, .. } in to_delete {
            let deleted = source
                .call("DELETE", &format!("/subjects/{}/versions/{version}", escaped(subject)), None)
                .await;
            // A version that is not found is deleted already.
            optional(deleted).map_err(|refusal| with_context(subject, refusal))?;
        }
        Ok(())
    }

    /// Gives the subjects in `modes` their former modes back, where `None` is the inherited mode.
    ///
    /// If all versions were imported (`is_complete`), it also ends the mode IMPORT where an interrupted
    /// run has left it on, and applies the exported settings and modes. `outline` is from before the import.
    async fn restore_modes<'a>(
        &self,
        export: &'a Export,
        outline: Option<&Outline>,
        mut modes: BTreeMap<&'a str, Option<String>>,
        is_complete: bool,
    ) -> Result<(), Refusal> {
        if is_complete {
            let subjects: BTreeSet<_> =
                export.versions.iter().map(|version| version.subject.as_str()).collect();
            for subject in subjects {
                if modes.contains_key(subject) {
                    continue;
                }
                let mode = match outline {
                    Some(outline) => outline.modes.get(subject).cloned(),
                    None => self.own_mode(subject).await?,
                };
                if mode.as_deref() == Some("IMPORT") {
                    modes.insert(subject, None);
                }
            }
        }

        for (subject, former) in modes {
            let path = format!("/mode/{}", escaped(subject));
            // A former mode IMPORT is taken to be left from an interrupted run.
            match former.filter(|mode| mode != "IMPORT") {
                Some(mode) => self.put(&path, &json!({"mode": mode})).await?,
                None => {
                    optional(self.catalog.source.call("DELETE", &path, None).await)?;
                }
            }
        }
        if !is_complete {
            return Ok(());
        }

        for (name, config) in &export.configs {
            let path = format!("/config/{}", escaped(name));
            // Write only the settings that differ. A subject that an earlier import has made
            // read-only would refuse even its present settings.
            if optional(self.get(&path).await)?.as_ref() != Some(config) {
                self.configure(&path, config)
                    .await
                    .map_err(|refusal| with_context(name, refusal))?;
            }
        }

        // The modes come last, because they may forbid further changes.
        for (name, mode) in &export.modes {
            let set = self
                .put(&format!("/mode/{}?force=true", escaped(name)), &json!({"mode": mode}))
                .await;
            set.map_err(|refusal| with_context(name, refusal))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_follows_its_references() {
        let version = |subject: &str, version: i64, uses: Option<(&str, i64)>| {
            let references =
                uses.map(|(subject, version)| json!([{"subject": subject, "version": version}]));
            let described =
                json!({"subject": subject, "version": version, "id": 1, "references": references});
            serde_json::from_value::<Version>(described).expect("it is a version")
        };
        let versions = [
            version("circle", 1, Some(("circle", 1))),
            version(":.c:a", 1, Some(("b", 2))),
            version(":.c:b", 2, Some(("elsewhere", 1))),
            version("b", 1, None),
        ];
        let subjects: Vec<_> = in_order(&versions).iter().map(|one| one.subject.as_str()).collect();
        assert_eq!(subjects, ["b", ":.c:b", ":.c:a", "circle"]);
    }
}

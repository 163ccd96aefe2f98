//! The commands of `vltava schemas` that check, register and delete schemas, and those for levels and modes.

use serde_json::{Value, json};

use super::{LATEST, Outcome, Run, kind, optional, plain, read, version};
use crate::command::{self, FAILED, Failure};
use vltava_protocol::text::OnOneLine;
use vltava_schemas::Format;
use vltava_schemas::catalog::{Source as _, diff, escaped};

/// A setting of the registry and of each subject.
pub(super) struct Setting {
    path: &'static str,
    /// The setting's JSON field name in a request.
    request_field: &'static str,
    /// The setting's JSON field name in a response.
    response_field: &'static str,
}

pub(super) const LEVEL: Setting = Setting {
    path: "/config",
    request_field: "compatibility",
    response_field: "compatibilityLevel",
};
pub(super) const MODE: Setting =
    Setting { path: "/mode", request_field: "mode", response_field: "mode" };

/// A reference from `NAME=SUBJECT:VERSION`. A subject may have colons of its own.
fn reference(text: &str) -> Result<Value, Failure> {
    let (name, rest) = text
        .split_once('=')
        .filter(|(name, rest)| !name.is_empty() && !rest.is_empty())
        .ok_or_else(|| {
            Failure::misread(format!("--reference needs NAME=SUBJECT:VERSION, not '{text}'"))
        })?;
    let (subject, number) = if let Some((subject, number)) = rest.rsplit_once(':')
        && let Ok(number) = version(number)
    {
        (subject, number)
    } else {
        (rest, LATEST)
    };
    Ok(json!({"name": name, "subject": subject, "version": number}))
}

impl Run<'_> {
    /// Reads the schema in `file`, and returns it with its type and references as the body of a request
    /// to the registry. The type comes from `--type`, the file's extension, or the versions of `subject`.
    /// For a new subject, a file that mentions `$schema` is taken for JSON Schema.
    pub(super) async fn draft(&self, subject: &str, file: &str) -> Result<Value, Failure> {
        let references = self
            .parsed
            .values("reference")
            .iter()
            .map(|text| reference(text))
            .collect::<Result<Vec<_>, _>>()?;
        let text = read(file)?;

        let ending = file.rsplit('.').next().unwrap_or_default().to_lowercase();
        let type_name = match (self.parsed.value("type"), &*ending) {
            (Some(type_name), _) => type_name.to_uppercase(),
            (None, "avsc") => "AVRO".to_owned(),
            (None, "proto") => "PROTOBUF".to_owned(),
            // The extension `.json` may be Avro or JSON Schema, so use the format of the subject's latest version.
            (None, _) => match optional(self.catalog.version(subject, LATEST).await)? {
                Some(latest) => kind(&latest).to_owned(),
                None if text.contains("\"$schema\"") => "JSON".to_owned(),
                None => {
                    return Err(Failure::misread(format!(
                        "say with --type whether {file} is avro, protobuf or json"
                    )));
                }
            },
        };
        let format = Format::from_name(&type_name)
            .ok_or_else(|| Failure::misread("--type is avro, protobuf or json"))?;
        Ok(json!({"schema": text, "schemaType": format.name(), "references": references}))
    }

    pub(super) async fn check(&self, subject: &str, file: &str) -> Result<Outcome, Failure> {
        self.check_draft(subject, &self.draft(subject, file).await?).await
    }

    async fn check_draft(&self, subject: &str, draft: &Value) -> Result<Outcome, Failure> {
        let name = escaped(subject);
        let normalize = self.parsed.has("normalize");
        let target =
            format!("/compatibility/subjects/{name}/versions?verbose=true&normalize={normalize}");
        let answer = self.catalog.source.call("POST", &target, Some(draft)).await?;
        if answer["is_compatible"] == true {
            return Ok(Outcome::new(answer, format!("compatible with {subject}\n")));
        }
        let reasons: String =
            diff::reasons(&answer).iter().map(|reason| format!("  {reason}\n")).collect();
        Ok(Outcome {
            json: answer,
            text: format!("not compatible with {subject}:\n{reasons}"),
            code: FAILED,
        })
    }

    /// Registers the schema in `file`, and reports its version and id. If the registry refuses it as
    /// incompatible, reports the reasons.
    pub(super) async fn register(&self, subject: &str, file: &str) -> Result<Outcome, Failure> {
        let draft = self.draft(subject, file).await?;
        let source = &self.catalog.source;
        let path = format!("/subjects/{}", escaped(subject));
        let normalize = self.parsed.has("normalize");
        // Unless told otherwise, Vltava's registry refuses a schema that would harm a topic's masks,
        // which hide fields from some readers.
        let accept_masks =
            if self.parsed.has("accept-mask-changes") { "&acceptMaskChanges=true" } else { "" };
        let target = format!("{path}/versions?normalize={normalize}{accept_masks}");

        let registered = match source.call("POST", &target, Some(&draft)).await {
            // 409 means incompatible. The compatibility check gives the reasons in a more readable
            // form. If it finds none or fails, report the refusal itself.
            Err(refusal) if refusal.status == 409 => {
                return match self.check_draft(subject, &draft).await {
                    // The exit code of a check is not 0 if the schema is incompatible.
                    Ok(outcome) if outcome.code != 0 => Ok(outcome),
                    _ => Err(refusal.into()),
                };
            }
            registered => registered?,
        };

        // Some registries answer only with the id, so the version must be looked up.
        let described = match registered["version"] {
            Value::Null => {
                source.call("POST", &format!("{path}?normalize={normalize}"), Some(&draft)).await?
            }
            _ => registered,
        };
        let id = &described["id"];
        let number = &described["version"];
        let text = format!("{}: version {number}, id {id}\n", OnOneLine(subject));
        Ok(Outcome::new(json!({"subject": subject, "version": number, "id": id}), text))
    }

    /// Deletes the version `number` of a subject, or all its versions if that is `None`. The deletion is
    /// soft unless `--permanent` is given.
    pub(super) async fn delete(
        &self,
        subject: &str,
        number: Option<&str>,
    ) -> Result<Outcome, Failure> {
        let mut target = format!("/subjects/{}", escaped(subject));
        if let Some(number) = number {
            // Turn "latest" into the number of that version.
            let number = match version(number)? {
                LATEST => self.catalog.version(subject, LATEST).await?["version"].to_string(),
                number => number.to_string(),
            };
            target.push_str(&format!("/versions/{number}"));
        }

        let permanent = self.parsed.has("permanent");
        // The registry answers with a list for a subject, and with one number for a version.
        let numbers = match self
            .catalog
            .source
            .call("DELETE", &format!("{target}?permanent={permanent}"), None)
            .await?
        {
            Value::Array(numbers) => numbers,
            number => vec![number],
        };

        let how = if permanent { " permanently" } else { "" };
        let noun = if numbers.len() == 1 { "version" } else { "versions" };
        let text =
            format!("{}: deleted{how} {noun} {}\n", OnOneLine(subject), command::list(&numbers));
        Ok(Outcome::new(
            json!({"subject": subject, "versions": numbers, "permanent": permanent}),
            text,
        ))
    }

    /// Runs `level`, for the compatibility level, or `mode`. Applies `--set` or `--unset`, if given, and
    /// reports the value that then applies to `subject`, or to the whole registry if that is `None`.
    pub(super) async fn setting(
        &self,
        setting: &Setting,
        subject: Option<&str>,
    ) -> Result<Outcome, Failure> {
        let path = match subject {
            Some(name) => format!("{}/{}", setting.path, escaped(name)),
            None => setting.path.to_owned(),
        };

        let source = &self.catalog.source;
        if let Some(value) = self.parsed.value("set") {
            let target =
                format!("{path}{}", if self.parsed.has("force") { "?force=true" } else { "" });
            let value = value.trim().to_uppercase().replace('-', "_");
            source.call("PUT", &target, Some(&json!({setting.request_field: value}))).await?;
        } else if self.parsed.has("unset") {
            self.unset(setting, &path).await?;
        }

        // Read the value back. Without one of its own, a subject has that of the whole registry.
        let value =
            self.get(&format!("{path}?defaultToGlobal=true")).await?[setting.response_field].take();
        let text = format!("{}\n", plain(&value));
        Ok(Outcome::new(json!({"subject": subject, setting.response_field: value}), text))
    }

    async fn unset(&self, setting: &Setting, path: &str) -> Result<(), Failure> {
        let Some(config) = optional(self.get(path).await)? else { return Ok(()) };
        // A DELETE would also remove the other settings, such as an alias or rules.
        let has_more = config
            .as_object()
            .is_some_and(|fields| fields.keys().any(|name| name != setting.response_field));
        if has_more {
            self.catalog
                .source
                .call("PUT", path, Some(&json!({setting.request_field: null})))
                .await?
        } else {
            self.catalog.source.call("DELETE", path, None).await?
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_may_lack_its_version_and_have_a_context() {
        let parts = |text| {
            reference(text).map(|one| format!("{} {}", plain(&one["subject"]), one["version"])).ok()
        };
        assert_eq!(parts("a.proto=a/b:3").as_deref(), Some("a/b 3"));
        assert_eq!(parts("A=:.test:a").as_deref(), Some(":.test:a -1"));
        assert_eq!(parts("A=:.test:a:latest").as_deref(), Some(":.test:a -1"));
        assert_eq!((parts("A"), parts("=a")), (None, None));
    }
}

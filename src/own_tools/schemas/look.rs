//! The commands of `vltava schemas` that only read.

use serde_json::{Value, json};

use super::listing::Deleted;
use super::{LATEST, Outcome, Run, kind, optional, plain, version};
use crate::command::{FAILED, Failure};
use vltava_schemas::catalog::diff::{self, Change};
use vltava_schemas::catalog::escaped;
use vltava_schemas::framing::SchemaId;
use vltava_tools::tool::table;

/// How many unchanged lines are shown around a change.
const CONTEXT_LINES: usize = 3;

impl Run<'_> {
    pub(super) async fn list(&self, prefix: Option<&str>) -> Result<Outcome, Failure> {
        let pattern = escaped(prefix.unwrap_or(":*:"));
        let deleted = self.parsed.has("deleted");
        let mut latest = self
            .bulk_list(&format!("subjectPrefix={pattern}&latestOnly=true&deleted={deleted}"))
            .await?;
        // A registry that cannot answer this question seems to be empty, so ask for its subjects.
        if latest.is_empty() {
            let deleted = if deleted { Deleted::Included } else { Deleted::Omitted };
            latest = self.latest_versions(prefix.unwrap_or_default(), deleted).await?;
        }

        let mut summaries = Vec::new();
        let mut rows = Vec::new();
        for entry in &latest {
            let summary = json!({"subject": entry["subject"], "schemaType": kind(entry), "version": entry["version"], "id": entry["id"]});
            rows.push(
                ["subject", "schemaType", "version", "id"]
                    .map(|name| plain(&summary[name]))
                    .to_vec(),
            );
            summaries.push(summary);
        }
        let text = table(&["SUBJECT", "TYPE", "VERSION", "ID"], &rows);
        Ok(Outcome::new(summaries.into(), text))
    }

    pub(super) async fn show(
        &self,
        subject: &str,
        number: Option<&str>,
    ) -> Result<Outcome, Failure> {
        let number = number.map_or(Ok(LATEST), version)?;
        Ok(shown(self.catalog.version(subject, number).await?))
    }

    pub(super) async fn show_id(&self) -> Result<Outcome, Failure> {
        let text = self.parsed.value("id").unwrap_or_default();
        let guid = if text.len() == 36 {
            u128::from_str_radix(&text.replace('-', ""), 16).ok()
        } else {
            None
        };
        let id = match (text.parse(), guid) {
            (Ok(number), _) => SchemaId::Id(number),
            (_, Some(guid)) => SchemaId::Guid(guid.to_be_bytes()),
            _ => return Err(Failure::misread(format!("'{text}' is not the id of a schema"))),
        };
        Ok(shown(self.catalog.described(id, "").await?))
    }

    /// Lists the fields that each version of a topic's schemas masks, which means that brokers hide them
    /// from readers without a permission. The exit code is 1 if the registry reports problems.
    pub(super) async fn masks(&self, topic: &str) -> Result<Outcome, Failure> {
        let json = self.get(&format!("/masks/{}", escaped(topic))).await?;
        let rows: Vec<_> =
            json["versions"].as_array().into_iter().flatten().map(mask_row).collect();

        let mut text = if texts(&json["tags"]).is_empty() {
            format!("{topic} has no masked.tags: every reader sees all its fields.\n")
        } else {
            table(&["PART", "SUBJECT", "VERSION", "ID", "TAG", "MASKED"], &rows)
        };
        let problems = texts(&json["problems"]);
        text.extend(problems.iter().map(|problem| format!("{problem}\n")));
        Ok(Outcome { json, text, code: if problems.is_empty() { 0 } else { FAILED } })
    }

    /// The numbers of a subject's versions, the oldest first.
    async fn numbers(&self, subject: &str, deleted: bool) -> Result<Vec<i64>, Failure> {
        let numbers = self
            .get_all(&format!("/subjects/{}/versions?deleted={deleted}", escaped(subject)))
            .await?;
        Ok(numbers.iter().filter_map(Value::as_i64).collect())
    }

    /// Lists all versions of a subject, deleted ones too, each with the number of changed lines.
    pub(super) async fn history(&self, subject: &str) -> Result<Outcome, Failure> {
        let mut versions = Vec::<Value>::new();
        let mut rows = Vec::new();
        let with_deleted = true;
        for number in self.numbers(subject, with_deleted).await? {
            // Each version is requested twice, to find out whether it is soft-deleted. This plain
            // request finds only a live version, whereas `catalog.version` finds a deleted one too.
            let live = optional(
                self.get(&format!("/subjects/{}/versions/{number}", escaped(subject))).await,
            )?;
            let mut described = self.catalog.version(subject, number).await?;
            // Instead of "not found", a registry may answer the plain request with a version of a
            // subject in another context. That too means that this version is deleted.
            let is_deleted = live.is_none_or(|live| live["subject"] != described["subject"]);
            described["deleted"] = is_deleted.into();

            let lines = versions.last().map(|before| changed_lines(before, &described));
            let state = if is_deleted { "deleted" } else { "live" }.to_owned();
            let id = plain(&described["id"]);
            let kind = kind(&described).to_owned();
            rows.push(vec![number.to_string(), id, kind, state, lines.unwrap_or_default()]);
            versions.push(described);
        }
        Ok(Outcome::new(
            versions.into(),
            table(&["VERSION", "ID", "TYPE", "STATE", "LINES"], &rows),
        ))
    }

    /// Compares two versions of a subject, or a version with the file of `--file`. By default it
    /// compares the latest version with the one before it, or with the file.
    pub(super) async fn diff(
        &self,
        subject: &str,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Result<Outcome, Failure> {
        let old_number = old.map(version).transpose()?;
        let new_number = new.map(version).transpose()?;
        let name = |described: &Value| format!("{subject}, version {}", described["version"]);

        let (old_number, new, new_name) = match self.parsed.value("file") {
            Some(_) if new_number.is_some() => {
                return Err(Failure::misread("--file replaces NEW: give only one of them"));
            }
            Some(file) => {
                (old_number.unwrap_or(LATEST), self.draft(subject, file).await?, file.to_owned())
            }
            None => {
                let new = self.catalog.version(subject, new_number.unwrap_or(LATEST)).await?;
                let old_number = match old_number {
                    Some(number) => number,
                    None => self.second_latest(subject).await?,
                };
                let new_name = name(&new);
                (old_number, new, new_name)
            }
        };

        let old = self.catalog.version(subject, old_number).await?;
        let lines = diff::between(&old, &new);
        let marked: Vec<_> =
            lines.iter().map(|(change, line)| format!("{}{line}", change.mark())).collect();
        let is_same = lines.iter().all(|(change, _)| *change == Change::Kept);
        let text = format!("--- {}\n+++ {new_name}\n{}", name(&old), around_changes(&marked));
        Ok(Outcome::new(
            json!({"old": old["version"], "new": new["version"], "same": is_same, "lines": marked}),
            text,
        ))
    }

    /// The number of the live version before the latest one.
    async fn second_latest(&self, subject: &str) -> Result<i64, Failure> {
        let with_deleted = false;
        let number = self.numbers(subject, with_deleted).await?.into_iter().rev().nth(1);
        number.ok_or_else(|| Failure::new(format!("{subject} has only one version")))
    }
}

/// The elements of a JSON array as texts. Anything else gives none.
fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(plain).collect()
}

/// The table row for the fields that one tag masks in one version of a schema.
fn mask_row(entry: &Value) -> Vec<String> {
    let mut fields = texts(&entry["fields"]);
    for name in texts(&entry["ambiguous"]) {
        fields.push(format!("{name} (ambiguous)"));
    }
    for name in texts(&entry["emptied"]) {
        fields.push(format!("{name} (undescribed, so emptied)"));
    }

    let fields = if fields.is_empty() { "-".to_owned() } else { fields.join(", ") };
    let cells = ["part", "subject", "version", "id", "tag"].map(|name| plain(&entry[name]));
    cells.into_iter().chain([fields]).collect()
}

/// Counts the lines that a version adds to and removes from the one `before` it, as `+2 -1`.
fn changed_lines(before: &Value, after: &Value) -> String {
    let lines = diff::between(before, after);
    let added = lines.iter().filter(|(change, _)| *change == Change::Added).count();
    let removed = lines.iter().filter(|(change, _)| *change == Change::Removed).count();
    format!("+{added} -{removed}")
}

fn shown(described: Value) -> Outcome {
    let text = format!("{}\n", diff::readable(&described));
    Outcome::new(described, text)
}

/// The marked lines that are near a change, with a line of `@@` where others are left out.
fn around_changes(lines: &[String]) -> String {
    let mut text = String::new();
    let mut next = 0;
    for (index, line) in lines.iter().enumerate() {
        let near =
            &lines[index.saturating_sub(CONTEXT_LINES)..lines.len().min(index + CONTEXT_LINES + 1)];
        if near.iter().any(|line| !line.starts_with(' ')) {
            text.push_str(&format!("{}{line}\n", if index > next { "@@\n" } else { "" }));
            next = index + 1;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_far_from_a_change_are_left_out() {
        let lines = [" 1", " 2", " 3", " 4", "+5", " 6", " 7", " 8", " 9"].map(str::to_owned);
        assert_eq!(around_changes(&lines), "@@\n 2\n 3\n 4\n+5\n 6\n 7\n 8\n");
        assert_eq!(around_changes(&lines[..4]), "");
    }
}

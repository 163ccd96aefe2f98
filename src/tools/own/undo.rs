//! `vltava undo`: lists destructive acts, takes one back, or erases deleted records for good.

use super::command::{self, FAILED, Failure};
use super::units;
use crate::argparse::Parsed;
use crate::help::commands::topics::UNDO as TOOL;
use crate::{complain, say};
use vltava_client::undo::{self, Entry, Plan, Survey};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::undo::WINDOW;
use vltava_security::vocabulary::in_words;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        let only = |options: &[&str]| {
            let mut all = ["as", "force", "execute", "json", "list", "topic"].into_iter();
            let wrong = all.find(|it| parsed.has(it) && !options.contains(it));
            wrong.map_or(Ok(()), |it| {
                Err(Failure::misread(format!("--{it} does not go with the rest of the line")))
            })
        };
        match (parsed.arguments.as_slice(), parsed.has("purge"), parsed.value("topic")) {
            ([], true, Some(topic)) => {
                only(&["execute", "topic"])?;
                purge(cluster, topic, parsed.has("execute")).await
            }
            ([], false, _) => {
                only(&["json", "list"])?;
                list(&Survey::take(cluster, None).await.map_err(failure)?, parsed.has("json"));
                Ok(0)
            }
            ([act], false, _) => {
                only(&["as", "force", "execute"])?;
                take_back(cluster, act, parsed).await
            }
            _ => Err(Failure::misread("name one act, or give --purge with --topic")),
        }
    })
}

fn failure(error: ClientError) -> Failure {
    Failure { why: undo::reason(&error), ..error.into() }
}

/// Names are chosen by clients, and must not control the terminal.
fn line(text: &str) {
    say(&format!("{}\n", text.replace(char::is_control, "?")));
}

fn list(survey: &Survey, as_json: bool) {
    if as_json {
        return say(&format!("{}\n", survey.to_json()));
    }
    let ((now, window_ms), entries) = (survey.time_and_window(), survey.entries());
    let width = entries.iter().map(|entry| entry.who.chars().count()).max().unwrap_or(0);
    for Entry { id, time, who, what, remark, .. } in &entries {
        let (age, remark) = (units::span(now - time), remark.as_ref().map(|it| format!(" ({it})")));
        line(&format!("{id}  {age:>7} ago  {who:width$}  {what}{}", remark.unwrap_or_default()));
    }
    if window_ms == 0 {
        line("Nothing is kept. To keep what is deleted for six hours:");
        line(&format!(
            "  vltava configs --alter --entity-type brokers --entity-default --add-config {WINDOW}=21600000"
        ));
    } else if entries.is_empty() {
        line(&format!("Nothing was destroyed in the last {}.", units::span(window_ms)));
    }
    survey.notes().iter().for_each(|note| complain(&format!("{note}\n")));
}

/// The act with this id, or the only open one that has hit the topic or group of this name.
fn find(mut entries: Vec<Entry>, wanted: &str) -> Result<Entry, Failure> {
    let is_id = entries.iter().any(|entry| entry.id == wanted);
    entries.retain(|entry| wanted == if is_id { &entry.id } else { &entry.subject });
    if entries.iter().any(|entry| entry.remark.is_none()) {
        entries.retain(|entry| entry.remark.is_none());
    } else {
        entries.drain(..entries.len().saturating_sub(1));
    }
    let ids = command::list(entries.iter().map(|entry| &entry.id));
    match (entries.pop(), entries.is_empty()) {
        (Some(entry), true) => Ok(entry),
        (Some(_), false) => {
            Err(Failure::new(format!("several acts have hit {wanted}: name one of {ids}")))
        }
        (None, _) => {
            Err(Failure::new(format!("{wanted} is not in the list that `vltava undo` prints")))
        }
    }
}

async fn take_back(cluster: &mut Cluster, wanted: &str, parsed: &Parsed) -> Result<i32, Failure> {
    // Brokers sync the logs of a deleted topic first, which takes a moment.
    let planned = cluster.retry(async |cluster| {
        let survey = Survey::take(cluster, None).await?;
        let entry = match find(survey.entries(), wanted) {
            Ok(entry) => entry,
            Err(failure) => return Ok(Err(failure)),
        };
        Ok(Ok((Plan::of(cluster, &survey, &entry, parsed.value("as")).await?, entry)))
    });
    let (plan, entry) = planned.await.map_err(failure)??;
    line(&format!("Undo {}: {}", entry.id, entry.what));
    plan.lines.iter().for_each(|step| line(&format!("  {step}")));
    plan.acls().iter().for_each(|acl| line(&format!("    {}", in_words(acl))));
    plan.doubts.iter().for_each(|doubt| line(&format!("  Warning: {doubt}.")));
    if plan.lines.is_empty() && plan.doubts.is_empty() {
        line("All is as it was before the act.");
        return Ok(0);
    }
    let needs_force = !plan.doubts.is_empty() && !parsed.has("force");
    if needs_force || !parsed.has("execute") {
        let options = if plan.doubts.is_empty() {
            "--execute does"
        } else {
            "--execute --force accepts the warnings, and does"
        };
        line(&format!("Nothing has changed. {options} this."));
        return Ok(if parsed.has("execute") { FAILED } else { 0 });
    }
    for step in plan.execute(cluster).await.map_err(failure)? {
        line(&format!("  Changed since the plan: {step}"));
    }
    line("Done.");
    Ok(0)
}

async fn purge(cluster: &mut Cluster, topic: &str, executes: bool) -> Result<i32, Failure> {
    let survey = Survey::take(cluster, Some(topic)).await.map_err(failure)?;
    line(&format!("Erase for good all that was deleted from {topic}, or set aside:"));
    survey.traces().iter().chain(&survey.gaps).for_each(|trace| line(&format!("  {trace}")));
    if !executes {
        line("Nothing has changed. --execute does this.");
        return Ok(0);
    }
    let left = undo::purge(cluster, topic).await.map_err(failure)?;
    if !left.is_empty() {
        let advice =
            "A broker that is down erases its part when it returns. Run this again for the proof.";
        return Err(Failure::new(format!(
            "the purge is not proved:\n  {}\n{advice}",
            left.join("\n  ")
        )));
    }
    line(
        "Done: no broker has them. Backups, mirrors, dead letters and restored topics have their own copies.",
    );
    Ok(0)
}

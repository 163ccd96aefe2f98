//! `vltava undo`: lists destructive acts, takes some back, or erases deleted records for good.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::command::{self, FAILED, Failure};
use super::units;
use vltava_client::{ClientError, Cluster};
use vltava_operations::undo::{self, Entry, Names, Plan, Survey};
use vltava_protocol::undo::WINDOW;
use vltava_runtime::pause::Pause;
use vltava_security::vocabulary::in_words;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::topics::UNDO as TOOL;
use vltava_tools::tool::IncludeList;
use vltava_tools::{complain, say};

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        let only = |options: &[&str]| {
            let mut all = [
                "as",
                "namesake-as",
                "deleted-topics",
                "force",
                "execute",
                "json",
                "list",
                "topic",
            ]
            .into_iter();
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
            ([], false, _) if !parsed.has("deleted-topics") => {
                only(&["json", "list"])?;
                list(&Survey::take(cluster, None).await.map_err(failure)?, parsed.has("json"));
                Ok(0)
            }
            ([_], false, _) => {
                only(&["as", "namesake-as", "force", "execute"])?;
                take_back(cluster, parsed).await
            }
            (_, false, _) => {
                only(&["deleted-topics", "force", "execute"])?;
                take_back(cluster, parsed).await
            }
            _ => Err(Failure::misread("--purge needs --topic, and takes no act")),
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
    let (now, window_ms) = survey.time_and_window();
    let entries = survey.entries();
    let width = entries.iter().map(|entry| entry.who.chars().count()).max().unwrap_or(0);
    for Entry { id, time, who, what, remark, .. } in &entries {
        let age = units::span(now - time);
        let remark = remark.as_ref().map(|it| format!(" ({it})"));
        line(&format!("{id}  {age:>7} ago  {who:width$}  {what}{}", remark.unwrap_or_default()));
    }
    if window_ms == 0 {
        line("Nothing is kept. To keep what is deleted for six hours:");
        line(&format!(
            "  vltava configs --alter --entity-type brokers --entity-default --add-config {WINDOW}=21600000{}",
            vltava_tools::profiles::as_named()
        ));
    } else if entries.is_empty() {
        line(&format!("Nothing was destroyed in the last {}.", units::span(window_ms)));
    }
    survey.notes().iter().for_each(|note| complain(&format!("{note}\n")));
}

/// The acts that the command line names, the newest first.
fn chosen(all: &[Entry], parsed: &Parsed) -> Result<Vec<Entry>, Failure> {
    let mut found = Vec::from_iter(parsed.arguments.iter().map(|wanted| Entry::find(all, wanted)));
    if let Some(text) = parsed.value("deleted-topics") {
        let pattern = IncludeList::new(text).map_err(|thrown| Failure::misread(thrown.message))?;
        let deleted =
            all.iter().filter(|entry| entry.is_deletion()).map(|entry| entry.subject.as_str());
        for name in BTreeSet::from_iter(deleted) {
            if pattern.includes(name)? {
                found.push(Entry::find_deletion(all, name));
            }
        }
        if found.is_empty() {
            return Err(Failure::new(format!("no deleted topic in the list matches {text}")));
        }
    }
    let mut entries = found.into_iter().collect::<Result<Vec<_>, _>>().map_err(Failure::new)?;
    // Of two acts on one thing, the later one must be taken back first.
    entries.sort_by_key(|entry| (Reverse(entry.time), &entry.id));
    entries.dedup_by_key(|entry| &entry.id);
    Ok(entries.into_iter().cloned().collect())
}

/// The acts that the command line names, each with its plan, or the reason why it has none.
async fn plan(
    cluster: &mut Cluster,
    parsed: &Parsed,
) -> Result<Vec<(Entry, Result<Plan, ClientError>)>, Failure> {
    let named = |option| parsed.value(option).map(str::to_owned);
    let names = Names { records: named("as"), namesake: named("namesake-as") };
    let mut pause = Pause::until(cluster.deadline());
    loop {
        let survey = cluster
            .retry(async |cluster| Survey::take(cluster, None).await)
            .await
            .map_err(failure)?;
        let mut plans = Vec::new();
        for entry in chosen(&survey.entries(), parsed)? {
            let plan = Plan::of(cluster, &survey, &entry, &names).await;
            plans.push((entry, plan));
        }
        // Brokers sync the logs of a deleted topic first, which takes a moment.
        let may_pass =
            plans.iter().any(|(_, plan)| plan.as_ref().is_err_and(ClientError::is_retriable));
        if !may_pass || !pause.again().await {
            return Ok(plans);
        }
    }
}

async fn take_back(cluster: &mut Cluster, parsed: &Parsed) -> Result<i32, Failure> {
    let all = plan(cluster, parsed).await?;
    let count = all.len();
    let mut plans = Vec::new();
    for (entry, plan) in all {
        match plan {
            Err(error) if count == 1 => return Err(failure(error)),
            Err(error) => {
                line(&format!("Cannot undo {}: {}: {}", entry.id, entry.what, undo::reason(&error)))
            }
            Ok(plan) => {
                line(&format!("Undo {}: {}", entry.id, entry.what));
                plan.lines.iter().for_each(|step| line(&format!("  {step}")));
                plan.acls().iter().for_each(|acl| line(&format!("    {}", in_words(acl))));
                plan.doubts.iter().for_each(|doubt| line(&format!("  Warning: {doubt}.")));
                plans.push((entry, plan));
            }
        }
    }
    let has_warnings = plans.len() < count || plans.iter().any(|(_, plan)| !plan.doubts.is_empty());
    if !has_warnings && plans.iter().all(|(_, plan)| plan.lines.is_empty()) {
        line("Nothing is left to undo.");
        return Ok(0);
    }
    if (has_warnings && !parsed.has("force")) || !parsed.has("execute") {
        let options = if has_warnings {
            "--execute --force accepts the warnings, and does"
        } else {
            "--execute does"
        };
        line(&format!("Nothing has changed. {options} this."));
        return Ok(if parsed.has("execute") || plans.len() < count { FAILED } else { 0 });
    }
    let mut done = 0;
    for (entry, plan) in plans {
        match plan.execute(cluster).await {
            Ok(steps) => {
                steps.iter().for_each(|step| line(&format!("  Since the plan: {step}")));
                done += 1;
            }
            Err(error) if count == 1 => return Err(failure(error)),
            Err(error) => line(&format!("Not done: {}: {}", entry.what, undo::reason(&error))),
        }
    }
    if done < count {
        return Err(Failure::new(format!("only {done} of {count} acts are undone")));
    }
    line("Done.");
    Ok(0)
}

async fn purge(cluster: &mut Cluster, topic: &str, executes: bool) -> Result<i32, Failure> {
    let survey = Survey::take(cluster, Some(topic)).await.map_err(failure)?;
    line(&format!("Erase for good all that was deleted from {topic}, or set aside:"));
    survey
        .traces()
        .iter()
        .chain(&survey.gaps)
        .chain(&survey.in_table())
        .for_each(|trace| line(&format!("  {trace}")));
    for restored in survey.restored_from(topic) {
        line(&format!(
            "  Not erased: {restored} was restored from {topic}, and may have them. Delete and purge it too."
        ));
    }
    if !executes {
        if !survey.gaps.is_empty() {
            line("The purge cannot be proved until all brokers answer.");
        }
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
    if !survey.knows(topic) {
        line(&format!(
            "No broker knows of a topic {topic}, or has anything of it. Check the name."
        ));
        return Ok(0);
    }
    line(
        "Done: no broker has them. Backups, mirrors, dead letters and restored topics have their own copies.",
    );
    Ok(0)
}

//! `vltava undo`: lists destructive changes, called acts, takes some back, or erases deleted records
//! for good.
//!
//! For a window of time after a deletion, brokers keep the deleted records, offsets and ACLs. A
//! [`Survey`] asks them what they have, an [`Entry`] is one act in the list, and a [`Plan`] has the steps
//! that take it back, and *doubts*, which are warnings. A *purge* erases what is kept of a topic.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::command::{self, FAILED, Failure};
use super::units;
use vltava_client::{ClientError, Cluster};
use vltava_operations::undo::{self, Entry, Names, Plan, Survey};
use vltava_protocol::advice::Command;
use vltava_protocol::undo::WINDOW;
use vltava_runtime::pause::Pause;
use vltava_security::vocabulary::in_words;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::topics::UNDO as TOOL;
use vltava_tools::tool::IncludeList;
use vltava_tools::{complain, say, say_line};

/// Runs the command and returns the exit code. Depending on the arguments, it purges a topic, lists
/// the acts, or takes some back. `allow_only` refuses the options that do not belong to that use.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        // The arguments name the acts to take back.
        match (parsed.arguments.as_slice(), parsed.has("purge"), parsed.value("topic")) {
            ([], true, Some(topic)) => {
                allow_only(parsed, &["execute", "topic"])?;
                purge(cluster, topic, parsed.has("execute")).await
            }
            // Without an act, it lists them.
            ([], false, _) if !parsed.has("deleted-topics") => {
                allow_only(parsed, &["json", "list"])?;
                list(&Survey::take(cluster, None).await.map_err(failure)?, parsed.has("json"));
                Ok(0)
            }
            // Only when a single act is undone can the user choose names for the restored topics.
            ([_], false, _) => {
                allow_only(parsed, &["as", "namesake-as", "force", "execute"])?;
                take_back(cluster, parsed).await
            }
            // Several acts are named, or `--deleted-topics` selects them.
            (_, false, _) => {
                allow_only(parsed, &["deleted-topics", "force", "execute"])?;
                take_back(cluster, parsed).await
            }
            _ => Err(Failure::misread("--purge needs --topic, and takes no act")),
        }
    })
}

/// Fails if the line has an option of this command that is not among `allowed`.
fn allow_only(parsed: &Parsed, allowed: &[&str]) -> Result<(), Failure> {
    for option in
        ["as", "namesake-as", "deleted-topics", "force", "execute", "json", "list", "topic"]
    {
        if parsed.has(option) && !allowed.contains(&option) {
            return Err(Failure::misread(format!(
                "--{option} does not go with the rest of the line"
            )));
        }
    }
    Ok(())
}

fn failure(error: ClientError) -> Failure {
    Failure { why: undo::reason(&error), ..error.into() }
}

/// Prints the acts that can be seen, and on standard error the reasons why the list may be incomplete.
fn list(survey: &Survey, as_json: bool) {
    if as_json {
        return say(&format!("{}\n", survey.to_json()));
    }

    let (now, window_ms) = survey.time_and_window();
    let entries = survey.entries();
    let width = entries.iter().map(|entry| entry.who.chars().count()).max().unwrap_or(0);
    for Entry { id, time, who, what, remark, .. } in &entries {
        let age = units::span(now - time);
        let remark = remark.as_ref().map(|remark| format!(" ({remark})"));
        say_line(&format!(
            "{id}  {age:>7} ago  {who:width$}  {what}{}",
            remark.unwrap_or_default()
        ));
    }

    // A window of 0 means that undo is switched off.
    if window_ms == 0 {
        say_line("Nothing is kept. To keep what is deleted for six hours:");
        let command = Command::new("vltava configs --alter --entity-type brokers --entity-default")
            .option("--add-config", format!("{WINDOW}=21600000"));
        say_line(&format!("  {}", vltava_tools::profiles::on_this_cluster(command)));
    } else if entries.is_empty() {
        say_line(&format!("Nothing was destroyed in the last {}.", units::span(window_ms)));
    }
    for note in survey.notes() {
        complain(&format!("{note}\n"));
    }
}

/// The acts that the command line names, the newest first.
fn chosen(listed: &[Entry], parsed: &Parsed) -> Result<Vec<Entry>, Failure> {
    let mut matches =
        Vec::from_iter(parsed.arguments.iter().map(|wanted| Entry::find(listed, wanted)));
    // `--deleted-topics` adds the deletion of each topic whose name matches.
    if let Some(text) = parsed.value("deleted-topics") {
        let pattern = IncludeList::new(text).map_err(|thrown| Failure::misread(thrown.message))?;
        let deleted =
            listed.iter().filter(|entry| entry.is_deletion()).map(|entry| entry.subject.as_str());
        for name in BTreeSet::from_iter(deleted) {
            if pattern.includes(name)? {
                matches.push(Entry::find_deletion(listed, name));
            }
        }
        if matches.is_empty() {
            return Err(Failure::new(format!("no deleted topic in the list matches {text}")));
        }
    }

    let mut entries = matches.into_iter().collect::<Result<Vec<_>, _>>().map_err(Failure::new)?;
    // Of two acts on one thing, the later one must be taken back first.
    entries.sort_by_key(|entry| (Reverse(entry.time), &entry.id));
    entries.dedup_by_key(|entry| &entry.id);
    Ok(entries.into_iter().cloned().collect())
}

/// Returns the acts that the command line names, each with its plan, or the reason why it has none.
/// Plans again, until the cluster's deadline, while one of these reasons is temporary.
async fn plan(
    cluster: &mut Cluster,
    parsed: &Parsed,
) -> Result<Vec<(Entry, Result<Plan, ClientError>)>, Failure> {
    let [records, namesake] =
        ["as", "namesake-as"].map(|option| parsed.value(option).map(str::to_owned));
    let names = Names { records, namesake };
    let mut pause = Pause::until(cluster.deadline());
    loop {
        let survey = cluster
            .retry(async |cluster| Survey::take(cluster, None).await)
            .await
            .map_err(failure)?;
        let mut plans = Vec::new();
        for entry in chosen(&survey.entries(), parsed)? {
            let plan = Plan::for_entry(cluster, &survey, &entry, &names).await;
            plans.push((entry, plan));
        }
        // A plan fails with a retriable error while the brokers are still syncing the kept logs of a
        // deleted topic to disk. `again` sleeps, and returns `false` once the time is over.
        let is_retriable =
            plans.iter().any(|(_, plan)| plan.as_ref().is_err_and(ClientError::is_retriable));
        if !is_retriable || !pause.again().await {
            return Ok(plans);
        }
    }
}

/// Prints the steps that undo an act, the ACLs that they create, and the warnings.
fn print_plan(entry: &Entry, plan: &Plan) {
    say_line(&format!("Undo {}: {}", entry.id, entry.what));
    for step in &plan.lines {
        say_line(&format!("  {step}"));
    }
    for acl in plan.acls() {
        say_line(&format!("    {}", in_words(acl)));
    }
    for doubt in &plan.doubts {
        say_line(&format!("  Warning: {doubt}."));
    }
}

/// Prints the plan for each act that the command line names, and with `--execute` carries the plans
/// out. Warnings, and acts that cannot be undone, must be accepted with `--force`.
async fn take_back(cluster: &mut Cluster, parsed: &Parsed) -> Result<i32, Failure> {
    let planned = plan(cluster, parsed).await?;
    let act_count = planned.len();
    let mut plans = Vec::new();
    for (entry, plan) in planned {
        match plan {
            // With several acts, one that fails does not stop the others.
            Err(error) if act_count == 1 => return Err(failure(error)),
            Err(error) => say_line(&format!(
                "Cannot undo {}: {}: {}",
                entry.id,
                entry.what,
                undo::reason(&error)
            )),
            Ok(plan) => {
                print_plan(&entry, &plan);
                plans.push((entry, plan));
            }
        }
    }

    let has_warnings =
        plans.len() < act_count || plans.iter().any(|(_, plan)| !plan.doubts.is_empty());
    if !has_warnings && plans.iter().all(|(_, plan)| plan.lines.is_empty()) {
        say_line("Nothing is left to undo.");
        return Ok(0);
    }
    if (has_warnings && !parsed.has("force")) || !parsed.has("execute") {
        let options = if has_warnings {
            "--execute --force accepts the warnings, and does"
        } else {
            "--execute does"
        };
        say_line(&format!("Nothing has changed. {options} this."));
        // A preview succeeds if all acts have a plan. An `--execute` that is refused fails.
        return Ok(if parsed.has("execute") || plans.len() < act_count { FAILED } else { 0 });
    }

    // Deletions of different topics do not depend on each other, so they are undone together.
    let deletions = plans.iter().map(|(entry, _)| entry).filter(|entry| entry.is_deletion());
    let deleted_topics = BTreeSet::from_iter(deletions.map(|entry| &entry.subject));
    let mut results = Vec::new().into_iter();
    if plans.len() > 1 && deleted_topics.len() == plans.len() {
        let all = Vec::from_iter(plans.iter().map(|(_, plan)| plan));
        results = Plan::execute_together(cluster, &all).await.map_err(failure)?.into_iter();
    }

    let mut done = 0;
    for (entry, plan) in &plans {
        let result = match results.next() {
            Some(result) => result,
            None => plan.execute(cluster).await,
        };
        match result {
            Ok(steps) => {
                // The steps that have turned out to be needed besides those that were printed.
                for step in steps {
                    say_line(&format!("  Since the plan: {step}"));
                }
                done += 1;
            }
            Err(error) if act_count == 1 => return Err(failure(error)),
            Err(error) => say_line(&format!("Not done: {}: {}", entry.what, undo::reason(&error))),
        }
    }
    if done < act_count {
        return Err(Failure::new(format!("only {done} of {act_count} acts are undone")));
    }
    say_line("Done.");
    Ok(0)
}

/// Prints where deleted records of `topic` still are, and if `executes` is set has them erased.
/// Succeeds only if the erasure is proved.
async fn purge(cluster: &mut Cluster, topic: &str, executes: bool) -> Result<i32, Failure> {
    let survey = Survey::take(cluster, Some(topic)).await.map_err(failure)?;
    say_line(&format!("Erase for good all that was deleted from {topic}, or set aside:"));
    // The places that have records, the brokers that could not be asked, and an Iceberg table.
    for trace in survey.traces().iter().chain(&survey.gaps).chain(&survey.in_table()) {
        say_line(&format!("  {trace}"));
    }
    for restored in survey.restored_from(topic) {
        say_line(&format!(
            "  Not erased: {restored} was restored from {topic}, and may have them. Delete and purge it too."
        ));
    }

    if !executes {
        if !survey.gaps.is_empty() {
            say_line("The purge cannot be proved until all brokers answer.");
        }
        say_line("Nothing has changed. --execute does this.");
        return Ok(0);
    }

    let unproved = undo::purge(cluster, topic).await.map_err(failure)?;
    if !unproved.is_empty() {
        let advice =
            "A broker that is down erases its part when it returns. Run this again for the proof.";
        return Err(Failure::new(format!(
            "the purge is not proved:\n  {}\n{advice}",
            unproved.join("\n  ")
        )));
    }
    if !survey.knows(topic) {
        say_line(&format!(
            "No broker knows of a topic {topic}, or has anything of it. Check the name."
        ));
        return Ok(0);
    }
    say_line(
        "Done: no broker has them. Backups, mirrors, dead letters and restored topics have their own copies.",
    );
    Ok(0)
}

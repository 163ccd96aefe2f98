//! `vltava backup` and `vltava restore`: records, committed offsets, settings, ACLs and quotas of a cluster, in a
//! directory or in a bucket. Both are clients of Kafka's protocol, so that any Kafka cluster can be at either end.
//!
//! `tiered` is another restore, from the copies of tiered storage.

mod bucket;
mod leaders;
mod manifest;
mod place;
mod progress;
mod restore;
mod save;
mod schemas;
mod tiered;

use super::command;
use crate::cli::argparse::{Parsed, Program};
use crate::cli::options::Exception;
use crate::cli::tool::{self, IncludeList, terse};
use crate::cli::{say, time};
use crate::clock::Clock;
use manifest::Manifest;
use place::Place;
use restore::Wanted;

const BACKUP: Program =
    Program { name: "vltava backup", help: include_str!("../../usage/backup.txt"), commands: &[] };

const RESTORE: Program = Program {
    name: "vltava restore",
    help: include_str!("../../usage/restore.txt"),
    commands: &[],
};

/// Makes a backup, or lists those that are there.
pub(in crate::cli) fn run_backup(args: &[String]) -> i32 {
    command::execute(&BACKUP, args, async |parsed| {
        let place = Place::new(parsed.value("to").unwrap_or_default(), !parsed.has("list"))?;
        if parsed.has("list") {
            list(&place).await?
        } else {
            backup(&place, parsed).await?
        }
        Ok(0)
    })
}

/// Brings a backup back.
pub(in crate::cli) fn run_restore(args: &[String]) -> i32 {
    if tiered::is_meant(args) {
        return tiered::run(args);
    }
    command::execute(&RESTORE, args, async |parsed| {
        restore(parsed).await?;
        Ok(0)
    })
}

async fn backup(place: &Place, parsed: &Parsed) -> Result<(), Exception> {
    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    let topics = IncludeList::new(parsed.value("topics").unwrap_or(".*"))?;
    let now = Clock::System.now();
    let name = time::iso(now).replace([':', ','], "-");
    let tell = |line: String| say(&format!("{line}\n"));
    let (manifest, unread) = save::save(&mut cluster, place, (&name, now), &topics, tell).await?;
    say(&format!("{name}: {}\n", summary(&manifest)));
    match unread {
        0 => Ok(()),
        _ => {
            let count = command::counted(unread, "topic");
            Err(terse(format!("{count} cannot be read; all else is saved")))
        }
    }
}

async fn list(place: &Place) -> Result<(), Exception> {
    for name in place.backups().await? {
        let found = place.find(&name).await?;
        let found = found.as_ref().map_or_else(|| "deleted".to_owned(), summary);
        say(&format!("{name}: {found}\n"));
    }
    Ok(())
}

fn summary(manifest: &Manifest) -> String {
    format!(
        "{} topics, {} bytes, {} groups, {} ACLs, {} quotas",
        manifest.topics.len(),
        manifest.size(),
        manifest.groups.len(),
        manifest.acls.len(),
        manifest.quotas.len()
    )
}

async fn restore(parsed: &Parsed) -> Result<(), Exception> {
    let factor = parsed.value("replication-factor").map(|text| {
        let factor = text.parse().ok().filter(|factor| *factor > 0);
        factor.ok_or_else(|| terse(format!("{text} is no number of replicas")))
    });
    let wanted = Wanted {
        topics: IncludeList::new(parsed.value("topics").unwrap_or(".*"))?,
        is_whole: parsed.value("topics").is_none(),
        replication_factor: factor.transpose()?,
    };
    let place = Place::new(parsed.value("from").unwrap_or_default(), false)?;
    let name = match parsed.value("backup") {
        Some(name) => name.to_owned(),
        None => place.backups().await?.pop().ok_or_else(|| terse("there is no backup"))?,
    };
    let manifest = place.manifest(&name).await?;
    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    let tell = |line: String| say(&format!("{line}\n"));
    restore::restore(&mut cluster, &place, &manifest, &wanted, tell).await
}

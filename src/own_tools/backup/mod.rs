//! `vltava backup` and `vltava restore`: records, committed offsets, settings, ACLs and quotas of a cluster, in a
//! directory or in a bucket. Both are clients of Kafka's protocol, so that any Kafka cluster can be at either end.
//!
//! A backup is `save`, `copying` and `reading`; a restore is `restore`, `limits` and `writing`. `place` and `manifest`
//! have the stored form. Neither reports success before it has read back all that it has written.
//!
//! `groups` reads the offsets and settings of groups, with the help of `share_groups` and `group_settings`.
//!
//! `masks` and `acls` check that a restored topic stays protected. `earlier` encrypts old backups of a topic that has
//! got a master key.
//!
//! `tiered` is a separate restore, from the remote segments of tiered storage.

mod acls;
mod bucket;
mod copying;
mod earlier;
mod encrypted;
mod group_settings;
mod groups;
pub mod in_store;
mod leaders;
mod limits;
mod manifest;
mod masks;
mod place;
mod progress;
mod reading;
mod restore;
mod save;
mod schemas;
mod share_groups;
#[cfg(test)]
mod tests;
mod tiered;
mod writing;

use super::command;
use manifest::Manifest;
use place::Place;
use restore::Wanted;
use save::Order;
use vltava_protocol::clock::Clock;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::copies::{BACKUP, RESTORE};
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self, IncludeList};

/// Runs `vltava backup`: makes a backup, or lists the existing ones.
pub(crate) fn run_backup(args: &[String]) -> i32 {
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

/// Restores a backup.
pub(crate) fn run_restore(args: &[String]) -> i32 {
    if tiered::is_meant(args) {
        return tiered::run(args);
    }
    command::execute(&RESTORE, args, async |parsed| {
        restore(parsed).await?;
        Ok(0)
    })
}

/// Makes a backup, and prints its summary.
async fn backup(place: &Place, parsed: &Parsed) -> Result<(), Exception> {
    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    let keys = encrypted::master_keys(parsed)?;
    let mut order = Order::new(parsed.value("topics"), keys, Clock::System.now())?;
    order.allows_masked = parsed.has("allow-masked");
    order.allows_unencrypted = parsed.has("allow-unencrypted");

    let saved = save::save(&mut cluster, place, &order, &mut print_line).await?;
    say(&format!("{}: {}\n", order.name, summary(&saved.manifest)));
    saved.check()
}

async fn list(place: &Place) -> Result<(), Exception> {
    for name in place.backups().await? {
        let manifest = place.find(&name).await?;
        let contents = manifest.as_ref().map_or_else(|| "deleted".to_owned(), summary);
        say(&format!("{name}: {contents}\n"));
    }
    Ok(())
}

fn summary(manifest: &Manifest) -> String {
    format!(
        "{} topics, {} bytes, {} groups, {} ACLs, {} quotas",
        manifest.topics.len(),
        manifest.size(),
        manifest.groups.len() + manifest.share_groups.len(),
        manifest.acls.len(),
        manifest.quotas.len()
    )
}

async fn restore(parsed: &Parsed) -> Result<(), Exception> {
    let factor = parsed.value("replication-factor").map(|text| {
        let factor = text.parse().ok().filter(|factor| *factor > 0);
        factor.ok_or_else(|| Exception::plain(format!("{text} is not a valid replication factor")))
    });
    let wanted = Wanted {
        topics: parsed.value("topics").map(IncludeList::new).transpose()?,
        replication_factor: factor.transpose()?,
        trusts_schemas: parsed.has("trust-schemas"),
        ignores_acls: parsed.has("without-acls"),
        keeps_retention: parsed.has("keep-retention"),
        keys: encrypted::master_keys(parsed)?,
        now: Clock::System.now(),
    };

    let place = Place::new(parsed.value("from").unwrap_or_default(), false)?;
    let mut manifest = place.manifest(parsed.value("backup")).await?;
    if parsed.has("backup")
        && let Some(name) = place.backups().await?.pop()
        && let Some(latest) = place.find(&name).await?
    {
        manifest.protect_like(&latest);
    }
    let mut cluster = tool::cluster_of(parsed, parsed.value("command-config"))?;
    restore::restore(&mut cluster, &place, &manifest, &wanted, print_line).await
}

fn print_line(line: String) {
    vltava_tools::say_line(&line);
}

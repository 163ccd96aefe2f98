//! `--add` and `--remove`. They print what Kafka's tool prints, but send the changes of many resources
//! in one request.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use super::plan::{self, Entry, Resource};
use super::{Entries, describe};
use vltava_client::admin::acls::{self, Filter};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::acl::Acl;
use vltava_protocol::text::counted;
use vltava_protocol::wire::messages::delete_acls::{DeleteAclsFilterResult, DeleteAclsRequest};
use vltava_tools::options::{Exception, Stop};
use vltava_tools::{complain, output, say};

/// The most entries in one request, unless a single resource has more. A controller takes 10,000.
const ENTRIES_MAX: usize = 2_000;
/// Up to so many resources are described one by one. That spares a broker the scan of all ACLs.
const DESCRIBED_MAX: usize = 8;

type Part = (Resource, BTreeSet<Entry>);

/// Divides `parts` into those of single requests.
fn batches(parts: &[Part]) -> impl Iterator<Item = &[Part]> {
    let most_entries = parts.iter().map(|(_, entries)| entries.len()).fold(1, usize::max);
    parts.chunks((ENTRIES_MAX / most_entries).max(1))
}

/// Formats ACL entries as the tool prints them, one per line.
fn format_entries(entries: &BTreeSet<Entry>) -> String {
    let lines: Vec<String> = entries.iter().map(|entry| format!("\t{entry}")).collect();
    lines.join("\n")
}

/// The errors in the response to one request.
#[derive(Default)]
struct Failures {
    /// Each error, after the words for what has failed.
    errors: Vec<(String, ClientError)>,
}

impl Failures {
    /// Fails with the first error, if there is one. Kafka's tool names no item, since it stops at the
    /// resource that it has printed last. That is not so in a request for several resources.
    fn check(self, batch: &[Part]) -> Result<(), Stop> {
        if batch.len() > 1 {
            for (what, error) in &self.errors {
                complain(&format!("{what}: {error}\n"));
            }
        }
        match self.errors.into_iter().next() {
            Some((_, error)) => Err(Exception::from(error).into()),
            None => Ok(()),
        }
    }
}

/// Creates the entries of `plan`, except those that already exist.
pub(super) async fn add(cluster: &mut Cluster, plan: Entries) -> Result<(), Stop> {
    let existing = describe(cluster, filters_for_existing(&plan)).await?;
    let parts = Vec::from_iter(plan);

    // Most refusals hold for all resources. So the first resource with new entries ends a request
    // of its own, and a refusal stops the tool where it stops Kafka's.
    let has_new = |(resource, entries): &Part| {
        existing.get(resource).is_none_or(|existing| !entries.is_subset(existing))
    };
    let first = parts.iter().position(has_new).map_or(parts.len(), |first| first + 1);
    for batch in parts[..first].chunks(1).chain(batches(&parts[first..])) {
        add_batch(cluster, batch, &existing).await?;
    }
    Ok(())
}

/// Few filters that together match all entries of `plan`.
fn filters_for_existing(plan: &Entries) -> Vec<Filter> {
    let principals = BTreeSet::from_iter(plan.values().flatten().map(|entry| &entry.principal));
    if plan.len() <= DESCRIBED_MAX.max(principals.len()) {
        return plan.keys().map(Resource::filter).collect();
    }
    let filter =
        |principal: &String| Filter { principal_filter: Some(principal.clone()), ..acls::any() };
    principals.into_iter().map(filter).collect()
}

/// Creates the entries of `batch` that are not among the `existing` ones, with one request.
async fn add_batch(cluster: &mut Cluster, batch: &[Part], existing: &Entries) -> Result<(), Stop> {
    let mut text = String::new();
    let mut new = Vec::new();
    for (resource, entries) in batch {
        let mut entries = entries.clone();
        for entry in existing.get(resource).into_iter().flatten() {
            if entries.remove(entry) {
                text += &format!("Acl (pattern={resource}, entry={entry}) already exists.\n");
            }
        }
        if !entries.is_empty() {
            let listed = format_entries(&entries);
            text += &format!("Adding ACLs for resource `{resource}`: \n {listed}\n\n");
            new.extend(entries.into_iter().map(|entry| (resource, entry)));
        }
    }
    say(&text);
    if new.is_empty() {
        return Ok(());
    }

    let request =
        acls::create_request(new.iter().map(|(resource, entry)| resource.acl(entry.clone())));
    let results = cluster.ask(&request).await.map_err(Exception::from)?.results;
    let mut failures = Failures::default();
    for ((resource, entry), result) in new.iter().zip(results) {
        if let Err(error) = ClientError::check(result.error_code, result.error_message) {
            let what = format!("Acl (pattern={resource}, entry={entry}) was not added");
            failures.errors.push((what, error));
        }
    }
    failures.check(batch)
}

/// Deletes the ACL entries that `plan` lists for each resource. A resource without entries stands
/// for all of its entries. Asks for confirmation for each resource, unless `force` is set.
pub(super) async fn remove(cluster: &mut Cluster, plan: Entries, force: bool) -> Result<(), Stop> {
    let parts = Vec::from_iter(plan);
    let mut removed = Entries::new();
    let outcome = remove_parts(cluster, &parts, force, &mut removed).await;

    // Say on standard error what was removed, and in which cluster, also before a failure.
    let summary = removed
        .iter()
        .map(|(resource, entries)| format!("{} of `{resource}`", counted(entries.len(), "ACL")));
    crate::destroyed::tell(cluster, "Removed", &Vec::from_iter(summary)).await;
    outcome
}

/// Does the work of [`remove`], and adds the deleted entries to `removed`.
async fn remove_parts(
    cluster: &mut Cluster,
    parts: &[Part],
    force: bool,
    removed: &mut Entries,
) -> Result<(), Stop> {
    // The batches still to send, the next one last.
    let mut waiting: Vec<_> =
        if force { batches(parts).collect() } else { parts.chunks(1).collect() };
    waiting.reverse();
    while let Some(batch) = waiting.pop() {
        if !force && !confirm(&batch[0])? {
            continue;
        }

        let filters = batch.iter().flat_map(filters_for_removal).collect();
        let request = DeleteAclsRequest { filters, ..Default::default() };
        let results = cluster.ask(&request).await.map_err(Exception::from)?.filter_results;
        // A request may be refused as a whole, for one of its filters or for matching too much.
        if batch.len() > 1 && results.iter().all(|result| result.error_code != 0) {
            let (first, second) = batch.split_at(batch.len() / 2);
            waiting.extend([second, first]);
            continue;
        }

        let mut results = results.into_iter();
        let mut failures = Failures::default();
        for (resource, entries) in batch {
            let own_results = results.by_ref().take(entries.len().max(1));
            note_removal(resource, own_results, removed, &mut failures);
        }
        failures.check(batch)?;
    }
    Ok(())
}

/// One filter that matches exactly each entry, or else one for the whole resource.
fn filters_for_removal((resource, entries): &Part) -> Vec<Filter> {
    if entries.is_empty() {
        return vec![resource.filter()];
    }
    entries.iter().map(|entry| acls::exactly(resource.acl(entry.clone()))).collect()
}

/// Sorts the `results` for the filters of `resource` into `removed` and `failures`.
fn note_removal(
    resource: &Resource,
    results: impl Iterator<Item = DeleteAclsFilterResult>,
    removed: &mut Entries,
    failures: &mut Failures,
) {
    let mut matches_nothing = true;
    for result in results {
        if let Err(error) = ClientError::check(result.error_code, result.error_message) {
            matches_nothing = false;
            failures.errors.push((format!("ACLs of `{resource}` were not removed"), error));
        }

        for acl in result.matching_acls {
            matches_nothing = false;
            let codes = [acl.resource_type, acl.pattern_type, acl.operation, acl.permission_type];
            let matched = Acl::new(codes, [acl.resource_name, acl.principal, acl.host]);
            if let Err(error) = ClientError::check(acl.error_code, acl.error_message) {
                failures.errors.push((format!("An ACL of `{resource}` was not removed"), error));
            } else if let Some((resource, entry)) = plan::read(matched) {
                removed.entry(resource).or_default().insert(entry);
            }
        }
    }

    // Kafka's tool prints no such warning, and a script may take it for a failure. `may_remark`
    // is false when the tool runs as Kafka's without a terminal.
    if matches_nothing && output::may_remark() {
        output::warn(&format!("No ACL of `{resource}` matches, so none was removed."));
    }
}

/// Asks the operator to confirm the removal of a part.
fn confirm((resource, entries): &Part) -> Result<bool, Stop> {
    if !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        return Err(Stop::Usage("Without a terminal nobody can confirm: add --force.".to_owned()));
    }
    if entries.is_empty() {
        say(&format!("Delete every ACL that matches `{resource}`? (y/n)\n"));
    } else {
        let entries = format_entries(entries);
        say(&format!("Delete these ACLs: \n {entries}\n wherever `{resource}` matches? (y/n)\n"));
    }

    let mut line = String::new();
    // The end of the input does not count as a confirmation.
    let _ = std::io::stdin().read_line(&mut line);
    Ok(line.trim_end_matches(['\r', '\n']).eq_ignore_ascii_case("y"))
}

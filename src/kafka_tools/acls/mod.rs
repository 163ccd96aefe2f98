//! `kafka-acls`: adds, removes and lists access control entries, with Kafka's options, output and exit codes.

mod changing;
mod options;
mod plan;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use changing::{add, remove};
use options::{Action, Options};
use plan::{Entry, Resource};
use vltava_client::Cluster;
use vltava_client::admin::acls::{self, Filter};
use vltava_tools::help::commands::security::ACLS;
use vltava_tools::options::{Exception, Stop, Usage};
use vltava_tools::{say, say_line, tool};

const USAGE: Usage = Usage::new(&ACLS);

type Entries = BTreeMap<Resource, BTreeSet<Entry>>;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options::parse(&USAGE, args).and_then(|options| {
        execute(&options).inspect_err(|stop| {
            if let Stop::Throw(thrown) = stop
                && !options.given.has("json")
            {
                vltava_tools::output::say_to_scripts(&format!(
                    "Error while executing ACL command: {thrown}\n"
                ));
            }
        })
    });
    tool::outcome(outcome, &USAGE)
}

fn execute(options: &Options) -> Result<(), Stop> {
    let plan = match options.action {
        Action::Add => plan::to_add(&options.given)?,
        Action::Remove => plan::from_options(&options.given)?,
        Action::List => BTreeMap::new(),
    };
    let mut cluster = tool::admin_cluster(&options.given, options.server)?;
    tool::run(async {
        match options.action {
            Action::Add => add(&mut cluster, plan).await,
            Action::Remove => remove(&mut cluster, plan, options.given.has("force")).await,
            Action::List => list(&mut cluster, options).await,
        }
    })
}

/// Fetches the entries that match any of `filters`, by resource.
async fn describe(
    cluster: &mut Cluster,
    filters: impl IntoIterator<Item = Filter>,
) -> Result<Entries, Stop> {
    let mut entries = Entries::new();
    for filter in filters {
        let acls = acls::describe(cluster, filter).await.map_err(Exception::from)?;
        for (resource, entry) in acls.into_iter().filter_map(plan::read) {
            entries.entry(resource).or_default().insert(entry);
        }
    }
    Ok(entries)
}

/// Prints the entries of the named resources and principals, or all entries if none is named.
async fn list(cluster: &mut Cluster, options: &Options) -> Result<(), Stop> {
    let filters = plan::resources(&options.given)?;
    let principals = plan::principals(&options.given, "principal")?;
    // Without a resource on the command line, one filter matches all entries.
    let match_all = filters.is_empty().then(acls::any);
    let entries = describe(cluster, filters.iter().map(Resource::filter).chain(match_all)).await?;

    if options.given.has("json") {
        let wanted = entries
            .iter()
            .flat_map(|(resource, entries)| entries.iter().map(move |entry| (resource, entry)))
            .filter(|(_, entry)| principals.is_empty() || principals.contains(&entry.principal));
        tool::say_json(wanted.map(|(resource, entry)| {
            let mut acl = json!({
                "resource_type": resource.resource_type.name(),
                "resource_name": resource.name,
                "pattern_type": resource.pattern_type.name(),
                "principal": entry.principal,
                "host": entry.host,
                "operation": entry.operation.name(),
                "permission": entry.permission_type.name(),
            });
            if let Some(why) = resource.why_void(entry) {
                acl["never_matches"] = why.into();
            }
            acl
        }));
        return Ok(());
    }

    if principals.is_empty() {
        print(&entries, |_| true);
    }
    for principal in &principals {
        say_line(&format!("ACLs for principal `{principal}`"));
        print(&entries, |entry| entry.principal == *principal);
    }
    Ok(())
}

fn print(by_resource: &Entries, wanted: impl Fn(&Entry) -> bool) {
    for (resource, entries) in by_resource {
        let entries = entries.iter().filter(|entry| wanted(entry));
        let lines = Vec::from_iter(entries.map(|entry| format_listed(resource, entry)));
        if !lines.is_empty() {
            say(&format!("Current ACLs for resource `{resource}`: \n {}\n\n", lines.join("\n")));
        }
    }
}

/// The line of an entry in a list. One that can never match is marked, unless a script for Kafka may be reading.
fn format_listed(resource: &Resource, entry: &Entry) -> String {
    match resource.why_void(entry) {
        Some(why) if vltava_tools::output::may_remark() => {
            format!("\t{entry} can never match: {why}")
        }
        _ => format!("\t{entry}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_that_can_never_match_is_marked_and_can_be_removed() {
        let args = ["-b", "x", "--remove", "--topic", "cards ", "--deny-principal", "User:ann"];
        let given = USAGE.parse(&args.map(str::to_owned)).expect("it can be read");
        let (resource, entries) = plan::from_options(&given).unwrap().pop_first().unwrap();
        let line = format_listed(&resource, entries.first().unwrap());
        assert!(line.contains("DENY) can never match: the name 'cards ' "), "{line}");
    }
}

//! `kafka-topics`: creates, lists, describes, alters and deletes topics, with Kafka's options, output and exit codes.

mod change;
mod describe;
mod options;

use std::collections::BTreeSet;

use serde_json::json;

use options::{Action, Options};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::did_you_mean;
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;
use vltava_tools::help::commands::topics::TOPICS;
use vltava_tools::options::{Exception, Usage};
use vltava_tools::output::{remark, say_to_scripts};
use vltava_tools::tool::{self, IncludeList};
use vltava_tools::{convention, say};

const USAGE: Usage = Usage::new(&TOPICS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options::parse(&USAGE, args).and_then(|options| {
        let mut cluster = tool::admin_cluster(&options.given, "bootstrap-server")?;
        Ok(tool::run(run_action(&mut cluster, &options)).inspect_err(|thrown| {
            if !options.given.has("json") {
                say_to_scripts(&format!(
                    "Error while executing topic command : {}\n",
                    thrown.message
                ));
                vltava_tools::output::begin_error("ERROR ");
            }
        })?)
    });
    tool::outcome(outcome, &USAGE)
}

async fn run_action(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    match options.action {
        Action::Create => change::create(cluster, options).await,
        Action::Alter => change::alter(cluster, options).await,
        Action::Delete => change::delete(cluster, options).await,
        Action::List => list(cluster, options).await,
        Action::Describe => describe::describe(cluster, options).await,
    }
}

async fn list(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    if options.given.has("json") {
        tool::say_json(matching(cluster, options).await?.iter().map(|topic| {
            json!({
                "name": topic.name,
                "internal": topic.is_internal,
                "partition_count": topic.partitions.len(),
            })
        }));
        return Ok(());
    }
    let names = topics(cluster, options).await?;
    say(&names.into_iter().map(|name| name + "\n").collect::<String>());
    Ok(())
}

/// The names of the topics that match the options, sorted.
async fn topics(cluster: &mut Cluster, options: &Options) -> Result<Vec<String>, Exception> {
    Ok(matching(cluster, options).await?.into_iter().filter_map(|topic| topic.name).collect())
}

/// Returns the metadata of the topics that match `--topic`, a regular expression, sorted by name.
/// It is an error if nothing matches, except with `--list` or `--if-exists`.
async fn matching(
    cluster: &mut Cluster,
    options: &Options,
) -> Result<Vec<MetadataResponseTopic>, Exception> {
    let exclude_internal = options.given.has("exclude-internal");
    let list = options.topic()?.map(IncludeList::new).transpose()?;
    let answer = cluster.metadata(None, true).await?;
    ClientError::check(answer.error_code, None)?;

    let mut matched = Vec::new();
    let mut all_names = Vec::new();
    for topic in answer.topics {
        let Some(name) = topic.name.clone() else { continue };
        let is_listed = list.as_ref().map_or(Ok(true), |list| list.includes(&name))?;
        if is_listed && !(exclude_internal && is_internal_topic(&name)) {
            matched.push(topic);
        }
        all_names.push(name);
    }
    if matches!(options.action, Action::Alter | Action::Delete) {
        // Leave out a topic such as `a-b` that matches `a.b` only because a dot matches any
        // character.
        spare_lookalikes(&mut matched, options)?;
    }

    let is_required = options.action != Action::List && !options.given.has("if-exists");
    if let Some(asked) = options.topic()?
        && is_required
        && matched.is_empty()
    {
        let meant = did_you_mean(asked, all_names.iter().map(String::as_str));
        let next =
            if meant.is_empty() { " 'vltava topics --list' shows the topics." } else { &meant };
        return Err(Exception::plain(format!("Topic '{asked}' does not exist as expected.{next}")));
    }
    matched.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(matched)
}

/// Protects topics from being altered or deleted by accident. `--topic` is a regular expression, so
/// `a.b` also matches `a-b`. This removes from `matched` the topics that match only because a dot in a
/// plain name stands for any character, and warns about them.
fn spare_lookalikes(
    matched: &mut Vec<MetadataResponseTopic>,
    options: &Options,
) -> Result<(), Exception> {
    let Some(asked) = options.topic()? else { return Ok(()) };
    // This form of the list takes the dots in plain names literally.
    let list = IncludeList::for_deletion(asked)?;
    let mut spared = BTreeSet::new();
    for name in matched.iter().filter_map(|topic| topic.name.as_ref()) {
        if !list.includes(name)? {
            spared.insert(name.clone());
        }
    }

    // One exception keeps scripts for Kafka's tool working: if no topic matches literally,
    // `--alter` takes the name as a pattern after all. `--delete` never does, since the guess could
    // destroy data.
    let is_pattern =
        options.action == Action::Alter && convention::is_kafkas() && spared.len() == matched.len();
    if !spared.is_empty() && !is_pattern {
        matched.retain(|topic| !topic.name.as_ref().is_some_and(|name| spared.contains(name)));
        remark(&format!(
            "A dot in a plain name matches only a dot, so these topics stay as they are: {}. --topic '({asked})' \
             matches them too.",
            tool::joined(spared)
        ));
    }
    Ok(())
}

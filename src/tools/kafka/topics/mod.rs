//! `kafka-topics`: creates, lists, describes, alters and deletes topics, with Kafka's options, output and exit codes.

mod change;
mod describe;
mod options;

use serde_json::json;

use crate::help::commands::topics::TOPICS;
use crate::options::{Exception, Usage};
use crate::output::say_to_scripts;
use crate::say;
use crate::tool::{self, IncludeList};
use options::{Action, Options};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::did_you_mean;
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

const USAGE: Usage = Usage::new(&TOPICS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options::parse(&USAGE, args).and_then(|options| {
        let mut cluster = tool::admin_cluster(&options.given, "bootstrap-server")?;
        Ok(tool::run(act(&mut cluster, &options)).inspect_err(|thrown| {
            if !options.given.has("json") {
                say_to_scripts(&format!(
                    "Error while executing topic command : {}\n",
                    thrown.message
                ));
            }
        })?)
    });
    tool::outcome(outcome, &USAGE)
}

async fn act(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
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
    let mut names = topics(cluster, options).await?;
    names.iter_mut().for_each(|name| name.push('\n'));
    say(&names.concat());
    Ok(())
}

/// The names of the topics that match the options, sorted.
async fn topics(cluster: &mut Cluster, options: &Options) -> Result<Vec<String>, Exception> {
    Ok(matching(cluster, options).await?.into_iter().filter_map(|topic| topic.name).collect())
}

async fn matching(
    cluster: &mut Cluster,
    options: &Options,
) -> Result<Vec<MetadataResponseTopic>, Exception> {
    let exclude_internal = options.given.has("exclude-internal");
    let changes = matches!(options.action, Action::Alter | Action::Delete);
    let read = if changes { IncludeList::of_names } else { IncludeList::new };
    let list = options.topic()?.map(read).transpose()?;
    let answer = cluster.metadata(None, true).await?;
    ClientError::check(answer.error_code, None)?;
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for topic in answer.topics {
        let Some(name) = &topic.name else { continue };
        let is_listed = list.as_ref().map_or(Ok(true), |list| list.includes(name))?;
        if is_listed && !(exclude_internal && is_internal_topic(name)) {
            found.push(topic);
        } else {
            others.extend(topic.name);
        }
    }
    let is_required = options.action != Action::List && !options.given.has("if-exists");
    if let Some(asked) = options.topic()?.filter(|_| is_required && found.is_empty()) {
        let meant = did_you_mean(asked, others.iter().map(String::as_str));
        let next =
            if meant.is_empty() { " 'vltava topics --list' shows the topics." } else { &meant };
        return Err(Exception::plain(format!("Topic '{asked}' does not exist as expected.{next}")));
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

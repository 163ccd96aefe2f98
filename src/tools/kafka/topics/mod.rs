//! `kafka-topics`: creates, lists, describes, alters and deletes topics, with Kafka's options, output and exit codes.

mod change;
mod describe;
mod options;

use serde_json::json;

use crate::help::commands::topics::TOPICS;
use crate::options::{Exception, Usage};
use crate::say;
use crate::tool::{self, IncludeList};
use options::{Action, Options};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

const USAGE: Usage = Usage::new(&TOPICS);
const LOGGER: &str = "org.apache.kafka.tools.TopicCommand";

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let options = match options::parse(&USAGE, args) {
        Ok(options) => options,
        Err(stop) => return tool::stopped(stop, &USAGE, |thrown| tool::failed(&thrown)),
    };
    let mut cluster = match tool::admin_cluster(&options.given, "bootstrap-server") {
        Ok(cluster) => cluster,
        Err(thrown) => return tool::failed(&thrown),
    };
    match tool::run(act(&mut cluster, &options)) {
        Ok(()) => 0,
        Err(thrown) if options.given.has("json") => tool::failed(&thrown),
        Err(thrown) => {
            say(&format!("Error while executing topic command : {}\n", thrown.message));
            tool::log_error(&thrown.trace(), LOGGER);
            1
        }
    }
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
    let list = options.topic()?.map(IncludeList::new).transpose()?;
    let answer = cluster.metadata(None, true).await?;
    ClientError::check(answer.error_code, None)?;
    let mut found = Vec::new();
    for topic in answer.topics {
        let Some(name) = &topic.name else { continue };
        let is_listed = list.as_ref().map_or(Ok(true), |list| list.includes(name))?;
        if is_listed && !(exclude_internal && is_internal_topic(name)) {
            found.push(topic);
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(found)
}

/// Fails if a topic was required and none matches.
fn ensure_exists(found: &[String], asked: Option<&str>, required: bool) -> Result<(), Exception> {
    match asked {
        Some(asked) if required && found.is_empty() => {
            Err(Exception::illegal_argument(format!("Topic '{asked}' does not exist as expected")))
        }
        _ => Ok(()),
    }
}

//! `kafka-streams-application-reset`: rewinds the input of a stopped Kafka Streams application and deletes its internal
//! topics, with Kafka's options, output and exit codes. A dry run changes nothing, not even with `--force`.

mod members;
mod offsets;

use super::consumer_groups::Failure;
use super::streams_groups::internal_topics::is_internal;
use vltava_client::{Cluster, admin};
use vltava_tools::clients::client_config;
use vltava_tools::help::commands::groups::STREAMS_APPLICATION_RESET;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::{self, Properties};
use vltava_tools::{complain, output, say};

const USAGE: Usage = Usage::new(&STREAMS_APPLICATION_RESET);
const FILES: [&str; 2] = ["config-file", "command-config"];

/// A valid command line.
struct Options<'a> {
    given: &'a Given,
    /// The application's id, which is also that of its group.
    id: &'a str,
    /// The topics that are rewound.
    input: Vec<&'a str>,
    /// The topics that are skipped to their end.
    intermediate: Vec<&'a str>,
    /// The internal topics to delete; empty to delete all of them.
    internal: Vec<&'a str>,
    is_dry: bool,
    properties: Properties,
}

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

/// Reads the command line, and resets the application.
fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse(args)?;
    given.require(&["application-id"])?;
    // At most one option may choose the new offsets, and at most one may name the file of settings.
    given.exclude_each_other(&offsets::TARGETS)?;
    given.exclude_each_other(&FILES)?;
    if given.has("config-file") {
        say("Option --config-file is deprecated: its new name is --command-config.\n");
    }

    let list = |name| {
        let topics = given.values(name).into_iter().flat_map(|list| list.split(','));
        topics.filter(|topic| !topic.is_empty()).collect()
    };
    let options = Options {
        given: &given,
        id: given.value("application-id")?.unwrap_or_default(),
        input: list("input-topics"),
        intermediate: list("intermediate-topics"),
        internal: list("internal-topics"),
        is_dry: given.has("dry-run"),
        properties: tool::properties_given(&given, &FILES, &[])?,
    };

    // The file is often the application's own, with the settings of all its clients. So do not warn
    // about those that an admin client does not know.
    client_config::accept(options.properties.iter().map(|(name, _)| name));

    // As in Kafka, `bootstrap.servers` in the file is not used. A user who does not know that would
    // reset the application on localhost by mistake. So refuse if the file names other brokers and
    // the command line names none, unless the tool must behave like Kafka's.
    let servers = given.value("bootstrap-server")?.unwrap_or("localhost:9092");
    let in_file = tool::property(&options.properties, "bootstrap.servers");
    let names_other_brokers =
        in_file.is_some_and(|address| address.trim().replace("127.0.0.1", "localhost") != servers);
    if names_other_brokers
        && !given.has("bootstrap-server")
        && !vltava_tools::convention::is_kafkas()
    {
        let why =
            format!("The file names other brokers than the default, {servers}. Add -b HOST:PORT.");
        return Err(Exception::plain(why).into());
    }

    let mut cluster = tool::cluster(servers, &options.properties, "adminclient-1")?;
    tool::run(reset(&mut cluster, &options)).map_err(|failure| match failure {
        Failure::Usage(why) => Stop::Usage(why),
        Failure::Thrown(thrown) | Failure::Fatal(thrown) => {
            complain("ERROR: ");
            thrown.into()
        }
    })
}

/// Makes sure that the application has stopped, resets its offsets, and deletes its internal
/// topics.
async fn reset(cluster: &mut Cluster, options: &Options<'_>) -> Result<(), Failure> {
    let mut topics = admin::topics::names(cluster).await?;
    topics.sort_unstable();
    // A wrong --internal-topics is found before anything has changed.
    let internal = internal_topics(cluster, options, &topics).await?;
    members::ensure_none(cluster, options).await?;

    if options.is_dry {
        say(
            "----Dry run displays the actions which will be performed when running Streams Reset Tool----\n",
        );
    }
    offsets::reset(cluster, options, &topics).await?;

    let choice = if options.internal.is_empty() { "inferred" } else { "specified" };
    say(&format!("Deleting {choice} internal topics [{}]\n", internal.join(", ")));
    if !options.is_dry && !internal.is_empty() {
        admin::topics::delete(cluster, internal.clone(), admin::TIMEOUT_MS).await?;
        crate::destroyed::tell(cluster, "Deleted", &internal).await;
    }
    say("Done.\n");
    Ok(())
}

/// Returns which of `topics`, all that exist, are to be deleted: those of `--internal-topics`, or
/// else all that are named like the application's internal topics.
async fn internal_topics(
    cluster: &mut Cluster,
    options: &Options<'_>,
    topics: &[String],
) -> Result<Vec<String>, Exception> {
    // An input or intermediate topic is never deleted, even if its name looks internal.
    let is_read = |topic| options.input.contains(&topic) || options.intermediate.contains(&topic);
    let mut internal: Vec<_> = topics
        .iter()
        .filter(|topic| is_internal(options.id, topic) && !is_read(topic.as_str()))
        .cloned()
        .collect();

    if let Some(other) =
        options.internal.iter().find(|name| !internal.iter().any(|topic| topic == *name))
    {
        return Err(Exception::plain(format!(
            "{other} is no internal topic of this application. --dry-run without --internal-topics lists them."
        )));
    }
    if !options.internal.is_empty() {
        internal.retain(|topic| options.internal.contains(&topic.as_str()));
        return Ok(internal);
    }

    // Internal topics are recognized only by the application's id at the start of their names. So
    // those of an application `app-2` also look like those of `app`. Spare a topic if an existing
    // group with a longer id could own it.
    let groups = admin::groups::every_group(cluster).await?;
    internal.retain(|topic| {
        let mut ids = groups.iter().map(|group| &group.group_id);
        let Some(other) = ids.find(|id| id.len() > options.id.len() && may_own(id, topic)) else {
            return true;
        };
        output::remark(&format!(
            "{topic} stays, because it may belong to the application {other}. --internal-topics can delete it."
        ));
        false
    });
    Ok(internal)
}

/// Whether `topic` consists of the application's id, the name of a store or an operator, and an internal ending.
fn may_own(id: &str, topic: &str) -> bool {
    is_internal(id, topic) && topic.rfind('-') != Some(id.len())
}

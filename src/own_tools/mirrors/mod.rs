//! `vltava cluster-mirrors`: the links to other clusters and their topics, with the actions of KIP-1279.
//!
//! `start`, `stop`, `switch` and `recover` have several steps. `report` and `loss` make the output, and are pure.
//!
//! A *link*, called a cluster mirror in the output, has the settings for reaching a source cluster. A
//! *mirror* is a read-only topic that is copied over it. The link's *sync* copies the rest at
//! intervals, such as settings and the offsets of groups.

mod loss;
mod recover;
pub(super) mod report;
mod start;
mod stop;
mod switch;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::command::{self, FAILED, Failure};
use vltava_client::Cluster;
use vltava_client::mirrors::{self, Action, many, questions};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::{BOOTSTRAP, Link};
use vltava_protocol::mirrors::questions::BrokersQuestion;
use vltava_protocol::mirrors::state::{Described, Handover, Phase};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::copies::CLUSTER_MIRRORS as TOOL;
use vltava_tools::profiles::file::Profile;
use vltava_tools::tool::{self, IncludeList, Properties};

const ACTIONS: [&str; 12] = [
    "create", "alter", "start", "stop", "pause", "resume", "recover", "delete", "list", "describe",
    "switch", "unfence",
];
const OF_TOPICS: &[&str] = &["start", "stop", "pause", "resume", "recover", "describe", "switch"];
/// The options that only some actions have. `--delete --topics t` must not delete the whole link.
const ACTIONS_BY_OPTION: [(&str, &[&str]); 21] = [
    ("as", &["start"]),
    ("mirror-config", &["create", "alter", "switch"]),
    ("delete-config", &["alter"]),
    ("topics", OF_TOPICS),
    ("exclude", OF_TOPICS),
    ("replication-factor", &["start"]),
    ("source-server", &["start", "switch"]),
    ("source-config", &["start", "switch"]),
    ("source-profile", &["start", "switch"]),
    ("execute", &["switch", "unfence"]),
    ("cancel", &["switch"]),
    ("keep-listener", &["switch"]),
    ("ignore-user", &["switch"]),
    ("ignore-group", &["switch"]),
    ("allow-unchecked", &["switch"]),
    ("fence", &["stop"]),
    ("no-fence", &["stop"]),
    ("now", &["stop"]),
    ("truncate", &["start", "recover"]),
    ("dry-run", &["recover"]),
    ("timeout", &["stop", "switch"]),
];
/// The longest wait until all brokers know a change.
const SPREAD_MAX: Duration = Duration::from_secs(3);
/// The wait for a new link's first sync round: a little longer than a broker tries to reach a source.
const FIRST_ROUND_MAX: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout for the sync status in `cluster status`. That command's own timeout is longer, and drops all mirror
/// lines.
const PROBLEMS_MAX: Duration = Duration::from_secs(2);
/// How long requests to the source are retried.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| act(parsed, cluster).await.map_err(escaped))
}

/// Escapes the control characters in an error message, which may quote the source cluster.
pub(super) fn escaped(failure: Failure) -> Failure {
    Failure { why: report::escaped(&failure.why), ..failure }
}

/// Prints to standard output with control characters escaped: the text may quote the source cluster.
pub(super) fn say(text: &str) {
    vltava_tools::say(&report::escaped(text));
}

/// Prints to standard error with control characters escaped: the text may quote the source cluster.
fn complain(text: &str) {
    vltava_tools::complain(&report::escaped(text));
}

/// The action that the command line asks for. Fails if its other options do not fit that action.
fn parse_action(parsed: &Parsed) -> Result<&'static str, Failure> {
    let Some(action) = ACTIONS.into_iter().find(|action| parsed.has(action)) else {
        return Err(Failure::misread("name an action: see --help"));
    };

    let misplaced = ACTIONS_BY_OPTION
        .iter()
        .find(|(option, actions)| parsed.has(option) && !actions.contains(&action));
    if let Some((option, actions)) = misplaced {
        let actions = command::list(actions.iter().map(|action| format!("--{action}")));
        return Err(Failure::misread(format!("--{option} is for {actions}")));
    }

    if parsed.has("fence") && parsed.has("no-fence") {
        return Err(Failure::misread("--fence and --no-fence exclude each other"));
    }

    let required_options: &[&str] = match action {
        "stop" if parsed.has("fence") => &["mirror", "now"],
        "unfence" if parsed.has("mirror") => {
            return Err(Failure::misread("--unfence is for the whole cluster"));
        }
        "list" | "describe" | "unfence" => &[],
        "create" => &["mirror", "mirror-config"],
        "alter" if !parsed.has("delete-config") => &["mirror", "mirror-config"],
        "start" => &["mirror", "topics"],
        _ => &["mirror"],
    };
    match required_options.iter().find(|option| !parsed.has(option)) {
        Some(&"now") => Err(Failure::misread("--fence needs --now")),
        Some(option) => Err(Failure::misread(format!("--{action} needs --{option}"))),
        None => Ok(action),
    }
}

/// Runs the action that the command line asks for, and returns the exit code.
async fn act(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let action = parse_action(parsed)?;
    let name = parsed.value("mirror").unwrap_or_default();

    // Most actions print their own result. The others yield a past participle, which is printed
    // below, and is the key in the JSON output.
    let done = match action {
        "list" | "describe" => return show(parsed, cluster).await,
        "start" => return start::start(parsed, cluster, name).await,
        "stop" => return stop::stop(parsed, cluster, name).await,
        "switch" => return Box::pin(switch::switch(parsed, cluster, name)).await,
        "unfence" => return switch::unfence(parsed, cluster).await,
        "pause" => return change(parsed, cluster, Action::Pause, "paused").await,
        "resume" => return change(parsed, cluster, Action::Resume, "resumed").await,
        "recover" => return recover::recover(parsed, cluster).await,
        "create" => {
            let settings = properties(parsed, "mirror-config")?.into_iter().collect_map();
            mirrors::create(cluster, &Link { name: name.to_owned(), settings }).await?;
            // Wait a moment for the link's first sync, which reveals a wrong address or password.
            warn_of_first_round(cluster, name).await;
            "created"
        }
        "alter" => {
            mirrors::alter(cluster, name, changes(parsed)?).await?;
            "altered"
        }
        // Only "delete" is left.
        _ => {
            mirrors::delete(cluster, name).await?;
            "deleted"
        }
    };

    print(parsed, &json!({done: name}), &format!("{done} cluster mirror {name}\n"));
    Ok(0)
}

/// Waits a moment for the first sync round of a new link, which reveals a wrong address or password.
async fn warn_of_first_round(cluster: &mut Cluster, name: &str) {
    let began = Instant::now();
    while began.elapsed() < FIRST_ROUND_MAX {
        tokio::time::sleep(PAUSE).await;
        let parts = link_sync(cluster, name).await.unwrap_or_default().parts;
        if let Some(outcome) = parts.into_values().next() {
            if let Some(why) = outcome.problem {
                complain(&format!("warning: the cluster mirror does not work yet: {why}\n"));
            }
            return;
        }
    }
    complain(
        "warning: the source has not answered yet, as behind a firewall. --describe shows whether it does\n",
    );
}

fn print(parsed: &Parsed, json: &Value, text: &str) {
    if parsed.has("json") { say(&format!("{json}\n")) } else { say(text) }
}

/// Reads the properties of the file that `option` names. They are empty without the option, except
/// that `--source-profile` stands in for `--source-config`.
pub(super) fn properties(parsed: &Parsed, option: &str) -> Result<Properties, Failure> {
    let Some(path) = parsed.value(option) else {
        if option == "source-config"
            && let Some(name) = parsed.value("source-profile")
        {
            return Ok(Profile::load(name).map_err(Failure::misread)?.properties);
        }
        return Ok(Properties::new());
    };
    tool::read_properties(path).map_err(|thrown| {
        Failure::misread(format!("the file of --{option} cannot be read: {}", thrown.message))
    })
}

/// The settings that `--alter` sets, and with `None` those that it deletes.
fn changes(parsed: &Parsed) -> Result<BTreeMap<String, Option<String>>, Failure> {
    let set = properties(parsed, "mirror-config")?.into_iter();
    let mut changes = set.map(|(key, value)| (key, Some(value))).collect_map();
    for key in parsed
        .values("delete-config")
        .iter()
        .flat_map(|keys| vltava_protocol::types::list_items(keys))
    {
        if changes.insert(key.trim().to_owned(), None).flatten().is_some() {
            return Err(Failure::misread(format!("{key} is both set and deleted")));
        }
    }
    Ok(changes)
}

/// The link of this name. It may have been created a moment ago, through another broker.
pub(super) async fn link(cluster: &mut Cluster, name: &str) -> Result<Link, Failure> {
    let began = Instant::now();
    loop {
        if let Some(link) = mirrors::list(cluster).await?.into_iter().find(|link| link.name == name)
        {
            return Ok(link);
        }
        if began.elapsed() >= SPREAD_MAX {
            return Err(Failure::new(format!("there is no cluster mirror '{name}': see --list")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fails unless clients can move over `link`. They cannot if it renames topics with a prefix, or if
/// it is an *offer*: the source's end of a link, which merely opens connections for the destination.
fn check_clients_can_move(link: &Link) -> Result<(), Failure> {
    if link.prefix().is_some() || link.is_offer() {
        return Err(Failure::new(format!(
            "no client can move over '{}', which renames topics or only opens connections: `cluster-mirrors --describe` \
             shows its state",
            link.name
        )));
    }
    Ok(())
}

/// Creates a client for the source of a link, for a command that moves clients over the link or
/// checks such a move. Fails if the link does not allow that.
pub(super) fn source_for_moving_clients(parsed: &Parsed, link: &Link) -> Result<Cluster, Failure> {
    check_clients_can_move(link)?;
    source_client(parsed, link)
}

/// Creates a client for the source cluster of a link. Its address is that of `--source-server`, of
/// `--source-profile`, or of the link. The brokers do not reveal the link's secrets, so a source that
/// is not PLAINTEXT needs the user's own credentials.
fn source_client(parsed: &Parsed, link: &Link) -> Result<Cluster, Failure> {
    if parsed.has("source-profile") && parsed.has("source-config") {
        return Err(Failure::misread("--source-profile and --source-config exclude each other"));
    }
    // These come from whichever of the two options is given.
    let properties = properties(parsed, "source-config")?;

    let protocol = link.protocol();
    let profile_server =
        if parsed.has("source-profile") { tool::property(&properties, BOOTSTRAP) } else { None };
    let given_server = parsed.value("source-server").or(profile_server);
    if protocol != "PLAINTEXT" && given_server.is_none() && !parsed.has("source-config") {
        return Err(Failure::misread(format!(
            "this command asks the source itself, which uses {protocol}: give --source-config or --source-profile"
        )));
    }

    let server = given_server.or(link.get(BOOTSTRAP)).unwrap_or_default();
    let client_id = "adminclient-2";
    // Nothing is connected yet, so a failure is a mistake in the address or the properties.
    let cluster = tool::cluster(server, &properties, client_id)
        .map_err(|error| Failure::misread(Failure::from(error).why))?;
    Ok(cluster.within(SOURCE_TIMEOUT))
}

/// Whether a topic may hold a cluster's own state. Patterns leave such topics out.
pub(super) fn is_private(topic: &str) -> bool {
    topic.starts_with("__") || topic == "_schemas" || topic == vltava_protocol::types::APPLIED_TOPIC
}

/// The topics that `--topics` and `--exclude` name.
struct Choice {
    /// The names in `--topics`, if it has no pattern: a stop of `a.b` must not stop `a-b`.
    names: Option<BTreeSet<String>>,
    include: Option<IncludeList>,
    exclude: Option<IncludeList>,
}

impl Choice {
    fn parse(parsed: &Parsed) -> Result<Self, Failure> {
        let names = start::plain_names(&parsed.values("topics").join(","));
        let include = parse_patterns(parsed, "topics")?;
        let exclude = parse_patterns(parsed, "exclude")?;
        Ok(Self { names, include, exclude })
    }

    fn has(&self, topic: &str) -> Result<bool, Failure> {
        if self.names.as_ref().is_some_and(|names| !names.contains(topic)) {
            return Ok(false);
        }
        let included = self.include.as_ref().map_or(Ok(true), |list| list.includes(topic))?;
        Ok(included && !self.exclude.as_ref().map_or(Ok(false), |list| list.includes(topic))?)
    }
}

/// Parses the topic patterns of `option`, if it is given.
fn parse_patterns(parsed: &Parsed, option: &str) -> Result<Option<IncludeList>, Failure> {
    if !parsed.has(option) {
        return Ok(None);
    }
    let list = IncludeList::new(&parsed.values(option).join(",")).map(Some);
    list.map_err(|thrown| Failure::misread(format!("--{option}: {}", thrown.message)))
}

/// The topics among `topics` that the command line selects.
fn chosen(parsed: &Parsed, topics: Vec<Described>) -> Result<Vec<Described>, Failure> {
    let choice = Choice::parse(parsed)?;
    let mut chosen = Vec::new();
    for described in topics {
        let is_of_link = parsed.value("mirror").is_none_or(|name| name == described.mirror.link);
        if is_of_link && choice.has(&described.topic)? {
            chosen.push(described);
        }
    }
    Ok(chosen)
}

async fn link_sync(cluster: &mut Cluster, link: &str) -> report::SyncReport {
    mirrors::copier_status(cluster, link).await.map_err(|error| error.to_string())
}

/// Prints the links for `--list`, or for `--describe` each link with its sync and its partitions.
async fn show(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let links = match parsed.value("mirror") {
        Some(name) => vec![link(cluster, name).await?],
        None => mirrors::list(cluster).await?,
    };
    if parsed.has("list") {
        let topics = mirrors::stored(cluster, None).await?;
        print(parsed, &report::list_json(&links, &topics), &report::list(&links, &topics));
        return Ok(0);
    }

    let topics = chosen(parsed, mirrors::describe(cluster, None).await?)?;
    let mut json = Vec::new();
    let mut texts = Vec::new();
    for link in &links {
        let link_topics: Vec<_> =
            topics.iter().filter(|described| described.mirror.link == link.name).collect();
        let link_sync = link_sync(cluster, &link.name).await;
        json.push(report::json(link, &link_sync, &link_topics));
        texts.push(report::text(link, &link_sync, &link_topics));
    }

    // After a switch, a cluster redirects its clients to the source of a link, which `moved_to`
    // names. If the cluster cannot be asked about that, the line is left out.
    let moved_to =
        questions::ask(cluster, &BrokersQuestion).await.unwrap_or_default().side.moved_to;
    let mut json = json!({"mirrors": json});
    if let Some(link) = moved_to {
        texts.push(format!("This cluster sends its clients on to the source of '{link}'.\n"));
        json["clients_sent_to"] = link.into();
    }
    print(parsed, &json, &texts.join("\n"));
    Ok(0)
}

/// Requests a change of each topic, continuing after refusals. Returns the topics that were changed.
async fn change_each(cluster: &mut Cluster, topics: &[Described], action: Action) -> Vec<String> {
    let names: Vec<_> = topics.iter().map(|described| described.topic.clone()).collect();
    let results = many::change(cluster, &names, action).await;
    accepted(names, &results)
}

/// The `topics` that succeeded. Prints the errors of the others.
fn accepted(mut topics: Vec<String>, results: &many::Results) -> Vec<String> {
    topics.retain(|topic| match results.get(topic) {
        Some(Err(error)) => {
            complain(&format!("{topic}: {error}\n"));
            false
        }
        result => result.is_some(),
    });
    topics
}

/// The topics that the command line names, and that are not stopped. There is at least one.
async fn live_topics(parsed: &Parsed, cluster: &mut Cluster) -> Result<Vec<Described>, Failure> {
    let name = link(cluster, parsed.value("mirror").unwrap_or_default()).await?.name;
    let mut topics = chosen(parsed, mirrors::stored(cluster, None).await?)?;
    topics.retain(|described| described.mirror.phase != Phase::Stopped);
    if topics.is_empty() {
        return Err(Failure::new(format!("cluster mirror '{name}' mirrors no such topic")));
    }
    Ok(topics)
}

/// Pauses or resumes the selected topics. `done` is the word for the output.
async fn change(
    parsed: &Parsed,
    cluster: &mut Cluster,
    action: Action,
    done: &str,
) -> Result<i32, Failure> {
    let topics = live_topics(parsed, cluster).await?;
    let changed = change_each(cluster, &topics, action).await;
    let lines: Vec<_> = changed.iter().map(|topic| format!("{done} {topic}\n")).collect();
    print(parsed, &json!({done: changed}), &lines.concat());
    Ok(if changed.len() == topics.len() { 0 } else { FAILED })
}

/// Whether a topic still needs its link: it is mirrored, or its source has yet to be fenced.
fn is_live(described: &Described) -> bool {
    described.mirror.phase != Phase::Stopped
        || described.mirror.handover == Some(Handover::FenceDue)
}

/// A line for each mirrored topic that has failed or lags, and for each link in use whose sync fails. Empty if the
/// cluster has no mirrors, or does not answer.
pub(super) async fn problems(cluster: &mut Cluster) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + PROBLEMS_MAX;
    // One broker knows which topics are mirrored. Ask all for the details only if there are any.
    let stored = mirrors::stored(cluster, None).await.unwrap_or_default();
    if !stored.iter().any(is_live) {
        return Vec::new();
    }

    let topics = mirrors::describe(cluster, None).await.unwrap_or(stored);
    let mut lines: Vec<_> = topics.iter().filter_map(report::problem_line).collect();
    let live = topics.iter().filter(|described| is_live(described));
    let links: BTreeSet<_> = live.map(|described| described.mirror.link.as_str()).collect();
    for link in links {
        let asking = Box::pin(mirrors::copier_status(cluster, link));
        lines.extend(match tokio::time::timeout_at(deadline, asking).await {
            Ok(Ok(status)) => report::sync_problem(link, &status),
            _ => Some(format!(
                "the state of the sync of {link} is not known: see cluster-mirrors --describe"
            )),
        });
    }
    lines
}

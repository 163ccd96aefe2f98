//! The commands of `vltava dev --test`. Only parses them.

use std::path::PathBuf;

use vltava_client::admin::topics;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_requests::api::injected::{Rule, parse_period};

/// The forms of all commands but the rules of `fail`, each beginning with its verb.
const FORMS: [&str; 14] = [
    "nodes",
    "kill NODE",
    "stop NODE",
    "pause NODE",
    "resume NODE",
    "start NODE",
    "fail [none|unused|RULE]",
    "topic NAME [partitions=N] [replicas=N] [SETTING=VALUE]...",
    "leader TOPIC-PARTITION",
    "lead TOPIC-PARTITION NODE",
    "expire group NAME",
    "expire transaction ID",
    "expire topic NAME TIME",
    "save DIR",
];

/// A line of input. docs/reference/test-commands.md describes each command.
#[derive(Debug)]
pub(super) enum Command {
    Nodes,
    Kill(NodeId),
    Stop(NodeId),
    Pause(NodeId),
    Resume(NodeId),
    Start(NodeId),
    Fail(Rule),
    ListRules,
    UnusedRules,
    RemoveRules,
    Topic(Box<CreatableTopic>),
    Leader(TopicPartition),
    Lead(TopicPartition, NodeId),
    ExpireGroup(String),
    ExpireTransaction(String),
    /// The topic, and a valid period.
    ExpireTopic(String, String),
    Save(PathBuf),
}

impl Command {
    /// Parses a line of words, or a JSON array of words. Returns `None` for an empty line.
    ///
    /// # Errors
    /// The message says how the command must be written.
    pub(super) fn parse(line: &str) -> Result<Option<Self>, String> {
        let line = line.trim();
        if line.is_empty() {
            return Ok(None);
        }

        // `{` is included so that a JSON object gets the error about arrays.
        let owned: Vec<String> = if line.starts_with(['[', '{']) {
            serde_json::from_str(line).map_err(
                |_| r#"a command in JSON must be an array of strings, such as ["kill","1"]"#,
            )?
        } else {
            line.split_whitespace().map(str::to_owned).collect()
        };
        let words: Vec<_> = owned.iter().map(String::as_str).collect();

        Ok(Some(match words[..] {
            ["nodes"] => Self::Nodes,
            ["kill", id] => Self::Kill(node(id)?),
            ["stop", id] => Self::Stop(node(id)?),
            ["pause", id] => Self::Pause(node(id)?),
            ["resume", id] => Self::Resume(node(id)?),
            ["start", id] => Self::Start(node(id)?),
            ["fail"] => Self::ListRules,
            ["fail", "none"] => Self::RemoveRules,
            ["fail", "unused"] => Self::UnusedRules,
            ["fail", ..] => Self::Fail(Rule::parse(&owned[1..])?),
            ["topic", name, ref options @ ..] => Self::Topic(Box::new(topic(name, options)?)),
            ["leader", name] => Self::Leader(partition(name)?),
            ["lead", name, id] => Self::Lead(partition(name)?, node(id)?),
            ["expire", "group", name] => Self::ExpireGroup(name.to_owned()),
            ["expire", "transaction", id] => Self::ExpireTransaction(id.to_owned()),
            ["expire", "topic", name, time] => {
                // Only checks the text, which is passed on as it is.
                parse_period(time)?;
                Self::ExpireTopic(name.to_owned(), time.to_owned())
            }
            ["save", dir] if dir.starts_with(['~', '$', '"', '\'']) => {
                return Err(format!(
                    "{dir} is not expanded, because no shell reads this command; write the \
                     directory's plain path"
                ));
            }
            ["save", dir] if !dir.is_empty() => Self::Save(dir.into()),
            _ => return Err(usage(words.first().copied().unwrap_or_default())),
        }))
    }
}

/// Returns the message for a command that is not understood: its forms, or else all commands.
fn usage(verb: &str) -> String {
    let forms = FORMS.into_iter().filter(|form| form.split(' ').next() == Some(verb));
    match &forms.collect::<Vec<_>>()[..] {
        [] => format!("there is no command '{verb}'; the commands are: {}", FORMS.join(", ")),
        forms => format!("write: {}", forms.join(", or ")),
    }
}

fn node(id: &str) -> Result<NodeId, String> {
    id.parse().map_err(|_| format!("'{id}' is not a node; write its number, such as 1"))
}

fn partition(text: &str) -> Result<TopicPartition, String> {
    if let Some((topic, index)) = text.rsplit_once('-')
        && !topic.is_empty()
        && let Ok(index) = index.parse()
    {
        return Ok(TopicPartition::new(topic, index));
    }
    Err(format!("'{text}' is not a partition; write TOPIC-PARTITION, such as orders-0"))
}

fn topic(name: &str, options: &[&str]) -> Result<CreatableTopic, String> {
    // -1 stands for the broker's default.
    let mut partitions = -1;
    let mut replicas = -1;
    let mut settings = Vec::new();
    for option in options {
        let no_number = |_| format!("'{option}' needs a number");
        match option.split_once('=') {
            Some(("partitions", count)) => partitions = count.parse().map_err(no_number)?,
            Some(("replicas", count)) => replicas = count.parse().map_err(no_number)?,
            Some((key, value)) => settings.push((key, value.to_owned())),
            None => return Err(usage("topic")),
        }
    }
    Ok(topics::new(name, partitions, replicas, settings))
}

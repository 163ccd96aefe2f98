//! An operator who changes settings of topics and brokers. None of the changes allows a record to be deleted, and each
//! acknowledged change must be in effect at the end.

use std::collections::BTreeMap;

use super::{Client, INPUT, LEDGER, OUTPUT, PEARS, TIME_LIMIT_MS, topics};
use crate::counts::Event;
use crate::home::NODES;
use vltava_client::admin::settings::{alter_request, change};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::NodeId;

/// The pause between two changes, in milliseconds.
const PAUSE_MS: usize = 5_000;
const MONTH_MS: &str = "2592000000";

/// The name of a setting, and the values to choose from.
type Choice = (&'static str, &'static [&'static str]);

const TOPIC_SETTINGS: &[Choice] = &[
    ("compression.type", &["lz4", "snappy", "uncompressed"]),
    ("flush.messages", &["1"]),
    ("index.interval.bytes", &["64", "100000"]),
    ("retention.bytes", &["1000000000", "-1"]),
    ("retention.ms", &[MONTH_MS, "-1"]),
    ("segment.bytes", &["1048576", "4194304"]),
    ("segment.ms", &["2000", "8000"]),
];
const TIERED_TOPIC_SETTINGS: &[Choice] =
    &[("local.retention.bytes", &["1", "100000"]), ("local.retention.ms", &["2000", "4000"])];
const BROKER_SETTINGS: &[Choice] = &[
    ("follower.fetch.last.tiered.offset.enable", &["true", "false"]),
    ("log.cleaner.threads", &["1", "2"]),
    ("log.retention.ms", &[MONTH_MS]),
    ("log.roll.ms", &["8000", "30000"]),
    ("log.segment.delete.delay.ms", &["0", "5000"]),
    ("num.replica.fetchers", &["1", "2"]),
    ("remote.fetch.max.wait.ms", &["100", "1000"]),
];

/// The values that a setting may have. None stands for no value.
#[derive(Default)]
struct Values {
    /// The value of the last change that was acknowledged; `None` before the first.
    acknowledged: Option<Option<&'static str>>,
    /// The values of requests without a clear response, which may take effect at any later time.
    unanswered: Vec<Option<&'static str>>,
}

/// The setting changes so far, by resource and key.
#[derive(Default)]
pub(crate) struct Changes(BTreeMap<(ResourceType, String, &'static str), Values>);

impl Changes {
    /// Describes a setting of `image` that has none of the values that it may have.
    pub(crate) fn find_wrong(&self, image: &Image) -> Option<String> {
        for ((kind, name, key), values) in &self.0 {
            let Some(wanted) = values.acknowledged else { continue };
            let actual = image.configs.value(*kind, name, key);
            if actual != wanted && !values.unanswered.contains(&actual) {
                return Some(format!("{key} of {name:?} is {actual:?}, and was set to {wanted:?}"));
            }
        }
        None
    }
}

/// Sets or deletes random settings through random nodes, until the run is over. Notes in
/// `shared.changes` which values each setting may have in the end.
pub(super) async fn run(mut client: Client) {
    while !client.is_over() {
        let node = 1 + client.random.below(NODES as usize) as NodeId;
        let (kind, name, (key, values)) = choose(&mut client, node);
        let deletes = client.random.below(4) == 0;
        let value = if deletes { None } else { Some(*client.random.choose(values)) };
        let request = alter_request(vec![change(kind.0, &name, [(key, value)])]);

        if let Ok(connection) = client.shared.connect(node, TIME_LIMIT_MS).await {
            let version = 1;
            let answer = connection.send(&request, version).await;
            let code = answer.map(|answer| answer.responses[0].error_code).ok();
            client.shared.event_log.note(format!("{key} of {name:?} becomes {value:?}: {code:?}"));

            let mut changes = client.shared.changes.borrow_mut();
            let Changes(by_setting) = &mut *changes;
            let allowed = by_setting.entry((kind, name, key)).or_default();
            if code == Some(0) {
                allowed.acknowledged = Some(value);
                client.shared.event_log.count(Event::Setting, 1);
                client.succeeded();
            } else {
                // A change that has failed or timed out may still take effect.
                allowed.unanswered.push(value);
            }
        }
        client.pause_up_to(PAUSE_MS).await;
    }
}

/// A setting of a topic, of all brokers, or of `node`.
fn choose(client: &mut Client, node: NodeId) -> (ResourceType, String, Choice) {
    let site = &client.shared.site;
    let random = &mut client.random;
    let mut names = vec!["apples", PEARS, INPUT, OUTPUT];
    if site.features.compaction {
        names.push(LEDGER);
    }
    let topic = *random.choose(&names);
    let (kind, name, choices) = match random.below(6) {
        0 => (ResourceType::BROKER, String::new(), BROKER_SETTINGS),
        1 => (ResourceType::BROKER, node.to_string(), BROKER_SETTINGS),
        2 | 3 if topics::is_tiered(site, topic) => {
            (ResourceType::TOPIC, topic.to_owned(), TIERED_TOPIC_SETTINGS)
        }
        _ => (ResourceType::TOPIC, topic.to_owned(), TOPIC_SETTINGS),
    };
    (kind, name, *random.choose(choices))
}

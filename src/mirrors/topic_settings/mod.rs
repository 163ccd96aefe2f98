//! The settings of mirrored topics: asks the source for the values in force. `machine` says which change here.
//!
//! The *source* is the cluster from which a topic is mirrored.

mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::timeout;

pub(super) use self::machine::{Changes, Extent, Rules, Theirs, storage_kind};
use self::machine::{LOCAL_RETENTION, RETAINING, Setting, TIMESTAMP_DIFFERENCE, widest};
use vltava_client::admin::settings::{self, Scope};
use vltava_client::{ClientError, Cluster};
use vltava_config::keys::{Mark, TOPIC, marked};
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::mirrors::link::REMOTE_SWITCHES;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResult,
};

/// The most topics in one request.
const BATCH: usize = 100;
/// The timeout for reading the default topic settings from all brokers of the source.
const DEFAULTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The source's settings of some topics.
pub(super) struct Answer {
    /// The settings of each topic, or the reason why the source did not return them.
    pub(super) topics: BTreeMap<String, Result<Theirs, ClientError>>,
    /// False if a broker has not returned its defaults. It may retain more than the others.
    pub(super) is_complete: bool,
}

/// The request for all settings of the topics `names` that a mirror copies or checks.
fn request<'a>(names: impl IntoIterator<Item = &'a String>) -> DescribeConfigsRequest {
    let switches = REMOTE_SWITCHES.map(|(key, _)| key);
    let others = marked(TOPIC, Mark::Mirrored).filter(|key| !RETAINING.contains(key));
    // These say which subjects a masked topic needs.
    let strategies = marked(TOPIC, Mark::Own).filter(|key| key.ends_with(".subject.name.strategy"));
    let keys: Vec<_> = RETAINING
        .into_iter()
        .chain(others)
        .chain(switches)
        .chain(LOCAL_RETENTION)
        .chain(strategies)
        .chain(masks::DETAILS)
        .chain([TIMESTAMP_DIFFERENCE, ENCRYPTION_KEY])
        .collect();
    settings::describe_request(settings::TOPIC, names, Scope::Keys(&keys))
}

fn read(result: DescribeConfigsResult) -> Result<Theirs, ClientError> {
    ClientError::check(result.error_code, result.error_message)?;
    let settings = result.configs.into_iter().filter_map(|config| {
        Some((config.name, Setting { value: config.value?, origin: config.config_source }))
    });
    let mut theirs = settings.collect_map();
    machine::modernize(&mut theirs);
    Ok(theirs)
}

/// Reads the settings of the topics `names` from the source. Where its brokers have different defaults, a topic gets
/// those that retain the most: any broker may lead its partitions.
pub(super) async fn ask(source: &mut Cluster, names: &[String]) -> Result<Answer, ClientError> {
    let mut topics = BTreeMap::new();
    for chunk in names.chunks(BATCH) {
        for result in source.ask(&request(chunk)).await?.results {
            // Ignores topics that were not requested: the source may return any name.
            if chunk.contains(&result.resource_name) {
                topics.insert(result.resource_name.clone(), read(result));
            }
        }
    }

    // Ask every broker about a few topics, to learn its defaults. For each retention setting, one
    // topic that leaves it at the default is enough.
    let samples: BTreeSet<_> =
        RETAINING.into_iter().filter_map(|key| topic_with_default(&topics, key).cloned()).collect();
    let mut defaults = ConfigMap::new();
    let asking = Box::pin(widen_defaults(source, &samples, &mut defaults));
    let is_complete = timeout(DEFAULTS_TIMEOUT, asking).await.unwrap_or(false);

    // Where a topic has no value of its own, take the default that retains the most.
    for theirs in topics.values_mut().flatten() {
        for (key, setting) in theirs {
            if !setting.is_own()
                && let Some(default) = defaults.get(key)
            {
                setting.value = widest(key, &setting.value, default);
            }
        }
    }
    Ok(Answer { topics, is_complete })
}

/// The name of the first of `topics` that takes the setting `key` from its broker's default.
fn topic_with_default<'a>(
    topics: &'a BTreeMap<String, Result<Theirs, ClientError>>,
    key: &str,
) -> Option<&'a String> {
    topics.iter().find_map(|(name, theirs)| {
        let setting = theirs.as_ref().ok()?.get(key)?;
        if setting.is_own() { None } else { Some(name) }
    })
}

/// Asks each source broker about `samples`, topics that use its defaults, and collects in
/// `defaults` the values that retain the most. Returns whether all brokers have answered.
async fn widen_defaults(
    source: &mut Cluster,
    samples: &BTreeSet<String>,
    defaults: &mut ConfigMap,
) -> bool {
    let ids: Vec<_> = source.nodes().map(|node| node.id).collect();
    let request = request(samples);
    let mut is_complete = true;
    // A single broker has given its defaults with the topics' settings already.
    if samples.is_empty() || ids.len() < 2 {
        return true;
    }

    for id in ids {
        let asked = async { source.node(id).await?.ask(&request).await };
        let described = asked
            .await
            .and_then(|answer| answer.results.into_iter().map(read).collect::<Result<Vec<_>, _>>());
        let Ok(topics) = described else {
            is_complete = false;
            continue;
        };

        for (key, setting) in topics.into_iter().flatten() {
            if RETAINING.contains(&key.as_str()) && !setting.is_own() {
                let widest_so_far = defaults.get(&key).unwrap_or(&setting.value);
                let value = widest(&key, widest_so_far, &setting.value);
                defaults.insert(key, value);
            }
        }
    }
    is_complete
}

//! The topics of a run, and the settings that are made before the clients start.

use super::{Client, Shared, worker};
use crate::home::Site;
use vltava_client::admin::settings;
use vltava_client::admin::topics::assignments;
use vltava_client::requests::create;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;

/// The topic whose records the transactional client copies.
pub(crate) const INPUT: &str = "input";
/// The topic that receives the copied records.
pub(crate) const OUTPUT: &str = "output";
/// The topic that an administrator moves between nodes. It has two replicas.
pub(crate) const PEARS: &str = "pears";
/// The topic with two replicas in each rack, in clusters with racks.
pub(super) const CHERRIES: &str = "cherries";
/// The compacted topic.
pub(crate) const LEDGER: &str = "ledger";
/// The topic with a single replica, in clusters with several log directories. Each batch is synced.
pub(crate) const PLUMS: &str = "plums";

/// The topics of a cluster, each with its number of partitions and replicas.
fn topics(site: &Site) -> Vec<(&'static str, i32, i16)> {
    let pears = (PEARS, 1, if site.features.disaster { 3 } else { 2 });
    let mut topics = vec![("apples", 2, 3), pears, (INPUT, 1, 3), (OUTPUT, 1, 3)];
    if site.features.compaction {
        topics.push((LEDGER, 1, 3));
    }
    if site.features.directories {
        topics.push((PLUMS, 1, 1));
    }
    if site.features.racks {
        topics.push((CHERRIES, 3, 4));
    }
    topics
}

/// Whether a topic is tiered: the one that moves between nodes, the one with transactions, and the one without other
/// replicas.
pub(crate) fn is_tiered(site: &Site, topic: &str) -> bool {
    site.features.tiering && [PEARS, OUTPUT, PLUMS].contains(&topic)
}

/// All partitions of these topics.
pub(crate) fn partitions(site: &Site) -> Vec<TopicPartition> {
    topics(site)
        .into_iter()
        .flat_map(|(topic, count, _)| {
            (0..count).map(move |index| TopicPartition::new(topic, index))
        })
        .collect()
}

/// The partitions that the share group reads.
pub(crate) fn shared_partitions(site: &Site) -> Vec<TopicPartition> {
    let mut tps = partitions(site);
    tps.retain(|tp| site.features.share_group && [INPUT, OUTPUT, LEDGER].contains(&&*tp.topic));
    tps
}

/// Creates the topics and makes the settings. Retries until all are there.
pub(crate) async fn set_up(shared: &Shared, seed: u64) {
    let mut client = Client::new("setup", seed, shared);
    shared.progress.borrow_mut().clear();
    for (topic, count, replicas) in topics(&shared.site) {
        let request = creation_request(&mut client, topic, count, replicas);
        create_until_done(&mut client, &request).await;
    }
    if shared.site.features.share_group {
        let settings =
            [("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")];
        set(&mut client, ResourceType::GROUP, worker::GROUP, &settings).await;
    }
    if shared.site.features.directories && client.random.below(2) == 0 {
        // With this throttle, moving a long log between directories takes seconds, and so meets more faults.
        let settings = [("replica.alter.log.dirs.io.max.bytes.per.second", "500000")];
        set(&mut client, ResourceType::BROKER, "", &settings).await;
    }
}

/// Asks for a topic until it is there.
pub(crate) async fn create_until_done(client: &mut Client, request: &CreateTopicsRequest) {
    loop {
        let answer = client.cluster.ask(request).await;
        let code = answer.map_or(-1, |answer| answer.topics[0].error_code);
        if code == 0 || code == ErrorCode::TopicAlreadyExists.code() {
            break;
        }
        client.pause_up_to(200).await;
    }
}

/// Draws the settings of `topic` for this run. They depend on the topic's role, which its constant
/// describes, and on the run's features.
fn draw_settings(client: &mut Client, topic: &str) -> Vec<(&'static str, &'static str)> {
    let fixed: &[_] = match topic {
        LEDGER if client.shared.site.features.tombstones => &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "1500"),
            ("delete.retention.ms", "3000"),
        ],
        LEDGER => &[
            ("cleanup.policy", "compact"),
            ("segment.ms", *client.random.choose(&["1500", "4000", "12000"])),
            ("delete.retention.ms", *client.random.choose(&["3000", "3000", "86400000"])),
        ],
        // This topic has a single replica, which syncs without being asked to.
        PLUMS => &[("min.insync.replicas", "1")],
        _ => &[],
    };
    let mut settings = fixed.to_vec();

    if client.shared.site.features.tables {
        // An Iceberg table has either the last value of each key, or all records as bytes. The
        // compacted topic gets the former, except in the runs that have drawn its longest
        // `segment.ms`: that draw doubles as the random choice. All other topics get the latter.
        let keeps_last_values = topic == LEDGER && !settings.contains(&("segment.ms", "12000"));
        settings.push(("iceberg.mode", if keeps_last_values { "last" } else { "bytes" }));
    }
    if is_tiered(&client.shared.site, topic) {
        // With retention by time even the active segment is rolled, so the local log is often empty.
        let local_retention = *client
            .random
            .choose(&[("local.retention.bytes", "1"), ("local.retention.ms", "4000")]);
        settings.extend([
            ("remote.storage.enable", "true"),
            ("segment.ms", "5000"),
            local_retention,
        ]);
    }
    // A diskless topic writes its batches straight to the object store. With tiering, `INPUT`
    // always is diskless, and `PEARS` and `OUTPUT` each are in half of the runs.
    let is_diskless = client.shared.site.features.tiering
        && match topic {
            INPUT => true,
            PEARS | OUTPUT => client.random.below(2) == 0,
            _ => false,
        };
    if is_diskless {
        settings.push(("diskless.enable", "true"));
    }
    settings
}

/// The request that creates a topic with `count` partitions of `replicas` replicas.
fn creation_request(
    client: &mut Client,
    topic: &str,
    count: i32,
    replicas: i16,
) -> CreateTopicsRequest {
    let settings = draw_settings(client, topic);
    let mut request = create(topic, count, &settings);
    let created = &mut request.topics[0];
    created.replication_factor = if client.shared.site.features.single_node { 1 } else { replicas };
    if let Some(node) = client.shared.site.unreplicated_node
        && topic == PLUMS
    {
        created.num_partitions = -1;
        created.replication_factor = -1;
        created.assignments = assignments([(0, vec![node])]);
    }
    request
}

/// Changes settings, and retries until the cluster accepts them.
pub(crate) async fn set(
    client: &mut Client,
    kind: ResourceType,
    name: &str,
    settings: &[(&str, &str)],
) {
    let change =
        settings::change(kind.0, name, settings.iter().map(|(key, value)| (*key, Some(*value))));
    let request = settings::alter_request(vec![change]);
    while client.cluster.call(&request).await.is_err() {
        client.pause_up_to(200).await;
    }
}

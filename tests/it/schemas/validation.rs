//! Topics that accept only records with registered schemas.

use bytes::Bytes;
use vltava_client::requests::{FETCH, PRODUCE, fetch, fetched, produce, produced};
use vltava_client::{Connection, Settings};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};

use super::{Client, LISTENER};
use crate::cluster::Cluster;
use crate::live::until;

/// A batch of values with these ids; 0 is a tombstone.
fn batch(codec: Codec, ids: &[u8], text: &str) -> Bytes {
    let mut batch = BatchBuilder::new().compression(codec);
    for id in ids {
        let value = [&[0, 0, 0, 0, *id], text.as_bytes()].concat();
        batch.append(1, Some(b"key"), Some(&value[..]).filter(|_| *id != 0));
    }
    batch.build()
}

/// The indexes and the messages of the refused records.
async fn refusals(broker: &Connection, topic: &str, batch: Bytes) -> Vec<(i32, String)> {
    let response = broker.send(&produce(topic, 0, batch), PRODUCE).await.expect("an answer");
    let partition = produced(&response);
    let code =
        if partition.record_errors.is_empty() { ErrorCode::None } else { ErrorCode::InvalidRecord };
    assert_eq!(partition.error_code, code.code(), "{partition:?}");
    let errors = partition.record_errors.iter();
    errors
        .map(|it| (it.batch_index, it.batch_index_error_message.clone().unwrap_or_default()))
        .collect()
}

#[test]
fn a_broker_without_the_listener_validates_records_and_keeps_their_order() {
    let mut cluster = Cluster::split(1, 2, &[]);
    cluster.change(1, &format!("{LISTENER}\nschema.registry.topic.replication.factor=1"));
    cluster.stop(1);
    cluster.start(1);
    let create = |topic: &str, broker: &str, settings: &[&str]| {
        let mut arguments = vec!["--create", "--topic", topic, "--replica-assignment", broker];
        arguments.extend(settings.iter().flat_map(|setting| ["--config", setting]));
        assert!(cluster.tool("topics", &arguments, "").contains("Created topic"));
    };
    // The first broker must forward to the second, and the second must ask the first.
    for (schemas_on, topics_on) in [("2", 1), ("1", 2)] {
        let topic = format!("t{topics_on}");
        let named = format!("named{topics_on}");
        create("_schemas", schemas_on, &["cleanup.policy=compact"]);
        create(&topic, &topics_on.to_string(), &["confluent.value.schema.validation=true"]);
        let strategy = "redpanda.value.subject.name.strategy=TopicRecordNameStrategy";
        create(
            &named,
            &topics_on.to_string(),
            &["redpanda.value.schema.id.validation=true", strategy],
        );
        let client = Client::of(&cluster, 1);
        let address = cluster.bootstrap_without(3 - topics_on);
        assert_eq!(client.register(&format!("{topic}-value"), "A")["id"], 1);
        assert_eq!(client.register(&format!("{named}-B"), "B")["id"], 2);
        actix_rt::System::new().block_on(async {
            let broker = Connection::open(&address, Settings::default()).await.expect("it accepts");
            check_order(&broker, &topic).await;
            check_refusals(&broker, &topic).await;
            assert_eq!(refusals(&broker, &named, batch(Codec::None, &[2], "")).await, []);
            let refused = refusals(&broker, &named, batch(Codec::None, &[1], "")).await;
            assert!(refused[0].1.contains(&format!("'{named}-<record name>'")), "{refused:?}");
            assert_eq!(client.register(&format!("{named}-A"), "A")["id"], 1);
            assert_eq!(refusals(&broker, &named, batch(Codec::None, &[1, 2], "")).await, []);
        });
        let unguard = [
            "--alter",
            "--broker-defaults",
            "--add-config",
            "schema.registry.topic.protected=false",
        ];
        cluster.tool("configs", &unguard, "");
        until("the schemas are gone with their topic", || {
            cluster.tool("topics", &["--delete", "--topic", "_schemas"], "");
            client.ask("GET /subjects") == serde_json::json!([])
        });
    }
}

/// A batch that waits for the registry is not overtaken by one that needs no schema.
async fn check_order(broker: &Connection, topic: &str) {
    let send =
        |ids: &[u8], text| broker.start(&produce(topic, 0, batch(Codec::None, ids, text)), PRODUCE);
    let sent = [send(&[1], "first"), send(&[0], ""), send(&[1], "third")];
    for (offset, answer) in (0..).zip(sent) {
        let response = answer.expect("sent").wait().await.expect("an answer");
        assert_eq!((produced(&response).error_code, produced(&response).base_offset), (0, offset));
    }
}

async fn check_refusals(broker: &Connection, topic: &str) {
    // The long records lie across the blocks of their codecs.
    let long = "x".repeat(50_000);
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let refused = refusals(broker, topic, batch(codec, &[1, 2, 0, 77, 1], &long)).await;
        assert_eq!(
            refused.iter().map(|(index, _)| *index).collect::<Vec<_>>(),
            [1, 3],
            "{codec:?}"
        );
        assert!(
            refused[0]
                .1
                .contains(&format!("id 2 is not registered under the subject '{topic}-value'"))
        );
    }
    let bare = |headers: &[RecordHeader<'_>]| {
        let mut batch = BatchBuilder::new().compression(Codec::Lz4);
        batch.append_with_headers(1, None, Some(b"bare"), headers.iter().copied());
        batch.build()
    };
    assert!(refusals(broker, topic, bare(&[])).await[0].1.contains("unknown magic byte"));
    let header = RecordHeader { key: b"__value_schema_id", value: Some(&[0, 0, 0, 0, 1]) };
    assert_eq!(refusals(broker, topic, bare(&[header])).await, []);
    let (_, records) = fetched(&broker.send(&fetch(topic, 0, 0), FETCH).await.expect("an answer"));
    assert_eq!(records.len(), 4, "nothing of a refused batch is written");
}

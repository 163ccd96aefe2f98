//! The topic of the schemas: one that another registry has written, and the guard around it.

use serde_json::{Value, json};

use super::{Client, LISTENER};
use crate::cluster::Cluster;
use crate::live::until;

/// Records of several registries and releases, with `|` between key and value.
const FOREIGN: &str = r#"{"keytype":"NOOP","magic":0}|-
{"keytype":"CONFIG","subject":null,"magic":0}|{"compatibilityLevel":"FULL"}
{"keytype":"CONFIG","magic":0}|{"compatibilityLevel":"NONE"}
{"subject":"gone","version":1,"magic":1,"keytype":"SCHEMA"}|{"subject":"gone","version":1,"id":8,"schema":"\"int\"","deleted":false}
{"keytype":"SCHEMA","subject":"gone","version":2,"magic":1,"seq":4,"node":0}|{"subject":"gone","version":2,"id":9,"schema":"\"long\"","deleted":false}
{"keytype":"SCHEMA","subject":"lost","version":1,"magic":0}|{"subject":"lost","version":1,"id":1,"schema":"\"null\"","deleted":true}
{"keytype":"SCHEMA","subject":"lost","version":1,"magic":1}|-
no JSON|at all
{"keytype":"SCHEMA","subject":"kept","version":1,"magic":1}|{"subject":"kept","version":1,"id":2,"schemaType":"AVRO","schema":"{ \"type\": \"string\" }","deleted":false}
"#;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The records of the topic as lines, in the form of [`FOREIGN`].
fn dump(cluster: &Cluster) -> String {
    let options = "--topic _schemas --partition 0 --offset earliest --timeout-ms 1000 \
                   --property print.key=true --property key.separator=| --property null.literal=-";
    cluster.tool("console-consumer", &options.split_whitespace().collect::<Vec<_>>(), "")
}

#[test]
fn the_topic_of_another_registry_is_taken_over_and_deletions_outlive_compaction() {
    let mut cluster = Cluster::combined(1, &[LISTENER, "log.cleaner.backoff.ms=50"]);
    let client = Client::of(&cluster, 1);
    assert_eq!(client.ask("GET /subjects"), json!([]));
    assert_eq!(client.ask("DELETE /subjects/none")["error_code"], 40401);
    cluster.create("_schemas", 1, 1);
    let refused = client.register("s", "A");
    assert!(
        refused["message"].as_str().is_some_and(|why| why.contains("cleanup.policy")),
        "{refused}"
    );
    let configure = |settings: &str| {
        cluster.tool(
            "configs",
            &words(&format!("--alter --topic _schemas --add-config {settings}")),
            "",
        )
    };
    assert!(configure("cleanup.policy=compact").contains("Completed"));
    let options = "--topic _schemas --property parse.key=true --property key.separator=| --property null.marker=-";
    cluster.tool("console-producer", &words(options), FOREIGN);

    assert_eq!(client.ask("GET /schemas/ids/2")["schema"], "{ \"type\": \"string\" }");
    assert_eq!(client.ask("GET /subjects?deleted=true"), json!(["gone", "kept"]));
    assert_eq!(client.ask("GET /config")["compatibilityLevel"], "NONE");
    assert_eq!(
        client.send("POST /subjects/kept/versions", &json!({"schema": "\"string\""}))["id"],
        2
    );
    assert_eq!(client.register("kept", "A")["id"], 10);
    assert_eq!(client.register("gone", "B")["id"], 11);
    assert_eq!(client.ask("DELETE /subjects/gone"), json!([1, 2, 3]));
    assert_eq!(client.ask("DELETE /subjects/gone?permanent=true"), json!([1, 2, 3]));
    assert_eq!(client.ask("DELETE /config")["compatibilityLevel"], "NONE");

    for said in [
        configure("cleanup.policy=delete"),
        cluster.tool("topics", &words("--delete --topic _schemas"), ""),
        cluster.tool("topics", &words("--alter --topic _schemas --partitions 2"), ""),
    ] {
        assert!(said.contains("schema.registry.topic.protected=false"), "{said}");
    }
    configure("segment.ms=1,delete.retention.ms=0,min.cleanable.dirty.ratio=0");
    let mut records = String::new();
    until("the compaction has removed the tombstones", || {
        // Only closed segments are compacted.
        client.send("PUT /mode/other", &json!({"mode": "READWRITE"}));
        records = dump(&cluster);
        records.contains("\"kept\"") && !records.contains("|-")
    });
    assert!(!records.contains("CONFIG") && !records.contains("\"lost\""), "{records}");
    let key = r#"{"keytype":"SCHEMA","subject":"kept","version":2,"magic":1}|"#;
    let value = records.lines().find_map(|line| line.strip_prefix(key)).expect("Confluent's key");
    let written = json!({"subject": "kept", "version": 2, "id": 10, "schema": super::record("A"), "deleted": false});
    assert_eq!(serde_json::from_str::<Value>(value).expect("JSON"), written);

    cluster.stop(1);
    cluster.start(1);
    let client = Client::of(&cluster, 1);
    assert_eq!(client.ask("GET /subjects?deleted=true"), json!(["kept"]));
    assert_eq!(client.ask("GET /config")["compatibilityLevel"], "BACKWARD");
    assert_eq!(client.register("new", "C")["id"], 12, "the id of the deleted schema stays taken");
}

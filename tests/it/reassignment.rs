//! Drills: replicas move between brokers while clients write, and keep to the rate that an operator sets.

use std::path::{Path, PathBuf};

use super::cluster::{Cluster, text};
use super::live::until;

/// Writes a plan for `reassign-partitions`: the replicas of each partition of `topic`, beginning with partition 0.
fn plan(cluster: &Cluster, topic: &str, targets: &[Vec<i32>]) -> PathBuf {
    let partition = |(number, replicas): (usize, &Vec<i32>)| {
        format!(r#"{{"topic":"{topic}","partition":{number},"replicas":{replicas:?}}}"#)
    };
    let partitions: Vec<_> = targets.iter().enumerate().map(partition).collect();
    let path = cluster.dir(1).join("plan.json");
    let json = format!(r#"{{"version":1,"partitions":[{}]}}"#, partitions.join(","));
    std::fs::write(&path, json).expect("written");
    path
}

fn reassign(cluster: &Cluster, plan: &Path, arguments: &[&str]) -> String {
    let plan = plan.display().to_string();
    let file = ["--reassignment-json-file", plan.as_str()];
    cluster.tool("reassign-partitions", &[&file, arguments].concat(), "")
}

fn is_over(cluster: &Cluster, plan: &Path) -> bool {
    let said = reassign(cluster, plan, &["--verify", "--preserve-throttles"]);
    assert!(said.contains("Reassignment of partition"), "{said}");
    !said.contains("still in progress")
}

/// The replicas of each partition of a topic.
fn replicas(cluster: &Cluster, topic: &str) -> Vec<Vec<i32>> {
    let said = cluster.tool("topics", &["--describe", "--topic", topic], "");
    let lists = said.lines().filter_map(|line| line.split_once("\tReplicas: "));
    let numbers = |list: &str| list.split(',').map(|id| id.parse().expect("an id")).collect();
    lists.map(|(_, rest)| numbers(rest.split('\t').next().unwrap_or_default())).collect()
}

#[test]
fn all_partitions_of_a_topic_move_under_load() {
    let mut cluster = Cluster::split(1, 4, &["min.insync.replicas=2"]);
    cluster.create("t", 20, 3);
    let load = cluster.load("t");
    let three_from = |first: i32| (0..3).map(|next| 1 + (first + next) % 4).collect::<Vec<_>>();

    // The first plan is cancelled halfway, or at its end: both must leave an intact topic.
    let mut before = Vec::new();
    // A broker's metadata may be behind the controller's answer.
    until("the topic is known", || {
        before = replicas(&cluster, "t");
        before.len() == 20
    });
    let turned: Vec<_> = before.iter().map(|now| three_from(now[0] + 1)).collect();
    let first = plan(&cluster, "t", &turned);
    let said = reassign(&cluster, &first, &["--execute", "--throttle", "50000000"]);
    assert!(said.contains("Successfully started partition reassignments"), "{said}");
    reassign(&cluster, &first, &["--cancel"]);
    assert!(is_over(&cluster, &first));

    let second = plan(&cluster, "t", &(0..20).map(three_from).collect::<Vec<_>>());
    let said = reassign(&cluster, &second, &["--execute"]);
    assert!(said.contains("Successfully started partition reassignments"), "{said}");
    let way_back = said.lines().find(|line| line.starts_with('{')).expect("a plan").to_owned();
    // A broker that takes part restarts meanwhile.
    cluster.kill(3);
    cluster.start(3);
    until("all replicas have moved", || is_over(&cluster, &second));
    let planned: Vec<_> = (0..20).map(three_from).collect();
    until("the replicas are those of the plan", || replicas(&cluster, "t") == planned);
    let produced = load.finish();
    assert!(produced.acked.len() > 20, "only {}: {:?}", produced.acked.len(), produced.errors);
    cluster.await_healthy();
    cluster.assert_has("t", &produced);

    let said = reassign(&cluster, &second, &["--verify"]);
    assert!(said.contains("Clearing topic-level throttles on topic t"), "{said}");
    let entity = ["--describe", "--entity-type", "topics", "--entity-name", "t"];
    until("the throttles are gone", || !cluster.tool("configs", &entity, "").contains("throttled"));

    // The printed plan for a rollback names log directories of brokers that have no replica yet.
    std::fs::write(&second, way_back).expect("written");
    let said = reassign(&cluster, &second, &["--execute"]);
    assert!(said.contains("Successfully started moving log directory"), "{said}");
    assert!(!said.contains("Error"), "{said}");
    until("all replicas are back", || is_over(&cluster, &second));
}

/// Sets the limits of one side of replication for a topic that broker 1 leads, and for all brokers.
fn throttle(cluster: &Cluster, side: &str, rate: i64) {
    let of = |kind: &str, key: &str, value: &str| {
        let change = format!("{side}.replication.throttled.{key}={value}");
        let entity: &[&str] = match kind {
            "topics" => &["--entity-name", "t"],
            _ => &["--entity-default"],
        };
        let arguments = [&["--alter", "--entity-type", kind, "--add-config", &change], entity];
        let said = cluster.tool("configs", &arguments.concat(), "");
        assert!(said.contains("Completed updating"), "{said}");
    };
    of("topics", "replicas", "*");
    of("brokers", "rate", &rate.to_string());
}

#[test]
fn leaders_and_followers_keep_to_their_rates_until_these_are_raised() {
    let cluster = Cluster::split(1, 2, &[]);
    for side in ["leader", "follower"] {
        let said = cluster.tool(
            "topics",
            &[
                "--create",
                "--topic",
                "t",
                "--replica-assignment",
                "1",
                "--config",
                "retention.ms=-1",
            ],
            "",
        );
        assert!(said.contains("Created topic"), "{said}");
        let size = ["--num-records", "500", "--record-size", "10000", "--throughput", "-1"];
        let producer =
            cluster.spawn("producer-perf-test", &[&["--topic", "t"], &size[..]].concat());
        let said = text(&producer.wait_with_output().expect("an end"));
        assert!(said.contains("500 records sent"), "{said}");

        // Five megabytes would take an hour and a half.
        throttle(&cluster, side, 1_000);
        let both = plan(&cluster, "t", &[vec![1, 2]]);
        reassign(&cluster, &both, &["--execute"]);
        std::thread::sleep(std::time::Duration::from_secs(2));
        assert!(!is_over(&cluster, &both), "the {side} ignores its rate");
        throttle(&cluster, side, 1_000_000_000);
        until("the replica has everything", || is_over(&cluster, &both));
        let said = cluster.tool("topics", &["--delete", "--topic", "t"], "");
        assert!(said.ends_with("because undo is off there (undo.window.ms).\n"), "{said}");
    }
}

/// The throttles that a topic or a broker has of its own.
fn throttles(cluster: &Cluster, kind: &str, name: &str) -> Vec<String> {
    let said =
        cluster.tool("configs", &["--describe", "--entity-type", kind, "--entity-name", name], "");
    let settings = said.lines().filter_map(|line| line.split_whitespace().next());
    let mut found =
        Vec::from_iter(settings.filter(|it| it.contains("throttled")).map(str::to_owned));
    found.sort();
    found
}

/// Three brokers with `min.insync.replicas=2`, and these topics with a single replica of 5 MB each.
fn with_single_replicas(topics: &[&str]) -> Cluster {
    let cluster = Cluster::split(1, 3, &["min.insync.replicas=2"]);
    for topic in topics {
        let said = cluster.tool(
            "topics",
            &["--create", "--topic", topic, "--replica-assignment", "1"],
            "",
        );
        assert!(said.contains("Created topic"), "{said}");
        let size = ["--num-records", "500", "--record-size", "10000", "--throughput", "-1"];
        let said =
            cluster.tool("producer-perf-test", &[&["--topic", topic], &size[..]].concat(), "");
        assert!(said.contains("500 records sent"), "{said}");
    }
    cluster
}

/// Makes a backup of a topic, and returns the replication factor that a restore would give it.
fn replicas_in_backup(cluster: &Cluster, topic: &str) -> u64 {
    let place = cluster.dir(1).join("backups");
    let said =
        cluster.tool("backup", &["--topics", topic, "--to", &place.display().to_string()], "");
    let manifests = std::fs::read_dir(place.join("backups")).expect(&said);
    let manifest = manifests.flatten().next().expect("a manifest").path();
    let manifest: serde_json::Value =
        serde_json::from_slice(&std::fs::read(manifest).expect("read")).expect("JSON");
    manifest["topics"][0]["replication_factor"].as_u64().expect("a number")
}

#[test]
fn a_move_between_log_directories_keeps_its_throttle_when_another_plan_ends() {
    let cluster = Cluster::combined(1, &["log.dirs=$DIR/data,$DIR/more"]);
    for topic in ["t", "u"] {
        cluster.create(topic, 1, 1);
    }
    let size = ["--num-records", "500", "--record-size", "10000", "--throughput", "-1"];
    let said = cluster.tool("producer-perf-test", &[&["--topic", "t"], &size[..]].concat(), "");
    assert!(said.contains("500 records sent"), "{said}");

    let dirs = ["data", "more"].map(|name| cluster.dir(1).join(name));
    let other = dirs.iter().find(|dir| !dir.join("t-0").exists()).expect("one lacks it");
    let slow = cluster.dir(1).join("slow.json");
    let moved =
        serde_json::json!({"topic": "t", "partition": 0, "replicas": [1], "log_dirs": [other]});
    let json = serde_json::json!({"version": 1, "partitions": [moved]});
    std::fs::write(&slow, json.to_string()).expect("written");
    let said =
        reassign(&cluster, &slow, &["--execute", "--replica-alter-log-dirs-throttle", "1000"]);
    assert!(said.contains("Successfully started moving log directory"), "{said}");
    let has_throttle = || {
        let said = cluster.tool("configs", &["--describe", "--broker", "1"], "");
        said.contains("replica.alter.log.dirs.io.max.bytes.per.second=1000")
    };
    until("the throttle is set", has_throttle);

    for end in ["--verify", "--cancel"] {
        let said = reassign(&cluster, &plan(&cluster, "u", &[vec![1]]), &[end]);
        assert!(said.contains("Broker 1 keeps its replica-alter-dir throttle"), "{said}");
        assert!(has_throttle());
    }
    reassign(&cluster, &slow, &["--cancel"]);
    until("the throttle is gone", || !has_throttle());
}

#[test]
fn a_running_reassignment_stops_no_writes_and_survives_other_commands() {
    let cluster = with_single_replicas(&["t", "u"]);
    let slowly = ["--execute", "--additional", "--throttle", "1000"];
    reassign(&cluster, &plan(&cluster, "u", &[vec![2]]), &slowly);
    let raised = plan(&cluster, "t", &[vec![1, 2, 3]]);
    reassign(&cluster, &raised, &slowly);
    until("the factor is being raised", || replicas(&cluster, "t") == [[1, 2, 3]]);

    let said = cluster.tool("console-producer", &["--topic", "t", "--sync"], "during\n");
    assert!(!said.contains("NotEnoughReplicas"), "{said}");
    cluster.await_healthy();

    // The extra replica of a move is no part of the topic's replication factor.
    until("u is moving", || replicas(&cluster, "u") == [[2, 1]]);
    let exported = cluster.tool("export", &[], "");
    assert!(exported.contains("replicas: 1") && !exported.contains("replicas: 2"), "{exported}");
    assert_eq!(replicas_in_backup(&cluster, "u"), 1);
    let topics = cluster.dir(1).join("topics.json");
    std::fs::write(&topics, r#"{"version":1,"topics":[{"topic":"u"}]}"#).expect("written");
    let topics = topics.display().to_string();
    let generate = ["--generate", "--broker-list", "3", "--topics-to-move-json-file", &topics];
    let said = cluster.tool("reassign-partitions", &generate, "");
    assert!(said.contains(r#""replicas":[3],"#), "{said}");

    // A repetition prints the same plan for a rollback, and a cancellation leads there too.
    let said = reassign(&cluster, &raised, &slowly);
    assert!(said.contains(r#""replicas":[1],"#), "{said}");
    let said = reassign(&cluster, &raised, &["--cancel"]);
    assert!(said.contains("Other partitions are still moving"), "{said}");
    until("the new replicas are gone", || replicas(&cluster, "t") == [[1]]);
    assert_eq!(throttles(&cluster, "brokers", "2").len(), 2);

    let said = cluster.tool("rebalance", &["--wait", "--throttle", "1GB"], "");
    assert!(said.contains("no partition moves"), "{said}");
    until("the throttles are gone", || throttles(&cluster, "brokers", "2").is_empty());
}

#[test]
fn an_operators_own_throttles_outlast_a_rebalance() {
    let cluster = with_single_replicas(&["t"]);
    let own = [
        ("topics", "t", "follower.replication.throttled.replicas=*"),
        ("brokers", "2", "follower.replication.throttled.rate=3000000"),
    ];
    for (kind, name, setting) in own {
        let entity = ["--alter", "--entity-type", kind, "--entity-name", name];
        cluster.tool("configs", &[&entity[..], &["--add-config", setting]].concat(), "");
    }
    let are_in_force =
        || own.iter().all(|(kind, name, setting)| throttles(&cluster, kind, name) == [*setting]);
    until("the throttles are set", are_in_force);

    for more in [&["2"][..], &["3", "--throttle", "1GB"]] {
        let raise = ["--topic", "t", "--execute", "--replication-factor"];
        let said = cluster.tool("rebalance", &[&raise, more].concat(), "");
        assert!(said.contains("done") && !said.contains("refuses writes"), "{said}");
        until("the operator's throttles are in force", are_in_force);
    }
}

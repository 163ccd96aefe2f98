//! `vltava cluster-mirrors` and `vltava link check` with two clusters: a fail-over, the way back, a graceful stop.

use std::time::Duration;

use serde_json::Value;
use vltava_protocol::extensions::mirror_resource::TOPIC;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::wire::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::cluster::{Cluster, text};
use super::live::until;

/// Runs a tool about the cluster mirror `other`, and returns its exit code and its JSON.
fn run(cluster: &Cluster, tool: &str, arguments: &[&str]) -> (i32, Value) {
    let arguments = [&["--mirror", "other", "--json"][..], arguments].concat();
    let output = cluster.spawn(tool, &arguments).wait_with_output().expect("an end");
    // Without JSON, return the error text, so that a failed assertion shows it.
    let json = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| text(&output).into());
    (output.status.code().expect("an exit code"), json)
}

fn mirrors(cluster: &Cluster, arguments: &[&str]) -> Value {
    let (code, json) = run(cluster, "cluster-mirrors", arguments);
    assert_eq!(code, 0, "{arguments:?}: {json}");
    json
}

fn create(cluster: &Cluster, source: &Cluster) {
    // As an editor of Windows saves it.
    let file = cluster.dir(1).join("mirror.properties");
    let settings = format!("\u{feff}bootstrap.servers={}\r\n", source.bootstrap());
    std::fs::write(&file, settings).expect("a file");
    mirrors(cluster, &["--create", "--mirror-config", file.to_str().expect("a plain path")]);
    until("the link is known", || run(cluster, "cluster-mirrors", &["--list"]).0 == 0);
}

fn produce(cluster: &Cluster, lines: &str) -> String {
    cluster.tool("console-producer", &["--topic", "orders"], lines)
}

fn await_level(cluster: &Cluster, end: i64) {
    until("all records have arrived", || {
        let described = mirrors(cluster, &["--describe"]);
        let partition = &described["mirrors"][0]["topics"][0]["partitions"][0];
        let is_level = partition["destination_offset"] == end && partition["lag"] == 0;
        is_level && partition["state"] == "MIRRORING"
    });
}

#[test]
fn the_tools_check_fail_over_and_go_back() {
    let mut east = Cluster::combined(1, &[]);
    let west = Cluster::combined(1, &[]);
    east.create("orders", 1, 1);
    east.create("logs", 1, 1);
    produce(&east, "a\nb\n");
    create(&west, &east);
    let (code, checked) = run(&west, "link check", &[]);
    assert!(code == 1 && checked["obstacles"][0]["kind"] == "topics", "{checked}");

    assert_eq!(mirrors(&west, &["--start", "--topics", "ord.*"])["started"][0], "orders");
    await_level(&west, 2);
    assert_eq!(mirrors(&west, &["--start", "--topics", "orders"])["skipped"][0], "orders");
    let (code, checked) = run(&west, "link check", &[]);
    assert!(code == 1 && checked["obstacles"][0]["place"] == "logs", "{checked}");
    let file = west.dir(1).join("mirror.properties");
    std::fs::write(&file, "mirror.topics.exclude=logs").expect("a file");
    mirrors(&west, &["--alter", "--mirror-config", file.to_str().expect("a plain path")]);
    // A clock is not checked if its answer is slow.
    until("the check finds no obstacle, and checks all", || {
        let (code, checked) = run(&west, "link check", &[]);
        let is_whole = checked["unchecked"].as_array().is_some_and(Vec::is_empty);
        code == 0 && is_whole && checked["differences"][0]["place"] == "logs"
    });
    assert_eq!(run(&west, "cluster-mirrors", &["--delete"]).0, 1);

    let (code, refusal) = run(&west, "cluster-mirrors", &["--stop", "--now"]);
    assert!(code == 1 && refusal.to_string().contains("Add --fence"), "{refusal}");

    // A graceful stop needs the source. A fail-over does not.
    east.kill(1);
    assert_eq!(run(&west, "cluster-mirrors", &["--stop", "--timeout", "1"]).0, 1);
    let stopped = mirrors(&west, &["--stop", "--now", "--no-fence"]);
    assert_eq!(stopped["topics"][0]["partitions"][0]["stopped_at"], 2, "{stopped}");
    assert_eq!(stopped["is_loss_complete"], false);
    assert_eq!(mirrors(&west, &["--stop"])["is_loss_complete"], false);
    let said = produce(&west, "c\n");
    assert!(!said.contains("ERROR"), "{said}");

    east.start(1);
    until("the topic has a leader", || east.leaders("orders") == [1]);
    produce(&east, "x\ny\nz\n");
    create(&east, &west);
    let (code, refused) = run(&east, "cluster-mirrors", &["--start", "--topics", "orders"]);
    assert!(code == 1 && refused["cuts"][0]["records"] == 3, "{refused}");
    assert_eq!(mirrors(&east, &["--start", "--topics", "orders", "--truncate"])["truncated"], true);
    until("the mirror is known", || mirrors(&east, &["--list"])["mirrors"][0]["mirrored"] == 1);
    assert_eq!(mirrors(&east, &["--stop"])["is_loss_complete"], true);
    let all = ["--topic", "orders", "--partition", "0", "--offset", "0", "--max-messages", "3"];
    let read = east.tool("console-consumer", &all, "");
    assert!(read.starts_with("a\nb\nc\n"), "{read}");
    assert_eq!(mirrors(&east, &["--delete"])["deleted"], "other");
}

#[test]
fn a_link_that_cannot_reach_its_source_says_so_before_any_start() {
    let west = Cluster::combined(1, &[]);
    let (_socket, address) = vltava_client::testing::refusing();
    let file = west.dir(1).join("mirror.properties");
    std::fs::write(&file, format!("bootstrap.servers={address}\n")).expect("a file");
    mirrors(&west, &["--create", "--mirror-config", file.to_str().expect("a plain path")]);
    until("the cause is told", || mirrors(&west, &["--describe"]).to_string().contains("refused"));
}

/// Starts the topic without the tool's preview of its records, as if they had arrived just after that preview.
fn start_blindly(cluster: &Cluster) -> bool {
    let link = [("link", Some("other".to_owned()))];
    let resources = vec![resource_with((TOPIC, "orders"), "start", link)];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    actix_rt::System::new().block_on(async {
        let settings = vltava_client::Settings::default();
        let deadline = Duration::from_secs(30);
        let mut admin = vltava_client::Cluster::new(&cluster.bootstrap(), settings, deadline);
        admin.ask(&request).await.is_ok_and(|answer| answer.responses[0].error_code == 0)
    })
}

#[test]
fn a_recovery_shows_its_truncations_first() {
    let east = Cluster::combined(1, &[]);
    let west = Cluster::combined(1, &[]);
    east.create("orders", 1, 1);
    west.create("orders", 1, 1);
    produce(&east, "a\n");
    produce(&west, "x\ny\nz\n");
    create(&west, &east);
    until("the mirror starts", || start_blindly(&west));
    let has_failed = || {
        let described = mirrors(&west, &["--describe"]);
        described["mirrors"][0]["topics"][0]["partitions"][0]["state"] == "FAILED"
    };
    until("the partition fails", has_failed);
    let shown = mirrors(&west, &["--recover", "--truncate", "--dry-run"]);
    assert!(shown["cuts"][0]["records"] == 3 && shown["truncated"] == false, "{shown}");
    assert!(has_failed());
    let done = mirrors(&west, &["--recover", "--truncate"]);
    assert!(done["cuts"] == shown["cuts"] && done["truncated"] == true, "{done}");
    await_level(&west, 1);
}

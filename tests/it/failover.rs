//! Drills: a cluster loses controllers and brokers, gracefully and without warning.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::cluster::{Cluster, text, vltava};
use super::live::until;

/// The longest pause of metadata changes that a lost controller may cause. The machines of the tests are slow.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Creates a topic, and checks that it takes no longer than a controller failover may.
fn create_soon(cluster: &Cluster, topic: &str) {
    let begin = Instant::now();
    // A request may be repeated after its first answer was lost.
    let said = cluster.tool("topics", &["--create", "--topic", topic], "");
    assert!(said.contains("Created topic") || said.contains("already exists"), "{said}");
    assert!(begin.elapsed() < PAUSE_MAX, "{topic} took {:?}", begin.elapsed());
}

#[test]
fn metadata_changes_go_on_with_two_of_three_controllers_and_wait_for_the_second() {
    let mut cluster = Cluster::combined(3, &["default.replication.factor=1"]);
    create_soon(&cluster, "all");

    // A graceful stop.
    let first = cluster.active_controller();
    cluster.stop(first);
    create_soon(&cluster, "stopped");
    let second = cluster.active_controller();
    assert_ne!(first, second);
    cluster.start(first);

    // Without warning.
    cluster.kill(second);
    create_soon(&cluster, "killed");
    let third = cluster.active_controller();
    assert_ne!(second, third);

    // One of three cannot decide anything. The request is carried out when the second is back.
    cluster.kill(third);
    let mut asked = cluster.spawn("topics", &["--create", "--topic", "late"]);
    std::thread::sleep(Duration::from_millis(700));
    assert!(asked.try_wait().expect("its state").is_none(), "one of three controllers decides");
    cluster.launch(second);
    let output = asked.wait_with_output().expect("an end");
    assert!(text(&output).contains("Created topic"), "{}", text(&output));
    cluster.launch(third);
    cluster.await_serving(second);
    cluster.await_serving(third);
    create_soon(&cluster, "recovered");
}

#[test]
fn a_frozen_controller_is_replaced_and_joins_again() {
    let cluster = Cluster::combined(3, &["default.replication.factor=1"]);
    let frozen = cluster.active_controller();
    cluster.pause(frozen);
    let others = cluster.bootstrap_without(frozen);
    let begin = Instant::now();
    let said = vltava()
        .args(["topics", "--bootstrap-server", &others])
        .args(["--create", "--topic", "t"])
        .output();
    let said = text(&said.expect("a tool"));
    assert!(said.contains("Created topic"), "{said}");
    assert!(begin.elapsed() < PAUSE_MAX, "{:?}", begin.elapsed());
    cluster.resume(frozen);
    until("it follows the new one", || cluster.active_controller() != frozen);
}

#[test]
fn the_partitions_of_a_killed_broker_have_new_leaders_long_before_its_session_ends() {
    let mut cluster = Cluster::combined(3, &["broker.session.timeout.ms=60000"]);
    cluster.create("t", 6, 3);
    let active = cluster.active_controller();
    for killed in [1 + active % 3, active] {
        let begin = Instant::now();
        cluster.kill(killed);
        until("others lead", || {
            let leaders = cluster.leaders("t");
            leaders.len() == 6 && leaders.iter().all(|leader| *leader > 0 && *leader != killed)
        });
        let said = cluster.tool("cluster status", &[], "");
        assert!(said.contains(&format!("broker {killed} does not serve")), "{said}");
        // The restarted broker need not wait for the end of its old session either.
        cluster.start(killed);
        assert!(begin.elapsed() < Duration::from_secs(30), "{:?}", begin.elapsed());
    }
}

#[test]
fn a_cluster_for_development_lets_its_nodes_be_killed_and_started() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = vltava();
    command.args(["dev", "--nodes", "3", "--port", "0", "--dir"]).arg(dir.path());
    let mut process =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a process");
    let mut input = process.stdin.take().expect("its input");
    let output = BufReader::new(process.stdout.take().expect("its output"));
    let mut lines = output.lines().map_while(Result::ok);
    let mut expect = |words: &str| {
        assert!(lines.any(|line| line.contains(words)), "it never says {words}");
    };
    expect("vltava is running: ");
    input.write_all(b"kill 2\n").expect("read");
    expect("node 2 has ended");
    input.write_all(b"start 2\n").expect("read");
    expect("node 2   127.0.0.1:");
    let stopped = Command::new("kill").args(["-TERM", &process.id().to_string()]).status();
    assert!(stopped.expect("a tool").success());
    assert!(process.wait().expect("an end").success());
}

#[test]
fn the_nodes_of_a_cluster_for_development_end_when_it_is_killed() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = vltava();
    command.args(["dev", "--nodes", "2", "--port", "0", "--dir"]).arg(dir.path());
    let mut process =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a process");
    let mut input = process.stdin.take().expect("its input");
    input.write_all(b"pause 2\n").expect("read");
    let output = BufReader::new(process.stdout.take().expect("its output"));
    // The welcome names both nodes, and the answer to the command names the paused one again.
    let pid = |line: String| line.split_once("   process ").map(|(_, pid)| pid.to_owned());
    let pids: Vec<String> = output.lines().map_while(Result::ok).filter_map(pid).take(3).collect();
    assert_eq!(pids.len(), 3);
    process.kill().expect("it runs");
    process.wait().expect("an end");
    // A process that has ended has no command line, even before it is reaped.
    let runs = |pid: &&String| {
        std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| !it.is_empty())
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while pids.iter().any(|pid| runs(&pid)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    let left: Vec<&String> = pids.iter().filter(runs).collect();
    if !left.is_empty() {
        Command::new("kill").arg("-KILL").args(&left).status().expect("a tool");
    }
    assert!(left.is_empty(), "these nodes ran on: {left:?}");
}

#[test]
fn a_rolling_restart_loses_no_acknowledged_record() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 3, 3);
    cluster.await_healthy();
    let load = cluster.load("t");
    for id in 1..=3 {
        let took = cluster.stop(id);
        assert!(took < Duration::from_secs(8), "node {id} took {took:?} to stop");
        cluster.start(id);
        cluster.await_healthy();
    }
    let produced = load.finish();
    // Like Kafka's, this producer never retries, so some records fail while a leader is down.
    assert!(produced.acked.len() > 20, "only {}: {:?}", produced.acked.len(), produced.errors);
    cluster.assert_has("t", &produced);
}

#[test]
fn no_acknowledged_record_is_lost_with_a_leader_that_is_killed() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 3, 3);
    cluster.await_healthy();
    let load = cluster.load("t");
    for id in [1, 2] {
        std::thread::sleep(Duration::from_millis(500));
        cluster.kill(id);
        until("others lead", || {
            cluster.leaders("t").iter().all(|&leader| leader > 0 && leader != id)
        });
        cluster.start(id);
        cluster.await_healthy();
    }
    let produced = load.finish();
    assert!(produced.acked.len() > 20, "only {} records", produced.acked.len());
    cluster.assert_has("t", &produced);
}

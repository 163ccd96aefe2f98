//! Nodes that look after their own membership: they begin and join a cluster with empty disks, and wait for a safe stop.

use std::collections::BTreeSet;

use super::cluster::Cluster;
use super::live::until;

const SETTINGS: [&str; 3] = [
    "controller.quorum.auto.join.enable=true",
    "min.insync.replicas=2",
    "safe.shutdown.timeout.ms=600000",
];
const WAITS: &str = "waiting until it is safe to stop";

/// A value of a node's `meta.properties`.
fn stored(cluster: &Cluster, id: i32, key: &str) -> String {
    let text = std::fs::read_to_string(cluster.dir(id).join("data/meta.properties"))
        .expect("it is formatted");
    text.lines().find_map(|line| line.strip_prefix(key)).expect("it has the key").to_owned()
}

/// Waits until the voters are exactly the present disks of these nodes.
fn await_voters(cluster: &Cluster, ids: &[i32]) {
    let disks: Vec<_> = ids.iter().map(|id| stored(cluster, *id, "directory.id=")).collect();
    until("the present disks vote", || {
        let said = cluster.tool("metadata-quorum", &["describe", "--status"], "");
        let voters = said.lines().find(|line| line.starts_with("CurrentVoters:")).unwrap_or("");
        voters.matches("directoryId").count() == ids.len()
            && disks.iter().all(|disk| voters.contains(disk))
    });
}

#[test]
fn empty_nodes_begin_one_cluster_that_survives_the_loss_of_each_disk() {
    let mut cluster = Cluster::unformatted(3, &SETTINGS);
    let cluster_id = stored(&cluster, 1, "cluster.id=");
    cluster.create("t", 3, 3);
    cluster.await_healthy();
    let load = cluster.load("t");
    let mut disks = BTreeSet::new();
    for id in 1..=3 {
        assert!(disks.insert(stored(&cluster, id, "directory.id=")));
        cluster.kill(id);
        std::fs::remove_dir_all(cluster.dir(id).join("data")).expect("removed");
        cluster.start(id);
        assert_eq!(stored(&cluster, id, "cluster.id="), cluster_id);
        assert!(disks.insert(stored(&cluster, id, "directory.id=")), "a new directory id");
        await_voters(&cluster, &[1, 2, 3]);
        cluster.await_healthy();
    }
    let produced = load.finish();
    assert!(!produced.acked.is_empty());
    cluster.assert_has("t", &produced);

    // A further controller joins. Once it is removed it stays out, and needs no safe moment to stop.
    cluster.start_unformatted_controller(4);
    await_voters(&cluster, &[1, 2, 3, 4]);
    until("it is removed", || cluster.remove_controller(4).contains("Removed KRaft controller 4"));
    // The leader may still list the lost disks as observers too.
    until("it observes", || {
        let (voters, observers) = cluster.quorum();
        voters == [1, 2, 3] && observers.contains(&4)
    });
    cluster.stop(4);
    assert_eq!(cluster.quorum().0, [1, 2, 3]);
    cluster.start(4);
    await_voters(&cluster, &[1, 2, 3, 4]);
}

#[test]
fn a_node_stops_only_when_the_others_can_do_without_it() {
    let mut cluster = Cluster::unformatted(3, &SETTINGS);
    cluster.create("t", 3, 3);
    cluster.create("single", 3, 1);
    cluster.await_healthy();

    // Of two nodes that are told together, one stops. The other serves until the first is back.
    [1, 2].iter().for_each(|id| cluster.signal(*id, "-TERM"));
    let has = |cluster: &Cluster, id, line| cluster.log(id).contains(line);
    until("one has stopped", || [1, 2].iter().any(|id| has(&cluster, *id, "node: stopped")));
    let (first, second) = if has(&cluster, 1, "node: stopped") { (1, 2) } else { (2, 1) };
    cluster.await_end(first);
    until("the other waits", || has(&cluster, second, WAITS));
    cluster.create("meanwhile", 1, 2);
    assert!(!has(&cluster, second, "shutting down"), "{}", cluster.log(second));
    cluster.start(first);
    cluster.await_end(second);

    // With one node down, a second signal ends the wait.
    cluster.signal(first, "-TERM");
    until("it waits", || has(&cluster, first, WAITS));
    cluster.stop(first);
    assert!(has(&cluster, first, "a second signal"));

    // Nobody waits if all are told to stop.
    [first, second].iter().for_each(|id| cluster.launch(*id));
    [first, second].iter().for_each(|id| cluster.await_serving(*id));
    (1..=3).for_each(|id| cluster.signal(id, "-TERM"));
    (1..=3).for_each(|id| cluster.await_end(id));
}

//! Three brokers that share one registry, while they are killed and frozen.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use super::{Client, LISTENER, record};
use crate::cluster::Cluster;
use crate::live::until;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

/// Stops the writers also when the test fails.
struct Stopper<'a>(&'a AtomicBool);

impl Drop for Stopper<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// `SCHEMAS_KILLS` and `SCHEMAS_SECONDS`, the least time between two kills, make the test longer.
#[test]
fn no_accepted_schema_is_lost_and_no_id_is_given_twice_while_leaders_die() {
    let mut cluster = Cluster::combined(3, &[LISTENER, "min.insync.replicas=2"]);
    let clients = Mutex::new([1, 2, 3].map(|id| Client::of(&cluster, id)));
    let client = |at: usize| clients.lock().expect("no panic")[at % 3].clone();
    let accepted = Mutex::new(Vec::new());
    let is_over = AtomicBool::new(false);
    let count = || accepted.lock().expect("no panic").len();
    let write = |writer: usize| {
        for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let name = format!("R{writer}_{number}");
            if let Some(id) = client(writer).register(&name, &name)["id"].as_i64() {
                // Another broker may be down, but must not deny the schema.
                let seen = client(writer + 1).ask(&format!("GET /schemas/ids/{id}"));
                assert!(seen["error_code"] != 40403, "{name}: {seen}");
                accepted.lock().expect("no panic").push((id, name));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    std::thread::scope(|scope| {
        let _stopper = Stopper(&is_over);
        (0..3).for_each(|writer| drop(scope.spawn(move || write(writer))));
        until("schemas are accepted", || count() >= 10);
        for round in 0..setting("SCHEMAS_KILLS", 2) {
            let began = Instant::now();
            let leader = cluster.leaders("_schemas")[0];
            // Every second leader is frozen first, and wakes up with pending changes after a successor has taken over.
            if round % 2 == 1 {
                cluster.pause(leader);
                let before = count();
                until("the others go on", || count() >= before + 10);
                cluster.resume(leader);
                until("all go on", || count() >= before + 30);
            }
            cluster.kill(leader);
            let before = count();
            until("the others go on", || count() >= before + 10);
            cluster.start(leader);
            clients.lock().expect("no panic")[leader as usize - 1] = Client::of(&cluster, leader);
            cluster.await_healthy();
            std::thread::sleep(
                Duration::from_secs(setting("SCHEMAS_SECONDS", 0)).saturating_sub(began.elapsed()),
            );
        }
    });
    let accepted = accepted.into_inner().expect("no panic");
    let by_id: BTreeMap<_, _> = accepted.iter().cloned().collect();
    assert_eq!(by_id.len(), accepted.len(), "an id was given twice");
    for client in [0, 1, 2].map(client) {
        for (id, name) in &by_id {
            let stored = client.ask(&format!("GET /subjects/{name}/versions/1"));
            assert_eq!(
                (&stored["id"], &stored["schema"]),
                (&json!(id), &json!(record(name))),
                "{stored}"
            );
        }
    }
    println!("{} schemas were accepted", accepted.len());
}

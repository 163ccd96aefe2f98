//! Drills: a node with a slow disk. `strace` holds up its writes and syncs; where it may not, CI fails.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use super::cluster::Cluster;
use super::live::until;

/// A node whose writes and syncs each take longer, until this is dropped.
struct SlowDisk(Child);

impl SlowDisk {
    /// None if this machine has no `strace`, or does not let it watch other processes.
    fn begin(process: u32, delay_us: u32) -> Option<Self> {
        let calls = "pwrite64,pwritev,fsync,fdatasync";
        let strace = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-e", &format!("trace={calls}")])
            .args(["-e", &format!("inject={calls}:delay_enter={delay_us}")])
            .args(["-p", &process.to_string()])
            .stderr(Stdio::piped())
            .spawn();
        let mut strace = strace.ok()?;
        let mut said = BufReader::new(strace.stderr.take().expect("its output")).lines();
        let first = said.next().and_then(Result::ok).unwrap_or_default();
        // `strace` would end if nobody read its messages about new threads.
        std::thread::spawn(move || said.for_each(drop));
        let slow = Self(strace);
        first.contains("attached").then_some(slow)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // `strace` detaches from the process, and ends. It may have ended already.
        let _ = Command::new("kill").args(["-TERM", &self.0.id().to_string()]).status();
        let _ = self.0.wait();
    }
}

#[test]
fn a_slow_disk_stops_neither_records_nor_metadata() {
    let cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 6, 3);
    cluster.await_well();
    // It leads the metadata quorum and some of the partitions.
    let active = cluster.active_controller();
    let Some(slow) = SlowDisk::begin(cluster.process_id(active), 100_000) else {
        let why = "there is no strace, or it may not watch processes";
        assert!(std::env::var("CI").as_deref() != Ok("true"), "{why}");
        eprintln!("{why}: nothing was tested");
        return;
    };
    let load = cluster.load("t");
    for topic in ["a", "b", "c"] {
        cluster.create(topic, 1, 3);
    }
    let end = |cluster: &Cluster| cluster.tool("get-offsets", &["--topic", "t"], "");
    let before = end(&cluster);
    until("each partition has more records", || {
        end(&cluster).lines().zip(before.lines()).all(|(now, before)| now != before)
    });
    drop(slow);
    cluster.await_well();
    let produced = load.finish();
    assert!(produced.acked.len() > 20, "only {}: {:?}", produced.acked.len(), produced.errors);
    cluster.assert_has("t", &produced);
}

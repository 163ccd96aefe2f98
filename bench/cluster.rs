//! Measures three nodes over loopback: the time until all of them have a batch, alone and beside idle partitions.
//!
//! The nodes are processes of the bench profile's binary. `VLTAVA_BENCH_DIR` chooses the disk.

mod peer;
mod process;
mod scratch;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};

use peer::{Peer, batch, frame, produce};
use process::Process;
use scratch::scratch;

/// `cargo test` only checks that the benchmark runs.
const IDLE_PARTITIONS: i32 = if cfg!(debug_assertions) { 30 } else { 3_000 };

fn replicated(c: &mut Criterion) {
    let dir = scratch();
    let settings = ["log.retention.bytes=1000000000", "log.retention.check.interval.ms=1000"];
    let cluster = Process::start(dir.path(), 3, &settings);
    // The first address is that of node 1, which leads.
    let mut peer = Peer::connect(cluster.address.split(',').next().expect("an address"));
    let topic_id = peer.create("busy", vec![vec![1, 2, 3]]);
    peer.produce_when_led(topic_id, 0);
    let mut group = c.benchmark_group("three replicas");
    let mut measure = |peer: &mut Peer, name: &str, bytes: usize| {
        let request = produce(topic_id, 0, &batch(bytes));
        let sent = frame(&request, 13);
        group.throughput(Throughput::Bytes(bytes as u64));
        group.bench_function(name, |b| {
            b.iter(|| {
                peer.send(&sent);
                peer.receive().len()
            });
        });
        assert_eq!(peer.ask(&request, 13).responses[0].partition_responses[0].error_code, 0);
    };
    measure(&mut peer, "1 KB", 1_000);
    measure(&mut peer, "1 MB", 1_000_000);
    let idle = peer.create("idle", vec![vec![1, 2, 3]; IDLE_PARTITIONS as usize]);
    (0..IDLE_PARTITIONS).for_each(|partition| peer.produce_when_led(idle, partition));
    measure(&mut peer, &format!("1 KB, {IDLE_PARTITIONS} idle partitions"), 1_000);
    group.finish();
}

criterion_group!(benches, replicated);
criterion_main!(benches);

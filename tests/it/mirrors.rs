//! Cluster mirrors between two clusters of real processes: mirroring, a fail-over, the way back, and a graceful stop.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::cluster::CoordinatorKind;
use vltava_client::mirrors::{self, Action, Start};
use vltava_client::{ClientError, requests};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Described, Loss, Phase, State};
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;
use vltava_protocol::wire::records::BatchBuilder;

use super::cluster::Cluster;
use super::live::until;

mod losses;

fn ask<T>(
    cluster: &Cluster,
    work: impl AsyncFnOnce(&mut vltava_client::Cluster) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    actix_rt::System::new().block_on(async {
        let settings = vltava_client::Settings::default();
        let deadline = Duration::from_secs(30);
        let mut admin = vltava_client::Cluster::new(&cluster.bootstrap(), settings, deadline);
        work(&mut admin).await
    })
}

/// Creates the link `other`, and waits until all brokers know it.
fn link(cluster: &Cluster, source: &Cluster) {
    let settings = BTreeMap::from([("bootstrap.servers".to_owned(), source.bootstrap())]);
    let link = Link { name: "other".to_owned(), settings };
    ask(cluster, async |it| mirrors::create(it, &link).await).expect("a link");
    for id in [1, 2] {
        until("the link is known", || {
            let links = ask(cluster, async |_| {
                let address = cluster.bootstrap_without(id);
                let settings = vltava_client::Settings::default();
                mirrors::list(&mut vltava_client::Cluster::new(&address, settings, Duration::ZERO))
                    .await
            });
            links.is_ok_and(|links| links.contains(&link))
        });
    }
}

fn start(cluster: &Cluster, truncate: bool) -> Result<(), ClientError> {
    let options = Start { truncate, ..Start::default() };
    ask(cluster, async |it| mirrors::start(it, "other", "t", options).await)
}

fn change(cluster: &Cluster, action: Action) {
    ask(cluster, async |it| mirrors::change(it, "t", action).await).expect("a change");
}

fn await_state(cluster: &Cluster, what: &str, met: impl Fn(&Described) -> bool) -> Described {
    let mut found = None;
    until(what, || {
        let all = ask(cluster, async |it| mirrors::describe(it, Some("t")).await);
        found = all.unwrap_or_default().pop().filter(&met);
        found.is_some()
    });
    found.expect("it was met")
}

/// Waits until the leader of `t` has seen `phase`.
fn await_phase(cluster: &Cluster, phase: Phase) -> Described {
    await_state(cluster, phase.name(), |it| {
        it.mirror.phase == phase && it.partitions[0].end.is_some()
    })
}

/// Writes one record, with the id of `producer` if there is one, and returns the error code.
fn produce(cluster: &Cluster, producer: Option<(i64, i16)>, transaction: Option<&str>) -> i16 {
    let mut batch = BatchBuilder::new().transactional(transaction.is_some());
    if let Some((id, epoch)) = producer {
        batch = batch.producer(id, epoch, 0);
    }
    // Not a time that retention would remove.
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_millis();
    batch.append(i64::try_from(now).expect("a time"), None, Some(b"value"));
    let mut request = requests::produce("t", 0, batch.build());
    request.transactional_id = transaction.map(str::to_owned);
    let mut code = 0;
    until("the leader answers", || {
        let answer = ask(cluster, async |it| {
            it.metadata(Some(&["t".to_owned()]), false).await?;
            let leader = it.leader("t", 0).unwrap_or(1);
            it.node(leader).await?.send(&request, 12).await
        });
        code = requests::produced(&answer.expect("an answer")).error_code;
        let known = ErrorCode::from_code(code).expect("a known code");
        !known.is_retriable() && known != ErrorCode::ConcurrentTransactions
    });
    code
}

fn begin_transaction(cluster: &Cluster) -> (i64, i16) {
    let request = InitProducerIdRequest {
        transactional_id: Some("open".to_owned()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let kind = CoordinatorKind::Transaction;
    let asked = ask(cluster, async |it| {
        it.ask_coordinator(kind, "open", &request, |it| it.error_code).await
    });
    let answer = asked.expect("a producer id");
    let producer = (answer.producer_id, answer.producer_epoch);
    assert_eq!(produce(cluster, Some(producer), Some("open")), 0);
    producer
}

/// Waits until all four replicas have the same bytes.
fn await_equal(clusters: [&Cluster; 2]) {
    let log = |cluster: &Cluster, id: i32| {
        let files = std::fs::read_dir(cluster.dir(id).join("data/t-0")).into_iter().flatten();
        let mut paths: Vec<_> = files.flatten().map(|file| file.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|ending| ending == "log"));
        paths.sort();
        paths.iter().flat_map(|path| std::fs::read(path).unwrap_or_default()).collect::<Vec<u8>>()
    };
    until("the logs are equal", || {
        let logs = clusters.map(|cluster| [log(cluster, 1), log(cluster, 2)]).concat();
        !logs[0].is_empty() && logs.iter().all(|log| *log == logs[0])
    });
}

#[test]
fn a_topic_is_mirrored_fails_over_and_comes_back() {
    // No broker dies here, and a slow one must keep its partitions.
    let patient = ["broker.session.timeout.ms=30000"];
    let east = Cluster::split(1, 2, &patient);
    let west = Cluster::split(1, 2, &patient);
    east.create("t", 1, 2);
    let load = ["--topic", "t", "--transactional-id", "load", "--transaction-duration-ms", "5"];
    let size = ["--num-records", "20", "--throughput", "-1", "--record-size", "20"];
    let said = east.tool("producer-perf-test", &[&load[..], &size].concat(), "");
    assert!(said.contains("20 records sent"), "{said}");
    let open = begin_transaction(&east);
    link(&west, &east);
    until("the mirror starts", || start(&west, false).is_ok());
    await_equal([&east, &west]);
    await_state(&west, "it mirrors without lag", |it| {
        let status = &it.partitions[0];
        status.lag() == Some(0) && status.state(it.mirror.phase) == State::Mirroring
    });
    assert_eq!(produce(&west, None, None), ErrorCode::PolicyViolation.code());
    let refusal = ask(&west, async |it| mirrors::delete(it, "other").await).expect_err("in use");
    assert_eq!(refusal.code(), Some(ErrorCode::PolicyViolation));

    // An open transaction holds up a graceful stop, but not a fail-over.
    change(&west, Action::Stop);
    await_state(&west, "the stop waits", |it| {
        it.partitions[0].problem.as_ref().is_some_and(|why| why.contains("transaction"))
    });
    change(&west, Action::Detach);
    let stopped = await_phase(&west, Phase::Stopped);
    let stop = stopped.partitions[0].stored.stop.clone().expect("a stop");
    assert!(!stopped.mirror.is_in_order);
    assert_eq!(stop.source_end, Some(stop.at.offset));
    assert_eq!(stop.aborted.iter().map(|it| it.0).collect::<Vec<_>>(), [open.0]);

    // The same id, epoch and sequence as in the source's last batch, from a producer of the other cluster.
    let before = stopped.partitions[0].end.expect("an open log");
    assert_eq!(produce(&west, Some(open), None), 0);
    await_state(&west, "the record is appended", |it| it.partitions[0].end == Some(before + 1));

    // The old source has gone on alone.
    for _ in 0..3 {
        assert_eq!(produce(&east, None, None), 0);
    }
    link(&east, &west);
    until("only those records would go", || {
        let lost = ask(&east, async |it| mirrors::preview(it, "other", "t").await);
        lost.is_ok_and(|lost| lost == BTreeMap::from([(0, Loss { tail: 3, ..Loss::default() })]))
    });
    let refusal = start(&east, false).expect_err("records would go");
    assert_eq!(refusal.code(), Some(ErrorCode::PolicyViolation));
    until("the way back", || start(&east, true).is_ok());
    await_equal([&east, &west]);

    change(&east, Action::Stop);
    let stopped = await_phase(&east, Phase::Stopped);
    assert!(stopped.mirror.is_in_order);
    assert_eq!(stopped.partitions[0].stored.stop.as_ref().map(|it| it.at.offset), Some(before + 1));
    assert_eq!(produce(&east, None, None), 0);
}

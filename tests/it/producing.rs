//! The producing tools under failures: they either send the input that they have read, or say that they did not.

use std::io::Write;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::live::{Node, until};

/// The exit code of a tool that is given `input`, and its standard error.
fn outcome(mut tool: Child, input: &str) -> (Option<i32>, String) {
    // A tool that has exited reads no more.
    let _ = tool.stdin.take().expect("its input").write_all(input.as_bytes());
    let output = tool.wait_with_output().expect("an end");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn end_of(node: &Node, topic: &str) -> String {
    node.tool("get-offsets", &["--topic", topic], "")
}

#[test]
fn a_record_that_is_too_large_takes_no_others_with_it() {
    let node = Node::start(&[]);
    node.create("t", &[]);
    node.create("small", &["max.message.bytes=1000"]);
    let numbers = |range: std::ops::Range<u32>| range.map(|n| format!("{n}\n")).collect::<String>();
    let large = |size| "x".repeat(size) + "\n";
    assert_eq!(node.produce("t", &(numbers(0..1000) + &large(1_040_000))), "");
    assert_eq!(end_of(&node, "t"), "t:0:1001\n");

    let said = node.produce("small", &(numbers(0..500) + &large(2000) + &numbers(500..3000)));
    assert_eq!(said.matches("RecordTooLargeException").count(), 1, "{said}");
    let all = ["--topic", "small", "--from-beginning", "--max-messages", "3000"];
    let consumed = node.tool("console-consumer", &all, "");
    assert!(consumed.starts_with(&numbers(0..3000)), "{consumed}");
    assert_eq!(end_of(&node, "small"), "small:0:3000\n");
}

#[test]
fn a_fatal_error_of_the_producer_ends_the_tool() {
    let node = Node::start(&[]);
    node.create("small", &["max.message.bytes=1000"]);
    let transactional = ["--topic", "small", "--command-property", "transactional.id=x"];
    let (code, said) = outcome(node.spawn("console-producer", &transactional), "a\nb\n");
    let why = "small-0 cannot join a transaction: the producer is not initialized\n";
    assert_eq!((code, said.as_str()), (Some(1), why));

    let input = format!("a\n{}\nb\n", "x".repeat(2000));
    let sync = node.spawn("console-producer", &["--topic", "small", "--sync"]);
    let (code, said) = outcome(sync, &input);
    let why = "org.apache.kafka.common.errors.RecordTooLargeException: ";
    assert!(code == Some(1) && said.starts_with(why), "{code:?} {said}");
    assert_eq!(end_of(&node, "small"), "small:0:1\n");

    let perf =
        ["--topic", "small", "--num-records", "9", "--record-size", "9", "--throughput", "-1"];
    let timeout =
        ["--transactional-id", "x", "--command-property", "transaction.timeout.ms=1000000"];
    let (code, said) =
        outcome(node.spawn("producer-perf-test", &[&perf[..], &timeout].concat()), "");
    let why = "Unexpected error in InitProducerIdResponse; transaction.timeout.ms must lie between";
    assert!(code == Some(1) && said.starts_with(why), "{code:?} {said}");
}

#[test]
fn lines_read_before_a_signal_are_sent() {
    let node = Node::start(&[]);
    node.tool("topics", &["--create", "--topic", "t", "--partitions", "2"], "");
    let keyed = ["--topic", "t", "--timeout", "600000", "--reader-property", "parse.key=true"];
    let mut tool = node.spawn("console-producer", &keyed);
    // The first line lingers in a batch of partition 0; the second fills a batch of partition 1.
    let lines = format!("a\tfirst\nd\t{}\n", "x".repeat(20_000));
    // Keep the input open: its end would be another reason to stop.
    let mut input = tool.stdin.take().expect("its input");
    input.write_all(lines.as_bytes()).expect("read");
    until("the second has arrived", || end_of(&node, "t") == "t:0:0\nt:1:1\n");
    let killed = Command::new("kill").arg(tool.id().to_string()).status().expect("a tool");
    assert!(killed.success());
    assert_eq!(tool.wait().expect("an end").code(), Some(143));
    assert_eq!(end_of(&node, "t"), "t:0:1\nt:1:1\n");
    drop(input);
}

#[test]
fn input_that_never_pauses_does_not_keep_records_from_being_sent_again() {
    let node = Node::start(&[]);
    node.create("t", &["min.insync.replicas=2"]);
    let patient = ["--topic", "t", "--timeout", "0", "--message-send-max-retries", "1000000"];
    let mut tool = node.spawn("console-producer", &patient);
    let mut input = tool.stdin.take().expect("its input");
    let done = Arc::new(AtomicBool::new(false));
    let is_done = Arc::clone(&done);
    let writer = std::thread::spawn(move || {
        while !is_done.load(Ordering::Relaxed) {
            input.write_all(b"line\n").expect("read");
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let entity = ["--alter", "--entity-type", "topics", "--entity-name", "t"];
    let change = ["--add-config", "min.insync.replicas=1"];
    node.tool("configs", &[&entity[..], &change].concat(), "");
    until("they arrive", || end_of(&node, "t") != "t:0:0\n");
    done.store(true, Ordering::Relaxed);
    writer.join().expect("an end");
    assert!(tool.wait().expect("an end").success());
}

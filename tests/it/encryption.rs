//! Encryption at rest as its operator sees it: nothing readable on the disk, keys that change while records are
//! written, and data that is lost with its key.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cluster::{Cluster, text, vltava};
use super::live::{Node, QUICK, until};

/// A text in every record, which may be in no file.
const SECRET: &str = "nobody may read this";
/// The names of a group and of a transactional producer, which the coordinators write down.
const GROUP: &str = "hidden-group";
const PRODUCER: &str = "hidden-producer";

/// All files below `dir`.
pub(super) fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a folder").map_while(Result::ok) {
        match entry.path() {
            path if path.is_dir() => files(&path, found),
            path => found.push(path),
        }
    }
}

/// The files in the node's data that have one of the texts.
fn leaks(node: &Node, texts: &[&str]) -> Vec<PathBuf> {
    leaks_in(&node.dir.path().join("data"), texts)
}

fn leaks_in(data: &Path, texts: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    files(data, &mut found);
    assert!(found.len() > 10, "{found:?}");
    // A file may be removed meanwhile.
    let read = |path: &PathBuf| std::fs::read(path).unwrap_or_default();
    let has = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|at| at == text.as_bytes());
    found.retain(|path| texts.iter().any(|text| has(&read(path), text)));
    found
}

struct Keys(tempfile::TempDir);

impl Keys {
    fn path(&self) -> PathBuf {
        self.0.path().join("master-keys")
    }

    /// Leaves these keys in the file.
    fn write(&self, names: &[&str]) {
        let key = |name: &&str| format!("{name} = {}\n", format!("{:02x}", name.len()).repeat(32));
        std::fs::write(self.path(), names.iter().map(key).collect::<String>()).expect("written");
    }
}

/// The lines of `range`, each with the secret.
fn lines(range: std::ops::Range<usize>) -> String {
    range.map(|n| format!("{SECRET} {n}\n")).collect()
}

fn consume(node: &Node, topic: &str, count: usize) -> String {
    let count = count.to_string();
    let arguments = ["--topic", topic, "--from-beginning", "--max-messages", &count];
    let more = ["--group", GROUP, "--timeout-ms", "60000"];
    node.tool("console-consumer", &[&arguments[..], &more].concat(), "")
}

fn end(node: &Node, topic: &str) -> usize {
    let said = node.tool("get-offsets", &["--topic", topic], "");
    said.trim().rsplit(':').next().and_then(|end| end.parse().ok()).unwrap_or(0)
}

fn set_key(node: &Node, entity: &[&str], change: &str) {
    let said = node.tool("configs", &[&["--alter", "--add-config", change], entity].concat(), "");
    assert!(said.contains("Completed updating"), "{said}");
}

/// Whether a file of data keys names a master key.
fn is_named(node: &Node, master: &str) -> bool {
    let found = leaks(node, &[&format!(" {master}\n")]);
    found.iter().any(|path| path.ends_with("encryption-keys"))
}

#[test]
fn nothing_readable_is_on_the_disk_and_keys_change_and_go_under_load() {
    let keys = Keys(tempfile::tempdir().expect("a folder"));
    keys.write(&["a", "bb", "ccc", "dddd"]);
    let location = format!("encryption.keys.location={}", keys.path().display());
    let own = [&*location, "log.encryption.key=a", "offsets.topic.num.partitions=1"];
    let node = Node::start(&[&QUICK[..], &own, &["log.cleaner.backoff.ms=200"]].concat());
    node.create("open", &["encryption.key=none"]);
    node.create("orders", &["encryption.key=ccc"]);
    node.create(
        "latest",
        &["cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01", "segment.ms=100"],
    );
    node.create("paid", &[]);
    assert_eq!(node.produce("open", "plain\n"), "");

    // A producer that keeps writing while the keys change.
    let mut tool = node.spawn("console-producer", &["--topic", "orders"]);
    let mut input = tool.stdin.take().expect("its input");
    input.write_all(lines(0..1000).as_bytes()).expect("read");
    until("the first records are there", || end(&node, "orders") >= 900);
    let payload = keys.0.path().join("payload");
    std::fs::write(&payload, lines(0..50)).expect("written");
    let transactions = ["--topic", "paid", "--num-records", "200", "--throughput", "-1"];
    let payload = payload.display().to_string();
    let more = ["--payload-file", &payload, "--transactional-id", PRODUCER];
    let more = [&more[..], &["--transaction-duration-ms", "10"]].concat();
    let said = node.tool("producer-perf-test", &[&transactions[..], &more].concat(), "");
    assert!(said.contains("200 records sent"), "{said}");
    let keyed = ["--topic", "latest", "--reader-property", "parse.key=true"];
    for round in 0..5 {
        let input = format!("key\t{SECRET} {round}\n");
        assert_eq!(node.tool("console-producer", &keyed, &input), "");
    }

    set_key(&node, &["--entity-type", "topics", "--entity-name", "orders"], "encryption.key=dddd");
    set_key(&node, &["--entity-type", "brokers", "--entity-default"], "log.encryption.key=bb");
    input.write_all(lines(1000..2000).as_bytes()).expect("read");
    assert!(consume(&node, "orders", 900).starts_with(&lines(0..900)));
    until("no data key needs the old master keys", || {
        !is_named(&node, "a") && !is_named(&node, "ccc")
    });
    keys.write(&["bb", "dddd"]);
    input.write_all(lines(2000..3000).as_bytes()).expect("read");
    drop(input);
    let said = tool.wait_with_output().expect("an end");
    assert!(said.status.success() && said.stderr.is_empty(), "{said:?}");
    let all = ["--topic", "orders", "--from-beginning", "--max-messages", "3000"];
    assert!(node.tool("console-consumer", &all, "").starts_with(&lines(0..3000)));
    assert_eq!(leaks(&node, &[SECRET, GROUP, PRODUCER]), [""; 0].map(PathBuf::from));

    // Another process reads it with the keys that are left.
    let node = Node::start_in(node.kill(), &[&QUICK[..], &own[..1]].concat());
    assert!(node.tool("console-consumer", &all, "").starts_with(&lines(0..3000)));
    keys.write(&["bb"]);
    let some = ["--topic", "orders", "--from-beginning", "--timeout-ms", "2000"];
    until("the records are lost with their key", || {
        !node.tool("console-consumer", &some, "").contains(SECRET)
    });
    until("the log says why", || node.log().contains("there is no master key dddd in "));
    assert!(
        node.tool(
            "console-consumer",
            &["--topic", "open", "--from-beginning", "--max-messages", "1"],
            ""
        )
        .contains("plain")
    );
    set_key(&node, &["--entity-type", "topics", "--entity-name", "orders"], "encryption.key=bb");
    assert_eq!(node.produce("orders", "again\n"), "");
    let offsets = keys.0.path().join("offsets");
    let text = r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":3000}]}"#;
    std::fs::write(&offsets, text).expect("written");
    let said =
        node.tool("delete-records", &["--offset-json-file", &offsets.display().to_string()], "");
    assert!(said.contains("low_watermark: 3000"), "{said}");
    let one = ["--topic", "orders", "--from-beginning", "--max-messages", "1"];
    assert!(node.tool("console-consumer", &one, "").starts_with("again\n"));
}

#[test]
fn replicas_are_encrypted_and_a_copied_directory_reveals_nothing() {
    let keys = Keys(tempfile::tempdir().expect("a folder"));
    keys.write(&["k"]);
    let location = format!("encryption.keys.location={}", keys.path().display());
    let settings = [&*location, "log.roll.ms=200", "log.cleaner.backoff.ms=200"];
    let mut cluster = Cluster::split(1, 2, &settings);
    for (topic, more) in [
        ("orders", &["--config", "cleanup.policy=delete"][..]),
        (
            "latest",
            &[
                "--config",
                "cleanup.policy=compact",
                "--config",
                "min.cleanable.dirty.ratio=0.01",
                "--config",
                "segment.ms=500",
            ],
        ),
    ] {
        let create = ["--create", "--topic", topic, "--partitions", "1"];
        let replicas = ["--replication-factor", "2", "--config", "encryption.key=k"];
        let said = cluster.tool("topics", &[&create[..], &replicas, more].concat(), "");
        assert!(said.contains("Created topic"), "{said}");
    }
    let produce = |arguments: &[&str], input: &str| {
        assert_eq!(cluster.tool("console-producer", arguments, input), "");
    };
    for part in 0..3 {
        produce(&["--topic", "orders"], &lines(part * 1_000..(part + 1) * 1_000));
        // Longer than log.roll.ms, so that each part begins a segment.
        std::thread::sleep(Duration::from_millis(300));
    }
    let keyed: String = (0..3_000).map(|n| format!("{}\t{SECRET} {n}\n", n % 7)).collect();
    produce(&["--topic", "latest", "--reader-property", "parse.key=true"], &keyed);
    cluster.await_healthy();

    // The other replica can read everything, too.
    let first = cluster.leaders("orders")[0];
    cluster.kill(first);
    until("another replica leads", || ![first, -1].contains(&cluster.leaders("orders")[0]));
    let all = ["--topic", "orders", "--from-beginning", "--max-messages", "3000"];
    let read =
        cluster.tool("console-consumer", &[&all[..], &["--timeout-ms", "60000"]].concat(), "");
    assert!(read.starts_with(&lines(0..3_000)));
    cluster.start(first);
    cluster.await_healthy();
    for id in [1, 2] {
        let data = cluster.dir(id).join("data");
        let mut found = Vec::new();
        files(&data.join("orders-0"), &mut found);
        let segments = found.iter().filter(|path| path.extension().is_some_and(|end| end == "log"));
        assert!(segments.count() > 2, "{found:?}");
        assert_eq!(leaks_in(&data, &[SECRET]), [""; 0].map(PathBuf::from));
    }

    // A copy can be read with the master key, and with no other one.
    let copy = tempfile::tempdir().expect("a folder");
    let partition = cluster.dir(1).join("data/orders-0");
    let done = std::process::Command::new("cp").arg("-r").arg(partition).arg(copy.path()).status();
    assert!(done.expect("a tool").success());
    let segment = copy.path().join("orders-0/00000000000000000000.log").display().to_string();
    let location = keys.path().display().to_string();
    let dump = || {
        let mut tool = vltava();
        tool.args(["dump-log", "--print-data-log", "--encryption-keys", &location]);
        text(&tool.args(["--files", &segment]).output().expect("a tool"))
    };
    assert!(dump().contains(SECRET), "{}", dump());
    std::fs::write(keys.path(), format!("k = {}\n", "99".repeat(32))).expect("written");
    assert!(!dump().contains(SECRET));
}

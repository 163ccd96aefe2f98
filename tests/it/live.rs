//! A running node: the operator's changes take effect, and its background work is done, while it serves.
//!
//! Everything is asked through the tools, so that this says nothing of how a node is made inside.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub(super) struct Node {
    process: Child,
    address: String,
    pub(super) dir: tempfile::TempDir,
}

/// A setting that gives half of the tests, chosen by their names, as many threads as a server has, on any machine.
pub(super) fn serving_threads() -> Option<&'static str> {
    let name = std::thread::current().name().map_or(0, str::len);
    name.is_multiple_of(2).then_some("serving.threads=4")
}

impl Node {
    pub(super) fn start(overrides: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().expect("a folder"), overrides)
    }

    pub(super) fn start_in(dir: tempfile::TempDir, overrides: &[&str]) -> Self {
        Self::start_by(Command::new(env!("CARGO_BIN_EXE_vltava")), dir, overrides)
    }

    /// A node with TLS and a user, and with an audit log.
    pub(super) fn secure() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let arguments = ["--secure", "--override", "audit.log.topic=audit"];
        Self::start_with(Command::new(env!("CARGO_BIN_EXE_vltava")), dir, &arguments)
    }

    fn start_by(command: Command, dir: tempfile::TempDir, overrides: &[&str]) -> Self {
        let arguments: Vec<_> = overrides.iter().flat_map(|pair| ["--override", pair]).collect();
        Self::start_with(command, dir, &arguments)
    }

    fn start_with(mut command: Command, dir: tempfile::TempDir, arguments: &[&str]) -> Self {
        command.arg("dev").arg("--dir").arg(dir.path().join("data")).args(["--port", "0"]);
        command.args(serving_threads().into_iter().flat_map(|setting| ["--override", setting]));
        // Syncs are not the subject of these tests, and would slow them down.
        command.args(["--override", "log.flush.interval.messages=9223372036854775807"]);
        command.args(arguments);
        let log = std::fs::File::create(dir.path().join("log")).expect("a log");
        let mut process = command.stdout(Stdio::piped()).stderr(log).spawn().expect("a process");
        let output = BufReader::new(process.stdout.take().expect("its output"));
        let mut told = output.lines().map_while(Result::ok);
        let line = told.find(|line| line.starts_with("vltava is running: "));
        let log = || std::fs::read_to_string(dir.path().join("log")).unwrap_or_default();
        let line = line.unwrap_or_else(|| panic!("the node did not start: {}", log()));
        let address = line.rsplit(' ').next().expect("an address").to_owned();
        Self { process, address, dir }
    }

    /// Starts a tool with its output captured.
    pub(super) fn spawn(&self, name: &str, arguments: &[&str]) -> Child {
        Command::new(env!("CARGO_BIN_EXE_vltava"))
            .args([name, "--bootstrap-server", &self.address])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a tool")
    }

    /// Runs a tool with `input`, and returns its output.
    pub(super) fn tool(&self, name: &str, arguments: &[&str], input: &str) -> String {
        let mut tool = self.spawn(name, arguments);
        let mut stdin = tool.stdin.take().expect("its input");
        stdin.write_all(input.as_bytes()).expect("read");
        drop(stdin);
        let output = tool.wait_with_output().expect("an end");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        text(&output.stdout) + &text(&output.stderr)
    }

    pub(super) fn create(&self, topic: &str, configs: &[&str]) {
        let mut arguments = vec!["--create", "--topic", topic, "--partitions", "1"];
        configs.iter().for_each(|config| arguments.extend(["--config", config]));
        let said = self.tool("topics", &arguments, "");
        assert!(said.contains("Created topic"), "{said}");
    }

    pub(super) fn produce(&self, topic: &str, lines: &str) -> String {
        self.tool("console-producer", &["--topic", topic], lines)
    }

    pub(super) fn configure(&self, entity: &[&str], change: &[&str]) {
        let mut arguments = vec!["--alter", "--entity-type", "brokers"];
        arguments.extend(entity);
        arguments.extend(change);
        let said = self.tool("configs", &arguments, "");
        assert!(said.contains("Completed updating"), "{said}");
    }

    /// The data directory.
    pub(super) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn files(&self, partition: &str) -> Vec<String> {
        names(&self.dir.path().join("data").join(partition))
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub(super) fn kill(mut self) -> tempfile::TempDir {
        self.process.kill().and_then(|()| self.process.wait()).expect("gone");
        let other = tempfile::tempdir().expect("a folder");
        std::mem::replace(&mut self.dir, other)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may be gone already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn names(dir: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut names: Vec<String> = entries
        .map_while(Result::ok)
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

pub(super) fn until(what: &str, mut met: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(120);
    while !met() {
        assert!(Instant::now() < end, "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Whether a connection that has just been made is closed by the node at once.
fn is_turned_away(address: &str) -> bool {
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_millis(300))).expect("set");
    matches!(stream.read(&mut [0; 1]), Ok(0))
}

/// Settings that make background work run during a test.
pub(super) const QUICK: [&str; 5] = [
    "log.initial.task.delay.ms=100",
    "log.retention.check.interval.ms=200",
    "log.segment.delete.delay.ms=500",
    "log.flush.offset.checkpoint.interval.ms=200",
    "log.flush.start.offset.checkpoint.interval.ms=200",
];

#[test]
fn settings_changed_for_all_brokers_or_for_one_act_without_a_restart() {
    let node = Node::start(&QUICK);
    node.create("t", &[]);
    let large = "x".repeat(5_000) + "\n";
    assert_eq!(node.produce("t", &large), "");
    let everyone = ["--entity-default"];
    let only_one = ["--entity-name", "1"];

    node.configure(&everyone, &["--add-config", "message.max.bytes=1000"]);
    until("large records are refused", || node.produce("t", &large).contains("larger than"));
    node.configure(&only_one, &["--add-config", "message.max.bytes=100000"]);
    until("the broker's own setting wins", || node.produce("t", &large).is_empty());
    node.configure(&only_one, &["--delete-config", "message.max.bytes"]);
    until("and goes again", || node.produce("t", &large).contains("larger than"));

    assert_eq!(node.files("t-0").iter().filter(|name| name.ends_with(".log")).count(), 1);
    let first = "00000000000000000000.log";
    assert!(node.files("t-0").contains(&first.to_owned()));
    node.configure(&everyone, &["--add-config", "log.retention.ms=1"]);
    until("what is too old is taken out of use", || !node.files("t-0").contains(&first.to_owned()));
    // The file that says why the log's start has moved has this suffix too, and stays.
    let is_deleted_segment = |name: &String| name.ends_with(".deleted") && name != "start.deleted";
    until("and removed", || !node.files("t-0").iter().any(is_deleted_segment));

    assert!(!is_turned_away(&node.address));
    let _held = TcpStream::connect(&node.address).expect("a connection");
    node.configure(&only_one, &["--add-config", "max.connections.per.ip=1"]);
    until("nobody else may connect", || is_turned_away(&node.address));
}

#[test]
fn deleted_topics_leave_nothing_and_stray_partitions_are_set_aside() {
    let without_undo = [&QUICK[..], &["undo.initial.window.ms=0"]].concat();
    let node = Node::start(&without_undo);
    node.create("gone", &["file.delete.delay.ms=100"]);
    node.create("kept", &["cleanup.policy=compact", "retention.ms=1"]);
    node.produce("gone", "a\n");
    node.tool(
        "console-producer",
        &["--topic", "kept", "--reader-property", "parse.key=true"],
        "k\tv\n",
    );
    let data = node.dir.path().join("data");
    let of = |topic: &str| -> Vec<PathBuf> {
        let named = names(&data).into_iter().filter(|name| name.starts_with(topic));
        named.map(|name| data.join(name)).collect()
    };
    assert_eq!(of("gone").len(), 1);
    let said = node.tool("topics", &["--delete", "--topic", "gone"], "");
    assert!(said.starts_with("Deleted the topic gone in the cluster "), "{said}");
    until("the directory is removed", || of("gone").is_empty());
    // Compacted topics keep what is old.
    std::thread::sleep(Duration::from_millis(500));
    assert!(node.files("kept-0").contains(&"00000000000000000000.log".to_owned()));

    // A topic of that name is created again at once.
    for round in 0..3 {
        node.create("again", &[]);
        assert_eq!(node.produce("again", "b\n"), "", "round {round}");
        node.tool("topics", &["--delete", "--topic", "again"], "");
    }
    until("recovery points are written down", || {
        std::fs::read_to_string(data.join("recovery-point-offset-checkpoint"))
            .is_ok_and(|text| text.contains("kept 0"))
    });
    let log = node.log();
    assert!(!log.contains("ERROR") && !log.contains("panicked"), "{log}");

    // A directory that the metadata knows nothing of, and one of a topic that was deleted meanwhile.
    let dir = node.kill();
    let data = dir.path().join("data");
    for name in ["stranger-0", "half-7.0123456789abcdef0123456789abcdef-delete"] {
        std::fs::create_dir(data.join(name)).expect("a directory");
        std::fs::write(data.join(name).join("00000000000000000000.log"), "").expect("a file");
    }
    let id = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAZQ";
    std::fs::write(data.join("kept-0").join("partition.metadata"), id).expect("written");
    let node = Node::start_in(dir, &without_undo);
    let data = node.dir.path().join("data");
    let has = |start: &str, end: &str| {
        names(&data).iter().any(|name| name.starts_with(start) && name.ends_with(end))
    };
    until("strays are set aside", || has("stranger-0.", "-stray") && !has("stranger", "-0"));
    until("what was being deleted is gone", || !has("half", ""));
    assert_eq!(
        node.tool(
            "console-producer",
            &["--topic", "kept", "--reader-property", "parse.key=true"],
            "k\tv\n"
        ),
        ""
    );
    assert!(has("kept-0.", "-stray") && has("kept-0", "-0"));
}

#[test]
fn a_node_started_by_nohup_survives_a_hangup() {
    let mut nohup = Command::new("nohup");
    nohup.arg(env!("CARGO_BIN_EXE_vltava"));
    let node = Node::start_by(nohup, tempfile::tempdir().expect("a folder"), &[]);
    let hung_up = Command::new("kill").args(["-HUP", &node.process.id().to_string()]).status();
    assert!(hung_up.expect("it runs").success());
    node.create("t", &[]);
    assert_eq!(node.produce("t", "record\n"), "");
    assert!(!node.log().contains("shutting down"), "{}", node.log());
}

/// Kafka's guides up to 4.0 format nodes with `controller.quorum.voters`.
#[test]
fn a_development_node_starts_on_the_directory_of_a_static_quorum() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("server.properties");
    let settings = [
        "process.roles=broker,controller",
        "node.id=1",
        "listeners=PLAINTEXT://localhost:0,CONTROLLER://localhost:0",
        "controller.listener.names=CONTROLLER",
        "controller.quorum.voters=1@localhost:9093",
        &format!("log.dirs={}", dir.path().join("data").display()),
    ];
    // Notepad saves such files.
    let text = format!("\u{feff}{}", settings.join("\r\n"));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, bytes).expect("written");
    let mut format = Command::new(env!("CARGO_BIN_EXE_vltava"));
    format.args(["storage", "format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c"]).arg(&file);
    let formatted = format.output().expect("a tool");
    assert!(formatted.status.success(), "{formatted:?}");
    let node = Node::start_in(dir, &[]);
    node.create("t", &[]);
}

#[test]
fn a_node_reports_on_sigquit_and_outlives_a_limit_on_file_sizes() {
    let mut limited = Command::new("sh");
    // Blocks of 512 or 1,024 bytes: more than the node itself needs.
    limited.args(["-c", "ulimit -f 20000; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_vltava")]);
    let node = Node::start_by(limited, tempfile::tempdir().expect("a folder"), &[]);
    node.create("large", &[]);
    node.create("small", &[]);
    let records = ["--topic", "large", "--num-records", "30000", "--record-size", "1000"];
    // A segment that has reached the limit is followed by another one.
    let said =
        node.tool("producer-perf-test", &[&records[..], &["--throughput", "-1"]].concat(), "");
    assert!(said.contains("30000 records sent"), "{said}");
    assert_eq!(node.produce("small", "record\n"), "");

    let quit = Command::new("kill").args(["-QUIT", &node.process.id().to_string()]).status();
    assert!(quit.expect("it runs").success());
    until("it reports", || node.log().contains("small-0"));
    assert!(node.log().contains("the supervision tree"), "{}", node.log());
    assert_eq!(node.produce("small", "record\n"), "");
}

#[test]
fn an_argument_that_is_not_text_is_named_in_an_error() {
    let path = std::ffi::OsString::from_vec(b"/nowhere/K\xf6ln.properties".to_vec());
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    let output = command.args(["storage", "info", "-c"]).arg(path).output().expect("it runs");
    let says = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{says}");
    assert!(says.contains("/nowhere/K\u{fffd}ln.properties: there is no such file"), "{says}");
}

#[test]
fn a_broker_that_cannot_register_ends_with_an_error() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("server.properties");
    let log = dir.path().join("log");
    let settings = [
        "process.roles=broker",
        "node.id=2",
        "listeners=PLAINTEXT://127.0.0.1:0",
        "controller.listener.names=CONTROLLER",
        // Nobody listens there.
        "controller.quorum.bootstrap.servers=127.0.0.1:1",
        "initial.broker.registration.timeout.ms=300",
        &format!("log.dirs={}", dir.path().join("data").display()),
    ];
    std::fs::write(&file, settings.join("\n")).expect("written");
    let vltava = || Command::new(env!("CARGO_BIN_EXE_vltava"));
    let format = ["storage", "format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c"];
    let formatted = vltava().args(format).arg(&file).output().expect("a tool");
    assert!(formatted.status.success(), "{formatted:?}");
    let told = std::fs::File::create(&log).expect("a log");
    let process = vltava().arg("server").arg(&file).stderr(told).spawn().expect("a process");
    let mut node = Node { process, address: String::new(), dir };
    let mut status = None;
    until("it ends", || {
        status = node.process.try_wait().expect("its state");
        status.is_some()
    });
    assert_eq!(status.and_then(|status| status.code()), Some(1));
    assert!(node.log().contains("could not register within initial.broker"), "{}", node.log());
}

#[test]
fn dashboards_find_their_series() {
    // Nobody else takes the port in between, as a rule: the system gives out others first.
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let address = free.expect("a port").to_string();
    let node = Node::start(&[&format!("metrics.prometheus.listener={address}")]);
    node.create("t", &[]);
    assert_eq!(node.produce("t", &"record\n".repeat(10)), "");
    let consume = ["--topic", "t", "--from-beginning", "--max-messages", "4", "--group", "g"];
    assert!(node.tool("console-consumer", &consume, "").contains("record"));
    let transactions = ["--topic", "t", "--num-records", "20", "--record-size", "10"];
    // One transaction: the first batch of a second may have to be sent again, and is then received twice.
    let transactions =
        [&transactions[..], &["--throughput", "100", "--transaction-duration-ms", "30000"]];
    assert!(node.tool("producer-perf-test", &transactions.concat(), "").contains("20 records"));
    let scrape = || {
        let mut stream = TcpStream::connect(&address).expect("a connection");
        stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        text
    };
    until("the group has committed", || {
        scrape()
            .contains("kafka_consumergroup_lag{consumergroup=\"g\",topic=\"t\",partition=\"0\"} ")
    });
    until("the marker is written", || {
        scrape().contains("vltava_transaction_markers_written_total 1")
    });
    let text = scrape();
    let above_zero = |series: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(series));
        line.and_then(|value| value.trim().parse::<f64>().ok()).is_some_and(|value| value > 0.0)
    };
    for series in [
        "kafka_server_brokertopicmetrics_bytesin_total ",
        "kafka_server_brokertopicmetrics_bytesin_total{topic=\"t\"}",
        "kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"}",
        "kafka_server_brokertopicmetrics_totalproducerequests_total{topic=\"t\"}",
        "kafka_server_brokertopicmetrics_totalfetchrequests_total{topic=\"t\"}",
        "kafka_network_requestmetrics_totaltimems_count{request=\"Produce\"}",
        "kafka_network_requestmetrics_totaltimems{request=\"FetchConsumer\",quantile=\"0.99\"}",
        "kafka_server_replicamanager_leadercount ",
        "kafka_controller_kafkacontroller_activecontrollercount ",
        "kafka_controller_kafkacontroller_activebrokercount ",
        "kafka_log_log_size{topic=\"t\",partition=\"0\"}",
        "kafka_log_log_numlogsegments{topic=\"t\",partition=\"0\"}",
        "kafka_cluster_partition_replicascount{topic=\"t\",partition=\"0\"}",
        "kafka_topic_partition_current_offset{topic=\"t\",partition=\"0\"}",
        "kafka_consumergroup_current_offset{consumergroup=\"g\",topic=\"t\",partition=\"0\"}",
        "kafka_consumergroup_lag_sum{consumergroup=\"g\",topic=\"t\"}",
        "kafka_server_raft_metrics_current_epoch ",
        "kafka_server_raft_metrics_current_state{state=\"leader\"}",
        "kafka_server_broker_metadata_metrics_last_applied_record_offset ",
        "kafka_network_requestmetrics_totaltimems_count_total{request=\"Produce\"}",
        "kafka_server_group_coordinator_metrics_protocol_classic_group_count ",
        "kafka_server_socket_server_metrics_connection_count{",
        "kafka_server_raftmetrics_current_state{current_state=\"leader\"}",
        "kafka_coordinator_group_groupmetadatamanager_numgroups ",
        "kafka_server_group_coordinator_metrics_group_count{protocol=\"classic\"}",
        "kafka_server_group_coordinator_metrics_num_partitions{state=\"active\"}",
        "kafka_server_group_coordinator_metrics_offset_commit_count ",
        "kafka_server_group_coordinator_metrics_group_completed_rebalance_count ",
        "kafka_server_transaction_coordinator_metrics_num_partitions{state=\"active\"}",
        "kafka_server_transaction_coordinator_metrics_transactional_id_count ",
        "kafka_server_addpartitionstotxnmanager_verificationtimems_count ",
        "kafka_server_replicamanager_produceridcount ",
        "vltava_transaction_markers_written_total ",
        "process_resident_memory_bytes ",
        "vltava_log_dir_free_bytes{",
    ] {
        let labelled = series.ends_with('{') && text.contains(series);
        assert!(labelled || above_zero(series), "{series} in {text}");
    }
    for series in [
        "kafka_coordinator_transaction_transactionmarkerchannelmanager_unknowndestinationqueuesize 0",
        "kafka_coordinator_transaction_transactionmarkerchannelmanager_logappendretryqueuesize 0",
        "kafka_server_transaction_coordinator_metrics_partition_load_time_max ",
        "kafka_server_group_coordinator_metrics_event_queue_size 0",
        "kafka_controller_controllerstats_uncleanleaderelections_total 0",
        "vltava_actor_restarts_total{supervisor=\"node/broker/partitions\"} 0",
        "kafka_log_logmanager_offlinelogdirectorycount 0",
        "kafka_server_replicamanager_partitionswithlatetransactionscount 0",
        "kafka_log_logcleaner_deadthreadcount 0",
    ] {
        assert!(text.contains(series), "{series} in {text}");
    }
    assert!(text.contains("messagesin_total{topic=\"t\"} 30"), "{text}");
    assert!(text.contains("kafka_server_replicamanager_underreplicatedpartitions 0"), "{text}");

    let status = |options: &[&str]| {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_vltava"));
        let output = tool.args(["status", "--address", &address]).args(options).output();
        String::from_utf8_lossy(&output.expect("a tool").stdout).into_owned()
    };
    let people = status(&["--actors"]);
    assert!(people.starts_with(&format!("The node at {address} is ")), "{people}");
    for part in ["node ", "─ t-0 ", "├─ publisher ", "running, for "] {
        assert!(people.contains(part), "{part} in {people}");
    }
    assert!(status(&["--json"]).starts_with("{\"name\":\"node\",\"state\":\"running\""));
}

//! Tests of each finding, on a fake machine with real directories.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::host::{Host, Lack, Volume};
use super::*;
use vltava_log::files::disk::Disk;
use vltava_log::meta_properties::MetaProperties;
use vltava_node::format::format_if_new;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, Uuid};
use vltava_runtime::system::FileSystem;

struct Fake {
    hosts: &'static [&'static str],
    taken: &'static [u16],
    open_files_max: u64,
    now: Millis,
    kind: FileSystem,
    free_bytes: u64,
    is_locked: bool,
    lacks: &'static [Lack],
}

impl Default for Fake {
    fn default() -> Self {
        Self {
            hosts: &["localhost", "node1.test", "node2.test", "node3.test"],
            taken: &[],
            open_files_max: 1 << 20,
            now: Clock::System.now(),
            kind: FileSystem::Disk,
            free_bytes: 1 << 40,
            is_locked: false,
            lacks: &[],
        }
    }
}

impl Host for Fake {
    fn addresses(&self, host: &str) -> Vec<IpAddr> {
        let known = self.hosts.contains(&host).then_some(IpAddr::from([10, 0, 0, 1]));
        host.parse().ok().or(known).into_iter().collect()
    }

    fn own_name(&self) -> String {
        "node1.test".to_owned()
    }

    fn try_port(&self, address: SocketAddr) -> io::Result<()> {
        if self.taken.contains(&address.port()) {
            Err(io::ErrorKind::AddrInUse.into())
        } else {
            Ok(())
        }
    }

    fn open_files_max(&self) -> u64 {
        self.open_files_max
    }

    fn now(&self) -> Millis {
        self.now
    }

    fn is_clock_set(&self) -> Option<bool> {
        None
    }

    fn volume(&self, _: &Path) -> io::Result<Volume> {
        Ok(Volume { kind: self.kind, device: 1, bytes: 1 << 41, free_bytes: self.free_bytes })
    }

    fn try_volume(&self, _: &Path) -> io::Result<Vec<Lack>> {
        Ok(self.lacks.to_vec())
    }

    fn may_write(&self, _: &Path) -> bool {
        true
    }

    fn is_locked(&self, _: &Path) -> bool {
        self.is_locked
    }
}

/// A formatted test node: valid by default, plus the settings that the test overrides.
struct Node {
    dir: tempfile::TempDir,
    config: Config,
}

impl Node {
    /// The node's configuration, with `settings` changed after formatting.
    fn with(&self, settings: &[(&str, &str)]) -> Config {
        let own = self
            .config
            .originals()
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .filter(|(name, _)| *name != "broker.id");
        Config::combined(own.chain(settings.iter().copied()))
    }
}

fn node(settings: &[(&str, &str)]) -> Node {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("data").display().to_string();
    let usual = [
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("advertised.listeners", "PLAINTEXT://node1.test:9092,CONTROLLER://node1.test:9093"),
        ("controller.quorum.bootstrap.servers", "node1.test:9093"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("log.dirs", &path),
    ];
    let config = Config::combined(usual.into_iter().chain(settings.iter().copied()));
    format_if_new(&config, None, Clock::System.now()).expect("it is formatted");
    Node { dir, config }
}

/// The findings, except the one about /tmp, where the tests have their folders.
fn findings(config: &Config, machine: &Fake) -> Vec<(Level, String)> {
    let mut findings = Findings::default();
    examine(config, "server.properties", machine, &mut findings);
    let all = findings.0.into_iter().map(|finding| (finding.level, finding.cause));
    all.filter(|(_, cause)| !cause.contains("is below /tmp")).collect()
}

/// Asserts that there is exactly one finding, at `level`, and that its cause contains `words`.
#[track_caller]
fn only(config: &Config, machine: &Fake, level: Level, words: &str) {
    let found = findings(config, machine);
    let [(found_level, cause)] = &found[..] else { panic!("{words}: {found:?}") };
    assert!(*found_level == level && cause.contains(words), "{words}: {found:?}");
}

#[test]
fn a_valid_node_has_no_findings() {
    let found = findings(&node(&[]).config, &Fake::default());
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn settings_that_will_not_work_are_found() {
    const THREE: &str = "1@node1.test:9093,2@node2.test:9093,3@node3.test:9093";
    for (settings, level, words) in [
        (&[("num.partition", "3")][..], Level::Warning, "did you mean num.partitions?"),
        (&[("num.io.threads", "3")], Level::Warning, "num.io.threads has no effect"),
        (
            &[("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://node1.test:9093")],
            Level::Warning,
            "PLAINTEXT is localhost",
        ),
        (
            &[
                ("advertised.listeners", "PLAINTEXT://127.0.0.1:9092"),
                ("controller.quorum.voters", THREE),
            ],
            Level::Error,
            "PLAINTEXT is 127.0.0.1",
        ),
        (
            &[(
                "advertised.listeners",
                "PLAINTEXT://nowhere.test:9092,CONTROLLER://node1.test:9093",
            )],
            Level::Error,
            "nowhere.test, which does not resolve",
        ),
        (
            &[(
                "controller.quorum.voters",
                "1@node1.test:9093,2@nowhere.test:9093,3@node3.test:9093",
            )],
            Level::Error,
            "controller.quorum.voters: nowhere.test does not resolve",
        ),
        (
            &[("controller.quorum.voters", "1@node1.test:9093,2@node2.test:9093")],
            Level::Warning,
            "2 controllers survive",
        ),
        (
            &[("controller.quorum.voters", "1@node1.test:9999")],
            Level::Warning,
            "at port 9999, and it listens on 9093",
        ),
        (&[("min.insync.replicas", "2")], Level::Warning, "nobody can write"),
        (&[("offsets.topic.replication.factor", "3")], Level::Warning, "the only one"),
    ] {
        only(&node(settings).config, &Fake::default(), level, words);
    }
}

#[test]
fn a_machine_that_is_not_ready_is_found_out() {
    let node = node(&[("metrics.prometheus.listener", "127.0.0.1:9404")]);
    let check = |machine: Fake, level, words| only(&node.config, &machine, level, words);
    let usual = Fake::default;
    check(Fake { taken: &[9092], ..usual() }, Level::Error, "PLAINTEXT://:9092 cannot be opened");
    check(Fake { taken: &[9404], ..usual() }, Level::Error, "port 9404 is taken");
    check(Fake { open_files_max: 1024, ..usual() }, Level::Warning, "may open 1024 files");
    check(Fake { kind: FileSystem::Memory, ..usual() }, Level::Warning, "is in memory");
    check(Fake { free_bytes: 5 << 20, ..usual() }, Level::Warning, "5 of 2097152 MiB");
    check(Fake { lacks: &[Lack::HardLinks], ..usual() }, Level::Warning, "has no hard links");
    check(Fake { lacks: &[Lack::Case], ..usual() }, Level::Warning, "ignores case");
    let hour = 3_600_000;
    let behind = Fake { now: Clock::System.now() - hour, ..usual() };
    check(behind, Level::Warning, "s behind");
    check(Fake { now: hour, ..usual() }, Level::Error, "years behind");
    // The ports of a running node are its own, so they are not reported.
    check(Fake { is_locked: true, taken: &[9092], ..usual() }, Level::Warning, "uses");
}

#[test]
fn optional_parts_that_would_end_the_start_are_found() {
    let console = ("console.listener", ":8080");
    let registry = ("schema.registry.listener", ":8081");
    let sound = node(&[console, registry]);
    assert!(findings(&sound.config, &Fake::default()).is_empty());
    for (taken, words) in [(&[8080], "console.listener"), (&[8081], "schema.registry.listener")] {
        only(&sound.config, &Fake { taken, ..Fake::default() }, Level::Error, words);
    }
    let tiered = ("remote.log.storage.system.enable", "true");
    for (settings, words) in [
        ([console, ("schema.registry.listener", ":8080")], "has the port of console.listener"),
        (
            [console, ("console.security.protocol", "SSL")],
            "cannot set up TLS or logins for the console",
        ),
        (
            [registry, ("schema.registry.broker.listener", "NONE")],
            "is not a listener of this broker",
        ),
        ([registry, ("encryption.keys.location", "/no/such/keys")], "encryption.keys.location"),
        ([tiered, ("remote.log.storage.manager.class.name", "NoSuchClass")], "NoSuchClass"),
    ] {
        only(&sound.with(&settings), &Fake::default(), Level::Error, words);
    }
}

#[test]
fn a_missing_directory_may_be_an_unmounted_disk() {
    let node = node(&[]);
    std::fs::remove_dir_all(node.dir.path().join("data")).expect("it is there");
    let mut findings = Findings::default();
    examine(&node.config, "server.properties", &Fake::default(), &mut findings);
    let found = findings.0.iter().find(|finding| finding.cause.ends_with("does not exist"));
    let next = found.map(|finding| &*finding.next).unwrap_or_default();
    assert!(next.starts_with("mount its disk if it has one; if it is new: vltava"), "{next}");
}

#[test]
fn log_directories_of_others_are_found() {
    let node = node(&[]);
    let data = node.dir.path().join("data");
    only(&node.with(&[("node.id", "7")]), &Fake::default(), Level::Error, "belongs to node 1");

    let other = node.dir.path().join("other");
    let both = format!("{},{}", data.display(), other.display());
    let two = node.with(&[("log.dirs", &both)]);
    let found = findings(&two, &Fake::default());
    assert!(found[0].1.ends_with("other does not exist"), "{found:?}");
    assert!(found[1].1.ends_with("are on one disk"), "{found:?}");

    std::fs::create_dir(&other).expect("a folder");
    let own = MetaProperties::read(&Disk, &data).expect("it is read").expect("it is formatted");
    let foreign = MetaProperties { cluster_id: Some(Uuid::random().to_string()), ..own };
    foreign.write(&Disk, &other).expect("it is written");
    let found = findings(&two, &Fake::default());
    assert!(found[0].1.contains("belongs to the cluster"), "{found:?}");
}

/// A certificate for `localhost` that expires at the start of `year`, with its key, in one file.
fn certificate(dir: &Path, year: i32) -> String {
    let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate().expect("a key");
    let made = parameters.self_signed(&key).expect("a certificate");
    let file = dir.join(format!("{year}.pem"));
    std::fs::write(&file, key.serialize_pem() + &made.pem()).expect("it is written");
    file.display().to_string()
}

#[test]
fn certificates_are_checked() {
    let dir = tempfile::tempdir().expect("a folder");
    let found = |file: &str| {
        let settings = [
            ("listeners", "TLS://:9094,PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("advertised.listeners", "TLS://node1.test:9094,PLAINTEXT://node1.test:9092"),
            ("listener.security.protocol.map", "TLS:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", file),
        ];
        findings(&node(&settings).config, &Fake::default())
    };
    let good = found(&certificate(dir.path(), 2090));
    let [(Level::Warning, cause)] = &good[..] else { panic!("{good:?}") };
    assert!(cause.contains("is not for the host node1.test"), "{cause}");
    let old = found(&certificate(dir.path(), 2020));
    assert!(old[0].0 == Level::Error && old[0].1.contains("has expired on 2020-01-01"), "{old:?}");
    let missing = found("/nowhere/key.pem");
    assert!(missing[0].1.contains("ssl.keystore.location=/nowhere/key.pem"), "{missing:?}");
}

#[test]
fn the_exit_code_is_for_scripts() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("server.properties");
    std::fs::write(&file, "node.id=1\n").expect("it is written");
    let file = file.display().to_string();
    let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(run(&words(&format!("check --json {file}"))), 1);
    assert_eq!(run(&words("check")), 2);
    assert_eq!(run(&words("docs")), 0);
}

#[test]
fn findings_are_for_people_and_for_programs() {
    let mut findings = Findings::default();
    findings.warning("a cause", "a step");
    assert_eq!(findings.text("f"), "warning: a cause\n  next: a step\nf: 0 errors, 1 warning\n");
    let json: serde_json::Value = serde_json::from_str(&findings.json()).expect("it is JSON");
    assert_eq!(json["ok"], true);
    assert_eq!(json["findings"][0]["next"], "a step");
}

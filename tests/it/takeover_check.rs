//! `vltava takeover check`: it finds each planted obstacle, and nothing wrong with a plain cluster.
//!
//! Nodes of Vltava stand in for those of Kafka, whose files they share; a shell with Kafka's command line stands in for
//! its process.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use vltava_metadata::MetadataVersion;
use vltava_metadata::snapshot::{Contents, SnapshotId, SnapshotWriter};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_protocol::wire::stored::metadata::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, ZkMigrationStateRecord,
};

use super::cluster::{Cluster, text, vltava};
use super::encryption::files;
use super::live::until;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
const SASL: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                    sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN";
const TLS: &str = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,TLS://127.0.0.1:0\n\
                   listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SSL";
/// A record of format 1 with the value `old`.
const OLD_RECORD: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\0\x19\x98\x0f\xaa\x1f\x01\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\0\0\0\x03old";

/// The exit code and the report.
fn check(file: &Path, options: &[&str]) -> (i32, Value) {
    let output = vltava()
        .args(["takeover", "check", "--json"])
        .arg(file)
        .args(options)
        .output()
        .expect("a tool");
    let report =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output)));
    (output.status.code().expect("an exit code"), report)
}

/// The kinds of the findings in a list of a report.
fn kinds<'a>(report: &'a Value, list: &str) -> BTreeSet<&'a str> {
    let all = report[list].as_array().expect("a list").iter();
    all.map(|finding| finding["kind"].as_str().expect("a kind")).collect()
}

/// A formatted node that does not run.
struct Node {
    dir: tempfile::TempDir,
    options: Vec<&'static str>,
    process: Option<Child>,
    taken: Option<TcpListener>,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let node = Self { dir, options: vec!["--offline"], process: None, taken: None };
        node.set(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:9\nlog.dirs=$DIR/a,$DIR/b",
        );
        node.format("a", CLUSTER_ID, "AAAAAAAAAAAAAAAAAAABAA");
        node.format("b", CLUSTER_ID, "AAAAAAAAAAAAAAAAAAACAA");
        node.segment(0, &batch());
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn expand(&self, text: &str) -> String {
        let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/src/network/tls/tests/stores");
        text.replace("$DIR", &self.dir.path().display().to_string()).replace("$STORES", stores)
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().expect("a folder")).expect("made");
        fs::write(self.path(name), bytes).expect("written");
    }

    /// Adds lines to the settings. The last value of a key counts.
    fn set(&self, lines: &str) {
        let old = fs::read_to_string(self.path("server.properties")).unwrap_or_default();
        self.put("server.properties", format!("{old}{}\n", self.expand(lines)));
    }

    fn format(&self, dir: &str, cluster: &str, id: &str) {
        let text = format!("version=1\nnode.id=1\ncluster.id={cluster}\ndirectory.id={id}\n");
        self.put(&format!("{dir}/meta.properties"), text);
    }

    fn segment(&self, offset: i64, bytes: &[u8]) {
        self.put(&format!("a/orders-0/{offset:020}.log"), bytes);
    }

    /// Gives the metadata log a snapshot with one record besides the metadata version.
    fn metadata(&self, record: MetadataRecord) {
        let id = SnapshotId { offset: 5, epoch: 1 };
        let version = MetadataVersion::LATEST;
        let mut writer = SnapshotWriter::new(id, &Contents::default(), 0);
        for record in [feature("metadata.version", version.level()), record] {
            writer.append(&record, version).expect("it is encoded");
        }
        self.put(&format!("a/__cluster_metadata-0/{}", id.file_name()), writer.finish());
    }

    /// Starts a process that looks like Kafka: `first` runs before it, `java` has the options of its VM.
    fn run(&mut self, first: &str, java: &str, arguments: &str) {
        let line = self
            .expand(&format!("java -Xmx1G {java} kafka.Kafka $DIR/server.properties {arguments}"));
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{first} touch ready; read line")])
            .args(line.split_whitespace());
        command.current_dir(self.dir.path()).env("SECRET", "3").stdin(Stdio::piped());
        self.process = Some(command.spawn().expect("a shell"));
        until("the shell runs", || self.path("ready").exists());
    }

    fn check(&self) -> (i32, Value) {
        check(&self.path("server.properties"), &self.options)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Waiting closes its input, which ends it.
        let _ = self.process.take().map(|mut process| process.wait());
    }
}

fn batch() -> Vec<u8> {
    let mut batch = BatchBuilder::new();
    batch.append(0, None, Some(b"a value"));
    batch.build().to_vec()
}

fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
        ..Default::default()
    })
}

fn setting(resource_type: i8, owner: &str, name: &str, value: &str) -> MetadataRecord {
    let resource_name = owner.to_owned();
    let name = name.to_owned();
    let value = Some(value.to_owned());
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name,
        name,
        value,
        ..Default::default()
    })
}

fn migration(zk_migration_state: i8) -> MetadataRecord {
    MetadataRecord::ZkMigrationState(ZkMigrationStateRecord {
        zk_migration_state,
        ..Default::default()
    })
}

/// The kind of an obstacle, words of its finding, and the way to plant it.
type Planted = (&'static str, &'static str, fn(&mut Node));

/// Demands that each obstacle is found, and nothing else.
fn assert_found(planted: &[Planted], options: &[&'static str]) {
    for (kind, words, plant) in planted {
        let mut node = Node::new();
        node.options.extend(options);
        plant(&mut node);
        let (code, report) = node.check();
        let obstacles = &report["obstacles"];
        assert_eq!(
            (code, kinds(&report, "obstacles")),
            (1, BTreeSet::from([*kind])),
            "{words}: {obstacles:#}"
        );
        assert!(obstacles.to_string().contains(words), "{words}: {obstacles:#}");
        assert!(!report.to_string().contains("hunter2"), "a password is shown: {report:#}");
    }
}

#[test]
fn obstacles_in_the_settings_are_found() {
    let planted: &[Planted] = &[
        ("plug-in", "a.Ranger", |it| it.set("authorizer.class.name=a.Ranger")),
        ("plug-in", "a.Names", |it| {
            it.set("listener.name.plaintext.principal.builder.class=a.Names")
        }),
        ("plug-in", "a.Ldap", |it| {
            it.set("listener.name.x.plain.sasl.server.callback.handler.class=a.Ldap")
        }),
        ("plug-in", "a.Policy", |it| it.set("create.topic.policy.class.name=a.Policy")),
        ("plug-in", "a.Cruise", |it| {
            it.set("metric.reporters=org.apache.kafka.common.metrics.JmxReporter,a.Cruise")
        }),
        ("plug-in", "a.Quota", |it| it.set("client.quota.callback.class=a.Quota")),
        ("plug-in", "a.Sticky", |it| it.set("group.consumer.assignors=uniform,a.Sticky")),
        ("plug-in", "a.Near", |it| it.set("replica.selector.class=a.Near")),
        ("plug-in", "a.Vault", |it| it.set("config.providers=v\nconfig.providers.v.class=a.Vault")),
        ("provider", "none:rack", |it| it.set("broker.rack=${file:$DIR/none:rack}")),
        ("zookeeper", "runs with ZooKeeper", |it| {
            it.put("server.properties", "broker.id=1\nzookeeper.connect=zk:2181")
        }),
        ("migration", "migration.enable", |it| it.set("zookeeper.metadata.migration.enable=true")),
        ("setting", "log.segment.bytes", |it| it.set("log.segment.bytes=1000")),
        ("setting", "replica.fetch.wait.max.ms", |it| it.set("replica.fetch.wait.max.ms=99000")),
        ("encoding", "broker.rack", |it| it.set("broker.rack=Köln")),
        ("encoding", "log.retention.hours", |it| {
            let old = fs::read_to_string(it.path("server.properties")).expect("it is there");
            it.put("server.properties", format!("\u{feff}log.retention.hours=1\r\n{old}"));
        }),
        ("protection", "PKCS11", |it| {
            it.set(&format!("{TLS}\nssl.keystore.type=PKCS11\nssl.keystore.location=$STORES/java-ec.p12\nssl.keystore.password=hunter2"))
        }),
        ("protection", "password", |it| {
            it.set(&format!(
                "{TLS}\nssl.keystore.location=$STORES/java-rsa.jks\nssl.keystore.password=hunter2"
            ))
        }),
        ("protection", "own login modules", |it| {
            it.set(&format!("{SASL}\nlistener.name.plaintext.plain.sasl.jaas.config=a.LdapModule required password=\"hunter2\";"))
        }),
        ("certificate", "has expired on 2020-01-01", |it| {
            let mut parameters =
                rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
            parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
            let key = rcgen::KeyPair::generate().expect("a key");
            it.put(
                "old.pem",
                key.serialize_pem() + &parameters.self_signed(&key).expect("a certificate").pem(),
            );
            it.set(&format!("{TLS}\nssl.keystore.type=PEM\nssl.keystore.location=$DIR/old.pem"));
        }),
        ("port", "is taken", |it| {
            let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
            it.set(&format!(
                "metrics.prometheus.listener={}",
                taken.local_addr().expect("it is bound")
            ));
            it.taken = Some(taken);
        }),
        ("rights", "chown -R 54321", |it| it.options.extend(["--user", "54321"])),
    ];
    assert_found(planted, &[]);
}

#[test]
fn obstacles_in_the_directories_are_found() {
    let planted: &[Planted] = &[
        ("directory", "does not exist", |it| it.set("log.dirs=$DIR/a,$DIR/unmounted")),
        ("directory", "version 2 is unknown", |it| it.put("b/meta.properties", "version=2")),
        ("directory", "more than one", |it| it.put("b/orders-0/00000000000000000000.log", "")),
        ("directory", "has the metadata log", |it| {
            it.put("b/__cluster_metadata-0/quorum-state", "")
        }),
        ("node-id", "belongs to node 1", |it| {
            it.set("node.id=2\ncontroller.quorum.voters=2@127.0.0.1:9")
        }),
        ("cluster-id", "another", |it| it.format("b", "another", "AAAAAAAAAAAAAAAAAAACAA")),
        ("directory-id", "same directory.id", |it| {
            it.format("b", CLUSTER_ID, "AAAAAAAAAAAAAAAAAAABAA")
        }),
        ("zookeeper", "never been used", |it| {
            it.put("a/meta.properties", format!("version=0\nbroker.id=1\ncluster.id={CLUSTER_ID}"))
        }),
        ("old-format", "topic orders", |it| it.segment(0, OLD_RECORD)),
        ("old-format", "topic orders", |it| it.segment(0, &[&batch(), OLD_RECORD].concat())),
        ("tiered", "is not a directory", |it| {
            it.set(
                "remote.log.storage.system.enable=true\nrsm.config.chunk.size=4194304\n\
                 rsm.config.storage.root=$DIR/none\n\
                 remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager\n\
                 rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            )
        }),
        ("damage", "at byte 0", |it| {
            let mut bytes = batch();
            bytes[65] ^= 1;
            it.segment(0, &bytes);
            it.segment(1, b"");
        }),
        ("move", "orders-0", |it| it.put(&format!("b/orders-0.{}-future/x", "a".repeat(32)), "")),
        ("metadata-log", "metadata.version 99", |it| it.metadata(feature("metadata.version", 99))),
        ("feature", "vendor.version=1", |it| it.metadata(feature("vendor.version", 1))),
        ("migration", "not finished", |it| it.metadata(migration(1))),
        ("tiered", "topic orders", |it| {
            it.metadata(setting(2, "orders", "remote.storage.enable", "true"))
        }),
        ("topic-setting", "segment.bytes", |it| {
            it.metadata(setting(2, "orders", "segment.bytes", "100"))
        }),
        ("dynamic-setting", "log.segment.bytes of all brokers", |it| {
            it.metadata(setting(4, "", "log.segment.bytes", "100"))
        }),
        ("plug-in", "metric.reporters of broker 1", |it| {
            it.metadata(setting(4, "1", "metric.reporters", "a.Cruise"))
        }),
    ];
    assert_found(planted, &[]);
}

#[test]
fn obstacles_in_the_process_are_found() {
    let planted: &[Planted] = &[
        ("agent", "metrics.prometheus.listener=:7071", |it| {
            it.run("", "-javaagent:/jmx_prometheus_javaagent.jar=7071:/r.yml", "")
        }),
        ("jvm-switch", "socksProxyHost", |it| {
            it.run("", "-DsocksProxyHost=p -Djavax.net.ssl.keyStorePassword=hunter2", "")
        }),
        ("jvm-switch", "login.config", |it| {
            it.put("jaas", "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required username=\"a\" password=\"hunter2\" user_a=\"hunter2\"; };");
            it.set(SASL);
            it.run("", "-Djava.security.auth.login.config=jaas", "");
        }),
        ("override", "ssl.key.password", |it| {
            it.run("", "", "--override ssl.key.password=hunter2")
        }),
        ("environment", "SECRET", |it| {
            it.set("num.partitions=${env:SECRET}");
            it.run("", "", "");
        }),
        ("path", "log.dirs", |it| {
            it.set("log.dirs=a,b");
            it.run("", "", "");
        }),
        ("open-files", "256 files", |it| it.run("ulimit -n 256;", "", "")),
    ];
    assert_found(planted, &[]);
}

#[test]
fn obstacles_on_the_way_back_are_found() {
    let planted: &[Planted] = &[
        ("encryption", "orders-0", |it| it.put("a/orders-0/encryption-keys", "")),
        ("encryption", "topic orders", |it| {
            it.metadata(setting(2, "orders", "encryption.key", "k"))
        }),
        ("own-setting", "share.key.order", |it| {
            it.metadata(setting(32, "g", "share.key.order", "true"))
        }),
        ("own-setting", "revoked", |it| it.set("ssl.crl.location=$STORES/house.crl")),
        ("provider", "config.providers", |it| {
            it.put("rack", "a=b");
            it.set("broker.rack=${file:$DIR/rack:a}");
        }),
        ("directory", "lost+found", |it| it.put("b/lost+found/x", "")),
        ("setting", "connections.max.idle.ms", |it| it.set("connections.max.idle.ms=50")),
        ("move", "orders-0", |it| it.put(&format!("b/orders-0.{}-future/x", "a".repeat(32)), "")),
        ("feature", "Kafka 4.1 does not know", |it| {
            it.metadata(feature("share.version", 2));
            it.options.extend(["--kafka", "4.1"]);
        }),
    ];
    assert_found(planted, &["--back"]);
}

#[test]
fn one_obstacle_hides_no_other_and_nothing_is_changed() {
    let mut node = Node::new();
    node.set("authorizer.class.name=a.A\nalter.config.policy.class.name=a.B\nlog.segment.bytes=1\nbroker.rack=${env:NOT_SET}");
    node.set("replica.fetch.wait.max.ms=99000\ngroup.consumer.heartbeat.interval.ms=1\nqueued.max.request.bytes=5");
    node.segment(0, OLD_RECORD);
    node.metadata(setting(2, "orders", "remote.storage.enable", "true"));
    node.run("", "-DsocksProxyHost=p", "");
    let contents = || {
        let mut paths = Vec::new();
        files(node.dir.path(), &mut paths);
        paths.into_iter().map(|path| (fs::read(&path).ok(), path)).collect::<BTreeSet<_>>()
    };
    let before = contents();
    let (_, report) = node.check();
    assert_eq!(report["obstacles"].as_array().map(Vec::len), Some(10), "{report:#}");
    assert_eq!(contents(), before);
}

#[test]
fn leftovers_of_zookeeper_and_a_half_written_batch_are_no_obstacles() {
    let mut node = Node::new();
    node.put("a/meta.properties", format!("version=0\nbroker.id=1\ncluster.id={CLUSTER_ID}"));
    node.metadata(migration(3));
    node.set("zookeeper.connect=zk:2181\ninter.broker.protocol.version=3.9\nmetrics.prometheus.listener=127.0.0.1:0");
    node.segment(0, &[&batch()[..], &batch()[..40]].concat());
    node.run("", "-Djava.security.auth.login.config=unused -javaagent:jmx_prometheus_javaagent.jar=7071:r.yml", "");
    let (code, report) = node.check();
    assert_eq!((code, kinds(&report, "obstacles")), (0, BTreeSet::new()), "{report:#}");
    assert_eq!(report["time"]["unsynced_bytes"], batch().len() + 40);
}

#[test]
fn a_plain_cluster_has_no_obstacle_until_it_gets_one() {
    let mut cluster = Cluster::combined(3, &[]);
    cluster.create("orders", 3, 3);
    cluster.tool("console-producer", &["--topic", "orders"], "one\ntwo\n");
    cluster.await_healthy();
    let file = cluster.dir(1).join("server.properties");
    let bootstrap = cluster.bootstrap();
    for options in [&[][..], &["--back", "-b", &bootstrap]] {
        let (code, report) = check(&file, options);
        assert_eq!((code, kinds(&report, "unchecked")), (0, BTreeSet::new()), "{report:#}");
        // The test machine may have little disk space, or a low limit of open files.
        assert!(
            kinds(&report, "differences").is_subset(&["disk", "open-files"].into()),
            "{report:#}"
        );
        let process = format!("process {}", cluster.process_id(1));
        assert!(report["subject"].to_string().contains(&process), "{report:#}");
        assert_eq!(report["time"]["partitions"], 3);
    }

    // A migration from ZooKeeper leaves the version of the directory at 0.
    cluster.stop(3);
    until("the stopped node is missed", || {
        kinds(&check(&file, &[]).1, "obstacles").contains("health")
    });
    let meta = cluster.dir(3).join("data/meta.properties");
    let old = fs::read_to_string(&meta).expect("it is formatted");
    fs::write(&meta, old.replace("version=1", "version=0").replace("node.id", "broker.id"))
        .expect("written");
    cluster.start(3);
    cluster.await_healthy();

    cluster.create("single", 3, 1);
    until("the single replica is found", || {
        kinds(&check(&file, &[]).1, "obstacles") == ["replicas"].into()
    });
}

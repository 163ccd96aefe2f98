//! Tests of the rules for clusters that the process tests cannot set up: of other releases, with ZooKeeper, with bad
//! disks.

use std::collections::BTreeMap;

use super::command_line::CommandLine;
use super::look::cluster::Facts;
use super::*;
use vltava_metadata::bootstrap::default_levels;
use vltava_planner::layout::Layout;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::api_key::ApiKey;

fn settings(pairs: &[(&str, &str)]) -> Settings {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// A new cluster of three nodes of a release.
fn cluster(release: &str) -> Facts {
    let version = MetadataVersion::from_name(release).expect("a release");
    let ours = ApiKey::all().filter(|api| !api.versions().is_empty());
    let apis = ours.map(|api| (api.code(), (*api.versions().start(), *api.versions().end())));
    Facts {
        features: default_levels(version),
        releases: (1..=3).map(|id| (id, version.level())).collect(),
        apis: BTreeMap::from([("broker 1".to_owned(), apis.collect())]),
        layout: Some(Layout {
            voters: (1..=3).map(|id| (id, true)).collect(),
            ..Layout::for_tests(&["", "", ""], &[&[1, 2, 3]])
        }),
        ..Facts::default()
    }
}

/// The findings of a level for node 1, as `kind: place: cause`.
fn found(facts: &Facts, way: Way, level: Level) -> Vec<String> {
    let mut findings = Findings::default();
    judge::cluster::judge(facts, way, &Settings::new(), &mut findings);
    judge::cluster::judge_node(facts, &Config::combined([]), &[], way, &mut findings);
    findings
        .with_level(level)
        .map(|it| format!("{}: {}: {}", it.kind, it.place, it.cause))
        .collect()
}

fn set_api(facts: &mut Facts, api: ApiKey, range: (i16, i16)) {
    facts.apis.entry("broker 1".to_owned()).or_default().insert(api.code(), range);
}

fn layout(facts: &mut Facts) -> &mut Layout {
    facts.layout.as_mut().expect("the cluster has answered")
}

#[test]
fn a_plain_cluster_of_each_release_has_no_obstacle() {
    for release in ["3.9", "4.0", "4.1", "4.2", "4.3", "4.4"] {
        for way in [Way::In, Way::Back(None)] {
            assert_eq!(found(&cluster(release), way, Level::Obstacle), [""; 0], "{release}");
        }
    }
    assert_eq!(found(&cluster("4.4"), Way::In, Level::Difference), [""; 0]);
}

#[test]
fn each_obstacle_of_a_cluster_is_found_alone() {
    type Plant = fn(&mut Facts);
    let planted: [(Plant, &str); 15] = [
        (
            |it| {
                drop(it.topics.insert("t".into(), settings(&[("confluent.tier.enable", "TRUE ")])))
            },
            "tiered: topic t: confluent.tier.enable",
        ),
        (
            |it| {
                drop(
                    it.files
                        .insert(2, settings(&[("principal.builder.class", "org.apache.kafka.B")])),
                )
            },
            "plug-in: principal.builder.class of broker 2",
        ),
        (
            |it| _ = it.releases.insert(2, 20),
            "release: node 2: Vltava does not run beside Kafka 3.8",
        ),
        (
            |it| _ = it.features.insert("metadata.version".into(), 99),
            "feature: metadata.version=99",
        ),
        (
            |it| _ = it.features.insert("metadata.version".into(), 3),
            "feature: metadata.version=3: Vltava needs",
        ),
        (|it| _ = it.features.insert("group.version".into(), 2), "feature: group.version=2"),
        (|it| set_api(it, ApiKey::LeaderAndIsr, (0, 7)), "zookeeper: broker 1"),
        (
            |it| set_api(it, ApiKey::AlterPartition, (0, 1)),
            "release: broker 1: it has no version of AlterPartition",
        ),
        (
            |it| it.offline_dirs.push((2, "/d".into())),
            "disk: broker 2: its log directory /d is offline",
        ),
        (|it| drop(it.moves.insert(3, [TopicPartition::new("t", 0)].into())), "move: broker 3"),
        (
            |it| drop(it.files.insert(2, settings(&[("principal.builder.class", "a.B")]))),
            "plug-in: principal.builder.class of broker 2",
        ),
        (
            |it| it.refusals.push(("the broker at h:1".into(), "no".into())),
            "connection: the broker at h:1",
        ),
        (|it| layout(it).voters.clear(), "health: the controllers"),
        (
            |it| layout(it).partitions.values_mut().for_each(|it| it.in_sync = vec![2, 3]),
            "health: 1 partition",
        ),
        (
            |it| layout(it).partitions.values_mut().for_each(|it| it.min_in_sync = 3),
            "replicas: 1 partition: below min",
        ),
    ];
    for (plant, begins) in planted {
        let mut facts = cluster("4.4");
        plant(&mut facts);
        let found = found(&facts, Way::In, Level::Obstacle);
        assert!(found.len() == 1 && found[0].starts_with(begins), "{begins}: {found:?}");
    }
}

#[test]
fn an_older_release_has_differences() {
    let mut facts = cluster("3.9");
    set_api(&mut facts, ApiKey::Fetch, (0, 17));
    set_api(&mut facts, ApiKey::ControlledShutdown, (0, 3));
    set_api(&mut facts, ApiKey::AlterPartitionReassignments, (0, 0));
    let defaults =
        [("log.message.timestamp.after.max.ms", "9223372036854775807"), ("num.partitions", "1")];
    facts.defaults.insert(1, settings(&defaults));
    facts.topics.insert("t".into(), settings(&[("message.format.version", "2.0")]));
    assert_eq!(found(&facts, Way::In, Level::Obstacle), [""; 0]);
    let found = found(&facts, Way::In, Level::Difference);
    let words = [
        "Kafka 3.9 does not",
        "AlterPartitionReassignments",
        "before Kafka 2.1",
        "ignores message.format.version",
        "807 to 3600000",
    ];
    assert_eq!(found.len(), words.len(), "{found:?}");
    for (line, words) in found.iter().zip(words) {
        assert!(line.contains(words), "{words}: {line}");
    }
}

#[test]
fn the_way_back_needs_a_release_that_knows_the_features() {
    let mut facts = cluster("4.0");
    facts.features.insert("eligible.leader.replicas.version".into(), 1);
    let back =
        |release| found(&facts, Way::Back(MetadataVersion::from_name(release)), Level::Obstacle);
    assert_eq!(back("4.0"), [""; 0]);
    assert_eq!(back("3.9").len(), 4, "{:?}", back("3.9"));
}

#[test]
fn the_way_back_loses_the_registry_and_the_validation() {
    let mut facts = cluster("4.4");
    facts.topics.insert("a".into(), settings(&[("redpanda.key.schema.id.validation", "true")]));
    facts.topics.insert("b".into(), settings(&[("confluent.value.schema.validation", "false")]));
    facts.files.insert(2, settings(&[("schema.registry.listener", ":8081")]));
    let found = found(&facts, Way::Back(None), Level::Obstacle);
    assert_eq!(found.len(), 2, "{found:?}");
    let validation = "validation: topic a (redpanda.key.schema.id.validation): ";
    assert!(found[0].starts_with(validation), "{found:?}");
    assert!(found[1].starts_with("own-setting: schema.registry.listener of broker 2"), "{found:?}");
}

#[test]
fn a_harmless_value_in_the_file_does_not_hide_a_dynamic_master_key() {
    let mut facts = cluster("4.4");
    let mut findings = Findings::default();
    facts.dynamic.insert(None, settings(&[("log.encryption.key", "k")]));
    let known = settings(&[("log.encryption.key", "none")]);
    judge::cluster::judge(&facts, Way::Back(None), &known, &mut findings);
    assert_eq!(findings.with_level(Level::Obstacle).count(), 1);
}

#[test]
fn a_node_whose_files_were_not_read_does_not_pass() {
    let mut findings = Findings::default();
    findings.unchecked("cluster", "the cluster", "it was not contacted", "");
    assert_eq!(exit_code(&findings, true), 0);
    findings.unchecked("directory", "/data", "this user may not read all of it", "");
    assert_eq!(exit_code(&findings, true), UNANSWERED);
}

#[test]
fn a_store_that_is_not_built_in_is_an_obstacle() {
    let obstacles = |class: &str| {
        let config = Config::combined([
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.storage.manager.class.name", class),
            ("rsm.config.dir", "/copies"),
        ]);
        let mut findings = Findings::default();
        judge::cluster::judge_node(&cluster("4.4"), &config, &[], Way::In, &mut findings);
        findings.with_level(Level::Obstacle).count()
    };
    assert_eq!(obstacles("org.apache.kafka.server.log.remote.storage.LocalTieredStorage"), 0);
    assert_eq!(obstacles("com.example.Store"), 1);
}

#[test]
fn an_invalid_setting_of_the_remote_log_metadata_is_an_obstacle() {
    let obstacles = |partitions: &str| {
        let class = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage";
        let config = Config::combined([
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.storage.manager.class.name", class),
            ("rsm.config.dir", "/copies"),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", partitions),
        ]);
        let mut findings = Findings::default();
        judge::cluster::judge_node(&cluster("4.4"), &config, &[], Way::In, &mut findings);
        findings.with_level(Level::Obstacle).count()
    };
    assert_eq!((obstacles("5"), obstacles("0")), (0, 1));
}

#[test]
fn command_lines_are_read() {
    let read = |line: &str| {
        let variables = settings(&[("JAVA_TOOL_OPTIONS", "-Da=0 '-Db=2'")]);
        CommandLine::new(&command_line::words(line), &variables)
    };
    let kafka = read(
        "/usr/bin/java -Da=1 -Dlog4j.configuration=log4j.properties -javaagent:/jmx_prometheus_javaagent.jar=[::1]:7071:/r.yml \
         -cp /vltava/* kafka.Kafka config/s.properties --override x=1 --override=y=a=b",
    );
    assert!(kafka.is_node && !kafka.is_vltava);
    assert_eq!((kafka.switches()["a"], kafka.switches()["b"]), ("1", "2"));
    assert_eq!(
        (kafka.file.as_deref(), kafka.exporter_port()),
        (Some("config/s.properties"), Some(7071))
    );
    assert_eq!(kafka.overrides, settings(&[("x", "1"), ("y", "a=b")]));
    let ours = read("/usr/bin/vltava server --override x=1 /etc/s");
    assert!(ours.is_node && ours.is_vltava && ours.file.as_deref() == Some("/etc/s"));
    assert!(!read("vltava takeover check s.properties").is_node && !read("").is_node);
}

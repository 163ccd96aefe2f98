//! The planner of `apply`: its steps, and the consent that each needs. The cluster is a model in memory.

use super::model::{Item, Topic};
use super::present::Present;
use super::record::Record;
use super::steps::{Action, Plan, Step};
use super::wanted::Wanted;
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase};

const NOTHING: &str = "{}";
const ANN_READS: &str =
    "users: {ann: {acls: [{resource: topic, name: orders, operations: [Read]}]}}";

/// What a cluster has, and what `apply` has recorded in it.
struct Cluster {
    present: Present,
    record: Record,
}

fn try_read(yaml: &str) -> Result<Wanted, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), yaml).unwrap();
    Wanted::read(&[file.path().display().to_string()], false)
}

fn read(yaml: &str) -> Wanted {
    try_read(yaml).unwrap()
}

impl Cluster {
    /// An empty cluster of Vltava with ACLs, whose brokers have Kafka's defaults.
    fn new() -> Self {
        let defaults = [("num.partitions", "1"), ("default.replication.factor", "1")];
        let present = Present {
            defaults: Some(defaults.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            is_vltava: true,
            has_acls: true,
            ..Present::default()
        };
        Self { present, record: Record::empty() }
    }

    /// A cluster to which `yaml` has been applied.
    fn with(yaml: &str) -> Self {
        let mut cluster = Self::new();
        cluster.apply(yaml);
        cluster
    }

    /// The text that `vltava plan` prints.
    fn plan(&self, yaml: &str) -> String {
        Plan::new(&read(yaml), &self.present, &self.record).unwrap().text()
    }

    /// The reason why the cluster cannot have `yaml`.
    fn refusal(&self, yaml: &str) -> String {
        Plan::new(&read(yaml), &self.present, &self.record).err().expect("it is refused")
    }

    /// Does what `vltava apply` does with every consent: it carries out steps until none is left.
    fn apply(&mut self, yaml: &str) {
        let wanted = read(yaml);
        for _ in 0..=super::ROUNDS_MAX {
            let plan = Plan::new(&wanted, &self.present, &self.record).unwrap();
            if plan.steps.is_empty() {
                self.record.own = plan.after;
                return;
            }
            self.record.own = plan.during;
            for step in plan.steps {
                self.carry_out(&wanted, step);
            }
        }
        panic!("steps are left:\n{}", self.plan(yaml));
    }

    fn carry_out(&mut self, wanted: &Wanted, step: Step) {
        let present = &mut self.present;
        match (step.item, step.action) {
            (Item::Topic(name), Action::Create(topic)) => {
                present.topics.insert(name, topic);
            }
            (Item::Topic(name), Action::Grow(count)) => {
                present.topics.get_mut(&name).unwrap().partitions = Some(count);
            }
            (Item::Topic(name), Action::Alter(changes)) => {
                let config = &mut present.topics.get_mut(&name).unwrap().config;
                for (key, [_, new]) in changes {
                    match new {
                        Some(value) => config.insert(key, value),
                        None => config.remove(&key),
                    };
                }
            }
            (Item::Mirror(link, name), Action::Set(..)) => {
                present.topics.insert(name.clone(), Topic::default());
                present.mirrors.insert(name, Mirror { link, ..Mirror::default() });
            }
            (item, Action::Set(_, value)) => {
                if let Item::Link(name) | Item::LinkSetting(name, _) = &item {
                    let link = wanted.link(name);
                    let synced = link.filter("topic.properties");
                    present.links.insert(name.clone(), (link, synced));
                }
                present.items.insert(item, value);
            }
            (item, Action::Remove) => {
                present.items.remove(&item);
            }
            (item, action) => panic!("{item} cannot have {action:?}"),
        }
    }

    /// Changes a setting of `orders` as an operator would, behind the files' back.
    fn set_by_hand(&mut self, key: &str, value: &str) {
        let topic = self.present.topics.get_mut("orders").unwrap();
        topic.config.insert(key.to_owned(), value.to_owned());
    }
}

/// A file with the topic `orders`, which has these settings.
fn orders(settings: &str) -> String {
    format!("topics: {{orders: {{config: {{{settings}}}}}}}")
}

/// A file with the link `east`, which mirrors `orders` and has these further settings.
fn link(settings: &str) -> String {
    format!(
        "links: {{east: {{topics: [orders], config: {{bootstrap.servers: 'a:1', {settings}}}}}}}"
    )
}

/// The options that the way from the file `before` to the file `after` needs. There must be a step.
fn consent(before: &str, after: &str) -> Vec<&'static str> {
    let cluster = Cluster::with(before);
    let plan = Plan::new(&read(after), &cluster.present, &cluster.record).unwrap();
    assert!(!plan.steps.is_empty(), "no step leads from {before} to {after}");
    plan.steps.into_iter().flat_map(|step| step.needs).collect()
}

#[test]
fn a_file_that_was_applied_needs_no_further_step() {
    let yaml = format!("{}\n{ANN_READS}", orders("retention.ms: 1000"));
    let mut cluster = Cluster::new();
    assert_eq!(
        cluster.plan(&yaml),
        "+ topic orders: partitions=(default); replicas=(default); retention.ms=1000\n\
         + User:ann: allow Read on topic orders\n"
    );

    cluster.apply(&yaml);
    assert_eq!(cluster.plan(&yaml), "");
}

#[test]
fn times_and_sizes_take_the_units_of_the_commands() {
    let file = |time: &str, size: &str| {
        let topics = orders(&format!("retention.ms: {time}, retention.bytes: {size}"));
        let links = link(&format!("mirror.topic.config.retention.ms: {time}"));
        let limits = format!("tenants: {{shop.: {{disk: {size}}}}}");
        let quotas = format!("quotas: [{{user: ann, producer_byte_rate: {size}}}]");
        [topics, links, limits, quotas].join("\n").replace("topics: [orders], ", "")
    };
    let cluster = Cluster::with(&file("2592000000", "10737418240"));
    assert_eq!(cluster.plan(&file("30d", "10GiB")), "");
}

/// A file with an ACL of `ann` for reading topics, which has these further fields.
fn acl_with(fields: &str) -> String {
    format!("users: {{ann: {{acls: [{{resource: topic, operations: [Read], {fields}}}]}}}}")
}

#[test]
fn a_prefix_looks_different_from_a_name_with_a_star() {
    for (fields, shown) in [
        ("name: pay, pattern: prefixed", "each topic with the prefix pay"),
        ("name: pay*", "topic pay* (a literal name, in which * is no wildcard)"),
        ("name: '*'", "topic *"),
    ] {
        let plan = Cluster::new().plan(&acl_with(fields));
        assert_eq!(plan, format!("+ User:ann: allow Read on {shown}\n"));
    }
}

#[test]
fn an_empty_value_is_not_taken_for_the_default() {
    for field in ["pattern", "permission", "host"] {
        for empty in ["null", "''"] {
            let refusal =
                try_read(&acl_with(&format!("name: pay, {field}: {empty}"))).err().unwrap();
            assert!(refusal.contains(&format!(":1: the {field} of an ACL is empty")), "{refusal}");
        }
    }
    assert!(try_read("owner:\ntopics: {}").err().unwrap().contains("owner is empty"));
}

#[test]
fn a_topic_is_never_removed_and_never_shrinks() {
    let cluster = Cluster::with("topics: {orders: {partitions: 3, replicas: 2}}");
    assert_eq!(cluster.plan(NOTHING), "");
    assert_eq!(cluster.plan("topics: {orders: {partitions: 6}}"), "~ topic orders: 6 partitions\n");
    assert_eq!(
        cluster.plan("topics: {orders: {partitions: 2, replicas: 3}}"),
        "! topic orders has 3 partitions, and cannot get 2\n\
         ! topic orders has 2 replicas, not 3: `reassign-partitions` changes that\n"
    );
}

#[test]
fn a_setting_that_can_delete_records_needs_allow_loss() {
    for (before, after) in [
        ("retention.ms: 2000", "retention.ms: 1000"),
        ("retention.ms: -1", "retention.ms: 1000"),
        ("", "retention.ms: 1000"),
        ("", "retention.bytes: 1000000"),
        ("", "cleanup.policy: compact"),
        ("cleanup.policy: compact", "cleanup.policy: delete"),
        ("remote.storage.enable: true", "remote.storage.enable: false"),
        ("", "remote.log.delete.on.disable: true"),
        ("", "unclean.leader.election.enable: true"),
    ] {
        assert_eq!(consent(&orders(before), &orders(after)), ["allow-loss"], "{before} to {after}");
    }
}

#[test]
fn a_setting_that_shows_masked_fields_needs_allow_unmask() {
    for (before, after) in [
        ("masked.tags: [PII, CARD]", "masked.tags: PII"),
        ("masked.tags: PII", "masked.tags: PII, pseudonym.tags: PII"),
        ("masked.tags: PII", "masked.tags: PII, iceberg.unmasked.tags: PII"),
        ("encryption.key: first", "encryption.key: none"),
    ] {
        assert_eq!(
            consent(&orders(before), &orders(after)),
            ["allow-unmask"],
            "{before} to {after}"
        );
    }
    let new_topic = orders("masked.tags: PII, iceberg.unmasked.tags: PII");
    assert_eq!(consent(NOTHING, &new_topic), ["allow-unmask"]);
}

#[test]
fn a_setting_that_keeps_or_hides_more_needs_no_consent() {
    for (before, after) in [
        ("retention.ms: 1000", "retention.ms: 2000"),
        ("retention.ms: 1000", "retention.ms: -1"),
        ("retention.ms: 1000", ""),
        ("masked.tags: PII", "masked.tags: [PII, CARD]"),
        ("encryption.key: first", "encryption.key: second"),
        ("", "max.message.bytes: 1000"),
    ] {
        assert_eq!(consent(&orders(before), &orders(after)), [""; 0], "{before} to {after}");
    }
}

#[test]
fn a_first_retention_needs_consent_if_the_brokers_defaults_are_unknown() {
    let a_year = orders("retention.ms: 31536000000");
    let step = "~ topic orders: retention.ms: (inherited) -> 31536000000";
    let mut cluster = Cluster::with(&orders(""));
    assert_eq!(cluster.plan(&a_year), format!("{step}\n"));

    // These brokers might keep records for ever.
    cluster.present.defaults = None;
    assert_eq!(cluster.plan(&a_year), format!("{step} (needs --allow-loss)\n"));
}

#[test]
fn a_missing_line_never_deletes_or_uncovers_records() {
    for (key, value) in [("retention.ms", "-1"), ("masked.tags", "PII")] {
        let cluster = Cluster::with(&orders(&format!("{key}: {value}")));
        let remark = "which protects its records: give another value to change it";
        assert_eq!(cluster.plan(&orders("")), format!("! topic orders keeps {key}, {remark}\n"));
    }
}

#[test]
fn a_setting_that_somebody_else_has_made_is_reported_and_stays() {
    let mut cluster = Cluster::with(&orders(""));
    cluster.set_by_hand("segment.ms", "5000");
    assert_eq!(cluster.plan(&orders("")), "! topic orders: segment.ms=5000 is not in the files\n");
}

#[test]
fn a_user_that_has_left_the_files_needs_prune() {
    let cluster = Cluster::with(ANN_READS);
    let step = "- User:ann: allow Read on topic orders";
    assert_eq!(cluster.plan(NOTHING), format!("{step} (needs --prune)\n"));
    // The files still name the user, so they have not been given by mistake.
    assert_eq!(cluster.plan("users: {ann: {acls: []}}"), format!("{step}\n"));
}

#[test]
fn only_what_this_owner_has_recorded_is_removed() {
    let mut cluster = Cluster::with(ANN_READS);
    let recorded = std::mem::take(&mut cluster.record.own);
    assert_eq!(cluster.plan(NOTHING), "");

    // Another owner wants the same ACL.
    cluster.record.others.extend(recorded.keys().cloned());
    cluster.record.own = recorded;
    assert_eq!(cluster.plan(NOTHING), "");
}

#[test]
fn an_acl_that_shows_masked_fields_needs_allow_unmask() {
    let tag_acl = |permission: &str| {
        let acl = format!(
            "resource: topic, name: /tags/PII, operations: [Read], permission: {permission}"
        );
        format!("users: {{ann: {{acls: [{{{acl}}}]}}}}")
    };
    let no_acl = "users: {ann: {acls: []}}";
    assert_eq!(consent(no_acl, &tag_acl("allow")), ["allow-unmask"]);
    assert_eq!(consent(&tag_acl("deny"), no_acl), ["allow-unmask"]);
    assert_eq!(consent(no_acl, &tag_acl("deny")), [""; 0]);
    assert_eq!(consent(&tag_acl("allow"), no_acl), [""; 0]);
}

#[test]
fn a_link_that_would_delete_or_uncover_more_needs_consent() {
    for (before, after, flag) in [
        ("", "mirror.follow.source.losses: true", "allow-loss"),
        ("", "mirror.replace.masked.topics: true", "allow-loss"),
        ("mirror.topic.config.retention.ms: -1", "", "allow-loss"),
        ("mirror.topic.properties.exclude: retention.ms", "", "allow-loss"),
        ("", "mirror.topic.properties.exclude: masked.tags", "allow-unmask"),
    ] {
        assert_eq!(consent(&link(before), &link(after)), [flag], "{before} to {after}");
    }
}

#[test]
fn a_link_is_removed_only_when_it_has_nothing_left_to_do() {
    let mut cluster = Cluster::with(&link(""));
    let busy = "link east has left the files, but still mirrors orders, or has to fence it";
    assert_eq!(cluster.refusal(NOTHING), busy);

    let mirror = cluster.present.mirrors.get_mut("orders").unwrap();
    mirror.phase = Phase::Stopped;
    mirror.handover = Some(Handover::FenceDue);
    assert_eq!(cluster.refusal(NOTHING), busy);

    cluster.present.mirrors.get_mut("orders").unwrap().handover = Some(Handover::Fenced);
    assert_eq!(cluster.plan(NOTHING), "- link east (needs --prune)\n");
}

#[test]
fn a_mirror_starts_neither_into_an_existing_topic_nor_after_a_stop() {
    let plan = Cluster::with(&orders("")).plan(&link(""));
    assert!(plan.contains("! link east: mirror orders: the topic exists"), "{plan}");
    assert!(!plan.contains("+ link east: mirror"), "{plan}");

    let mut cluster = Cluster::with(&link(""));
    cluster.present.mirrors.get_mut("orders").unwrap().phase = Phase::Stopped;
    assert_eq!(cluster.plan(&link("")), "");
}

#[test]
fn topics_are_held_to_the_limits_that_the_same_file_declares() {
    let tenant = "tenants: {shop.: {partitions: 4}}";
    let topics = |count: i32| {
        format!("topics: {{shop.a: {{partitions: 3}}, shop.b: {{partitions: {count}}}}}")
    };
    let cluster = Cluster::new();
    assert!(cluster.plan(&format!("{tenant}\n{}", topics(1))).contains("+ topic shop.b"));

    let refusal = cluster.refusal(&format!("{tenant}\n{}", topics(2)));
    assert!(refusal.contains(":2: topic shop.b: 5 partitions would exceed"), "{refusal}");
}

#[test]
fn what_the_cluster_cannot_have_is_refused_with_its_line() {
    let mut kafka = Cluster::new();
    kafka.present.is_vltava = false;
    kafka.present.has_acls = false;
    for (yaml, end) in [
        (link("").as_str(), ":1: link east: only Vltava has rules, tenants and links"),
        (ANN_READS, ":1: User:ann: allow Read on topic orders: the cluster has no ACLs"),
    ] {
        let refusal = kafka.refusal(yaml);
        assert!(refusal.ends_with(end), "{refusal}");
    }
}

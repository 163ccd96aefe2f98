//! The planner of `apply`: its steps, and the consent that each needs. The cluster is a model in memory.

use std::collections::BTreeMap;

use super::changing::violates_limit;
use super::interruptions::UnderReplicated;
use super::limits::{self, Topics};
use super::model::{Item, Topic};
use super::passwords::{Comparison, Comparisons, WRONG_PASSWORD};
use super::present::Present;
use super::record::{Notes, Record};
use super::steps::{Action, Plan, Step};
use super::wanted::{Secrets, Wanted};
use vltava_client::ClientError;
use vltava_config::topic_rules::{self, TopicRules};
use vltava_config::{Config, Overlay};
use vltava_network::sasl::Mechanism;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::state::{Handover, Mirror, Phase};

mod spelling;

const NOTHING: &str = "{}";
const ANN_READS: &str =
    "users: {ann: {acls: [{resource: topic, name: orders, operations: [Read]}]}}";

/// What a cluster has, and what `apply` has recorded in it.
struct Cluster {
    present: Present,
    /// The keys and values of the state topic.
    notes: BTreeMap<String, String>,
    /// The text that the files had for each secret when it was set.
    secrets: BTreeMap<Item, String>,
    /// The values of `--take-from`.
    take_from: Vec<String>,
}

fn try_read(yaml: &str) -> Result<Wanted, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), yaml).unwrap();
    Wanted::read(&[file.path().display().to_string()], Secrets::Optional)
}

fn read(yaml: &str) -> Wanted {
    try_read(yaml).unwrap()
}

impl Cluster {
    /// An empty cluster of Vltava with ACLs, whose brokers have Kafka's defaults.
    fn new() -> Self {
        let present = Present {
            defaults: Some(BTreeMap::new()),
            is_vltava: true,
            has_authorizer: true,
            ..Present::default()
        };
        Self { present, notes: BTreeMap::new(), secrets: BTreeMap::new(), take_from: Vec::new() }
    }

    /// A cluster to which `yaml` has been applied.
    fn with(yaml: &str) -> Self {
        let mut cluster = Self::new();
        cluster.apply(yaml);
        cluster
    }

    fn record(&self, wanted: &Wanted) -> Record {
        let mut record = Record::empty(&wanted.owner);
        for (key, value) in &self.notes {
            let (owner, item) = serde_json::from_str(key).unwrap();
            record.add(owner, item, serde_json::from_str(value).unwrap());
        }
        record.take_from(&self.take_from, wanted);
        record
    }

    fn write(&mut self, wanted: &Wanted, notes: &Notes) {
        for (key, value) in self.record(wanted).differences(notes) {
            match value {
                Some(value) => self.notes.insert(key, value),
                None => self.notes.remove(&key),
            };
        }
    }

    /// Plans as a command does whose user logs in with SCRAM, and may not rehearse.
    fn try_plan(&self, wanted: &Wanted) -> Result<Plan, String> {
        let mut secrets = Comparisons::new();
        for (item, secret) in &wanted.secrets {
            let is_same = self.secrets.get(item) == Some(secret);
            let comparison = if is_same { Comparison::Same } else { Comparison::Different };
            secrets.insert(item.clone(), comparison);
        }
        let plan = Plan::new(wanted, &self.present, &secrets, &self.record(wanted))?;
        limits::check(wanted, &self.present, &plan, &Topics::new())?;
        Ok(plan)
    }

    /// The text that `vltava plan` prints.
    fn plan(&self, yaml: &str) -> String {
        self.try_plan(&read(yaml)).unwrap().text()
    }

    /// The reason why the cluster cannot have `yaml`.
    fn refusal(&self, yaml: &str) -> String {
        self.try_plan(&read(yaml)).err().expect("it is refused")
    }

    /// Does what `vltava apply` does with every consent: it carries out steps until none is left.
    fn apply(&mut self, yaml: &str) {
        let wanted = read(yaml);
        for _ in 0..=super::ROUNDS_MAX {
            let plan = self.try_plan(&wanted).unwrap();
            assert!(plan.lacking_options(|_| true).is_empty(), "{}", plan.text());
            self.write(&wanted, &plan.during);
            if plan.steps.is_empty() {
                self.write(&wanted, &plan.after);
                return;
            }
            for step in plan.steps {
                self.carry_out(&wanted, step);
            }
        }
        panic!("steps are left:\n{}", self.plan(yaml));
    }

    fn carry_out(&mut self, wanted: &Wanted, step: Step) {
        if let Some(secret) = wanted.secrets.get(&step.item) {
            self.secrets.insert(step.item.clone(), secret.clone());
        }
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
                    present.links.insert(name.clone(), wanted.link(name).into());
                }
                present.items.insert(item, value);
            }
            (item, Action::Remove) => {
                present.items.remove(&item);
            }
            (_, Action::ChangePassword) => {}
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

#[test]
fn a_plan_names_the_writes_that_a_higher_minimum_of_replicas_stops() {
    let mut cluster = Cluster::with(&orders("min.insync.replicas: 1"));
    let partitions = [(0, 2, 3), (1, 1, 3), (2, 1, 2)]
        .map(|(partition, in_sync, factor)| UnderReplicated { partition, in_sync, factor });
    cluster.present.under_replicated.insert("orders".to_owned(), partitions.into());

    assert_eq!(
        cluster.plan(&orders("min.insync.replicas: 2")),
        "~ topic orders: min.insync.replicas: 1 -> 2\n\
         ! topic orders: min.insync.replicas=2 stops the writes with acks=all to 2 partitions, until \
         more replicas are in sync. orders-1 has 1 in sync\n"
    );
    assert!(!cluster.plan(&orders("min.insync.replicas: 1, segment.ms: 9000")).contains("stops"));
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
    let plan = cluster.try_plan(&read(after)).unwrap();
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
        ("name: '*'", "topic *"),
    ] {
        let plan = Cluster::new().plan(&acl_with(fields));
        assert_eq!(plan, format!("+ User:ann: allow Read on {shown}\n"));
    }
    assert!(Cluster::new().refusal(&acl_with("name: pay*")).contains("is no wildcard"));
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
    let recorded = std::mem::take(&mut cluster.notes);
    assert_eq!(cluster.plan(NOTHING), "");

    // Another owner wants the same ACL.
    cluster.notes = recorded;
    cluster.apply(&owned_by("shop", ANN_READS));
    assert_eq!(
        cluster.plan(NOTHING),
        "! User:ann: allow Read on topic orders has left the files, but stays until it has also \
         left those of the owner shop\n"
    );
    cluster.apply(NOTHING);
    assert_eq!(cluster.plan(NOTHING), "");
}

fn owned_by(owner: &str, yaml: &str) -> String {
    format!("owner: {owner}\n{yaml}")
}

/// A file of `owner` with the user `ann`, whose password is in the variable `variable`.
fn ann_with_password(owner: &str, variable: &str, mechanism: &str) -> String {
    let user = format!("password: '${{env:{variable}}}', mechanisms: [SCRAM-SHA-{mechanism}]");
    owned_by(owner, &format!("users: {{ann: {{{user}}}}}"))
}

#[test]
fn what_another_owner_declares_is_shown_and_is_no_difference() {
    let cluster = Cluster::with(ANN_READS);
    for (yaml, end) in [
        (ANN_READS, "is also declared by the owner default"),
        ("users: {ann: {}}", "comes from the owner default"),
    ] {
        let plan = cluster.try_plan(&read(&owned_by("shop", yaml))).unwrap();
        assert_eq!(plan.text(), format!("= User:ann: allow Read on topic orders {end}\n"));
        assert!(!plan.has_differences());
    }
}

#[test]
fn an_owner_is_renamed_by_taking_its_items() {
    let mut cluster = Cluster::with(ANN_READS);
    let renamed = owned_by("shop", ANN_READS);
    cluster.take_from = vec!["default".to_owned()];
    let acl = "User:ann: allow Read on topic orders";
    assert_eq!(cluster.plan(&renamed), format!("~ {acl} is taken from the owner default\n"));

    cluster.apply(&renamed);
    cluster.take_from.clear();
    assert_eq!(cluster.plan(NOTHING), "");
    assert_eq!(cluster.plan("owner: shop"), format!("- {acl} (needs --prune)\n"));
}

#[test]
fn a_value_of_another_owner_is_not_overwritten_unasked() {
    let quota = |rate: u32| format!("quotas: [{{user: ann, producer_byte_rate: {rate}}}]");
    let tenant = |count: u32| format!("tenants: {{shop.: {{partitions: {count}}}}}");
    for (first, second) in [
        (quota(1), quota(2)),
        (tenant(1), tenant(2)),
        (orders("segment.ms: 1000"), orders("segment.ms: 2000")),
        (link("mirror.sync.interval.ms: 1000"), link("mirror.sync.interval.ms: 2000")),
    ] {
        let plan = Cluster::with(&first).try_plan(&read(&owned_by("shop", &second))).unwrap();
        assert_eq!(Vec::from_iter(plan.lacking_options(|_| true)), ["--take-from default"]);
    }
}

#[test]
fn a_setting_that_another_owner_gives_too_is_not_taken_back() {
    let mut cluster = Cluster::with(&orders("segment.ms: 1000"));
    cluster.apply(&owned_by("shop", &orders("segment.ms: 1000")));
    let plan = cluster.try_plan(&read(&orders(""))).unwrap();
    assert!(plan.text().contains("= topic orders: segment.ms=1000 comes from the owner shop"));
    assert!(!plan.has_differences());
}

#[test]
fn a_password_is_a_step_unless_it_is_known_to_be_the_same() {
    let first = ann_with_password("pay", "FIRST", "512");
    let cluster = Cluster::with(&first);
    let password = "User:ann: password for SCRAM-SHA-512";
    assert_eq!(cluster.plan(&first), "");
    assert_eq!(
        cluster.plan(&ann_with_password("pay", "SECOND", "512")),
        format!("~ {password} changes\n")
    );

    let wanted = read(&first);
    let uncompared =
        Plan::new(&wanted, &cluster.present, &Comparisons::new(), &cluster.record(&wanted))
            .unwrap();
    assert_eq!(
        uncompared.text(),
        format!("? {password} is set again, since it cannot be compared\n")
    );
    assert!(!uncompared.has_differences());
}

#[test]
fn the_user_of_another_owner_gets_no_password_of_any_mechanism() {
    let mut cluster = Cluster::with(&ann_with_password("pay", "FIRST", "512"));
    for mechanism in ["512", "256"] {
        let plan = cluster.plan(&ann_with_password("shop", "SECOND", mechanism));
        assert!(plan.contains("(needs --take-from pay)"), "{plan}");
    }

    // The former owner's password goes too.
    cluster.take_from = vec!["pay".to_owned()];
    let plan = cluster.plan(&ann_with_password("shop", "SECOND", "256"));
    assert!(plan.contains("- User:ann: password for SCRAM-SHA-512 (needs --prune)"), "{plan}");
}

#[test]
fn an_owner_that_only_names_a_mechanism_leaves_the_password_to_the_first() {
    let mut cluster = Cluster::with(&ann_with_password("pay", "FIRST", "512"));
    cluster.apply("owner: shop\nusers: {ann: {mechanisms: [SCRAM-SHA-512]}}");
    cluster.apply(&ann_with_password("pay", "SECOND", "512"));

    cluster.apply("owner: pay");
    let plan = cluster.plan(&ann_with_password("lab", "THIRD", "512"));
    assert!(plan.contains("(needs --take-from shop)"), "{plan}");
}

#[test]
fn access_that_was_given_by_hand_is_named_when_its_user_leaves() {
    let mut cluster = Cluster::with(&ann_with_password("pay", "FIRST", "512"));
    let [by_hand, _] = Item::passwords_of("ann");
    cluster.present.items.insert(by_hand, String::new());
    for yaml in [ann_with_password("pay", "FIRST", "512"), "owner: pay".to_owned()] {
        let plan = cluster.plan(&yaml);
        assert!(
            plan.ends_with("! User:ann: password for SCRAM-SHA-256 is not in the files\n"),
            "{plan}"
        );
    }
}

#[test]
fn a_refusal_is_about_the_limit_whose_whole_name_it_has() {
    let refusal = |text: String| ClientError::api(ErrorCode::PolicyViolation.code(), Some(text));

    for rule in ["replicas >= 3", "no rule at all"] {
        let rules = BTreeMap::from([("topic.rule.safer".to_owned(), rule.to_owned())]);
        let config = Config::combined([]).with_overlay(Overlay::new(Some(&rules), None));
        let rules = TopicRules::from_config(&config).unwrap();
        let settings = BTreeMap::new();
        let topic =
            topic_rules::Topic { name: "t", partitions: 1, replicas: 1, settings: &settings };
        let Some(broken) = rules.broken_by(topic) else { panic!("{rule} is not broken") };
        let error = refusal(format!("Topic 't' would break the rule {broken}"));
        assert!(violates_limit(&error, "topic.rule.safer"), "{error}");
        assert!(!violates_limit(&error, "topic.rule.safe"), "{error}");
    }

    let error = refusal("2 more would exceed quota.partitions.shop.eu.=10.".to_owned());
    assert!(violates_limit(&error, "quota.partitions.shop.eu."));
    assert!(!violates_limit(&error, "quota.partitions.shop."));
}

#[test]
fn a_wrong_password_is_known_by_the_words_of_kafka() {
    let told = "Authentication failed during authentication due to invalid credentials with SASL \
                mechanism SCRAM-SHA-512";
    assert!(told.contains(WRONG_PASSWORD));
}

#[test]
fn a_new_rule_judges_only_values_that_the_files_or_the_controller_give() {
    let file = |topic: &str| format!("rules: {{safe: replicas >= 3}}\ntopics: {{orders: {topic}}}");
    let cluster = Cluster::new();
    assert!(cluster.refusal(&file("{replicas: 2}")).contains("it would break the rule"));

    let wanted = read(&file("{}"));
    let plan = cluster.try_plan(&wanted).unwrap();
    for (default, is_accepted) in [(3, true), (1, false)] {
        let topic = Topic { replicas: Some(default), ..Topic::default() };
        let rehearsed = Topics::from([("orders".to_owned(), topic)]);
        assert_eq!(
            limits::check(&wanted, &cluster.present, &plan, &rehearsed).is_ok(),
            is_accepted
        );
    }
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
    assert_eq!(consent(&tag_acl("deny").replace("/tags/PII", "orders"), no_acl), ["prune"]);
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
    kafka.present.has_authorizer = false;
    for (yaml, end) in [
        (link("").as_str(), ":1: link east: only Vltava has rules, tenants, links and captures"),
        (ANN_READS, ":1: User:ann: allow Read on topic orders: the cluster has no ACLs"),
    ] {
        let refusal = kafka.refusal(yaml);
        assert!(refusal.ends_with(end), "{refusal}");
    }
}

#[test]
fn a_run_does_not_lock_its_own_user_out() {
    let deploy = |permission: &str| {
        format!(
            "users: {{deploy: {{password: '${{env:PASSWORD}}', acls: [\
             {{resource: cluster, operations: [Alter], permission: {permission}}}, \
             {{resource: topic, name: orders, operations: [Read]}}]}}}}"
        )
    };
    let mut cluster = Cluster::with(&deploy("allow"));
    cluster.present.login = Some(("deploy".to_owned(), Mechanism::ScramSha512));

    let plan = cluster.try_plan(&read(&deploy("deny"))).unwrap();
    assert!(plan.steps.is_empty() && plan.unmet.len() == 2, "{}", plan.text());

    cluster.apply(NOTHING);
    let left = Vec::from_iter(cluster.present.items.keys().map(Item::to_string));
    assert_eq!(
        left,
        [
            "User:deploy: password for SCRAM-SHA-512",
            "User:deploy: allow Alter on cluster kafka-cluster"
        ]
    );

    cluster.present.login = Some(("admin".to_owned(), Mechanism::ScramSha512));
    cluster.apply(NOTHING);
    assert!(cluster.present.items.is_empty());
}

#[test]
fn no_plan_or_error_shows_the_value_of_a_reference() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "hush\n").unwrap();
    let reference = format!("${{file:{}}}", file.path().display());
    let declared = |value: &str| {
        format!(
            "topics: {{t: {{config: {{leader.racks: '{value}'}}}}}}\n\
             links: {{l: {{config: {{bootstrap.servers: '{value}'}}}}}}\n\
             captures: {{c: {{config: {{database.user: '{value}'}}}}}}"
        )
    };

    let yaml = declared(&reference);
    let invalid = format!("topics: {{t: {{config: {{retention.ms: '{reference}'}}}}}}");
    let refused = read(&yaml).error_about(&Item::Link("l".to_owned()), "'hush' has no port");
    for (text, count) in [
        (Cluster::new().plan(&yaml), 3),
        (Cluster::with(&declared("former")).plan(&yaml), 3),
        (try_read(&invalid).err().unwrap(), 1),
        (refused, 1),
    ] {
        assert!(!text.contains("hush") && !text.contains("former"), "{text}");
        assert_eq!(text.matches(&reference).count(), count, "{text}");
    }
    let applied = Cluster::with(&yaml);
    assert_eq!(applied.plan(&declared("hush")), "");
    assert!(applied.notes.values().all(|note| !note.contains("hush")), "{:?}", applied.notes);
    assert!(applied.plan("topics: {t: {}}").contains("-> (inherited)"));

    let prefixed =
        format!("links: {{l: {{config: {{mirror.topic.prefix: '{reference}'}}, topics: [t]}}}}");
    assert!(try_read(&prefixed).err().unwrap().contains("cannot have a reference"));
}

#[test]
fn an_exported_setting_is_not_taken_for_a_reference() {
    let mut cluster = Cluster::with("topics: {t: {partitions: 1, replicas: 1}}");
    let config = &mut cluster.present.topics.get_mut("t").unwrap().config;
    config.insert("leader.racks".to_owned(), "${env:PATH}".to_owned());
    assert_eq!(cluster.plan(&super::exporting::to_yaml(&cluster.present).unwrap()), "");
}

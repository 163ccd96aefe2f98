//! Names and values keep their spelling on their way through the files, and mistyped ones are refused.

use super::super::exporting::to_yaml;
use super::{Cluster, Item, acl_with, read, try_read};

#[test]
fn a_setting_keeps_its_spelling() {
    for spelled in [
        "2024.10",
        "8412e7",
        "12e999",
        "0x1F",
        "1_000",
        "+1",
        "TRUE",
        "123456789012345678901234567890",
    ] {
        let yaml = format!(
            "# größe\n---\ncaptures:\n  a: {{config: &all {{topic.prefix: &one {spelled}, list: [*one, 1.0]}}}}\n  \
             b:\n    config:\n      <<: *all\n      database.password: {spelled} # a remark\n"
        );
        let settings = read(&yaml).capture("b");
        assert_eq!(settings["topic.prefix"], spelled);
        assert_eq!(settings["database.password"], spelled);
        assert_eq!(settings["list"], format!("{spelled},1.0"));
    }

    let wanted = read("topics: {t: {config: {retention.ms: 8.64e+07, leader.racks: 1.10}}}");
    assert_eq!(Vec::from_iter(wanted.topics["t"].config.values()), ["1.10", "86400000"]);
}

#[test]
fn a_file_may_have_a_document_for_each_topic() {
    let yaml = String::from_iter((0..1_100).map(|n| format!("---\ntopics:\n  t{n}: {{}}\n")));
    assert_eq!(read(&yaml).topics.len(), 1_100);

    let deep = format!("topics: {{t: {{config: {{a: {}1{}}}}}}}", "[".repeat(70), "]".repeat(70));
    let why = try_read(&deep).err().unwrap();
    assert!(why.ends_with("16 levels deep: split it"), "{why}");
}

#[test]
fn what_could_have_no_effect_is_refused_unless_the_cluster_has_it() {
    for (yaml, why) in [
        (acl_with("name: 'cards '"), "it can never match"),
        (acl_with("name: '*', pattern: prefixed"), "it can never match"),
        (acl_with("name: a, host: localhost"), "it can never match"),
        ("quotas: [{user: 'User:ann', producer_byte_rate: 1}]".to_owned(), "without User:"),
        ("quotas: [{client-id: “shop”, producer_byte_rate: 1}]".to_owned(), "has the character"),
    ] {
        let mut cluster = Cluster::new();
        assert!(cluster.refusal(&yaml).contains(why), "{yaml}");

        cluster.present.items = read(&yaml).items;
        let plan = cluster.try_plan(&read(&to_yaml(&cluster.present).unwrap())).unwrap();
        assert!(!plan.has_differences(), "{yaml}");
        assert_eq!(plan.text().contains("can never match"), yaml.contains("acls"), "{yaml}");
    }
}

#[test]
fn each_exported_secret_has_a_variable_of_its_own() {
    let mut cluster = Cluster::new();
    for name in ["eu.shop", "eu-shop", "2024-shop", "shop"] {
        let secret = Item::CaptureSetting(name.to_owned(), "database.password".to_owned());
        cluster.present.items.insert(secret, String::new());
    }
    let yaml = to_yaml(&cluster.present).unwrap();
    let mut variables =
        Vec::from_iter(yaml.split("${env:").skip(1).filter_map(|it| it.split('}').next()));
    variables.sort_unstable();
    variables.dedup();
    assert_eq!(
        variables[2..],
        ["SHOP_DATABASE_PASSWORD", "_2024_SHOP_DATABASE_PASSWORD"],
        "{yaml}"
    );
}

#[test]
fn the_option_that_names_an_owner_can_be_pasted() {
    let quota = |owner, rate| {
        format!("owner: {owner}\nquotas: [{{ip: 192.0.2.1, connection_creation_rate: {rate}}}]")
    };
    let plan = Cluster::with(&quota("team one", 1)).plan(&quota("two", 2));
    assert!(plan.contains("(needs --take-from 'team one')"), "{plan}");
}

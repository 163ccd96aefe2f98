//! Tests which settings are taken, and where a capture may connect.

use super::Options;
use super::database::Tls;
use crate::testing::{options, settings};
use vltava_config::Config;

fn mistakes(changes: &[(&str, &str)]) -> Vec<String> {
    Options::read(&settings(changes)).err().expect("the settings are refused")
}

/// The password with which a broker with these settings connects to `host`, or why it does not.
fn admit(host: &str, broker: &[(&str, &str)]) -> Result<Option<String>, String> {
    let mut database = options(&[("database.hostname", host)]).database;
    database.admit(&Config::combined(broker.iter().copied())).map_err(|why| why.to_string())?;
    Ok(database.password().ok().map(str::to_owned))
}

#[test]
fn each_unsupported_setting_is_refused_by_its_name() {
    let found = mistakes(&[
        ("plugin.name", "decoderbufs"),
        ("signal.data.collection", "public.signals"),
        ("snapshot.mode", "always"),
        ("table.include.list", "public.("),
    ]);
    let names = Vec::from_iter(found.iter().filter_map(|mistake| mistake.split(' ').next()));
    assert_eq!(
        names,
        ["snapshot.mode", "table.include.list", "plugin.name", "signal.data.collection"]
    );
}

#[test]
fn a_setting_that_only_tunes_debezium_is_ignored_with_a_note() {
    let notes = options(&[("max.batch.size", "10"), ("errors.log.enable", "true")]).notes;
    let expected =
        "These settings only tune Debezium, and are ignored: errors.log.enable, max.batch.size.";
    assert_eq!(notes, [expected]);
}

#[test]
fn a_row_gets_defaults_for_nulls_only_by_choice() {
    let replaces = |changes: &[(&str, &str)]| options(changes).value_format.replaces_nulls;
    assert!(!replaces(&[]) && !replaces(&[("value.converter", "avro")]));
    assert!(replaces(&[("value.converter.replace.null.with.default", "true")]));
    assert!(replaces(&[("value.converter.ignore.default.for.nullables", "false")]));
    assert!(options(&[]).key_format.replaces_nulls);

    let rewriting = options(&[
        ("transforms", "flat"),
        ("transforms.flat.type", "io.debezium.transforms.ExtractNewRecordState"),
        ("transforms.flat.delete.tombstone.handling.mode", "rewrite"),
    ]);
    assert!(!rewriting.unwrap.unwrap().writes_defaults());
}

#[test]
fn the_parameters_of_an_address_mean_what_they_do_to_other_clients() {
    let database =
        |key, value| options(&[("database.hostname", "localhost"), (key, value)]).database;
    let system = database("database.sslrootcert", "system");
    assert!(system.tls == Tls::Required && system.tls_settings().is_empty());
    assert_eq!(database("database.channel_binding", "require").tls, Tls::Required);
    assert_eq!(database("database.connect_timeout", "10").tls, Tls::Off);
}

#[test]
fn a_salt_that_was_hidden_is_not_taken_for_one() {
    let found = mistakes(&[("column.mask.hash.MD5.with.salt.(hidden)", "public.people.mail")]);
    assert!(found[0].contains("lacks its salt"), "{found:?}");
}

#[test]
fn a_mistake_shows_neither_a_password_nor_a_salt() {
    let found = mistakes(&[
        ("database.password", "${file:hidden}"),
        ("column.mask.hash.SHA-9.with.salt.hidden", "public.people.mail"),
    ]);
    assert_eq!(found.len(), 2);
    assert!(!found.concat().contains("hidden"), "{found:?}");
}

#[test]
fn an_expression_must_match_the_whole_name_in_any_case() {
    let options = options(&[("table.include.list", "public.orders, audit\\..*")]);
    assert!(options.chooses("public", "Orders"));
    assert!(options.chooses("audit", "logins"));
    assert!(!options.chooses("public", "orders_old"));
}

#[test]
fn a_broker_connects_only_to_the_hosts_that_it_lists() {
    let listed = [("capture.allowed.hosts", "db:5432, other:6000, *.example.org, [::1]")];
    for host in ["db", "DB", "shop.example.org", "[::1]"] {
        assert_eq!(admit(host, &listed), Ok(None), "{host}");
    }
    for host in ["other", "db.example.com", "example.org", "badexample.org"] {
        assert!(admit(host, &listed).is_err(), "{host}");
    }
    assert_eq!(
        admit("db", &[]).unwrap_err(),
        "capture.allowed.hosts of broker 1 does not list db:5432"
    );
}

#[test]
fn a_password_of_the_broker_goes_only_to_its_own_host_and_user() {
    let lines = "db:5432:shop:other:wrong\ndb:5432:*:capture:a:b\n*:5432:*:capture:wrong";
    let broker = [("capture.allowed.hosts", "*"), ("capture.passwords", lines)];
    assert_eq!(admit("db", &broker), Ok(Some("a:b".to_owned())));
    assert_eq!(admit("elsewhere", &broker), Ok(None));
}

#[test]
fn only_a_database_on_the_same_machine_goes_without_tls_by_default() {
    let tls = |changes: &[(&str, &str)]| options(changes).database.tls;
    assert_eq!(tls(&[]), Tls::Required);
    assert_eq!(tls(&[("database.hostname", "127.0.0.1")]), Tls::Off);
    // Without an authority of its own, the name is all that tells the server from any other.
    assert_eq!(tls(&[("database.sslmode", "require")]), Tls::Required);
}

#[test]
fn a_client_certificate_is_never_a_file_of_the_broker() {
    let files = [("database.sslcert", "/etc/broker.pem"), ("database.sslkey", "/etc/broker.key")];
    assert!(mistakes(&files)[0].starts_with("database.sslcert and database.sslkey must"));
}

#[test]
fn the_topic_of_a_table_without_a_key_is_not_compacted() {
    let topics = options(&[("topic.creation.default.cleanup.policy", "compact")]).topics;
    let policy = |has_keys| topics.creatable("t", has_keys).configs[0].value.clone();
    assert_eq!([policy(true), policy(false)], [Some("compact".into()), Some("delete".into())]);
    assert_eq!(topics.name("public", "my table"), "shop.public.my_table");
}

#[test]
fn what_a_transformation_cannot_do_is_refused_by_its_name() {
    let found = mistakes(&[
        ("transforms", "flat,cast"),
        ("transforms.flat.type", "io.debezium.transforms.ExtractNewRecordState"),
        ("transforms.flat.drop.tombstones", "false"),
        ("transforms.flat.add.fields", "op,colour"),
        ("transforms.flat.route.by.field", "region"),
        ("transforms.cast.type", "org.apache.kafka.connect.transforms.Cast$Value"),
        ("transforms.cast.spec", "id:string"),
    ]);
    let names = Vec::from_iter(found.iter().filter_map(|mistake| mistake.split(' ').next()));
    let expected = [
        "transforms.flat.drop.tombstones",
        "transforms.flat.add.fields",
        "transforms.cast.type",
        "transforms.flat.route.by.field",
    ];
    assert_eq!(names, expected);
}

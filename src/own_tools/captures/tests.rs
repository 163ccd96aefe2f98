//! Tests how the tool reads a database's address, a connector's file and a capture's status.

use serde_json::{Value, json};
use vltava_protocol::captures::{ConnectorOffset, Order, Phase, Report, Status};

use super::connector_file::read_connector;
use super::handover::{differing_settings, offset_at, read_offset};
use super::settings::from_url;
use super::tells_of_last_repair;

#[test]
fn an_address_gives_the_database_the_login_and_tls() {
    let url = "postgresql://ann:p%40ss@[::1]:6000/my%20shop?sslmode=require";
    let settings = from_url("Shop-1", url, "avro").unwrap();
    let expected = [
        ("database.user", "ann"),
        ("database.password", "p@ss"),
        ("database.hostname", "[::1]"),
        ("database.port", "6000"),
        ("database.dbname", "my shop"),
        ("database.sslmode", "require"),
        ("topic.prefix", "Shop-1"),
        ("slot.name", "vltava_shop_1"),
    ];
    for (key, value) in expected {
        assert_eq!(settings[key], value);
    }
}

#[test]
fn the_port_and_the_password_may_be_left_out() {
    for url in ["postgres://ann@db/shop", "postgres://ann@[::1]/shop"] {
        let settings = from_url("shop", url, "json").unwrap();
        assert!(!settings.contains_key("database.port"), "{url}");
        assert!(!settings.contains_key("database.password"), "{url}");
    }
}

#[test]
fn a_wrong_address_is_not_repeated_with_its_password() {
    let why = from_url("shop", "mysql://ann:secret@db/shop", "avro").unwrap_err();
    assert_eq!(why, "--from needs the form postgresql://USER@HOST[:PORT]/DATABASE");
}

#[test]
fn a_connector_is_read_with_or_without_its_wrapper() {
    let wrapped = r#"{"name": "shop", "config": {"database.port": 5432, "slot.name": null}}"#;
    let bare = r#"{"name": "shop", "database.port": "5432"}"#;
    for text in [wrapped, bare] {
        let (name, settings) = read_connector(text).unwrap();
        assert_eq!(name.as_deref(), Some("shop"));
        assert_eq!(Vec::from_iter(settings), [("database.port".to_owned(), "5432".to_owned())]);
    }
}

#[test]
fn a_connector_is_read_as_properties_or_as_a_resource_of_strimzi() {
    let properties = "name=shop\nconnector.class=Postgres\ndatabase.password=007\n";
    let resources = concat!(
        "kind: Secret\nmetadata: {name: login}\n---\n",
        "kind: KafkaConnector\nmetadata: {name: shop, labels: {team: data}}\n",
        "spec:\n  class: Postgres\n  tasksMax: 1\n  config:\n    database.password: 007\n",
    );
    for text in [properties, resources] {
        let (name, settings) = read_connector(text).unwrap();
        assert_eq!(name.as_deref(), Some("shop"));
        assert_eq!(
            json!(settings),
            json!({"connector.class": "Postgres", "database.password": "007"})
        );
    }
    assert!(read_connector("some secret words").unwrap_err().starts_with("it is neither JSON"));
    assert!(!read_connector("kind: KafkaConnector\nspec: secret").unwrap_err().contains("secret"));
}

#[test]
fn a_password_in_an_address_needs_no_escapes() {
    for password in ["a?b", "a/b", "a@b"] {
        let url = format!("postgresql://ann:{password}@db/shop?application_name=x@y");
        let settings = from_url("shop", &url, "json").unwrap();
        assert_eq!(
            [&settings["database.password"], &settings["database.hostname"]],
            [password, "db"]
        );
    }
}

#[test]
fn a_damaged_connector_names_the_place_but_no_value() {
    let why = read_connector(r#"{"database.password": secret}"#).unwrap_err();
    assert_eq!(why, "it is no JSON: expected value at line 1 column 23");
    assert_eq!(read_connector(r#"{"tasks.max": [1]}"#).unwrap_err(), "tasks.max must be a text");
}

#[test]
fn an_offset_of_debezium_is_read_wherever_it_has_stopped() {
    let within = json!({
        "lsn_proc": 250, "messageType": "INSERT", "lsn_commit": 200, "lsn": 250, "txId": 9,
        "ts_usec": 1, "lsn_events_processed": 3
    });
    let expected = ConnectorOffset { commit_end: Some(200), xid: Some(9), lsn: 250, changes: 3 };
    assert_eq!(read_offset(&within), Ok(expected));

    let between = ConnectorOffset { commit_end: Some(300), xid: None, lsn: 300, changes: 0 };
    let after_snapshot =
        json!({"lsn": 300, "txId": 7, "snapshot": "INITIAL", "snapshot_completed": true});
    assert_eq!(read_offset(&after_snapshot), Ok(between));
    assert_eq!(read_offset(&offset_at(300)), Ok(between));
}

#[test]
fn a_connector_that_has_not_finished_its_snapshot_is_refused() {
    let in_snapshot = json!({"lsn": 300, "snapshot": "INITIAL", "snapshot_completed": false});
    assert!(read_offset(&in_snapshot).unwrap_err().contains("in a snapshot"));
    assert!(read_offset(&json!(null)).unwrap_err().contains("no offset"));
}

#[test]
fn only_settings_that_change_records_stand_in_the_way_of_a_handover() {
    let settings = |json: Value| read_connector(&json.to_string()).unwrap().1;
    let connector = settings(json!({
        "database.hostname": "db", "database.dbname": "shop", "decimal.handling.mode": "string",
    }));
    let capture = settings(json!({
        "database.hostname": "other", "database.dbname": "shop", "slot.name": "debezium",
        "key.converter.schemas.enable": "false", "column.mask.hash.MD5.with.salt.pepper": "public.a.b",
    }));
    let expected = ["decimal.handling.mode", "column.mask.hash.MD5"];
    assert_eq!(differing_settings(&connector, &capture), expected);
}

#[test]
fn a_broker_that_has_just_got_a_capture_does_not_tell_of_its_last_repair() {
    let tells = |report| {
        let repair = Some(Order { id: "all".to_owned(), tables: Vec::new() });
        tells_of_last_repair(&Status { repair, report, ..Status::default() })
    };
    assert!(!tells(None));
    assert!(!tells(Some(Report::default())));
    assert!(tells(Some(Report { repair: Some("all".to_owned()), ..Report::default() })));
    assert!(tells(Some(Report { phase: Phase::Paused, ..Report::default() })));
    assert!(tells_of_last_repair(&Status::default()));
}

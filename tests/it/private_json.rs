//! The values that only Vltava writes have samples, and those of all releases are read without loss.

use std::fs;
use std::path::Path;

use vltava_metadata::unreadable::is_unreadable;
use vltava_metadata::{Delta, Image, mirrors, own_settings};
use vltava_protocol::json::{Unreadable, decode, decode_all, encode, has_all, seal, unseal};
use vltava_protocol::json_types::decode_as_each;
use vltava_protocol::log_ends::{Inherited, LogEnd};
use vltava_protocol::types::Uuid;
use vltava_protocol::undo::{Position, UndoManifest};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::stored::metadata::{MetadataRecord, TopicRecord};
use vltava_testing::json::{check_json, json_samples};

/// The types that are private to another crate, which checks them itself.
const ELSEWHERE: [&str; 12] = [
    "capture-hidden",
    "capture-history",
    "capture-notes",
    "capture-position",
    "capture-table",
    "capture-topic",
    "iceberg-expired",
    "iceberg-outdated",
    "iceberg-progress",
    "iceberg-shown",
    "iceberg-truncation",
    "quorum-history",
];
/// The recordings of 0.4.0 have this answer to all questions of switches and links. Today each has its own.
const COMMON_ANSWER: &str = "switch-answer";
/// Its checksum changes with each new field.
const SEALED: &str = "undo-note-sealed";

fn samples(name: &str) -> Vec<String> {
    let all = json_samples().concat().into_iter();
    all.filter(|(its, _)| its == name).map(|(_, json)| json).collect()
}

#[test]
fn each_type_reads_the_samples_of_all_releases() {
    let names = Vec::from_iter(decode_as_each(b"").into_iter().map(|(name, _)| name));
    for (at, name) in names.iter().enumerate() {
        let again = |json: &str| {
            let (_, read) = decode_as_each(json.as_bytes()).swap_remove(at);
            read.unwrap_or_else(|why| panic!("{name} {json}: {why}"))
        };
        // `unseal` itself refuses to lose a field.
        check_json(name, again, if *name == SEALED { |_, _| true } else { has_all });
    }
    for (name, _) in json_samples().concat() {
        let mut read = names.iter().chain(&ELSEWHERE).chain(&[COMMON_ANSWER]);
        assert!(read.any(|it| *it == name), "nothing reads {name}");
    }
}

#[test]
fn each_field_and_variant_is_in_a_sample() {
    let plain = |text: &str| text.to_lowercase().replace(['_', '-'], "");
    let all = String::from_iter(json_samples()[0].iter().map(|(_, json)| plain(json)));
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/protocol")).unwrap();
    let source = String::from_iter(files.flat_map(|it| fs::read_to_string(it.unwrap().path())));
    let mut names = Vec::new();
    for item in source.split("Deserialize)]\n").skip(1) {
        let body = Vec::from_iter(item.lines().take_while(|line| *line != "}"));
        let sent = body.windows(2).filter(|pair| !pair[0].contains("serde(skip)"));
        let members = sent
            .filter_map(|pair| pair[1].strip_prefix("    "))
            .filter(|line| line.starts_with(char::is_alphabetic));
        names.extend(
            members.flat_map(|it| it.trim_start_matches("pub ").split([':', ',', '(', ' ']).next()),
        );
    }
    assert!(names.contains(&"WithTopic") && names.contains(&"kept_from"));
    names.retain(|name| !all.contains(&format!("\"{}\"", plain(name))));
    assert!(names.is_empty(), "tests/golden/json.txt needs samples with {names:?}");
}

#[test]
fn each_flipped_bit_of_a_note_shows_and_earlier_releases_skip_its_checksum() {
    for json in samples("undo-note") {
        let note: UndoManifest = unseal(json.as_bytes()).unwrap();
        let sealed = seal(&note).into_bytes();
        assert_eq!([unseal(&sealed), decode(&sealed)], [Ok(note.clone()), Ok(note)]);
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                unseal::<UndoManifest>(&damaged).is_err(),
                "{}",
                String::from_utf8_lossy(&damaged)
            );
        }
    }
}

#[test]
fn a_later_field_is_skipped_only_by_those_who_do_not_write_the_value_back() {
    let json = &samples("undo-receipt")[0];
    let later = json.replace('}', r#","later":1}"#);
    assert_eq!(encode(&decode::<Position>(&later).unwrap()), *json);
    assert_eq!(decode_all::<Position>(&later), Err(Unreadable::Unknown));
}

#[test]
fn inherited_records_keep_the_tagged_field_of_0_3_0() {
    let bytes = [0, 0, 0, 7, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 1, 2];
    let mut tags = UnknownTags::default();
    tags.push(30_396, &bytes);
    let inherited = Inherited::from_tags(&tags).unwrap();
    assert_eq!((inherited.leader_epoch, inherited.end), (7, LogEnd { epoch: 5, offset: 258 }));
    assert!(inherited.to_tags().get(30_396).unwrap().starts_with(&bytes));
}

#[test]
fn a_mirror_with_an_unreadable_state_takes_writes_only_if_it_has_stopped() {
    let topic_id = Uuid::from_bytes([7; 16]);
    let key = mirrors::topic_key(topic_id);
    for (state, refuses) in [("later=1\n", true), ("phase=stopped\nlater=1\n", false)] {
        let mut delta = Delta::new(&Image::default());
        let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
        delta.replay(&MetadataRecord::Topic(topic)).unwrap();
        let entry = own_settings::record(key.clone(), Some(state.to_owned()));
        delta.replay(&MetadataRecord::Config(entry)).unwrap();
        let (image, _) = delta.apply(Default::default());
        assert!(is_unreadable(&image, &key));
        assert_eq!(mirrors::is_mirrored(&image, "t"), refuses);
    }
}

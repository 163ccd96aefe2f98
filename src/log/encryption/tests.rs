//! Tests that batches and keys either decrypt to the original or are rejected.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use super::key_file::{Line, parse};
use super::*;
use vltava_protocol::wire::records::{Batch, BatchBuilder, BatchHeader, ControlType, EndTxnMarker};

const ONE: &str = "one = 000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";
const TWO: &str = "two = \"AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHhA\"\n";

fn file(text: &str) -> (tempfile::TempDir, KeyFile) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    fs::write(&path, text).unwrap();
    let keys = KeyFile::open(&path).unwrap();
    (dir, keys)
}

fn data_key() -> DataKey {
    let (_dir, keys) = file(ONE);
    DataKey::create(&MasterKeys::new(Arc::new(keys)), &Arc::from("one"), 7, "t-0").unwrap().0
}

fn stored(key: &DataKey, plain: &[u8]) -> Vec<u8> {
    let batch = Batch::parse(plain).unwrap().unwrap();
    let mut out = b"before".to_vec();
    let header =
        key.encrypt(batch.header(), batch.packed_records(), &mut Nonces::random(), &mut out);
    let out = out.split_off(6);
    let stored = Batch::parse(&out).unwrap().unwrap();
    assert_eq!((stored.header(), stored.bytes().len()), (&header, plain.len() + OVERHEAD));
    stored.check_crc().unwrap();
    out
}

fn opened(key: &DataKey, stored: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    key.decrypt(&Batch::parse(stored).ok()??, &mut out).then_some(out)
}

fn marker() -> Vec<u8> {
    let mut marker = BatchBuilder::new().producer(5, 1, -1).transactional(true).control(true);
    let value = EndTxnMarker { coordinator_epoch: 3 }.encode();
    marker.append(1, Some(&ControlType::Abort.key()), Some(&value));
    marker.build().to_vec()
}

#[test]
fn a_batch_survives_a_round_trip_and_any_tampering_is_detected() {
    let key = data_key();
    let mut builder = BatchBuilder::new().producer(5, 1, 9);
    builder.append(1, Some(b"key"), Some(b"a value that nobody may read"));
    for plain in [builder.build().to_vec(), marker()] {
        let bytes = stored(&key, &plain);
        assert!(is_encrypted(Batch::parse(&bytes).unwrap().unwrap().header()));
        assert_eq!((key_id(&bytes), opened(&key, &bytes)), (Some(7), Some(plain.clone())));
        assert!(!bytes.windows(7).any(|part| part == b" value "));
        assert_ne!(bytes, stored(&key, &plain), "the same nonce");
        for at in (0..bytes.len()).filter(|at| !(17..21).contains(at)) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(opened(&key, &changed), None, "byte {at} of {}", bytes.len());
        }
        assert_eq!(opened(&data_key(), &bytes), None, "another key");
        for end in 0..bytes.len() {
            let mut cut = bytes[..end].to_vec();
            if let Some(length) = cut.get_mut(8..12) {
                length.copy_from_slice(&(end as i32 - 12).to_be_bytes());
            }
            assert_eq!(opened(&key, &cut), None);
        }
    }
}

#[test]
fn a_marker_is_read_without_a_key() {
    let key = data_key();
    let plain = marker();
    let bytes = stored(&key, &plain);
    let read = control_batch(&Batch::parse(&bytes).unwrap().unwrap()).unwrap();
    assert_eq!(read[BatchHeader::SIZE..], plain[BatchHeader::SIZE..]);
    assert_eq!(Batch::parse(&read).unwrap().unwrap().payload(100).unwrap().records().count(), 1);
}

#[test]
fn key_files_are_parsed_in_all_common_notations() {
    let text = format!("# comment\r\n{ONE}\r\n\r\n{TWO}three: {}=\r\n", &TWO[7..50]);
    let marked = format!("\u{feff}{text}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &[b"\xef\xbb\xbf", text.as_bytes()].concat(), &utf16] {
        let keys = parse(bytes).unwrap();
        assert_eq!(keys.keys().collect::<Vec<_>>(), ["one", "three", "two"]);
        let (Line::Plain(one), Line::Plain(two)) = (&keys["one"], &keys["two"]) else { panic!() };
        assert_eq!((one[31], two[31], &keys["two"]), (31, 16, &keys["three"]));
    }
    assert_eq!(parse(b""), Ok(Default::default()));
    for (text, says) in [("a = secret", "a is not a key"), ("a =", "a is not a key")] {
        let why = parse(text.as_bytes()).unwrap_err();
        assert!(why.starts_with(says) && !why.contains("secret"), "{why}");
    }
    let twice = format!("{ONE}{}", TWO.replace("two", "one"));
    assert_eq!(parse(twice.as_bytes()).unwrap_err(), "the key one is defined twice");
    assert!(KeyFile::open(Path::new("/no/such/file")).unwrap_err().starts_with("/no/such/file: "));
}

#[test]
fn data_keys_unwrap_only_with_their_master_key_and_context() {
    let (dir, keys) = file(&format!("{ONE}{TWO}"));
    let keys = MasterKeys::new(Arc::new(keys));
    let one = Arc::from("one");
    let two = Arc::from("two");
    let (key, wrapped) = DataKey::create(&keys, &one, 7, "t-0").unwrap();
    let batch = stored(&key, &marker());
    let again = DataKey::open(&keys, &one, 7, "t-0", &wrapped).unwrap();
    assert_eq!(opened(&again, &batch), Some(marker()));
    assert!(DataKey::open(&keys, &two, 7, "t-0", &wrapped).is_err());
    assert!(DataKey::open(&keys, &one, 7, "t-1", &wrapped).is_err());
    let rewrapped = keys.rewrap(&wrapped, "one", "t-0", "two", "t-0").unwrap();
    let path = dir.path().join("keys");
    // An editor may be writing the file: a missing key takes effect at the second check, a new one at once.
    fs::write(&path, TWO).unwrap();
    keys.reload();
    assert!(again.is_current(&keys));
    fs::write(&path, format!("{ONE}{TWO}{}", ONE.replace("one", "three"))).unwrap();
    keys.reload();
    assert!(!again.is_current(&keys));
    DataKey::create(&keys, &Arc::from("three"), 8, "t-0").unwrap();
    fs::write(&path, TWO).unwrap();
    (0..2).for_each(|_| keys.reload());
    let why = DataKey::open(&keys, &one, 7, "t-0", &wrapped).unwrap_err().to_string();
    assert!(why.starts_with("there is no master key one in "), "{why}");
    let last = DataKey::open(&keys, &two, 7, "t-0", &rewrapped).unwrap();
    assert_eq!(opened(&last, &batch), Some(marker()));
    fs::remove_file(&path).unwrap();
    (0..3).for_each(|_| keys.reload());
    assert!(last.is_current(&keys), "a file that is gone changes nothing");
    let none = DataKey::create(&MasterKeys::default(), &one, 7, "t-0").unwrap_err();
    assert!(none.contains("encryption.keys.location"), "{none}");
    assert_eq!(format!("{key:?}"), "DataKey(00000007, wrapped by one)");
    assert!(!format!("{keys:?}").contains("[0, 1, 2"));
}

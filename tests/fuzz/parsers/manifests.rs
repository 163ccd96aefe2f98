//! Fuzzes Iceberg's manifests and their lists, which other engines write too: a list that is passed on stays whole.
//!
//! An input is an Avro file. Or it is the text of a schema, a zero, and one uncompressed block with its count, so that
//! neither a length nor the compression hides a change.

// The crate of the tables keeps these modules private, and would bring most of the broker into the guided build.
#[path = "../../../src/tables/iceberg/mod.rs"]
#[allow(dead_code)]
mod iceberg;

use std::io::Read;

use iceberg::manifest::{
    ADDED, AnyFile, DataFile, Listed, Manifest, OfColumn, read_list, write_list,
};
use iceberg::schema::Schema;
use vltava_protocol::wire::varint::{take_unsigned, write_varlong};

const MAGIC: &[u8] = b"Obj\x01";

fn sized(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_varlong(&mut out, bytes.len() as i64);
    [&out, bytes].concat()
}

fn file(schema: &[u8], codec: &str, count: &[u8], block: &[u8]) -> Vec<u8> {
    let header = [b"avro.schema", schema, b"avro.codec", codec.as_bytes()].map(sized).concat();
    [MAGIC, &[4], &header, &[0], &[7; 16], count, &sized(block), &[7; 16]].concat()
}

/// The bytes with a length that follow the first `mark`.
fn sized_after<'a>(file: &'a [u8], mark: &[u8]) -> &'a [u8] {
    let at = file.windows(mark.len()).position(|part| part == mark).expect("it is there");
    let mut rest = &file[at + mark.len()..];
    let len = take_unsigned(&mut rest).expect("a length follows") / 2;
    &rest[..len as usize]
}

/// A file of the writer with one record, in each codec.
fn forms(written: Vec<u8>) -> [Vec<u8>; 4] {
    const ONE: &[u8] = &[2];
    let schema = sized_after(&written, b"avro.schema");
    let packed = sized_after(&written, &[&written[written.len() - 16..], ONE].concat());
    let mut block = Vec::new();
    flate2::read::DeflateDecoder::new(packed).read_to_end(&mut block).expect("it unpacks");
    let zstandard = zstd::encode_all(&block[..], 1).expect("memory takes all");
    let snappy = snap::raw::Encoder::new().compress_vec(&block).expect("memory takes all");
    [
        [schema, &[0], ONE, &block].concat(),
        file(schema, "zstandard", ONE, &zstandard),
        file(schema, "snappy", ONE, &[&snappy[..], &[0; 4]].concat()),
        written,
    ]
}

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let data_file = DataFile {
        file_path: "s3://lake/t/1.parquet".to_owned(),
        value_counts: vec![OfColumn { key: 1, value: 5 }],
        lower_bounds: vec![OfColumn { key: 1, value: "a".to_owned() }],
        ..DataFile::default()
    };
    let files = [Listed {
        status: ADDED,
        snapshot_id: Some(7),
        sequence_number: Some(1),
        file_sequence_number: None,
        data_file,
    }];
    let written = Manifest::write(
        "s3://lake/t/1.avro".to_owned(),
        7,
        1,
        &Schema::default(),
        &Default::default(),
        &files,
    );
    let (manifest, bytes) = written.expect("it fits its schema");
    let manifests = forms(bytes);
    assert!(manifests.iter().all(|input| manifest.read::<DataFile>(&as_file(input)).is_ok()));
    let lists = forms(write_list(&[manifest]).expect("it fits its schema"));
    assert!(lists.iter().all(|input| read_list(&as_file(input)).is_ok()));
    [manifests, lists].concat()
}

fn as_file(input: &[u8]) -> Vec<u8> {
    let zero = input.iter().position(|byte| *byte == 0).filter(|_| !input.starts_with(MAGIC));
    let Some(zero) = zero else { return input.to_vec() };
    let mut block = &input[zero + 1..];
    let _count = take_unsigned(&mut block);
    file(&input[..zero], "null", &input[zero + 1..input.len() - block.len()], block)
}

pub(super) fn run(input: &[u8]) {
    let file = as_file(input);
    if let Ok(list) = read_list(&file) {
        // Another schema may have values that ours does not take.
        let Ok(again) = write_list(&list) else { return };
        assert_eq!(read_list(&again).expect("what was written can be read").len(), list.len());
    } else {
        drop(Manifest::default().read::<DataFile>(&file));
        drop(Manifest::default().read::<AnyFile>(&file));
    }
}

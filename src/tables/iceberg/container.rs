//! Avro's container files: a header with the schema, and compressed blocks of records.
//!
//! A block is an array of Avro without its last byte, so the registry's codec reads and writes it.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Result;
use vltava_protocol::random::entropy;
use vltava_protocol::wire::varint::{take_unsigned, write_varlong};
use vltava_schemas::catalog::Style;
use vltava_schemas::{Extent, Format, Schema, Strictness};

const MAGIC: &[u8] = b"Obj\x01";
const SYNC_BYTES: usize = 16;
const BLOCK_RECORDS: usize = 32;
const BLOCK_BYTES_MAX: usize = 16 << 20;
const DAMAGED: &str = "it is not a whole Avro file";

/// The codec for arrays of records with this schema.
fn array_of(record: &str) -> Result<Schema> {
    let text = format!(r#"{{"type": "array", "items": {record}}}"#);
    Ok(Schema::parse(Format::Avro, &text, &[], Strictness::Lenient)?)
}

/// Encodes `records` as a container file. `header` has further entries for the file's header.
pub(super) fn write(
    schema: &Value,
    header: &[(&str, &str)],
    records: &[impl Serialize],
) -> Result<Vec<u8>> {
    let schema = schema.to_string();
    let header = [header, &[("avro.schema", &schema), ("avro.codec", "deflate")]].concat();
    // The random marker that follows the header and each block.
    let sync = entropy();

    // The header is an Avro map: the count, each key and value, and a 0 at its end.
    let mut file = MAGIC.to_vec();
    write_varlong(&mut file, header.len() as i64);
    for text in header.into_iter().flat_map(<[&str; 2]>::from) {
        write_sized(&mut file, text.as_bytes());
    }
    file.push(0);
    file.extend(sync);

    let codec = array_of(&schema)?;
    for block in records.chunks(BLOCK_RECORDS) {
        let mut array = Vec::new();
        codec.encode(&[], &json!(block), &mut array)?;
        // The array is the count, the records, and a 0 at its end. A block has the count, and then
        // the records in compressed form.
        let mut rest = &array[..array.len() - 1];
        write_varlong(&mut file, read_long(&mut rest)?);
        let mut packer = DeflateEncoder::new(Vec::new(), flate2::Compression::default());
        packer.write_all(rest)?;
        write_sized(&mut file, &packer.finish()?);
        file.extend(sync);
    }
    Ok(file)
}

/// Decodes the records of a container file, by the schema in its header.
pub(super) fn read<T: DeserializeOwned>(file: &[u8]) -> Result<Vec<T>> {
    let rest = &mut file.strip_prefix(MAGIC).ok_or(DAMAGED)?;

    // The header is a map of Avro. A negative count is followed by a size, which is skipped.
    let mut header = BTreeMap::new();
    loop {
        let count = read_long(rest)?;
        if count == 0 {
            break;
        }
        if count < 0 {
            read_long(rest)?;
        }
        for _ in 0..count.unsigned_abs() {
            header.insert(
                str::from_utf8(read_sized(rest)?)?,
                String::from_utf8_lossy(read_sized(rest)?),
            );
        }
    }
    let codec = array_of(header.get("avro.schema").ok_or(DAMAGED)?)?;
    let sync = rest.split_off(..SYNC_BYTES).ok_or(DAMAGED)?;

    let compression = header.get("avro.codec").map_or("null", |name| name);
    let mut records = Vec::new();
    while !rest.is_empty() {
        // Turn the block into an Avro array: the count, the decompressed records, and a 0 at its
        // end.
        let mut array = Vec::new();
        write_varlong(&mut array, read_long(rest)?);
        unpack(compression, read_sized(rest)?, &mut array)?;
        array.push(0);
        *rest = rest.strip_prefix(sync).ok_or(DAMAGED)?;
        let json = codec.print(&[], &array, Style::Readable, Extent::Whole)?;
        records.extend(serde_json::from_str::<Vec<T>>(&json)?);
    }
    Ok(records)
}

/// Decompresses a block and appends it to `out`.
fn unpack(codec: &str, block: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let plain;
    let reader: Box<dyn Read> = match codec {
        "null" => Box::new(block),
        "deflate" => Box::new(DeflateDecoder::new(block)),
        "zstandard" => Box::new(zstd::Decoder::new(block)?),
        "snappy" if snap::raw::decompress_len(block)? < BLOCK_BYTES_MAX => {
            let (packed, _checksum) = block.split_last_chunk::<4>().ok_or(DAMAGED)?;
            plain = snap::raw::Decoder::new().decompress_vec(packed)?;
            Box::new(plain.as_slice())
        }
        _ => return Err(format!("a block with the codec {codec:.20} cannot be read").into()),
    };
    match reader.take(BLOCK_BYTES_MAX as u64).read_to_end(out)? {
        BLOCK_BYTES_MAX => Err("one of its blocks is too large".into()),
        _ => Ok(()),
    }
}

fn read_long(rest: &mut &[u8]) -> Result<i64> {
    let zigzag = take_unsigned(rest).ok_or(DAMAGED)?;
    Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn read_sized<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = usize::try_from(read_long(rest)?)?;
    Ok(rest.split_off(..length).ok_or(DAMAGED)?)
}

fn write_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    write_varlong(out, bytes.len() as i64);
    out.extend(bytes);
}

//! Helpers for tests, and the entry of the fuzzers into what reads the server's bytes.

use bytes::BytesMut;

use crate::postgres::catalog::{Type, Types};
use crate::postgres::visibility::Visibility;
use crate::postgres::wire::{self, Fields, MESSAGE_BYTES_MAX};
use crate::postgres::{parse_lsn, pgoutput};
use crate::settings::Options;

/// The built-in types, and those of extensions, whose texts a capture takes apart.
const PARSED_TYPES: [&str; 15] = [
    "int8",
    "float4",
    "numeric",
    "money",
    "bytea",
    "varbit",
    "point",
    "date",
    "time",
    "timetz",
    "timestamp",
    "timestamptz",
    "interval",
    "hstore",
    "vector",
];

/// Reads `bytes` as messages of PostgreSQL, in each way in which a capture reads any. Returns how many
/// were events of the stream.
pub fn read_messages(bytes: &[u8]) -> usize {
    let mut buffer = BytesMut::from(bytes);
    let mut events = 0;
    while let Ok(Some(message)) = wire::cut(&mut buffer, MESSAGE_BYTES_MAX) {
        let fields = || Fields(message.fields.0.clone());
        let _ = fields().row();
        let _ = fields().failure();
        events += usize::from(pgoutput::decode(fields(), None).is_ok());
    }
    events
}

/// Converts `text` as a value of each type, and of its array, in each mode. Returns how many have taken it.
pub fn read_value(text: &str) -> usize {
    let _ = (parse_lsn(text), Visibility::parse(text));
    let other_modes = [
        ("decimal.handling.mode", "string"),
        ("time.precision.mode", "isostring"),
        ("interval.handling.mode", "string"),
        ("hstore.handling.mode", "map"),
    ];

    let mut taken = 0;
    for modes in [options(&[]).modes, options(&other_modes).modes] {
        for name in PARSED_TYPES {
            let types = types_with_array(name);
            let kinds = [(1, -1), (1, 3), (1, (10 << 16) + 6), (2, -1)];
            for kind in
                kinds.into_iter().filter_map(|(oid, modifier)| modes.kind(&types, oid, modifier))
            {
                let _ = kind.default(name, text);
                taken += usize::from(kind.convert(text).is_some());
            }
        }
    }
    taken
}

/// The built-in type `name` with the id 1, and its array with the id 2.
pub(crate) fn types_with_array(name: &str) -> Types {
    let scalar =
        Type { oid: 1, schema: "pg_catalog".to_owned(), name: name.to_owned(), ..Type::default() };
    let array = Type { oid: 2, name: format!("_{name}"), element: 1, ..scalar.clone() };
    Types::from([(1, scalar), (2, array)])
}

/// The settings of a capture of the database `shop`, with these `changes`.
pub(crate) fn settings(changes: &[(&str, &str)]) -> vltava_protocol::captures::Settings {
    let basics = [
        ("database.hostname", "db.example.org"),
        ("database.dbname", "shop"),
        ("database.user", "capture"),
        ("topic.prefix", "shop"),
        ("key.converter", "json"),
        ("value.converter", "json"),
    ];
    basics
        .iter()
        .chain(changes)
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

pub(crate) fn options(changes: &[(&str, &str)]) -> Options {
    Options::read(&settings(changes)).expect("the tests give valid settings")
}

/// A table of the schema `public` with the id 1, whose first column is its primary key.
#[cfg(test)]
pub(crate) fn table(
    name: &str,
    columns: Vec<crate::postgres::catalog::Column>,
) -> crate::postgres::catalog::Table {
    let key = Vec::from_iter(columns.first().map(|column| column.name.clone()));
    crate::postgres::catalog::Table {
        oid: 1,
        schema: "public".to_owned(),
        name: name.to_owned(),
        identity: key.clone(),
        key,
        is_key_strict: true,
        columns,
        ..Default::default()
    }
}

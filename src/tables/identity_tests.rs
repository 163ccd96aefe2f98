//! Pins the hash by which a table of last values finds the old row of a key.
//!
//! Each stored row has this hash. If a release computed another one, it would not find the old rows, and each updated
//! key would have two. So a failure here is never mended by changing the expected value.

use crate::last::{COLUMNS, identity};
use vltava_schemas::typed::{Cell, Member, Scalar, Shape};

/// The hash of a key, as the hexadecimal digits of its two columns.
fn hash(shape: &Shape, key: &Cell<'_>) -> String {
    let [high, low] = identity(shape, key);
    format!("{high:016x}{low:016x}")
}

fn member(name: &str, scalar: Scalar) -> Member {
    Member::named(name, Shape::Scalar(scalar))
}

#[test]
fn the_columns_keep_their_names() {
    assert_eq!(COLUMNS, ["_kafka.identity.high", "_kafka.identity.low", "_kafka.partition"]);
}

#[test]
fn each_kind_of_plain_key_keeps_its_hash() {
    for (scalar, key, expected) in [
        (Scalar::String, Cell::Null, "0a88111852095cae045340ea1f0b2799"),
        (Scalar::String, Cell::text(""), "6ad36d3f69c5684bd1021eeb3a803825"),
        (Scalar::String, Cell::text("Vltava ř"), "041e656b293da2e2e3648d9cc5bf92b5"),
        (Scalar::Binary, Cell::Bytes(vec![0, 255].into()), "f9db5a47892578ef396f16523b8803da"),
        (Scalar::Boolean, Cell::Long(1), "5cf6a7dc71a7efbaf3bce033a0f76d70"),
        (Scalar::Long, Cell::Long(-7), "99ecceab336bd7e2fc5c5f17dbd13745"),
        (Scalar::Double, Cell::Double(1.5), "8d68aa6e98372b96c29e6918722b3720"),
        (Scalar::Decimal(9, 2), Cell::Decimal(1_234), "86814acb2c74fd9d2e5d2de766bf15a4"),
        (Scalar::Decimal(9, 3), Cell::Decimal(12_340), "86814acb2c74fd9d2e5d2de766bf15a4"),
    ] {
        assert_eq!(hash(&Shape::Scalar(scalar), &key), expected, "{key:?}");
    }
}

#[test]
fn a_number_keeps_its_hash_when_its_column_is_widened() {
    for (scalar, key) in [
        (Scalar::Int, Cell::Long(42)),
        (Scalar::Long, Cell::Long(42)),
        (Scalar::Decimal(20, 0), Cell::Decimal(42)),
        (Scalar::Decimal(20, 2), Cell::Decimal(4_200)),
    ] {
        assert_eq!(
            hash(&Shape::Scalar(scalar), &key),
            "1599652ae75f48eaee977fb7fec3a83a",
            "{scalar:?}"
        );
    }
}

#[test]
fn a_record_keeps_its_hash_when_fields_are_reordered_or_added() {
    let expected = "8bdf059d53554782555fd434b6003df3";
    let id = member("id", Scalar::Long);
    let region = member("region", Scalar::String);

    let first = Shape::Struct(vec![id.clone(), region.clone()]);
    assert_eq!(hash(&first, &Cell::Items(vec![Cell::Long(7), Cell::text("eu")])), expected);

    let later = Shape::Struct(vec![region, member("shop", Scalar::String), id]);
    let key = Cell::Items(vec![Cell::text("eu"), Cell::Null, Cell::Long(7)]);
    assert_eq!(hash(&later, &key), expected);
}

#[test]
fn a_list_keeps_its_hash() {
    let shape = Shape::List(Shape::Scalar(Scalar::Long).into());
    let key = Cell::Items(vec![Cell::Long(1), Cell::Null, Cell::Long(2)]);
    assert_eq!(hash(&shape, &key), "f308e1ada7b96509c3c7a21e404eddab");
}

#[test]
fn a_decimal_in_a_list_keeps_its_hash() {
    // Unlike a decimal on its own, it is hashed by its digits, without the scale. Stored tables have it so.
    let shape = Shape::List(Shape::Scalar(Scalar::Decimal(9, 2)).into());
    let key = Cell::Items(vec![Cell::Decimal(150)]);
    assert_eq!(hash(&shape, &key), "599ad021e6be1f0b9c3955e7ad85dc0f");
}

//! Tests the conversion of values. Unless a test says otherwise, it expects what Debezium 3.7.1 wrote.

use super::decimals::unscaled_bytes;
use super::schema::Datum;
use super::times::Unit;
use super::{DecimalMode, Kind};
use crate::testing::{options, types_with_array};

/// The modifier of a type without a length or a precision.
const PLAIN: i32 = -1;

/// The modifier of `numeric(precision, scale)`.
const fn numeric(precision: i32, scale: i32) -> i32 {
    ((precision << 16) | (scale & 0x7ff)) + 4
}

/// The kind of the type `name`, which may end with `[]`.
fn kind(settings: &[(&str, &str)], name: &str, modifier: i32) -> Option<Kind> {
    let element = name.trim_end_matches("[]");
    let oid = if element == name { 1 } else { 2 };
    options(settings).modes.kind(&types_with_array(element), oid, modifier)
}

fn convert(name: &str, modifier: i32, text: &'static str) -> Datum<'static> {
    kind(&[], name, modifier).unwrap().convert(text).unwrap()
}

fn text(text: &'static str) -> Datum<'static> {
    Datum::Text(text.into())
}

#[test]
fn times_are_counted_in_the_unit_of_their_precision() {
    let cases = [
        ("date", PLAIN, "0044-03-15 BC", -735_160),
        ("date", PLAIN, "1500-02-28", -171_606),
        ("time", PLAIN, "24:00:00", 86_400_000_000),
        ("time", 2, "01:02:03.45", 3_723_450),
        ("timestamp", PLAIN, "0044-03-15 12:00:00 BC", -63_517_780_800_000_000),
        ("timestamp", PLAIN, "1500-02-28 00:00:00.5", -14_826_758_399_500_000),
        ("timestamp", 2, "1969-12-31 23:59:59.99", -10),
        ("interval", PLAIN, "P-1Y-2M3DT-4H-5M-6.5S", -36_572_706_500_000),
    ];
    for (name, modifier, given, expected) in cases {
        assert_eq!(convert(name, modifier, given), Datum::Int(expected), "{name} {given}");
    }
}

#[test]
fn times_with_a_zone_are_texts_in_utc() {
    let cases = [
        ("timestamptz", 3, "2026-03-01 10:00:00.12+00", "2026-03-01T10:00:00.120Z"),
        ("timestamptz", 3, "12026-03-01 12:00:00+00", "+12026-03-01T12:00:00.000Z"),
        ("timestamptz", 0, "0001-01-01 00:00:00+00", "0001-01-01T00:00:00Z"),
        ("timetz", PLAIN, "01:00:00.5+14", "11:00:00.5Z"),
        ("timetz", PLAIN, "24:00:00+00", "24:00:00Z"),
    ];
    for (name, modifier, given, expected) in cases {
        assert_eq!(convert(name, modifier, given), text(expected), "{name} {given}");
    }
}

#[test]
fn the_modes_choose_other_forms() {
    let modes = [
        ("time.precision.mode", "isostring"),
        ("interval.handling.mode", "string"),
        ("binary.handling.mode", "base64-url-safe"),
        ("decimal.handling.mode", "double"),
    ];
    let cases = [
        ("date", "0044-03-15 BC", text("-0043-03-15Z")),
        ("timestamp", "1500-02-28 00:00:00.5", text("1500-02-28T00:00:00.5Z")),
        ("interval", "PT0S", text("P0Y0M0DT0H0M0S")),
        ("bytea", "\\xfbff00", text("-_8A")),
        ("money", "-$1,234.56", Datum::Double(-1234.56)),
    ];
    for (name, given, expected) in cases {
        assert_eq!(kind(&modes, name, PLAIN).unwrap().convert(given), Some(expected), "{name}");
    }
}

#[test]
fn a_decimal_has_the_scale_of_its_column_or_its_own() {
    assert_eq!(convert("numeric", numeric(12, 3), "-1234.500"), Datum::Decimal("-1234.500".into()));
    let own_scale = Datum::List(vec![Datum::Int(1), Datum::Bytes(vec![15].into())]);
    assert_eq!(convert("numeric", PLAIN, "1.500"), own_scale);
    assert_eq!(convert("numeric", PLAIN, "Infinity"), Datum::Null);
}

/// Debezium gives such a column a scale of about 2,000.
#[test]
fn a_negative_scale_leaves_whole_numbers() {
    assert_eq!(convert("numeric", numeric(5, -2), "12300"), Datum::Decimal("12300".into()));
}

#[test]
fn the_bytes_of_a_decimal_are_the_shortest_with_a_sign() {
    let numbers = (0..127).flat_map(|bits| [(1_i128 << bits) - 1, 1 << bits, (1 << bits) + 1]);
    for number in numbers.flat_map(|number| [number, -number]) {
        let redundant_bits = number.leading_zeros().max(number.leading_ones()) - 1;
        let expected = &number.to_be_bytes()[redundant_bits as usize / 8..];
        assert_eq!(unscaled_bytes(&number.to_string()), expected, "{number}");
    }
}

#[test]
fn an_array_of_several_dimensions_is_not_flattened() {
    let array = kind(&[], "text[]", PLAIN).unwrap();
    assert_eq!(array.convert("{{a,b},{c,d}}"), None);
    assert_eq!(array.convert("[0:0][1:1]={{a}}"), None);
    assert_eq!(array.convert(r#"{"{{a}}"}"#), Some(Datum::List(vec![text("{{a}}")])));
}

#[test]
fn arrays_and_pairs_are_unquoted() {
    let expected = Datum::List(vec![text("a"), text("b \"c\""), Datum::Null, text("NULL")]);
    assert_eq!(convert("text[]", PLAIN, r#"{a,"b \"c\"",NULL,"NULL"}"#), expected);
    assert_eq!(
        convert("hstore", PLAIN, r#""a"=>"1", "b c"=>NULL"#),
        text(r#"{"a":"1","b c":null}"#)
    );
}

#[test]
fn a_default_is_read_from_its_expression() {
    let default = |name, sql| kind(&[], name, PLAIN).unwrap().default(name, sql);
    assert_eq!(default("int4", "'-1'::integer"), Some(Datum::Int(-1)));
    assert_eq!(default("int8", "nextval('orders_id_seq'::regclass)"), Some(Datum::Int(0)));
    assert_eq!(default("text", "'it''s'::text"), Some(text("it's")));
}

#[test]
fn an_unknown_type_is_left_out_unless_it_is_wanted() {
    assert_eq!(kind(&[], "box", PLAIN), None);
    let wanted = kind(&[("include.unknown.datatypes", "true")], "box", PLAIN).unwrap();
    assert_eq!(wanted.convert("(1,2)"), Some(Datum::Bytes(b"(1,2)".to_vec().into())));
}

#[test]
fn a_text_of_another_type_is_refused() {
    for name in ["int2", "numeric", "bytea", "date", "timestamptz", "interval", "point", "int4[]"] {
        assert_eq!(kind(&[], name, PLAIN).unwrap().convert("70000 words"), None, "{name}");
    }
}

#[test]
fn a_value_that_its_record_cannot_hold_is_lost() {
    let decimal = Kind::Decimal { mode: DecimalMode::Precise, digits: None };
    let decimals = Kind::Array(Box::new(decimal.clone()));
    let nanos = Kind::Timestamp(Unit::Nanos);
    let cases = [
        (&decimal, "1.5", "NaN"),
        (&decimal, "-2", "-Infinity"),
        (&decimals, "{1,NULL}", "{1,NaN}"),
        (&decimals, "{}", "[0:0]={1}"),
        (&nanos, "infinity", "9999-12-31 00:00:00"),
    ];
    for (kind, kept, lost) in cases {
        assert!(kind.may_lose() && !kind.loses(kept) && kind.loses(lost), "{lost}");
    }
}

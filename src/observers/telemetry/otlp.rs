//! Decodes OpenTelemetry's `MetricsData`, as far as a gauge or a counter can show it: numbers with their attributes.
//! Histograms and other types are skipped.
//!
//! The field numbers are those of opentelemetry-proto 1.x, `metrics/v1/metrics.proto`.

use bytes::Buf;

use vltava_protocol::wire::varint::take_unsigned;

/// One number of one metric.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) name: String,
    /// `key=value` pairs with commas between them, in the order of keys.
    pub(super) attributes: String,
    pub(super) value: f64,
    /// Whether the value is the change since the last push.
    pub(super) is_delta: bool,
    /// Whether the value only ever grows.
    pub(super) is_counter: bool,
}

/// The most points of one push that are taken.
const POINTS_MAX: usize = 10_000;
/// The longest name, and the longest attributes, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 512;

/// A field of a message: a number of one of the fixed sizes, or bytes.
enum Field<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
}

/// Takes the next field and its number off the front. Returns `None` if the bytes are malformed.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let key = take_unsigned(rest)?;
    let field = match key & 7 {
        0 => Field::Varint(take_unsigned(rest)?),
        1 => Field::Fixed64(rest.try_get_u64_le().ok()?),
        2 => {
            let length = usize::try_from(take_unsigned(rest)?).ok()?;
            Field::Bytes(rest.split_off(..length)?)
        }
        5 => Field::Fixed64(rest.try_get_u32_le().ok()?.into()),
        _ => return None,
    };
    Some((key >> 3, field))
}

/// Calls `visit` with the number and value of every field of a message. Returns `None` if the bytes
/// are malformed, or as soon as `visit` does.
fn for_each_field<'a>(
    mut bytes: &'a [u8],
    mut visit: impl FnMut(u64, Field<'a>) -> Option<()>,
) -> Option<()> {
    while !bytes.is_empty() {
        let (number, field) = take_field(&mut bytes)?;
        visit(number, field)?;
    }
    Some(())
}

/// Decodes the points of a push. Returns `None` if the bytes are not a `MetricsData`.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<Point>> {
    let mut points = Vec::new();
    // MetricsData.resource_metrics, ResourceMetrics.scope_metrics, ScopeMetrics.metrics.
    for_each_field(bytes, |number, field| match (number, field) {
        (1, Field::Bytes(resource)) => {
            for_each_field(resource, |number, field| match (number, field) {
                (2, Field::Bytes(scope)) => {
                    for_each_field(scope, |number, field| match (number, field) {
                        (2, Field::Bytes(metric)) => decode_metric(metric, &mut points),
                        _ => Some(()),
                    })
                }
                _ => Some(()),
            })
        }
        _ => Some(()),
    })?;
    Some(points)
}

/// Decodes a `Metric`, and appends its points if it is a gauge or a sum. Skips points whose name or
/// attributes are too long, and those beyond [`POINTS_MAX`]. Returns `None` if the bytes are
/// malformed.
fn decode_metric(bytes: &[u8], points: &mut Vec<Point>) -> Option<()> {
    let mut name = "";
    let mut data_points: Vec<&[u8]> = Vec::new();
    let mut is_delta = false;
    let mut is_counter = false;
    for_each_field(bytes, |number, field| match (number, field) {
        // Metric.name
        (1, Field::Bytes(text)) => {
            name = std::str::from_utf8(text).ok()?;
            Some(())
        }
        // Gauge.data_points
        (5, Field::Bytes(gauge)) => for_each_field(gauge, |number, field| {
            if let (1, Field::Bytes(point)) = (number, field) {
                data_points.push(point);
            }
            Some(())
        }),
        // Sum.data_points, aggregation_temporality, is_monotonic
        (7, Field::Bytes(sum)) => for_each_field(sum, |number, field| {
            match (number, field) {
                (1, Field::Bytes(point)) => data_points.push(point),
                // Temporality 1 is AGGREGATION_TEMPORALITY_DELTA.
                (2, Field::Varint(temporality)) => is_delta = temporality == 1,
                (3, Field::Varint(monotonic)) => is_counter = monotonic != 0,
                _ => {}
            }
            Some(())
        }),
        _ => Some(()),
    })?;

    for point in data_points {
        // Points beyond the limit are dropped: a client whose push is refused as a whole never pushes again.
        if points.len() >= POINTS_MAX {
            break;
        }
        let (value, attributes) = decode_point(point)?;
        if name.len() <= TEXT_BYTES_MAX && attributes.len() <= TEXT_BYTES_MAX {
            let name = name.to_owned();
            points.push(Point { name, attributes, value, is_delta, is_counter });
        }
    }
    Some(())
}

/// Decodes a `NumberDataPoint` into its value and its sorted attributes.
fn decode_point(bytes: &[u8]) -> Option<(f64, String)> {
    let mut value = 0.0;
    let mut attributes = Vec::new();
    for_each_field(bytes, |number, field| {
        match (number, field) {
            (4, Field::Fixed64(bits)) => value = f64::from_bits(bits),
            (6, Field::Fixed64(bits)) => value = bits.cast_signed() as f64,
            (7, Field::Bytes(pair)) => attributes.push(decode_attribute(pair)?),
            _ => {}
        }
        Some(())
    })?;
    attributes.sort_unstable();
    Some((value, attributes.join(",")))
}

/// Decodes a `KeyValue` into `key=value`. The value stays empty unless its `AnyValue` is a string,
/// a bool or a number.
fn decode_attribute(bytes: &[u8]) -> Option<String> {
    let mut key = "";
    let mut value = String::new();
    for_each_field(bytes, |number, field| match (number, field) {
        (1, Field::Bytes(text)) => {
            key = std::str::from_utf8(text).ok()?;
            Some(())
        }
        (2, Field::Bytes(any)) => for_each_field(any, |number, field| {
            match (number, field) {
                (1, Field::Bytes(text)) => value = std::str::from_utf8(text).ok()?.to_owned(),
                (2, Field::Varint(truth)) => value = (truth != 0).to_string(),
                (3, Field::Varint(number)) => value = number.cast_signed().to_string(),
                (4, Field::Fixed64(bits)) => value = f64::from_bits(bits).to_string(),
                _ => {}
            }
            Some(())
        }),
        _ => Some(()),
    })?;
    Some(format!("{key}={value}"))
}

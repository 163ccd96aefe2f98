//! Bytes of keys, values and headers as text, by the deserializers of Kafka's package `common.serialization`.

use vltava_config::java_double;
use vltava_tools::clients::registry::serialization;
use vltava_tools::options::Exception;
use vltava_tools::tool::{Properties, property};

const PACKAGE: &str = "org.apache.kafka.common.serialization.";

/// A deserializer that turns bytes into text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deserializer {
    /// The bytes as they are. Kafka prints the identity of a Java object for `ByteArrayDeserializer`.
    None,
    String,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Boolean,
    Uuid,
    /// Printable ASCII letters, and all other bytes as `\xNN`.
    Bytes,
    ByteBuffer,
    Void,
}

impl Deserializer {
    /// The deserializer whose class the property `name` gives. An unknown class is logged and ignored, as in Kafka.
    pub(super) fn new(properties: &Properties, name: &str) -> Self {
        let Some(class) = property(properties, name).map(str::trim) else { return Self::None };
        Self::from_class(class).unwrap_or_else(|| {
            Exception::plain(format!(
                "There is no deserializer {class}, so the bytes are printed."
            ))
            .report_soft();
            Self::None
        })
    }

    fn from_class(class: &str) -> Option<Self> {
        if super::schemas::is_deserializer(class) {
            return Some(Self::None);
        }
        Some(match class.strip_prefix(PACKAGE).unwrap_or(class).strip_suffix("Deserializer")? {
            "ByteArray" => Self::None,
            "String" => Self::String,
            "Short" => Self::Short,
            "Integer" => Self::Integer,
            "Long" => Self::Long,
            "Float" => Self::Float,
            "Double" => Self::Double,
            "Boolean" => Self::Boolean,
            "UUID" => Self::Uuid,
            "Bytes" => Self::Bytes,
            "ByteBuffer" => Self::ByteBuffer,
            "Void" => Self::Void,
            _ => return None,
        })
    }

    /// Appends the text of `bytes` to `out`. Fails with the same error as Kafka's deserializer.
    /// `sized` checks that a number has exactly its size, and takes the class name for that error.
    pub(super) fn print(self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Exception> {
        let text = match self {
            Self::None => {
                out.extend_from_slice(bytes);
                return Ok(());
            }
            Self::String => String::from_utf8_lossy(bytes).into_owned(),
            Self::Short => i16::from_be_bytes(sized(bytes, "ShortDeserializer")?).to_string(),
            Self::Integer => i32::from_be_bytes(sized(bytes, "IntegerDeserializer")?).to_string(),
            Self::Long => i64::from_be_bytes(sized(bytes, "LongDeserializer")?).to_string(),
            // Kafka's messages for these two name no particular deserializer.
            Self::Float => java_float(f32::from_be_bytes(sized(bytes, "Deserializer")?)),
            Self::Double => java_double(f64::from_be_bytes(sized(bytes, "Deserializer")?)),
            Self::Boolean => match sized(bytes, "BooleanDeserializer")? {
                [0] => "false".to_owned(),
                [1] => "true".to_owned(),
                [other] => {
                    let why = format!("Unexpected byte received by BooleanDeserializer: {other}");
                    return Err(serialization(why));
                }
            },
            Self::Uuid => uuid(&String::from_utf8_lossy(bytes))?,
            Self::Bytes => escaped(bytes),
            // Kafka prints the buffer's `toString`, which lacks the content.
            Self::ByteBuffer => {
                format!("java.nio.HeapByteBuffer[pos=0 lim={0} cap={0}]", bytes.len())
            }
            Self::Void => {
                let why = "Data should be null for a VoidDeserializer.";
                return Err(Exception::plain(why));
            }
        };

        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// Converts `bytes` to an array. `class` names the deserializer in the error for a wrong size.
fn sized<const N: usize>(bytes: &[u8], class: &str) -> Result<[u8; N], Exception> {
    bytes
        .try_into()
        .map_err(|_| serialization(format!("Size of data received by {class} is not {N}")))
}

/// A float as Java prints it.
fn java_float(number: f32) -> String {
    // Going through the shortest decimal text keeps the float's digits when it is printed as a double.
    number.to_string().parse().map_or_else(|_| number.to_string(), java_double)
}

fn escaped(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| match byte {
            b'\\' => "\\x5C".to_owned(),
            b' '..=b'~' => char::from(*byte).to_string(),
            other => format!("\\x{other:02X}"),
        })
        .collect()
}

/// Brings a UUID into its usual form. Like Java, it pads groups that are too short and truncates
/// groups that are too long.
fn uuid(text: &str) -> Result<String, Exception> {
    let parts: Option<Vec<u64>> = text
        .split('-')
        .map(|part| {
            let is_hex = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_hexdigit());
            if is_hex { u64::from_str_radix(part, 16).ok() } else { None }
        })
        .collect();
    match parts.as_deref() {
        Some(&[a, b, c, d, e]) if text.len() <= 36 => Ok(format!(
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            a & 0xffff_ffff,
            b & 0xffff,
            c & 0xffff,
            d & 0xffff,
            e & 0xffff_ffff_ffff
        )),
        _ => Err(serialization(format!("Error parsing data into UUID: {text}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn print(class: &str, bytes: &[u8]) -> Result<String, String> {
        let class = format!("{PACKAGE}{class}Deserializer");
        let deserializer = Deserializer::new(&vec![("d".to_owned(), class)], "d");
        let mut out = Vec::new();
        let outcome = deserializer.print(bytes, &mut out);
        outcome.map(|()| String::from_utf8(out).expect("text")).map_err(|thrown| thrown.message)
    }

    #[test]
    fn values_are_printed_as_java_prints_them() {
        for (class, bytes, text) in [
            ("Short", &[0xff, 0xff][..], "-1"),
            ("Integer", &[0, 0, 1, 44], "300"),
            ("Long", &[0x3f, 0xf8, 0, 0, 0, 0, 0, 0], "4609434218613702656"),
            ("Double", &[0x3f, 0xf8, 0, 0, 0, 0, 0, 0], "1.5"),
            ("Double", b"12345678", "1.0300843656201408E-71"),
            ("Float", &[0x3f, 0xc0, 0, 0], "1.5"),
            ("Float", b"null", "1.8988725E28"),
            ("Float", &[0xc3, 0xa9, 0xff, 0x0a], "-339.9925"),
            ("Boolean", &[1], "true"),
            ("Bytes", b"a\\\xc3\n", "a\\x5C\\xC3\\x0A"),
            ("String", b"\xe9", "\u{fffd}"),
            ("ByteBuffer", b"abc", "java.nio.HeapByteBuffer[pos=0 lim=3 cap=3]"),
            (
                "UUID",
                b"550E8400-e29b-41d4-a716-446655440000",
                "550e8400-e29b-41d4-a716-446655440000",
            ),
        ] {
            assert_eq!(print(class, bytes).as_deref(), Ok(text), "{class}");
        }
    }

    #[test]
    fn bytes_that_are_invalid_for_the_type_are_an_error() {
        for (class, says) in [
            ("Long", "Size of data received by LongDeserializer is not 8"),
            ("Double", "Size of data received by Deserializer is not 8"),
            ("Boolean", "Size of data received by BooleanDeserializer is not 1"),
            ("UUID", "Error parsing data into UUID: abc"),
            ("Void", "Data should be null for a VoidDeserializer."),
        ] {
            assert_eq!(print(class, b"abc"), Err(says.to_owned()));
        }
    }

    #[test]
    fn unknown_classes_are_left_out() {
        let new = |class: &str| Deserializer::new(&vec![("d".to_owned(), class.to_owned())], "d");
        assert_eq!(new("my.LongDeserializer"), Deserializer::None);
        assert_eq!(new("LongDeserializer"), Deserializer::Long);
        assert_eq!(Deserializer::new(&Vec::new(), "d"), Deserializer::None);
    }
}

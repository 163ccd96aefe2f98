//! Certificate subject names as text. Kafka's ACLs use the form of Java's `X500Principal.getName`:
//! `CN=orders,OU=Shop,C=CZ`, with the certificate's last component first.

use vltava_protocol::der::{self, Element};
use vltava_protocol::encoding::hex;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const MAIL_ADDRESS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];

/// The attributes that have a short name (RFC 2253). Others appear as numbers, with their bytes.
const SHORT_NAMES: [(&[u8], &str); 9] = [
    (COMMON_NAME, "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
];

/// The most characters of a name that a message shows.
const SHOWN_MAX: usize = 200;

/// A name, normalised for comparison. As in Java, case, extra spaces and the string type are ignored: an authority's
/// name is often spelled differently in the certificates that it signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name(Vec<Vec<Vec<u8>>>);

impl Name {
    pub(super) fn normalize(name: &Element<'_>) -> Self {
        let parts = name.inside().map(|part| {
            let mut attributes: Vec<_> = part
                .inside()
                .map(|attribute| folded(&attribute).unwrap_or_else(|| attribute.whole.to_vec()))
                .collect();
            attributes.sort();
            attributes
        });
        Self(parts.collect())
    }

    /// Whether this name equals `other`, or extends it with more components.
    pub(super) fn is_below(&self, other: &Self) -> bool {
        self.0.starts_with(&other.0)
    }
}

/// The kind of an attribute and its text in lower case, with single spaces; none if it has no text.
fn folded(attribute: &Element<'_>) -> Option<Vec<u8>> {
    let mut parts = attribute.inside();
    let kind = parts.read(der::OBJECT_ID)?;
    let value = parts.next().filter(|value| is_text(value.tag))?;
    let words: Vec<_> = std::str::from_utf8(value.content).ok()?.split_whitespace().collect();
    Some([kind.whole, words.join(" ").to_lowercase().as_bytes()].concat())
}

/// The name as Java writes it; none where the bytes are not a name.
pub(super) fn java_text(name: &Element<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.inside() {
        let attributes: Option<Vec<String>> =
            part.inside().map(|attribute| attribute_text(&attribute)).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

/// The name for use in a message. A peer chose it, so it is shortened and kept on one line.
pub(super) fn shown(name: &Element<'_>) -> String {
    let text = java_text(name).unwrap_or_else(|| "a name that cannot be read".to_owned());
    let is_long = text.chars().nth(SHOWN_MAX).is_some();
    let mut shown = String::new();
    for letter in text.chars().take(SHOWN_MAX) {
        if letter.is_control() { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    if is_long { shown + "…" } else { shown }
}

/// An attribute as Java writes it: `CN=text`, or else its bytes in hexadecimal after `#`.
fn attribute_text(attribute: &Element<'_>) -> Option<String> {
    let mut parts = attribute.inside();
    let kind = parts.read(der::OBJECT_ID)?.content;
    let value = parts.next()?;
    let short = SHORT_NAMES.iter().find(|(id, _)| *id == kind).map(|(_, short)| *short);
    let text = match short {
        Some(short) if is_text(value.tag) => {
            format!("{short}={}", escaped(&String::from_utf8_lossy(value.content)))
        }
        _ => {
            format!("{}=#{}", short.map_or_else(|| numbers(kind), str::to_owned), hex(value.whole))
        }
    };
    Some(text)
}

const fn is_text(tag: u8) -> bool {
    matches!(
        tag,
        der::UTF8_STRING
            | der::PRINTABLE_STRING
            | der::T61_STRING
            | der::IA5_STRING
            | der::GENERAL_STRING
            | der::BMP_STRING
    )
}

/// An object identifier as `1.2.840`.
pub(super) fn numbers(id: &[u8]) -> String {
    let mut arcs: Vec<u128> = Vec::new();
    let mut arc: u128 = 0;
    for byte in id {
        arc = arc << 7 | u128::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            // The first number of the encoding stands for two arcs.
            if arcs.is_empty() {
                let first = (arc / 40).min(2);
                arcs.push(first);
                arc -= first * 40;
            }
            arcs.push(arc);
            arc = 0;
        }
    }
    arcs.iter().map(u128::to_string).collect::<Vec<_>>().join(".")
}

/// Escapes the special characters of RFC 2253, and the spaces at both ends.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let spaces = [' ', '\r'];
    let last = text.trim_end_matches(spaces).len();
    let first = text.len() - text.trim_start_matches(spaces).len();
    for (index, letter) in text.char_indices() {
        match letter {
            '\0' => out.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => out.extend(['\\', letter]),
            _ if index < first || index >= last => out.extend(['\\', letter]),
            _ => out.push(letter),
        }
    }
    out
}

/// The values of the attributes of one kind.
fn values<'a>(name: &Element<'a>, kind: &'static [u8]) -> impl Iterator<Item = Element<'a>> {
    name.inside().flat_map(|part| part.inside()).filter_map(move |attribute| {
        let mut parts = attribute.inside();
        if parts.read(der::OBJECT_ID)?.content == kind { parts.next() } else { None }
    })
}

/// The mail addresses within a subject.
pub(super) fn mail_addresses<'a>(name: &Element<'a>) -> impl Iterator<Item = &'a [u8]> {
    values(name, MAIL_ADDRESS).map(|value| value.content)
}

/// The subject's last common name, the legacy place for the host name.
pub(super) fn common_name(name: &Element<'_>) -> Option<String> {
    text_of(&values(name, COMMON_NAME).last()?)
}

/// The identifier of the attribute with this short name, such as `OU`.
pub(super) fn attribute(short: &str) -> Result<&'static [u8], String> {
    match SHORT_NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(short)) {
        Some((id, _)) => Ok(id),
        None => {
            Err(format!("{short} is not one of {}", SHORT_NAMES.map(|(_, name)| name).join(", ")))
        }
    }
}

/// The texts of all attributes of one kind; none if one of them is no text.
pub(super) fn texts(name: &Element<'_>, kind: &'static [u8]) -> Option<Vec<String>> {
    values(name, kind)
        .map(|value| if is_text(value.tag) { text_of(&value) } else { None })
        .collect()
}

fn text_of(value: &Element<'_>) -> Option<String> {
    match value.tag {
        der::BMP_STRING => {
            let (units, _) = value.content.as_chunks::<2>();
            String::from_utf16(
                &units.iter().map(|unit| u16::from_be_bytes(*unit)).collect::<Vec<_>>(),
            )
            .ok()
        }
        _ => std::str::from_utf8(value.content).ok().map(str::to_owned),
    }
}

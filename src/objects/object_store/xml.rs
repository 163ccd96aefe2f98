//! The little XML that S3 and Azure speak: elements without attributes, which never contain others of their name.
//! Pure.

use vltava_protocol::calendar;
use vltava_protocol::types::Millis;

/// The contents of all elements of a name, as they are written.
pub(super) fn elements<'a>(
    mut xml: &'a str,
    name: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let open = format!("<{name}>");
    let close = format!("</{name}>");
    std::iter::from_fn(move || {
        let (content, rest) = xml.split_once(&open)?.1.split_once(&close)?;
        xml = rest;
        Some(content)
    })
}

/// The text of the first element of a name, with its entities decoded.
pub(super) fn text(xml: &str, name: &str) -> Option<String> {
    let mut parts = elements(xml, name).next()?.split('&');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        match part.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest))) {
            Some((letter, rest)) => text.extend([letter].into_iter().chain(rest.chars())),
            None => text.extend(["&", part]),
        }
    }
    Some(text)
}

/// The character that the entity `&name;` stands for.
fn entity(name: &str) -> Option<char> {
    match name {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => char::from_u32(match name.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?,
            None => name.strip_prefix('#')?.parse().ok()?,
        }),
    }
}

/// The time in the first element of a name, such as `2026-08-01T12:34:56.000Z`.
pub(super) fn time(xml: &str, name: &str) -> Option<Millis> {
    calendar::parse(elements(xml, name).next()?)
}

pub(super) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_times_are_read() {
        let xml =
            "<a><k>x &amp;lt; &#34;&#x41;&quot; & &y;</k><k>2</k><t>2013-05-24T00:00:01.5Z</t><k>";
        assert_eq!(text(xml, "k").as_deref(), Some("x &lt; \"A\" & &y;"));
        assert_eq!(elements(xml, "k").count(), 2);
        assert_eq!((time(xml, "t"), time(xml, "k")), (Some(1_369_353_601_500), None));
        assert_eq!(time("<t>2013-05-24T02:00:01+02:00</t>", "t"), Some(1_369_353_601_000));
        assert_eq!(text(&format!("<k>{}</k>", escaped("<&>")), "k").as_deref(), Some("<&>"));
    }
}

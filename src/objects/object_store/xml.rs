//! Finds elements in the XML that S3 and Azure speak. Pure.

use quick_xml::Reader;
use quick_xml::escape::{partial_escape, unescape};
use quick_xml::events::Event;

use vltava_protocol::calendar;
use vltava_protocol::types::Millis;

fn reader(xml: &str) -> Reader<&[u8]> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    reader
}

/// The content of a document, if it is whole and well-formed. Stores differ in how the name of its root ends.
pub(super) fn root<'a>(xml: &'a str, name_start: &str) -> Option<&'a str> {
    contents(xml, |name| name.starts_with(name_start)).next()
}

/// The contents of all elements of a name, as they are written. They end at faulty XML, so take a list from [`root`].
pub(super) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    contents(xml, move |found| found == name)
}

fn contents(xml: &str, is_wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = &str> {
    // Azure begins with a byte-order mark, which the reader's positions do not count.
    let xml = xml.trim_start_matches('\u{feff}');
    let mut reader = reader(xml);
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if is_wanted(tag.local_name().as_ref()) => {
                    let span = reader.read_to_end(tag.name()).ok()?;
                    return xml.get(span.start as usize..span.end as usize);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

/// The text of the first element of a name.
pub(super) fn text(xml: &str, name: &str) -> Option<String> {
    decoded(elements(xml, name).next()?)
}

/// The text in the `content` of an element.
pub(super) fn decoded(content: &str) -> Option<String> {
    let mut reader = reader(content);
    let mut text = String::new();
    loop {
        match reader.read_event().ok()? {
            Event::Text(part) => text.push_str(&part),
            Event::CData(part) => text.push_str(&part),
            Event::GeneralRef(name) => {
                text.push_str(&unescape(&format!("&{};", &*name)).ok()?);
            }
            Event::Eof => return Some(text),
            _ => {}
        }
    }
}

/// The time in the first element of a name, such as `2026-08-01T12:34:56.000Z`.
pub(super) fn time(xml: &str, name: &str) -> Option<Millis> {
    calendar::parse(&text(xml, name)?)
}

pub(super) fn escaped(text: &str) -> String {
    partial_escape(text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_times_are_read() {
        let xml = "<a><k>x &amp;lt; &#34;&#x41;&quot;</k><k>2</k><t>2013-05-24T00:00:01.5Z</t><k>";
        assert_eq!(text(xml, "k").as_deref(), Some("x &lt; \"A\""));
        assert_eq!(elements(xml, "k").count(), 2);
        assert_eq!((time(xml, "t"), time(xml, "k")), (Some(1_369_353_601_500), None));
        assert_eq!(time("<t>2013-05-24T02:00:01+02:00</t>", "t"), Some(1_369_353_601_000));
        assert_eq!(text(&format!("<k>{}</k>", escaped("<&>")), "k").as_deref(), Some("<&>"));
    }

    #[test]
    fn attributes_comments_and_cdata_hide_nothing() {
        let xml = "\u{feff}<?xml version=\"1.0\"?><a><!-- <k>no</k> --><k xmlns=\"s3\"><![CDATA[<&>]]></k><s3:k/></a>";
        assert_eq!(text(xml, "k").as_deref(), Some("<&>"));
        assert_eq!(elements(xml, "k").count(), 2);
    }
}

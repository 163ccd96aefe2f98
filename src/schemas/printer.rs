//! Writes the JSON of a record while its payload is read, so that no tree is built.
//!
//! The reader of each format always goes through the whole payload, and so meets the same damage and the same limits
//! whatever is printed. A search prints only the members along one path, and the reader converts nothing else.

use std::ops::Range;

use serde::Serialize;
use smallvec::SmallVec;

use crate::repeats::{has_repeats, keep_last};

/// The form of decoded records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// The format's own JSON encoding.
    Exact,
    /// For people: Avro's unions without their wrappers, and its logical types as dates and decimals.
    Readable,
}

/// How much of a value is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent<'a> {
    Whole,
    /// Only the members that lead along this path of names with dots between them. A list on the way keeps all its
    /// elements.
    Along(&'a str),
    Nothing,
}

impl Extent<'_> {
    /// The extent of the member `name` of an object. A name may have dots of its own, so a path cannot be split in
    /// advance.
    #[inline]
    pub fn of_member(self, name: &str) -> Self {
        let Self::Along(path) = self else { return self };
        match path.strip_prefix(name) {
            Some("") => Self::Whole,
            Some(rest) => rest.strip_prefix('.').map_or(Self::Nothing, Self::Along),
            None => Self::Nothing,
        }
    }
}

/// Returns the text that `read` prints.
pub(crate) fn print<E>(
    extent: Extent<'_>,
    capacity: usize,
    read: impl FnOnce(Printer<'_>) -> Result<(), E>,
) -> Result<String, E> {
    let mut text = Vec::with_capacity(capacity);
    read(Printer { text: &mut text, extent })?;
    Ok(String::from_utf8(text).expect("only texts were printed"))
}

/// The place for one value in a text of JSON.
pub(crate) struct Printer<'a> {
    text: &'a mut Vec<u8>,
    extent: Extent<'a>,
}

impl<'a> Printer<'a> {
    /// Whether the value is left out. Its reader then need not convert it.
    #[inline]
    pub(crate) fn is_muted(&self) -> bool {
        matches!(self.extent, Extent::Nothing)
    }

    /// Prints a boolean, a number or a string.
    #[inline]
    pub(crate) fn scalar(self, value: impl Serialize) {
        if !self.is_muted() {
            serde_json::to_writer(self.text, &value).expect("a scalar has JSON");
        }
    }

    /// Prints a string that needs no escapes.
    #[inline]
    pub(crate) fn plain_string(mut self, text: &str) {
        for piece in ["\"", text, "\""] {
            self.push(piece);
        }
    }

    /// Prints a text that is JSON already.
    #[inline]
    pub(crate) fn raw(mut self, json: &str) {
        self.push(json);
    }

    /// Like Java, prints NaN and the infinities as strings.
    pub(crate) fn double(self, number: f64) {
        if number.is_finite() {
            self.scalar(number);
        } else {
            self.scalar(crate::document::java_double(number));
        }
    }

    #[inline]
    pub(crate) fn list(mut self) -> List<'a> {
        self.push("[");
        List(self)
    }

    /// Begins an object whose names come from a schema, and so are distinct.
    #[inline]
    pub(crate) fn record(mut self) -> Object<'a> {
        self.push("{");
        Object { printer: self, names: None }
    }

    /// Begins an object whose names come from the payload. A repeated one keeps its first place and its last value.
    #[inline]
    pub(crate) fn map(self) -> Object<'a> {
        Object { names: Some(SmallVec::new()), ..self.record() }
    }

    #[inline]
    fn push(&mut self, json: &str) {
        if !self.is_muted() {
            self.text.extend_from_slice(json.as_bytes());
        }
    }

    /// Prints the comma before an element or a member, unless that is the first.
    #[inline]
    fn separate(&mut self) {
        if !matches!(self.text.last(), Some(b'[' | b'{')) {
            self.push(",");
        }
    }
}

/// A list that is being printed.
pub(crate) struct List<'a>(Printer<'a>);

impl List<'_> {
    #[inline]
    pub(crate) fn element(&mut self) -> Printer<'_> {
        self.0.separate();
        Printer { text: self.0.text, extent: self.0.extent }
    }

    #[inline]
    pub(crate) fn end(mut self) {
        self.0.push("]");
    }
}

/// An object that is being printed.
pub(crate) struct Object<'a> {
    printer: Printer<'a>,
    /// Where the text has the name of each member, if names may repeat.
    names: Option<SmallVec<[Range<usize>; 4]>>,
}

impl Object<'_> {
    #[inline]
    pub(crate) fn member(&mut self, name: &str) -> Printer<'_> {
        let extent = self.printer.extent.of_member(name);
        if !matches!(extent, Extent::Nothing) {
            self.name(name);
        }
        Printer { text: self.printer.text, extent }
    }

    fn name(&mut self, name: &str) {
        self.printer.separate();
        let text = &mut *self.printer.text;
        let start = text.len();
        Printer { text, extent: Extent::Whole }.scalar(name);
        if let Some(names) = &mut self.names {
            names.push(start..text.len());
        }
        text.push(b':');
    }

    #[inline]
    pub(crate) fn end(mut self) {
        if let Some(names) = &self.names {
            drop_repeats(self.printer.text, names);
        }
        self.printer.push("}");
    }
}

/// Rewrites the members at the end of `text`, which begin with `names`, so that each name occurs once.
fn drop_repeats(text: &mut Vec<u8>, names: &[Range<usize>]) {
    if !has_repeats(names, |name| &text[name.clone()]) {
        return;
    }
    // Each member ends at the comma before the next.
    let ends = names[1..].iter().map(|next| next.start - 1).chain([text.len()]);
    let members =
        names.iter().zip(ends).map(|(name, end)| (&text[name.clone()], &text[name.start..end]));
    let kept = Vec::from_iter(keep_last(members.collect()).into_iter().map(|(_, member)| member));
    let kept = kept.join(&b',');
    text.splice(names[0].start.., kept);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Format, Schema, Strictness};

    fn printed(format: Format, schema: &str, payload: &[u8], extent: Extent<'_>) -> String {
        let schema = Schema::parse(format, schema, &[], Strictness::Strict).unwrap();
        schema.print(&[], payload, Style::Readable, extent).unwrap()
    }

    #[test]
    fn a_path_keeps_only_its_members_and_whole_lists() {
        let json =
            br#"{"id": 1, "to": [{"zip": 2, "city": {"a": 3}}, 4], "to.city": 5, "toll": 6}"#;
        let along = printed(Format::Json, "{}", json, Extent::Along("to.city"));
        assert_eq!(along, r#"{"to":[{"city":{"a":3}},4],"to.city":5}"#);
    }

    #[test]
    fn a_repeated_name_keeps_its_first_place_and_its_last_value() {
        let protobuf = r#"syntax = "proto3"; message M { map<string, int32> m = 1; }"#;
        let entries = b"\n\x05\n\x01a\x10\x01\n\x05\n\x01b\x10\x02\n\x05\n\x01a\x10\x03";
        assert_eq!(
            printed(Format::Protobuf, protobuf, entries, Extent::Whole),
            r#"{"m":{"a":3,"b":2}}"#
        );
        let avro = r#"{"type": "map", "values": "int"}"#;
        let entries = b"\x06\x02a\x02\x02b\x04\x02a\x06\0";
        assert_eq!(printed(Format::Avro, avro, entries, Extent::Whole), r#"{"a":3,"b":2}"#);

        let many =
            String::from_iter((0..100).map(|number| format!(r#""{}":{number},"#, number % 2)));
        let json = format!(r#"[{{{many}"2":{{"a":0,"a":[]}}}}]"#);
        let kept = printed(Format::Json, "{}", json.as_bytes(), Extent::Whole);
        assert_eq!(kept, r#"[{"0":98,"1":99,"2":{"a":[]}}]"#);
    }
}

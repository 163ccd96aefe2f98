//! Decides which records meet the [`Conditions`] of a search. The console consumer, the console and
//! `replay` all ask this code, so they find the same records.
//!
//! A record is judged in two steps, because its schema may have to be fetched, and because a node
//! decodes on a worker thread. [`Search::screen`] tests all that needs no schema. For the records
//! that this leaves open, [`Search::decide`] tests the rest. `decoding` does that for many records.
//!
//! A search never misses records in silence: its [`Findings`] name the records that it could not
//! read, and the fields that no record has.

mod conditions;
mod decoding;
#[cfg(test)]
mod extent_tests;
mod field;
mod findings;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use regex::bytes::Regex;

pub use conditions::{Conditions, Named, Within};
pub use decoding::Decoder;
pub(crate) use field::text_pattern;
pub use findings::Findings;

use field::{Case, Field, has_text, value_pattern};
use findings::suggest_field;
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::text::did_you_mean;
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::records::Record;
use vltava_schemas::Extent;
use vltava_schemas::catalog::{Part, Readers, Style};
use vltava_schemas::framing::{Frame, SchemaId};

/// The most texts, fields and headers of one search, together.
const CONDITIONS_MAX: usize = 32;

/// Returns the value of the header with the schema id of `part`, if there is such a header, and the
/// bytes of `part` itself. Returns `None` if that key or value is null.
pub fn framed<'a>(record: &Record<'a>, part: Part) -> Option<(Option<&'a [u8]>, &'a [u8])> {
    let data = if part == Part::Key { record.key } else { record.value }?;
    let header = record.headers.filter(|header| header.key == part.header()).last();
    Some((header.and_then(|header| header.value), data))
}

/// What the caller of a search can afford.
#[derive(Clone, Copy, Debug)]
pub struct Means {
    /// Whether schemas can be fetched.
    pub has_registry: bool,
    /// The largest key or value that is decoded, or parsed as JSON.
    pub bytes_max: usize,
}

/// A condition on a field of the key or of the value.
struct FieldTest {
    part: Part,
    path: String,
    described: String,
    wanted: Field,
    /// Matches each record that has the field at all.
    present: Field,
}

/// A condition on a header.
struct HeaderTest {
    name: String,
    described: String,
    value: Option<Regex>,
}

struct Tests {
    conditions: Conditions,
    means: Means,
    texts: Vec<Regex>,
    fields: Vec<FieldTest>,
    headers: Vec<HeaderTest>,
}

/// Conditions that are ready for use. A clone shares them.
#[derive(Clone)]
pub struct Search(Arc<Tests>);

/// The result of [`Search::screen`].
pub enum Verdict<'a> {
    /// The record meets all conditions.
    Match,
    /// It does not.
    Miss,
    /// That depends on a key or a value with a schema.
    Open(Undecided<'a>),
}

/// What is left to test of a record.
pub struct Undecided<'a> {
    /// The key and the value, if they are not null, and a condition looks into them.
    pieces: [Option<Piece<'a>>; 2],
    /// A bit for each text that was not found yet.
    missing_texts: u32,
}

/// A key or a value.
struct Piece<'a> {
    part: Part,
    /// The schema that it seems to have.
    schema: Option<SchemaId>,
    /// The header with the id of that schema, if the id is not in the data.
    header: Option<Cow<'a, [u8]>>,
    data: Cow<'a, [u8]>,
}

impl Undecided<'_> {
    /// The size of its key and value.
    pub fn bytes(&self) -> usize {
        let header_bytes = |piece: &Piece<'_>| piece.header.as_deref().map_or(0, <[u8]>::len);
        self.pieces.iter().flatten().map(|piece| piece.data.len() + header_bytes(piece)).sum()
    }

    /// Copies what it borrows from the record.
    pub fn into_owned(self) -> Undecided<'static> {
        let owned = |bytes: Cow<'_, [u8]>| Cow::Owned(bytes.into_owned());
        let own = |piece: Option<Piece<'_>>| {
            let Piece { part, schema, header, data } = piece?;
            Some(Piece { part, schema, header: header.map(owned), data: owned(data) })
        };
        let [key, value] = self.pieces;
        Undecided { pieces: [own(key), own(value)], missing_texts: self.missing_texts }
    }

    /// The schemas that [`Search::decide`] needs.
    fn schemas(&self) -> impl Iterator<Item = (Part, SchemaId)> {
        self.pieces.iter().flatten().filter_map(|piece| Some((piece.part, piece.schema?)))
    }
}

impl Search {
    /// Compiles `conditions`. Fails if they are too many or too long.
    pub fn new(conditions: &Conditions, means: Means) -> Result<Self, String> {
        let Conditions { texts, fields, key_fields, headers, .. } = conditions;
        if texts.len() + fields.len() + key_fields.len() + headers.len() > CONDITIONS_MAX {
            return Err(format!(
                "A search has at most {CONDITIONS_MAX} texts, fields and headers."
            ));
        }
        let case = if conditions.ignore_case { Case::Ignored } else { Case::Exact };

        let mut tests = Tests {
            conditions: conditions.clone(),
            means,
            texts: texts.iter().map(|text| text_pattern(text)).collect::<Result<_, _>>()?,
            fields: Vec::new(),
            headers: Vec::new(),
        };
        for (part, list) in [(Part::Key, key_fields), (Part::Value, fields)] {
            for Named { name, value } in list {
                tests.fields.push(FieldTest {
                    part,
                    path: name.clone(),
                    described: format!("the field {name} in its {}", part.name()),
                    wanted: Field::new(name, value.as_deref(), case)?,
                    present: Field::new(name, None, case)?,
                });
            }
        }
        for Named { name, value } in headers {
            tests.headers.push(HeaderTest {
                name: name.clone(),
                described: format!("the header {name}"),
                value: value_pattern(name, value.as_deref(), case)?,
            });
        }
        Ok(Self(Arc::new(tests)))
    }

    /// Whether some condition looks into `part`, and so may need its schema.
    pub fn looks_into(&self, part: Part) -> bool {
        self.has_fields(part) || (!self.0.texts.is_empty() && self.0.conditions.within.has(part))
    }

    fn has_fields(&self, part: Part) -> bool {
        self.0.fields.iter().any(|test| test.part == part)
    }

    /// Tests a record of `topic` as far as that needs no schema.
    pub fn screen<'a>(
        &self,
        topic: &str,
        record: &Record<'a>,
        findings: &mut Findings,
    ) -> Verdict<'a> {
        let Tests { conditions, means, texts, fields, .. } = &*self.0;
        let is_in_time = conditions.since.is_none_or(|since| since <= record.timestamp)
            && conditions.until.is_none_or(|until| record.timestamp < until);
        let has_key = conditions.key.as_ref().is_none_or(|key| record.key == Some(key.as_bytes()));
        if !is_in_time || !has_key || !self.has_headers(record, findings) {
            return Verdict::Miss;
        }
        if texts.is_empty() && fields.is_empty() {
            return Verdict::Match;
        }
        findings.has_masked |= is_masked(record);

        let mut missing_texts = 0;
        for (index, text) in texts.iter().enumerate() {
            missing_texts |= u32::from(!self.is_stored_in(text, record)) << index;
        }
        let piece = |part| {
            let may_have_text = missing_texts != 0 && conditions.within.has(part);
            if !may_have_text && !self.has_fields(part) {
                return None;
            }
            let (header, data) = framed(record, part)?;
            // The records of the coordinators' topics only look as if they had a schema.
            let frame = Frame::find(header, data).filter(|_| !is_internal_topic(topic));
            let schema = frame.map(|frame| frame.id);
            Some(Piece { part, schema, header: header.map(Cow::Borrowed), data: data.into() })
        };

        let undecided = Undecided { pieces: [piece(Part::Key), piece(Part::Value)], missing_texts };
        let is_decoded =
            |piece: &Piece<'_>| piece.schema.is_some() && piece.data.len() <= means.bytes_max;
        if means.has_registry && undecided.pieces.iter().flatten().any(is_decoded) {
            return Verdict::Open(undecided);
        }
        let is_match = self.decide(topic, &undecided, None, findings);
        if is_match { Verdict::Match } else { Verdict::Miss }
    }

    /// Whether a record has all the wanted headers.
    fn has_headers(&self, record: &Record<'_>, findings: &mut Findings) -> bool {
        let mut has_all = true;
        for HeaderTest { name, described, value } in &self.0.headers {
            let named = || record.headers.filter(|header| header.key == name.as_bytes());
            let names = record.headers.filter_map(|header| str::from_utf8(header.key).ok());
            let suggest = || did_you_mean(name, names.filter(|name| name.len() <= 200));
            findings.note_name(described, || named().next().is_some(), suggest);

            let mut values = named().filter_map(|header| header.value);
            has_all &= values.any(|bytes| value.as_ref().is_none_or(|it| it.is_match(bytes)));
        }
        has_all
    }

    /// Whether the stored bytes of a record have `text`, where it is looked for.
    fn is_stored_in(&self, text: &Regex, record: &Record<'_>) -> bool {
        let within = self.0.conditions.within;
        let is_in = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| has_text(text, bytes));
        let mut headers = record.headers;
        (within.has(Part::Key) && is_in(record.key))
            || (within.has(Part::Value) && is_in(record.value))
            || (within.has_headers() && headers.any(|it| is_in(Some(it.key)) || is_in(it.value)))
    }

    /// Tests what [`Self::screen`] has left open. `readers` should have the record's schemas.
    pub fn decide(
        &self,
        topic: &str,
        record: &Undecided<'_>,
        readers: Option<&Readers>,
        findings: &mut Findings,
    ) -> bool {
        let mut missing_texts = record.missing_texts;
        let mut has_fields = true;
        for (part, piece) in [Part::Key, Part::Value].into_iter().zip(&record.pieces) {
            let Some(piece) = piece else {
                // A tombstone, or a missing key, has no fields.
                has_fields &= self.test_fields(part, |_| Ok(false), Vec::new, findings) == Ok(true);
                continue;
            };
            match self.test_piece(topic, piece, readers, &mut missing_texts, findings) {
                Ok(is_match) => has_fields &= is_match,
                Err(why) if self.has_fields(part) => {
                    findings.note_unread(&why);
                    has_fields = false;
                }
                Err(why) => findings.note_undecoded(&why),
            }
        }
        has_fields && missing_texts == 0
    }

    /// Returns whether a key or a value has its wanted fields, or why it cannot be read. Removes the
    /// texts that it decodes to from `missing_texts`.
    fn test_piece(
        &self,
        topic: &str,
        piece: &Piece<'_>,
        readers: Option<&Readers>,
        missing_texts: &mut u32,
        findings: &mut Findings,
    ) -> Result<bool, String> {
        let Piece { part, schema, header, data } = piece;
        // With the id in a header, the data of a JSON Schema is plain JSON.
        let is_plain = schema.is_none() || (readers.is_none() && data.starts_with(b"{"));
        if is_plain && !self.has_fields(*part) {
            return Ok(true);
        }
        let bytes_max = self.0.means.bytes_max;
        if data.len() > bytes_max {
            return Err(format!("they are larger than {} MiB", bytes_max >> 20));
        }
        if is_plain {
            return self.test_fields(
                *part,
                |field| Ok(field.is_in(data)),
                || data.to_vec(),
                findings,
            );
        }

        let readers = readers.ok_or("they seem to have a schema, and no registry is known")?;
        let decode = |style, extent: Extent<'_>| {
            let decoded =
                readers.decode_extent((topic, *part), header.as_deref(), data, style, extent);
            decoded.map(|decoded| decoded.value).map_err(|refusal| refusal.message)
        };
        let readable = || decode(Style::Readable, Extent::Whole);
        if *missing_texts != 0 && self.0.conditions.within.has(*part) {
            let readable = readable()?;
            for (index, text) in self.0.texts.iter().enumerate() {
                if has_text(text, readable.as_bytes()) {
                    *missing_texts &= !(1 << index);
                }
            }
        }

        let json = || readable().unwrap_or_default().into_bytes();
        self.test_fields(*part, |field| field.is_in_decoded(decode), json, findings)
    }

    /// Whether a record `has` all wanted fields of `part`, or why it cannot be read. `json` gives
    /// that key or value.
    fn test_fields(
        &self,
        part: Part,
        has: impl Fn(&Field) -> Result<bool, String>,
        json: impl Fn() -> Vec<u8>,
        findings: &mut Findings,
    ) -> Result<bool, String> {
        let mut has_all = true;
        for test in self.0.fields.iter().filter(|test| test.part == part) {
            has_all = has_all && has(&test.wanted)?;
            // A match proves the field, also one that is wanted to be null.
            let is_present = || has_all || has(&test.present) == Ok(true);
            findings.note_name(&test.described, is_present, || suggest_field(&test.path, &json()));
        }
        Ok(has_all)
    }
}

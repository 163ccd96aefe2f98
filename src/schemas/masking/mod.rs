//! Masking: rewrites records so that a consumer does not get the values of fields such as `ssn`.
//!
//! A schema can give a field tags, such as `PII`: in its text, or by a path in the `metadata.tags`
//! of a version. A reader can be denied some tags, and a field with such a tag is *hidden*. Its
//! value is left out, or replaced by a *blank* (null, zero or an empty text), or replaced by a
//! *pseudonym* (a keyed hash, so that equal values stay equal). A topic can also list the only
//! fields that may be shown: that list is its [`Approval`], and all other fields are hidden too.
//!
//! A tag in one version of a subject counts in all its versions, so the work has three steps:
//! 1. [`Tagging::new`] reads all versions and finds the hidden fields of each. `lineage` recognizes
//!    a field of Avro or Protobuf in other versions, and `paths` matches the paths.
//! 2. [`Tagging::plan`] compiles a [`Plan`] for one version: a table of what to do with each field.
//! 3. [`Plan::mask`] runs the plan on the bytes of a record, in the `mask` module of the format.
//!
//! Invariants:
//! * A plan copies a value only if no version reaches a tag when it reads these bytes: Avro by names and aliases,
//!   Protobuf by message indexes and numbers, JSON by the place in the value.
//! * A record that does not fit its schema is an error.
//! * Whether a record counts as changed never depends on the value of a hidden field, nor on its absence.
//! * No error has bytes of a record, and running a plan allocates nothing once its buffers have grown.

mod approval;
pub(crate) mod lineage;
mod listing;
pub(crate) mod numbered;
pub(crate) mod paths;
mod pseudonyms;

use std::collections::{BTreeSet, HashSet};

use crate::avro::mask::AvroPlan;
use crate::document::Json;
use crate::framing::Frame;
use crate::json::mask::{Buffers, JsonPlan};
use crate::json::tags::Graph;
use crate::protobuf::mask::ProtobufPlan;
use crate::protobuf::readings::{Catalog, Readings, declared};
use crate::{Format, Parsed, Reference, Schema, SchemaError, Strictness};
pub use approval::Approval;
use lineage::{Outline, Traced};
pub use listing::Listing;
use paths::Paths;
pub use pseudonyms::Pseudonyms;

/// The size limit of all versions of a subject together, each with its references.
const TEXTS_BYTES_MAX: usize = 32 << 20;
/// The most steps for finding the tags of a subject, and for compiling one plan.
const STEPS_MAX: usize = 50_000_000;

/// One version of a subject.
pub struct Source<'a> {
    /// The format of the schema.
    pub format: Format,
    /// The text of the schema.
    pub text: &'a str,
    /// The version's subject. It is empty for the subjects that the topic's records are written
    /// with, which all count as one subject, and set for the subjects that these refer to.
    pub subject: &'a str,
    /// The references, as [`Schema::parse`] takes them.
    pub references: Vec<Reference<'a>>,
    /// The subject of each reference, named as in `subject`.
    pub reference_subjects: Vec<&'a str>,
}

impl Source<'_> {
    fn parse(&self) -> Result<Parsed, SchemaError> {
        Ok(Schema::parse(self.format, self.text, &self.references, Strictness::Lenient)?.0)
    }
}

/// The tags that a reader may not see. Case is ignored, so that a difference in spelling shows nothing.
#[derive(Clone, Copy)]
pub struct Hidden<'a>(pub &'a [String]);

impl Hidden<'_> {
    /// Whether `tag` is one of the hidden tags.
    pub fn has(self, tag: &str) -> bool {
        self.0.iter().any(|hidden| hidden.eq_ignore_ascii_case(tag.trim()))
    }

    /// Whether a text that cannot be parsed may have a hidden tag.
    pub fn may_be_in(self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        self.0.iter().any(|hidden| text.contains(&hidden.to_ascii_lowercase()))
    }

    /// Whether the attributes of an Avro or a JSON schema have a hidden tag.
    pub(crate) fn is_among(self, attributes: &[(String, Json)]) -> bool {
        let lists = attributes.iter().filter(|(name, _)| name == "confluent:tags");
        let tags =
            lists.flat_map(|(_, tags)| tags.as_array().unwrap_or(std::slice::from_ref(tags)));
        tags.filter_map(Json::as_str).any(|tag| self.has(tag))
    }
}

/// The work budget, as the number of steps that may still be taken.
pub(crate) struct Work(usize);

impl Work {
    pub(crate) const fn new() -> Self {
        Self(STEPS_MAX)
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), SchemaError> {
        self.0 = self.0.checked_sub(steps).ok_or_else(too_large)?;
        Ok(())
    }
}

fn too_large() -> SchemaError {
    SchemaError::too_large(
        "the versions of the subject are too many or too large to find their tags",
    )
}

/// The hidden fields in all versions of a subject.
pub struct Tagging {
    /// The named types and their fields in each version. Empty for JSON, which is in `graph`.
    outlines: Vec<Outline>,
    /// The hidden fields of each outline, and which types are the same in different versions.
    traced: Traced,
    /// Protobuf: each message, with all its versions merged.
    catalog: Catalog,
    /// The index of each Protobuf version, and whether records are written with its subject.
    protobuf_versions: Vec<(usize, bool)>,
    /// The paths with a hidden tag, as pairs of a subject and a path.
    paths: BTreeSet<(String, String)>,
    /// JSON: the schema objects of all versions.
    graph: Graph,
    has_hidden: bool,
    bytes: usize,
    /// For each tag with pseudonyms, the tagging as it would be if that tag were not hidden. A
    /// field that is hidden here but not there is hidden by that tag alone, and so gets its
    /// pseudonyms.
    taggings_without_tag: Vec<Self>,
    approval: Approval,
}

impl Tagging {
    /// Finds the hidden fields in all versions of a subject.
    ///
    /// `hidden` has the tags that the reader may not see. `sources` has the versions, and those of
    /// the subjects that they refer to. `paths` has the paths to which any version's metadata gives
    /// a hidden tag, each as a pair of its subject (named as in [`Source::subject`]) and the path.
    pub fn new(
        hidden: Hidden<'_>,
        sources: &[Source<'_>],
        paths: &[(&str, &str)],
    ) -> Result<Self, SchemaError> {
        // Read each version: Avro and Protobuf into an outline of their types, JSON into the graph.
        let mut outlines = Vec::new();
        let mut graph = Graph::default();
        let mut bytes = 0;
        for source in sources {
            bytes += source.references.iter().map(|reference| reference.text.len()).sum::<usize>();
            bytes += source.text.len();
            if bytes > TEXTS_BYTES_MAX {
                return Err(too_large());
            }

            // A version that cannot be parsed is left out, unless its text may have a hidden tag.
            let outline = source.parse().and_then(|parsed| match parsed {
                Parsed::Avro(schema) => Ok(schema.outline(hidden)),
                Parsed::Protobuf(schema) => Ok(schema.outline(hidden)),
                Parsed::Json(_) => {
                    graph.add(outlines.len(), source, hidden).map(|()| Outline::default())
                }
            });
            outlines.push(match outline {
                Err(error) if hidden.may_be_in(source.text) => return Err(error),
                outline => outline.unwrap_or_default(),
            });
        }

        // Find the hidden fields of Avro and Protobuf. There a path names a type and its field.
        let mut work = Work::new();
        let subjects: Vec<_> =
            sources.iter().map(|source| (source.format, source.subject)).collect();
        let mut type_paths =
            paths.iter().map(|(_, path)| path.trim_start_matches('.').to_owned()).collect();
        let mut traced =
            lineage::trace(&outlines, &subjects, &Paths::new(&type_paths)?, &mut work)?;

        let mut json_paths = BTreeSet::new();
        // If the subject has changed its format, only the name tells that two fields are the same.
        // So each name that is hidden anywhere becomes the path `**.name`, and the search is
        // repeated.
        if sources.iter().any(|source| source.format != sources[0].format) {
            let names = outlines.iter().zip(&traced.places).flat_map(|(outline, places)| {
                places.iter().flat_map(|(owner, index)| &outline.0[*owner].fields[*index].names)
            });
            let last_parts = paths.iter().filter_map(|(_, path)| path.rsplit('.').next());
            let names =
                names.map(String::as_str).chain(last_parts).chain(graph.tagged_names(&mut work)?);
            json_paths.extend(names.map(|name| format!("**.{name}")));
            type_paths.extend(json_paths.iter().cloned());
            traced = lineage::trace(&outlines, &subjects, &Paths::new(&type_paths)?, &mut work)?;
        }

        // Find the hidden values of JSON. There a path leads from the record down to a property.
        json_paths.extend(paths.iter().map(|(subject, path)| json_path(subject, path)));
        if !graph.is_empty() {
            graph.finish(Paths::new(&json_paths)?, &mut work)?;
        }

        // A Protobuf record may have been written with another version than it names, so list the
        // candidates. Each is paired with whether the topic's records use its subject directly.
        // Such a source has an empty `subject`, unlike one that is only referred to.
        let parsed_protobuf = sources.iter().enumerate().filter(|(index, source)| {
            source.format == Format::Protobuf && !outlines[*index].0.is_empty()
        });
        let protobuf_versions =
            parsed_protobuf.map(|(index, source)| (index, source.subject.is_empty())).collect();
        let paths = paths.iter().map(|&(subject, path)| (subject.into(), path.into())).collect();
        let has_hidden = graph.has_tags() || traced.places.iter().any(|places| !places.is_empty());
        Ok(Self {
            // Each Protobuf message, with all its versions merged.
            catalog: Catalog::new(&outlines, &traced),
            protobuf_versions,
            paths,
            has_hidden,
            // An estimate of the memory.
            bytes: graph.bytes() + outlines.iter().map(Outline::bytes).sum::<usize>(),
            outlines,
            traced,
            graph,
            taggings_without_tag: Vec::new(),
            approval: Approval::All,
        })
    }

    /// Also hides what `approval` does not list. `taggings_without_tag` has, for each tag with
    /// pseudonyms, the tagging of the same sources by all other hidden tags.
    pub fn refined(self, approval: Approval, taggings_without_tag: Vec<Self>) -> Self {
        let bytes = self.bytes + taggings_without_tag.iter().map(Self::bytes).sum::<usize>();
        Self { bytes, taggings_without_tag, approval, ..self }
    }

    /// Returns what is needed to find all messages that a Protobuf record of `version` may really
    /// be. Its producer may have been compiled with any *peer*: a version of a subject that records
    /// are written with, or a version that shares a top-level message with this one.
    fn readings(&self, version: usize) -> Readings<'_> {
        let messages = |index: usize| {
            let declared_messages = self.outlines[index].0.last().into_iter().flat_map(declared);
            declared_messages.map(move |message| self.traced.classes[index][*message])
        };
        // The classes of a schema that only imports another one come from a version of that.
        let own_classes: HashSet<_> = messages(version).collect();
        let peers = self.protobuf_versions.iter().filter(|(index, is_record_subject)| {
            *is_record_subject || messages(*index).any(|class| own_classes.contains(&class))
        });
        let Self { catalog, outlines, traced, .. } = self;
        Readings {
            catalog,
            outlines,
            traced,
            version,
            peers: peers.map(|(index, _)| *index).collect(),
        }
    }

    /// Whether any version has a hidden field.
    pub const fn hides_any_field(&self) -> bool {
        self.has_hidden
    }

    /// The approximate memory.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Compiles the plan that masks the records of one version. `index` is the position that
    /// `source` had among the sources of [`Tagging::new`].
    pub fn plan(&self, index: usize, source: &Source<'_>) -> Result<Plan, SchemaError> {
        let places = &self.traced.places[index];
        let mut work = Work::new();
        let approval = &self.approval;
        // `taggings_without_tag` has, for each tag with pseudonyms, the tagging as it would be if
        // that tag were not hidden. A field that is shown there is hidden by that tag alone, and
        // gets its pseudonyms. Each format takes the part of these taggings that it needs.
        let taggings = self.taggings_without_tag.iter();

        let compiled = match source.parse()? {
            Parsed::Avro(schema) => {
                let hidden_without_tag =
                    Vec::from_iter(taggings.map(|tagging| &tagging.traced.places[index]));
                Compiled::Avro(schema.plan(places, &hidden_without_tag, approval, &mut work)?)
            }
            Parsed::Protobuf(schema) => {
                // A producer may have been compiled with another version than the record names.
                // `readings` tells which messages its bytes may then really be.
                let readings_without_tag =
                    Vec::from_iter(taggings.map(|tagging| tagging.readings(index)));
                let readings = self.readings(index);
                Compiled::Protobuf(schema.plan(
                    &readings,
                    &readings_without_tag,
                    approval,
                    &mut work,
                )?)
            }
            Parsed::Json(_) => {
                let graphs_without_tag = Vec::from_iter(taggings.map(|tagging| &tagging.graph));
                Compiled::Json(self.graph.plan(index, &graphs_without_tag, approval, &mut work)?)
            }
        };
        Ok(Plan(compiled))
    }
}

/// A path as it is matched in JSON, where the record is `$` and arrays add nothing. The path of a referenced schema
/// counts at any depth.
fn json_path(subject: &str, path: &str) -> String {
    let path = path.replace("[*]", "").replace("[]", "");
    let start = if subject.is_empty() { "$" } else { "**" };
    match path.strip_prefix("$.").or_else(|| path.strip_prefix("*.")) {
        None if path.starts_with("**") => path,
        rest => format!("{start}.{}", rest.unwrap_or(&path)),
    }
}

/// The way to mask the records of one schema.
pub struct Plan(Compiled);

enum Compiled {
    Avro(AvroPlan),
    Protobuf(ProtobufPlan),
    Json(JsonPlan),
}

/// The result of masking a record that fits its schema.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    /// Whether the new record must replace the old one.
    pub is_changed: bool,
    /// Whether the type of the record has a hidden field.
    pub has_hidden: bool,
    /// Whether anything was blanked or left out, so that different records may have become equal.
    pub has_lost: bool,
    /// Whether the data show that they were written by another schema, so that the result may still
    /// have hidden values in other fields. It must not be served.
    pub is_unsafe: bool,
}

/// The buffers and the pseudonyms that are used again for each record.
#[derive(Default)]
pub struct Scratch {
    json: Buffers,
    /// The pseudonyms of each tag, in the order of [`Tagging::refined`].
    pub pseudonyms: Vec<Pseudonyms>,
}

/// The reason why a record does not fit its schema.
pub(crate) type Misfit = &'static str;

pub(crate) const CUT_OFF: Misfit = "it is cut off, or was not written with its schema";
pub(crate) const TOO_DEEP: Misfit = "it is nested too deeply";

/// The buffer for a masked record, which cannot grow far beyond the original.
pub(crate) struct Output<'a> {
    pub(crate) bytes: &'a mut Vec<u8>,
    end_max: usize,
    pub(crate) pseudonyms: &'a mut [Pseudonyms],
}

impl Output<'_> {
    /// Appends the value that replaces a hidden one.
    pub(crate) fn put_replacement(&mut self, blank: &[u8]) -> Result<(), Misfit> {
        if self.bytes.len() + blank.len() > self.end_max {
            return Err("it would grow too much with empty values");
        }
        self.bytes.extend_from_slice(blank);
        Ok(())
    }
}

impl Plan {
    /// Appends the masked form of `data`, a whole key or value, to `out`. `frame` is its parsed
    /// prefix, which names the schema. Appends nothing if the outcome says that it is unchanged.
    ///
    /// # Errors
    /// The reason why the record does not fit the schema. Nothing is appended.
    pub fn mask(
        &self,
        frame: &Frame<'_>,
        data: &[u8],
        scratch: &mut Scratch,
        out: &mut Vec<u8>,
    ) -> Result<Outcome, &'static str> {
        let start = out.len();
        // Blanks and pseudonyms can be longer than the values that they replace. So the output is
        // limited to seven times the input, plus some spare bytes that tiny records need.
        let spare = if scratch.pseudonyms.is_empty() { 64 } else { 64 << 10 };
        let output = Output {
            bytes: out,
            end_max: start + 7 * data.len() + spare,
            pseudonyms: &mut scratch.pseudonyms,
        };

        // The schema id, and Protobuf's message indexes, are copied as they are.
        let mut put_prefix = |payload: &[u8]| {
            output.bytes.extend_from_slice(&data[..data.len() - payload.len()]);
        };
        let result = match &self.0 {
            Compiled::Avro(plan) => {
                put_prefix(frame.after_id());
                plan.run(frame.after_id(), output)
            }
            Compiled::Json(plan) => {
                put_prefix(frame.after_id());
                plan.run(frame.after_id(), &mut scratch.json, output)
            }
            Compiled::Protobuf(plan) => {
                let (message, payload) = plan.message_of(frame)?;
                put_prefix(payload);
                plan.run(message, payload, output)
            }
        };

        // Take back what was written if the record failed, or if the caller can use the original.
        if !result.is_ok_and(|outcome| outcome.is_changed) {
            out.truncate(start);
        }
        result
    }

    /// The format of the plan's schema.
    pub const fn format(&self) -> Format {
        match self.0 {
            Compiled::Avro(_) => Format::Avro,
            Compiled::Protobuf(_) => Format::Protobuf,
            Compiled::Json(_) => Format::Json,
        }
    }

    /// The approximate memory.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            Compiled::Avro(plan) => plan.bytes,
            Compiled::Protobuf(plan) => plan.bytes,
            Compiled::Json(plan) => plan.bytes,
        }
    }
}

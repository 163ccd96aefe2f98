//! Masks the values of one topic for one reader, and finds the keys that this reader may not see.
//!
//! A value is shown only if its schema is registered under the subject that the topic's name strategy gives. Otherwise
//! the id of any untagged schema would lift the mask.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::content::Version;
use crate::masks::{Family, Masks};
use crate::names;
use crate::state::State;
use crate::validator::{Strategy, Validator};
use vltava_schemas::framing::{Frame, SchemaId};
use vltava_schemas::masking::{Plan, Scratch};

/// How many schemas a masker remembers, of keys and of values.
const KNOWN_MAX: usize = 64;
/// How many schemas may have been registered since a state was read.
const NEW_IDS_MAX: i32 = 1_000;

/// A topic as one reader sees it.
#[derive(Clone, Copy)]
pub struct MaskedTopic<'a> {
    /// The name of the topic.
    pub name: &'a str,
    /// The tags that the reader may not see.
    pub hidden: &'a [String],
    /// The rule for the subjects of keys.
    pub key_strategy: Strategy,
    /// The rule for the subjects of values.
    pub value_strategy: Strategy,
}

/// The result of masking a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Masked {
    /// The value has nothing to hide. Nothing was appended.
    Same,
    /// The new value was appended.
    Changed,
    /// The value has no known schema, or does not fit it. Nothing was appended, and the reader gets an empty value.
    Emptied,
}

/// The plans by the first bytes of the data or the header, with none for a schema that cannot be used.
#[derive(Default)]
struct Known(Vec<(Vec<u8>, Option<Arc<Plan>>)>);

impl Known {
    #[inline]
    fn position(&self, bytes: &[u8]) -> Option<usize> {
        self.0.iter().position(|(prefix, _)| bytes.starts_with(prefix))
    }

    fn add(&mut self, prefix: Vec<u8>, plan: Option<Arc<Plan>>) -> usize {
        if self.0.len() == KNOWN_MAX {
            self.0.clear();
        }
        self.0.push((prefix, plan));
        self.0.len() - 1
    }
}

/// Masks the records of one read. The first record with a schema may have to parse it, which can take long.
pub struct Masker<'a> {
    masks: &'a Masks,
    state: &'a State,
    topic: MaskedTopic<'a>,
    values: Known,
    keys: Known,
    /// The keys that have the schema of another subject, or only look as if they had one.
    foreign_keys: Known,
    /// Whether the topic's own subject for keys has a hidden field, once that was needed.
    is_key_subject_tagged: Option<bool>,
    scratch: Scratch,
    masked_key: Vec<u8>,
    has_missed: bool,
    problem: Option<String>,
}

impl Masks {
    /// A masker by the schemas in `state`, which must have the whole topic of the registry.
    pub fn masker<'a>(&'a self, state: &'a State, topic: MaskedTopic<'a>) -> Masker<'a> {
        Masker {
            masks: self,
            state,
            topic,
            values: Known::default(),
            keys: Known::default(),
            foreign_keys: Known::default(),
            is_key_subject_tagged: None,
            scratch: Scratch::default(),
            masked_key: Vec::new(),
            has_missed: false,
            problem: None,
        }
    }
}

impl<'a> Masker<'a> {
    /// Masks a value that is not null. `header` is the value of the record's last header with its schema id.
    pub fn value(&mut self, header: Option<&[u8]>, data: &[u8], out: &mut Vec<u8>) -> Masked {
        let bytes = header.unwrap_or(data);
        let Some(frame) = frame(header, data) else {
            self.note("it names no schema");
            return Masked::Emptied;
        };
        if header.is_some() && self.has_own_prefix(data) {
            self.note("it has a schema id in a header, and one in front");
            return Masked::Emptied;
        }
        let at = self.values.position(bytes).or_else(|| self.learn_value(&frame, bytes));
        let Some(plan) = at.and_then(|at| self.values.0[at].1.as_ref()) else {
            return Masked::Emptied;
        };
        match plan.mask(&frame, data, &mut self.scratch, out) {
            Ok(outcome) if outcome.is_changed => Masked::Changed,
            Ok(_) => Masked::Same,
            Err(why) => {
                self.note(why);
                Masked::Emptied
            }
        }
    }

    /// Whether a value begins with an id of its subject. A header may have been copied from another record, and a
    /// prefix that is read as fields would move hidden bytes into others.
    fn has_own_prefix(&self, data: &[u8]) -> bool {
        frame(None, data).is_some_and(|prefix| {
            !self.holders(&prefix).is_empty() && self.version(&prefix, false).0.is_ok()
        })
    }

    fn holders(&self, frame: &Frame<'_>) -> &'a [Arc<Version>] {
        let state = self.state;
        match frame.id {
            SchemaId::Id(id) => state.with_id(id),
            SchemaId::Guid(guid) => state.with_guid(&guid),
        }
    }

    /// Whether the unknown id in front of a key is that of a new schema, rather than binary data such as a hash.
    fn may_be_new(&self, id: SchemaId) -> bool {
        let id_max = self.state.highest_id(names::DEFAULT).saturating_add(NEW_IDS_MAX);
        let subject = self.state.unaliased(format!("{}-key", self.topic.name));
        matches!(id, SchemaId::Id(id) if (1..=id_max).contains(&id))
            || self.state.has_subject(&subject, true)
    }

    fn learn_value(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> Option<usize> {
        let (found, has_missed) = self.version(frame, false);
        self.has_missed |= has_missed;
        let (prefix, plan) = match found {
            Ok((prefix, version)) => (prefix, self.plan(version, false)),
            Err(why) if self.topic.value_strategy == Strategy::Topic => {
                (bytes[..id_length(frame)].to_vec(), Err(why))
            }
            // The same id may be right for other messages of Protobuf, so the failure is not remembered.
            Err(why) => {
                self.note(&why);
                return None;
            }
        };
        if let Err(why) = &plan {
            self.note(why);
        }
        Some(self.values.add(prefix, plan.ok()))
    }

    fn note(&mut self, why: &str) {
        self.problem.get_or_insert_with(|| format!("a value cannot be masked: {why}"));
    }

    /// Whether the reader may not see a key that is not null. `header` is the value of the record's last header with
    /// the schema id of its key.
    pub fn key_is_hidden(&mut self, header: Option<&[u8]>, data: &[u8]) -> bool {
        let bytes = header.unwrap_or(data);
        let Some(frame) = frame(header, data) else { return self.is_key_subject_tagged() };
        // Many keys are numbers of 8 bytes, and most of these begin like a schema id.
        let may_be_number = header.is_none() && data.len() == 8;
        let holders = self.holders(&frame);
        if holders.is_empty() {
            let is_missed = header.is_some() || !may_be_number && self.may_be_new(frame.id);
            self.has_missed |= is_missed;
            return self.is_key_subject_tagged();
        }
        if self.keys.position(bytes).or_else(|| self.foreign_keys.position(bytes)).is_none() {
            self.learn_key(&frame, bytes, holders);
        }
        if let Some(at) = self.keys.position(bytes) {
            let plan = self.keys.0[at].1.clone();
            let has_hidden = plan.and_then(|plan| self.has_hidden(&plan, &frame, data));
            return has_hidden.unwrap_or_else(|| self.may_hide(holders));
        }
        let foreign = self.foreign_keys.position(bytes).filter(|_| !may_be_number);
        let plan = foreign.and_then(|at| self.foreign_keys.0[at].1.clone());
        self.is_key_subject_tagged()
            || plan.and_then(|plan| self.has_hidden(&plan, &frame, data)).unwrap_or(false)
    }

    fn learn_key(&mut self, frame: &Frame<'_>, bytes: &[u8], holders: &[Arc<Version>]) {
        if let Ok((prefix, version)) = self.version(frame, true).0 {
            let plan = self.plan(version, true).ok();
            self.keys.add(prefix, plan);
            return;
        }
        let holder = holders.iter().find(|it| it.context() == names::DEFAULT).or(holders.first());
        let plan = holder.and_then(|version| self.plan(version, true).ok());
        self.foreign_keys.add(bytes[..id_length(frame)].to_vec(), plan);
    }

    /// Whether the type of a key has a hidden field. None if the key does not fit the plan.
    fn has_hidden(&mut self, plan: &Plan, frame: &Frame<'_>, data: &[u8]) -> Option<bool> {
        self.masked_key.clear();
        let outcome = plan.mask(frame, data, &mut self.scratch, &mut self.masked_key);
        outcome.ok().map(|outcome| outcome.has_hidden)
    }

    fn may_hide(&self, holders: &[Arc<Version>]) -> bool {
        holders.iter().any(|it| self.family(Some(it), true).may_hide(self.state))
    }

    fn is_key_subject_tagged(&mut self) -> bool {
        let known = self.is_key_subject_tagged;
        let is_tagged = known.unwrap_or_else(|| self.family(None, true).may_hide(self.state));
        *self.is_key_subject_tagged.insert(is_tagged)
    }

    /// Whether a record had a schema id that a newer state might know.
    pub const fn has_missed(&self) -> bool {
        self.has_missed
    }

    /// The reason why the first value was emptied.
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// The version that a key or a value names under its subject, with the bytes that decide it. Also returns whether
    /// a newer state might know it.
    fn version(&self, frame: &Frame<'_>, is_key: bool) -> (Result<Named<'a>, String>, bool) {
        let MaskedTopic { name, key_strategy, value_strategy, .. } = self.topic;
        let strategy = if is_key { key_strategy } else { value_strategy };
        let mut validator = Validator::new(self.state, name, is_key, strategy);
        let mut found = validator.check_frame(frame, side(is_key));
        if !validator.unparsed.is_empty() {
            validator.unparsed.parse(self.state);
            found = validator.check_frame(frame, side(is_key));
        }
        (found, validator.has_missed)
    }

    /// The family of a version. The topic's own subject always belongs to it, so that no alias and no other strategy
    /// lifts its tags.
    fn family(&self, version: Option<&Arc<Version>>, is_key: bool) -> Arc<Family> {
        let own = format!("{}-{}", self.topic.name, side(is_key));
        let mut subjects = BTreeSet::from([self.state.unaliased(own.clone()), own]);
        subjects.extend(version.map(|version| version.subject.to_string()));
        self.masks.family(self.state, subjects, self.topic.hidden)
    }

    fn plan(&self, version: &Arc<Version>, is_key: bool) -> Result<Arc<Plan>, String> {
        let family = self.family(Some(version), is_key);
        let bytes = family.bytes();
        let plan = family.plan(self.state, version);
        if family.bytes() > bytes {
            self.masks.trim();
        }
        plan
    }
}

/// The first bytes of the records that name a version, and that version.
type Named<'a> = (Vec<u8>, &'a Arc<Version>);

const fn side(is_key: bool) -> &'static str {
    if is_key { "key" } else { "value" }
}

const fn id_length(frame: &Frame<'_>) -> usize {
    match frame.id {
        SchemaId::Id(_) => 5,
        SchemaId::Guid(_) => 17,
    }
}

/// Like [`Frame::read`], without the cost of an error's message.
#[inline]
fn frame<'a>(header: Option<&'a [u8]>, data: &'a [u8]) -> Option<Frame<'a>> {
    let bytes = header.unwrap_or(data);
    let has_id = matches!((bytes.first(), bytes.len()), (Some(0), 5..) | (Some(1), 17..));
    has_id.then(|| Frame::read(header, data).ok()).flatten()
}

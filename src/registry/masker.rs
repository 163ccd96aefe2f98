//! Masks the values of one topic for one reader, and finds the keys that this reader may not see.
//!
//! A value passes only if all schemas that it may name, and that it fits, agree on its masked form.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use crate::masks::{Masks, Unusable};
use crate::names;
use crate::readings::{Origin, Plans, Progress, Side};
use crate::state::State;
use crate::validator::Strategy;
use vltava_schemas::Format;
use vltava_schemas::framing::{Frame, SchemaId, write_prefix};
use vltava_schemas::masking::{Approval, Plan, Pseudonyms, Scratch};

/// How many schemas a masker remembers, of keys and of values.
const KNOWN_MAX: usize = 64;
/// How many schemas may have been registered since a state was read.
const NEW_IDS_MAX: i32 = 1_000;
/// The lengths of the times that Kafka Streams appends to the keys of windows; 0 for other keys.
const WINDOW_BYTES: [usize; 4] = [0, 8, 12, 16];
const AMBIGUOUS: &str = "it fits two schemas that hide different bytes";

/// How a topic is masked beyond blanks for its tags.
#[derive(Default)]
pub struct Details {
    /// The hidden tags whose fields become pseudonyms, each with its key.
    pub pseudonyms: Vec<(String, [u8; 32])>,
    /// What may be shown of a key.
    pub keys: Approval,
    /// What may be shown of a value.
    pub values: Approval,
}

/// A topic as one reader sees it.
#[derive(Clone, Copy)]
pub struct MaskedTopic<'a> {
    /// The name of the topic.
    pub name: &'a str,
    /// The tags that the reader may not see.
    pub hidden: &'a [String],
    /// Its pseudonyms and listed fields, if it has any.
    pub details: Option<&'a Details>,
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
    /// The value cannot be masked yet, and the reader must wait: see [`Masker::doubt`]. Nothing was appended.
    Withheld,
}

/// The meanings of the first bytes of some data, or of a header.
struct Meaning {
    prefix: Vec<u8>,
    /// The plans under the topic's subjects.
    own: Plans,
    /// Whether a newer state might have such plans.
    is_missed: bool,
    /// For an id that only other subjects have, their plans. They can prove that data are secret, but not harmless.
    foreign: Option<OnceCell<Vec<Arc<Plan>>>>,
}

/// The meanings that were met among the keys, or among the values.
struct Known<'a> {
    side: Side<'a>,
    all: Vec<Rc<Meaning>>,
}

impl Known<'_> {
    #[inline]
    fn position(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> usize {
        match self.all.iter().position(|it| bytes.starts_with(&it.prefix)) {
            Some(at) => at,
            None => self.learn(frame, bytes),
        }
    }

    fn learn(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> usize {
        let side = self.side;
        let meaning = match side.version(frame) {
            Ok((prefix, version)) => Meaning {
                prefix,
                own: side.plans(frame.id, version),
                is_missed: false,
                foreign: None,
            },
            Err((why, is_missed)) => {
                let mut prefix = bytes[..id_length(frame)].to_vec();
                // The same id may be right for other messages of Protobuf.
                if side.strategy() != Strategy::Topic
                    && side.holders(frame).iter().any(|it| it.content.kind == "PROTOBUF")
                {
                    let indexes = frame.payload(Format::Protobuf).map_or(vec![-1], |it| it.0);
                    prefix.clear();
                    write_prefix(frame.id, Format::Protobuf, &indexes, &mut prefix);
                }
                let unusable = if is_missed && side.awaits(frame) {
                    Unusable::NotYet
                } else {
                    Unusable::Never
                };
                Meaning {
                    prefix,
                    own: Err(unusable(why)),
                    is_missed,
                    foreign: Some(OnceCell::new()),
                }
            }
        };
        if self.all.len() == KNOWN_MAX {
            self.all.clear();
        }
        self.all.push(Rc::new(meaning));
        self.all.len() - 1
    }

    fn get(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> Rc<Meaning> {
        let at = self.position(frame, bytes);
        self.all[at].clone()
    }
}

impl Meaning {
    /// The plans under any subject.
    fn plans(&self, side: Side<'_>, frame: &Frame<'_>) -> &[Arc<Plan>] {
        let Some(foreign) = &self.foreign else { return self.own.as_deref().unwrap_or_default() };
        foreign.get_or_init(|| {
            // Thousands of subjects may share a schema: the topic's own count, and one of each context.
            let mut contexts = BTreeSet::new();
            let side = Side { origin: None, ..side };
            let values = Side { is_key: false, ..side }.own_subject();
            let holders = side
                .holders(frame)
                .iter()
                .filter(|it| it.context() != names::TAGS)
                .filter(|it| contexts.insert(it.context()) || *it.subject == values);
            holders.flat_map(|it| side.plans(frame.id, it).unwrap_or_default()).collect()
        })
    }
}

/// Runs plans whose results are only looked at.
#[derive(Default)]
struct Trial {
    scratch: Scratch,
    out: Vec<u8>,
}

impl Trial {
    /// Whether the type of the data has a hidden field. None if they do not fit the plan.
    fn has_hidden(&mut self, plan: &Plan, frame: &Frame<'_>, data: &[u8]) -> Option<bool> {
        self.out.clear();
        plan.mask(frame, data, &mut self.scratch, &mut self.out).ok().map(|it| it.has_hidden)
    }

    /// Whether a key fits a plan with a hidden field, with or without a window. None if it fits no plan. Unless it
    /// `is_certain` to have a schema, 8 bytes are a number.
    fn key(
        &mut self,
        plans: &[Arc<Plan>],
        header: Option<&[u8]>,
        data: &[u8],
        is_certain: bool,
    ) -> Option<bool> {
        let keys = WINDOW_BYTES
            .iter()
            .filter_map(|bytes| data.get(..data.len().checked_sub(*bytes)?))
            .filter(|key| is_certain || key.len() != 8);
        let fits = |plan: &Arc<Plan>| {
            keys.clone().find_map(|key| self.has_hidden(plan, &frame(header, key)?, key))
        };
        plans.iter().filter_map(fits).max()
    }

    /// Whether the data fit a plan that hides a field, and that would not serve them as `served`.
    fn objects(&mut self, plan: &Plan, frame: &Frame<'_>, data: &[u8], served: &[u8]) -> bool {
        self.has_hidden(plan, frame, data) == Some(true) && self.out != served
    }
}

/// Masks the records of one read. The first record with a schema may have to parse it, which can take long.
pub struct Masker<'a> {
    values: Known<'a>,
    keys: Known<'a>,
    /// Whether the topic's own subject for keys has a hidden field, once that was needed.
    is_key_subject_tagged: Option<bool>,
    trial: Trial,
    has_missed: bool,
    problem: Option<String>,
    doubt: Option<String>,
}

impl Masks {
    /// A masker by the schemas in `state`, which must have the whole topic of the registry.
    pub fn masker<'a>(&'a self, state: &'a State, topic: MaskedTopic<'a>) -> Masker<'a> {
        let known = |is_key| Known {
            side: Side { masks: self, state, topic, is_key, origin: None },
            all: Vec::new(),
        };
        let mut trial = Trial::default();
        let pseudonyms = topic.details.iter().flat_map(|it| &it.pseudonyms);
        trial.scratch.pseudonyms.extend(pseudonyms.map(|(_, key)| Pseudonyms::new(key)));
        Masker {
            values: known(false),
            keys: known(true),
            is_key_subject_tagged: None,
            trial,
            has_missed: false,
            problem: None,
            doubt: None,
        }
    }
}

impl<'a> Masker<'a> {
    /// Says where the next records come from; none if they were produced in this cluster.
    pub fn set_origin(&mut self, origin: Option<Origin<'a>>) {
        for known in [&mut self.keys, &mut self.values] {
            if std::mem::replace(&mut known.side.origin, origin) != origin {
                known.all.clear();
            }
        }
    }

    /// Masks a value that is not null. `header` is the value of the record's last header with its schema id.
    pub fn value(&mut self, header: Option<&[u8]>, data: &[u8], out: &mut Vec<u8>) -> Masked {
        let Some(frame) = frame(header, data) else { return self.empty("it names no schema") };
        let at = self.values.position(&frame, header.unwrap_or(data));
        let mut plans = match &self.values.all[at].own {
            Ok(plans) => plans.as_slice(),
            Err(unusable) => {
                self.has_missed |= self.values.all[at].is_missed;
                return match unusable.clone() {
                    Unusable::Never(why) => self.empty(&why),
                    Unusable::NotYet(why) => self.withhold(why),
                };
            }
        };
        let start = out.len();
        let mut result = Err(AMBIGUOUS);
        while let (Err(_), [plan, others @ ..]) = (result, plans) {
            result = plan.mask(&frame, data, &mut self.trial.scratch, out);
            plans = others;
        }
        let is_changed = match result {
            Ok(outcome) => outcome.is_changed,
            Err(why) => return self.empty(why),
        };
        if header.is_some() || !plans.is_empty() {
            let served = if is_changed { &out[start..] } else { data };
            if plans.iter().any(|plan| self.trial.objects(plan, &frame, data, served))
                || (header.is_some() && self.prefix_objects(data, served))
            {
                out.truncate(start);
                return self.empty(AMBIGUOUS);
            }
        }
        if is_changed { Masked::Changed } else { Masked::Same }
    }

    /// Whether a value with a header is also a whole record with an id in front. The header may have been copied from
    /// another record, and a prefix that is read as fields would move hidden bytes into others.
    fn prefix_objects(&mut self, data: &[u8], served: &[u8]) -> bool {
        let side = self.values.side;
        frame(None, data).filter(|it| !side.holders(it).is_empty()).is_some_and(|frame| {
            let meaning = self.values.get(&frame, data);
            meaning
                .plans(side, &frame)
                .iter()
                .any(|plan| self.trial.objects(plan, &frame, data, served))
        })
    }

    /// Whether an `earlier` header with a schema id forbids to serve a value as the `last` one has masked it. An
    /// application that forwards headers may add the old ones before or after its serializer's.
    pub fn header_objects(
        &mut self,
        earlier: &[u8],
        last: &[u8],
        data: &[u8],
        served: &[u8],
    ) -> bool {
        let Some(first) = frame(Some(earlier), data).filter(|_| earlier != last) else {
            return false;
        };
        let indexes = |it: Frame<'_>| it.payload(Format::Protobuf).ok().map(|it| it.0);
        let may_differ = |plan: &&Arc<Plan>| {
            plan.format() == Format::Avro
                || indexes(first) != frame(Some(last), data).and_then(indexes)
        };
        let meaning = self.values.get(&first, earlier);
        let mut plans = meaning.own.iter().flatten().filter(may_differ);
        let objects = plans.any(|plan| self.trial.objects(plan, &first, data, served));
        if objects {
            self.empty(AMBIGUOUS);
        }
        objects
    }

    fn empty(&mut self, why: &str) -> Masked {
        self.problem.get_or_insert_with(|| format!("a value cannot be masked: {why}"));
        Masked::Emptied
    }

    fn withhold(&mut self, why: String) -> Masked {
        self.doubt.get_or_insert(why);
        Masked::Withheld
    }

    /// Whether the reader may not see a key that is not null; with a [doubt](Self::doubt), not yet. `header` is the
    /// value of the last header with the schema id of the key.
    pub fn key_is_hidden(&mut self, header: Option<&[u8]>, data: &[u8]) -> bool {
        let Some(frame) = frame(header, data) else { return self.is_key_subject_tagged() };
        let side = self.keys.side;
        // Many keys are numbers or hashes, and some of these begin like a schema id.
        let is_expected = || header.is_some() || side.has_own_subject();
        if side.holders(&frame).is_empty() {
            let id_max = side.state.highest_id(names::DEFAULT).saturating_add(NEW_IDS_MAX);
            let is_near = matches!(frame.id, SchemaId::Id(id) if (1..=id_max).contains(&id));
            if header.is_none() && (data.len() == 8 || (!is_near && !is_expected())) {
                return self.is_key_subject_tagged();
            }
            self.has_missed = true;
        }
        let meaning = self.keys.get(&frame, header.unwrap_or(data));
        // A wait for the sync always ends, so a mere likeness is reason enough.
        let is_syncing = side.origin.is_some_and(|it| it.progress == Progress::Syncing);
        if let Err(Unusable::NotYet(why)) = &meaning.own
            && (meaning.foreign.is_none()
                || (side.holders(&frame).is_empty() && (is_syncing || is_expected())))
        {
            self.withhold(why.clone());
            return true;
        }
        if meaning.foreign.is_some() && self.is_key_subject_tagged() {
            return true;
        }
        let is_certain = meaning.foreign.is_none() || header.is_some();
        let may_hide = || {
            is_certain
                && side.holders(&frame).iter().any(|it| side.family(&[it]).may_hide(side.state))
        };
        self.trial
            .key(meaning.plans(side, &frame), header, data, is_certain)
            .unwrap_or_else(may_hide)
            || (header.is_some() && self.key_prefix_hides(data))
    }

    /// The pseudonyms of the tag with this index in [`Details::pseudonyms`].
    pub fn pseudonyms(&mut self, tag: usize) -> &mut Pseudonyms {
        &mut self.trial.scratch.pseudonyms[tag]
    }

    /// Appends a key with the pseudonyms of its tagged fields. False if it has no certain schema, or would lose a
    /// field: compaction would then take different keys for one.
    pub fn key(&mut self, header: Option<&[u8]>, data: &[u8], out: &mut Vec<u8>) -> bool {
        let frame = frame(header, data).filter(|_| self.keys.side.topic.details.is_some());
        let Some(frame) = frame.filter(|_| header.is_none() || !self.key_prefix_hides(data)) else {
            return false;
        };
        let meaning = self.keys.get(&frame, header.unwrap_or(data));
        self.has_missed |= meaning.is_missed;
        match meaning.own.as_deref() {
            Ok([plan]) => {
                plan.mask(&frame, data, &mut self.trial.scratch, out).is_ok_and(|outcome| {
                    out.extend(if outcome.is_changed { &[] } else { data });
                    !outcome.has_lost
                })
            }
            _ => false,
        }
    }

    /// Whether a key fits the schema of an earlier header, under the topic's subjects, and that has a hidden field.
    pub fn earlier_key_is_hidden(&mut self, header: &[u8], data: &[u8]) -> bool {
        frame(Some(header), data).is_some_and(|frame| {
            let meaning = self.keys.get(&frame, header);
            self.trial.key(meaning.own.as_deref().unwrap_or_default(), Some(header), data, true)
                == Some(true)
        })
    }

    /// Whether a key with a header is also a whole key with a hidden field and an id in front.
    fn key_prefix_hides(&mut self, data: &[u8]) -> bool {
        let side = self.keys.side;
        frame(None, data).filter(|it| !side.holders(it).is_empty()).is_some_and(|frame| {
            self.trial.key(self.keys.get(&frame, data).plans(side, &frame), None, data, false)
                == Some(true)
        })
    }

    fn is_key_subject_tagged(&mut self) -> bool {
        let side = &self.keys.side;
        *self.is_key_subject_tagged.get_or_insert_with(|| side.family(&[]).may_hide(side.state))
    }

    /// Whether a record had a schema id that a newer state might know.
    pub const fn has_missed(&self) -> bool {
        self.has_missed
    }

    /// The reason why the first value was emptied.
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// The reason why a key or a value must wait.
    pub fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }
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

//! Masks the values of one topic for one reader, and finds the keys that this reader may not see.
//!
//! Masking removes the *hidden* fields of a record: those with a tag, such as `PII`, that the
//! reader may not see. A *plan* does that for one schema. A *frame* is the schema id of a key or a
//! value, from its prefix or from a header, and its *holders* are the versions that have this id.
//! If a value cannot be masked safely it is *emptied*, or *withheld* if its schema may still
//! arrive.
//!
//! A schema id can be ambiguous: several contexts may use the number, and a record may have an id
//! both in a header and in front of its data. So a value is served only if all schemas that it may
//! name, and that it fits, agree on its masked form. Otherwise it is emptied.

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
const CACHED_MAX: usize = 64;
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

/// The schemas that one schema id may stand for, as the plans that mask their data.
struct Meaning {
    /// The first bytes of the data, or of the header, that select this meaning: the id, and for
    /// Protobuf perhaps the message indexes.
    prefix: Vec<u8>,
    /// The plans under the topic's subjects.
    own_plans: Plans,
    /// The reason why the reader must wait although there are such plans.
    hold: Option<String>,
    /// Whether a newer state might have such plans.
    may_be_in_newer_state: bool,
    /// For an id that only other subjects have, their plans. They can prove that data are secret, but not harmless.
    foreign_plans: Option<OnceCell<Vec<Arc<Plan>>>>,
}

/// Caches the meanings of the ids that were met among the keys, or among the values.
struct MeaningCache<'a> {
    side: Side<'a>,
    meanings: Vec<Rc<Meaning>>,
}

impl MeaningCache<'_> {
    /// Returns the index in `meanings` for `frame`, and adds an entry if there is none. `bytes` are
    /// the header or the data that the frame was read from.
    #[inline]
    fn position(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> usize {
        match self.meanings.iter().position(|meaning| bytes.starts_with(&meaning.prefix)) {
            Some(index) => index,
            None => self.learn(frame, bytes),
        }
    }

    /// Finds the plans for the schema id of `frame` under the topic's subjects, caches them, and
    /// returns their index in `meanings`. `bytes` is the header or the data that begins with the
    /// id. An id that these subjects lack is cached too, with the reason.
    ///
    /// A `Meaning` is the cache entry for all data that begin with its `prefix`.
    fn learn(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> usize {
        // The side is the topic's keys or its values, and knows the subjects for them.
        let side = self.side;
        let meaning = match side.version(frame) {
            Ok((prefix, version)) => Meaning {
                prefix,
                own_plans: side.plans(frame.id, version),
                hold: side.hold(version),
                may_be_in_newer_state: false,
                foreign_plans: None,
            },
            Err((why, may_be_in_newer_state)) => {
                let mut prefix = bytes[..id_length(frame)].to_vec();
                // If subjects are named after records, the same id may be right for another message
                // of a Protobuf file. So the failure is cached only for these message indexes. The
                // index -1 stands for indexes that cannot be read.
                if side.strategy() != Strategy::Topic
                    && side.holders(frame).iter().any(|holder| holder.content.kind == "PROTOBUF")
                {
                    let indexes =
                        frame.payload(Format::Protobuf).map_or(vec![-1], |(indexes, _)| indexes);
                    prefix.clear();
                    write_prefix(frame.id, Format::Protobuf, &indexes, &mut prefix);
                }

                // The reader waits if the schema is missing but may still arrive.
                let unusable = if may_be_in_newer_state && side.awaits(frame) {
                    Unusable::NotYet
                } else {
                    Unusable::Never
                };
                Meaning {
                    prefix,
                    own_plans: Err(unusable(why)),
                    hold: None,
                    may_be_in_newer_state,
                    // The plans of other subjects that have the id are compiled when needed.
                    foreign_plans: Some(OnceCell::new()),
                }
            }
        };

        if self.meanings.len() == CACHED_MAX {
            self.meanings.clear();
        }
        self.meanings.push(Rc::new(meaning));
        self.meanings.len() - 1
    }

    fn get(&mut self, frame: &Frame<'_>, bytes: &[u8]) -> Rc<Meaning> {
        let index = self.position(frame, bytes);
        self.meanings[index].clone()
    }
}

impl Meaning {
    /// Returns the plans of the topic's own subjects, or else those of the other subjects with this
    /// id.
    fn plans(&self, side: Side<'_>, frame: &Frame<'_>) -> &[Arc<Plan>] {
        let Some(foreign_plans) = &self.foreign_plans else {
            return self.own_plans.as_deref().unwrap_or_default();
        };
        foreign_plans.get_or_init(|| {
            // Thousands of subjects may share a schema: the topic's own count, and one of each context.
            let mut contexts = BTreeSet::new();
            let side = Side { origin: None, ..side };
            let value_subject = Side { is_key: false, ..side }.own_subject();
            let holders =
                side.holders(frame).iter().filter(|holder| holder.context() != names::TAGS).filter(
                    |holder| contexts.insert(holder.context()) || *holder.subject == value_subject,
                );
            holders.flat_map(|holder| side.plans(frame.id, holder).unwrap_or_default()).collect()
        })
    }
}

/// The working memory for running plans. Its methods run a plan on trial: they only inspect the
/// result, and serve nothing.
#[derive(Default)]
struct PlanRunner {
    scratch: Scratch,
    out: Vec<u8>,
}

impl PlanRunner {
    /// Returns whether the type of the data has a hidden field, or `None` if the data do not fit
    /// the plan. The masked data are left in `out`.
    fn has_hidden(&mut self, plan: &Plan, frame: &Frame<'_>, data: &[u8]) -> Option<bool> {
        self.out.clear();
        plan.mask(frame, data, &mut self.scratch, &mut self.out)
            .ok()
            .map(|outcome| outcome.has_hidden)
    }

    /// Returns whether a key fits a plan that has a hidden field, or `None` if it fits no plan. The
    /// key is tried as it is, and without each length of window that Kafka Streams may have
    /// appended.
    ///
    /// Unless the key `is_certain` to have a schema, 8 bytes are taken for a number.
    fn key_has_hidden(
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
        plans
            .iter()
            .filter_map(|plan| {
                keys.clone().find_map(|key| self.has_hidden(plan, &Frame::find(header, key)?, key))
            })
            .max()
    }

    /// Whether the data fit a plan that hides a field, and that would not serve them as `served`.
    fn conflicts(&mut self, plan: &Plan, frame: &Frame<'_>, data: &[u8], served: &[u8]) -> bool {
        self.has_hidden(plan, frame, data) == Some(true) && self.out != served
    }
}

/// Masks the records of one read. The first record with a schema may have to parse it, which can take long.
pub struct Masker<'a> {
    values: MeaningCache<'a>,
    keys: MeaningCache<'a>,
    /// Whether the topic's own subject for keys has a hidden field, once that was needed.
    is_key_subject_tagged: Option<bool>,
    runner: PlanRunner,
    has_missed: bool,
    problem: Option<String>,
    doubt: Option<String>,
}

impl Masks {
    /// A masker by the schemas in `state`, which must have the whole topic of the registry.
    pub fn masker<'a>(&'a self, state: &'a State, topic: MaskedTopic<'a>) -> Masker<'a> {
        let new_cache = |is_key| MeaningCache {
            side: Side { masks: self, state, topic, is_key, origin: None },
            meanings: Vec::new(),
        };
        let mut runner = PlanRunner::default();
        let pseudonyms = topic.details.iter().flat_map(|details| &details.pseudonyms);
        runner.scratch.pseudonyms.extend(pseudonyms.map(|(_, key)| Pseudonyms::new(key)));
        Masker {
            values: new_cache(false),
            keys: new_cache(true),
            is_key_subject_tagged: None,
            runner,
            has_missed: false,
            problem: None,
            doubt: None,
        }
    }
}

impl<'a> Masker<'a> {
    /// Says where the next records come from; none if they were produced in this cluster.
    pub fn set_origin(&mut self, origin: Option<Origin<'a>>) {
        for cache in [&mut self.keys, &mut self.values] {
            if std::mem::replace(&mut cache.side.origin, origin) != origin {
                cache.meanings.clear();
            }
        }
    }

    /// Masks a value that is not null, and appends the result to `out` if it differs. `header` is
    /// the value of the record's last header with its schema id.
    pub fn value(&mut self, header: Option<&[u8]>, data: &[u8], out: &mut Vec<u8>) -> Masked {
        let Some(frame) = Frame::find(header, data) else {
            return self.empty("it names no schema");
        };
        let index = self.values.position(&frame, header.unwrap_or(data));
        if let Some(why) = self.values.meanings[index].hold.clone() {
            return self.withhold(why);
        }
        let mut plans = match &self.values.meanings[index].own_plans {
            Ok(plans) => plans.as_slice(),
            Err(unusable) => {
                // Note whether a newer state of the registry might have the id.
                self.has_missed |= self.values.meanings[index].may_be_in_newer_state;
                return match unusable.clone() {
                    Unusable::Never(why) => self.empty(&why),
                    Unusable::NotYet(why) => self.withhold(why),
                };
            }
        };

        // Mask by the first plan that the data fit. Afterwards `plans` has those that were not
        // tried.
        let start = out.len();
        let mut result = Err(AMBIGUOUS);
        while result.is_err()
            && let [plan, others @ ..] = plans
        {
            result = plan.mask(&frame, data, &mut self.runner.scratch, out);
            plans = others;
        }
        let is_changed = match result {
            Ok(outcome) if outcome.is_unsafe => {
                out.truncate(start);
                return self.empty("its fields show that its producer's schema is not registered");
            }
            Ok(outcome) => outcome.is_changed,
            Err(why) => return self.empty(why),
        };

        // The other plans that the data fit must give the same result. With the id in a header, the
        // data may begin with another id, whose plans must give that result too.
        if header.is_some() || !plans.is_empty() {
            let served = if is_changed { &out[start..] } else { data };
            if plans.iter().any(|plan| self.runner.conflicts(plan, &frame, data, served))
                || (header.is_some() && self.prefix_conflicts(data, served))
            {
                out.truncate(start);
                return self.empty(AMBIGUOUS);
            }
        }
        if is_changed { Masked::Changed } else { Masked::Same }
    }

    /// Returns whether a value with a header also reads as a whole record with an id in front,
    /// whose mask would differ from `served`. The header may have been copied from another record,
    /// and a prefix that is read as fields would move hidden bytes into other fields.
    fn prefix_conflicts(&mut self, data: &[u8], served: &[u8]) -> bool {
        let side = self.values.side;
        let Some(frame) = Frame::find(None, data) else { return false };
        if side.holders(&frame).is_empty() {
            return false;
        }

        let meaning = self.values.get(&frame, data);
        meaning
            .plans(side, &frame)
            .iter()
            .any(|plan| self.runner.conflicts(plan, &frame, data, served))
    }

    /// Returns whether an `earlier` header with a schema id would mask `data` differently from
    /// `served`, the result for the `last` header. The value must then be emptied. A record can
    /// have several such headers, and any may be the right one: an application that forwards
    /// headers may add the old ones before or after the one from its serializer.
    pub fn header_conflicts(
        &mut self,
        earlier: &[u8],
        last: &[u8],
        data: &[u8],
        served: &[u8],
    ) -> bool {
        let Some(earlier_frame) = Frame::find(Some(earlier), data) else { return false };
        if earlier == last {
            return false;
        }

        // A plan of Protobuf or JSON covers the tags of all related versions. So unlike Avro's, it
        // can give another result only if the two headers name different Protobuf messages.
        let message_indexes =
            |frame: Frame<'_>| frame.payload(Format::Protobuf).ok().map(|(indexes, _)| indexes);
        let may_differ = |plan: &&Arc<Plan>| {
            plan.format() == Format::Avro
                || message_indexes(earlier_frame)
                    != Frame::find(Some(last), data).and_then(message_indexes)
        };
        let meaning = self.values.get(&earlier_frame, earlier);
        let mut plans = meaning.own_plans.iter().flatten().filter(may_differ);
        let conflicts = plans.any(|plan| self.runner.conflicts(plan, &earlier_frame, data, served));
        if conflicts {
            // This call only notes the reason in `problem`. The caller empties the value.
            self.empty(AMBIGUOUS);
        }
        conflicts
    }

    fn empty(&mut self, why: &str) -> Masked {
        self.problem.get_or_insert_with(|| format!("a value cannot be masked: {why}"));
        Masked::Emptied
    }

    fn withhold(&mut self, why: String) -> Masked {
        self.doubt.get_or_insert(why);
        Masked::Withheld
    }

    /// Returns whether a key that is not null must be hidden from the reader. If that sets
    /// [`Self::doubt`], the key cannot be judged yet, and the reader must wait. `header` is the
    /// value of the last header with the schema id of the key.
    ///
    /// This only judges the key. `Self::key` may then give a hidden key pseudonyms. The cases, in
    /// order:
    ///
    /// 1. A key without a usable schema id is hidden if the topic's subject for keys has a hidden
    ///    field.
    /// 2. If the key's schema may still arrive, or may reveal a masked field, the reader must wait.
    /// 3. A key whose id the topic's subjects lack is hidden if the subject for keys has a hidden
    ///    field.
    /// 4. Otherwise the plans of the id decide, and those of a second id in front of the data.
    pub fn key_is_hidden(&mut self, header: Option<&[u8]>, data: &[u8]) -> bool {
        let Some(frame) = Frame::find(header, data) else { return self.is_key_subject_tagged() };
        let side = self.keys.side;

        // Many keys are numbers or hashes, and some of these begin like a schema id by chance. An
        // unknown id without a header is taken for such a key if the key has the 8 bytes of a long,
        // or if the id is far from those in use and the topic has no subject for keys.
        let expects_schema = || header.is_some() || side.has_own_subject();
        if side.holders(&frame).is_empty() {
            let id_max = side.state.highest_id(names::DEFAULT).saturating_add(NEW_IDS_MAX);
            let is_near_known_ids =
                matches!(frame.id, SchemaId::Id(id) if (1..=id_max).contains(&id));
            let is_id_by_chance = header.is_none()
                && (data.len() == size_of::<i64>() || (!is_near_known_ids && !expects_schema()));
            if is_id_by_chance {
                return self.is_key_subject_tagged();
            }
            // Note that a newer state of the registry might have the id.
            self.has_missed = true;
        }

        let meaning = self.keys.get(&frame, header.unwrap_or(data));
        if let Some(why) = &meaning.hold {
            self.withhold(why.clone());
            return true;
        }
        // Make the reader wait if the key's schema may still arrive. A wait for a mirror's schema
        // sync always ends, so during the sync it is enough that the key looks as if it had an id.
        let is_syncing = side.origin.is_some_and(|origin| origin.progress == Progress::Syncing);
        // Whether the id is registered under this topic's subjects.
        let is_own_id = meaning.foreign_plans.is_none();
        if let Err(Unusable::NotYet(why)) = &meaning.own_plans
            && (is_own_id || (side.holders(&frame).is_empty() && (is_syncing || expects_schema())))
        {
            self.withhold(why.clone());
            return true;
        }
        if !is_own_id && self.is_key_subject_tagged() {
            return true;
        }

        // `verdict` is `None` if the key fits no plan. A key that certainly has a schema is then
        // hidden if any version related to that schema (its family) may hide anything.
        let surely_has_schema = is_own_id || header.is_some();
        let verdict = self.runner.key_has_hidden(
            meaning.plans(side, &frame),
            header,
            data,
            surely_has_schema,
        );
        let has_hidden = verdict.unwrap_or_else(|| {
            surely_has_schema
                && side
                    .holders(&frame)
                    .iter()
                    .any(|holder| side.family(&[holder]).may_hide(side.state))
        });

        // A key with an id in its header may have another id in front of its data.
        has_hidden || (header.is_some() && self.key_prefix_hides(data))
    }

    /// The pseudonyms of the tag with this index in [`Details::pseudonyms`].
    pub fn pseudonyms(&mut self, tag: usize) -> &mut Pseudonyms {
        &mut self.runner.scratch.pseudonyms[tag]
    }

    /// Appends a key to `out`, with pseudonyms for its tagged fields. Returns false if the key has
    /// no certain schema, or would lose a field: compaction would then take different keys for the
    /// same.
    pub fn key(&mut self, header: Option<&[u8]>, data: &[u8], out: &mut Vec<u8>) -> bool {
        let Some(frame) = Frame::find(header, data) else { return false };
        if self.keys.side.topic.details.is_none() {
            return false;
        }
        if header.is_some() && self.key_prefix_hides(data) {
            return false;
        }

        let meaning = self.keys.get(&frame, header.unwrap_or(data));
        self.has_missed |= meaning.may_be_in_newer_state;
        let Ok([plan]) = meaning.own_plans.as_deref() else { return false };
        let Ok(outcome) = plan.mask(&frame, data, &mut self.runner.scratch, out) else {
            return false;
        };
        if !outcome.is_changed {
            out.extend(data);
        }
        !outcome.has_lost
    }

    /// Whether a key fits the schema of an earlier header, under the topic's subjects, and that has a hidden field.
    pub fn earlier_key_is_hidden(&mut self, header: &[u8], data: &[u8]) -> bool {
        let Some(frame) = Frame::find(Some(header), data) else { return false };
        let meaning = self.keys.get(&frame, header);
        let plans = meaning.own_plans.as_deref().unwrap_or_default();
        self.runner.key_has_hidden(plans, Some(header), data, true) == Some(true)
    }

    /// Whether a key with a header is also a whole key with a hidden field and an id in front.
    fn key_prefix_hides(&mut self, data: &[u8]) -> bool {
        let side = self.keys.side;
        let Some(frame) = Frame::find(None, data) else { return false };
        if side.holders(&frame).is_empty() {
            return false;
        }

        let meaning = self.keys.get(&frame, data);
        self.runner.key_has_hidden(meaning.plans(side, &frame), None, data, false) == Some(true)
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

/// The length of a frame's magic byte and schema id, in bytes.
const fn id_length(frame: &Frame<'_>) -> usize {
    match frame.id {
        SchemaId::Id(_) => 5,
        SchemaId::Guid(_) => 17,
    }
}

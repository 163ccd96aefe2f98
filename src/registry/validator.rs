//! Checks that the keys or the values of a batch name schemas which are registered under the right subject.
//!
//! The data is not compared with its schema. Nothing is parsed here: a check that needs a parsed schema says so.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::content::Version;
use crate::names;
use crate::parsing::parse_stored;
use crate::scope::Scope;
use crate::state::State;
use vltava_schemas::framing::{self, Frame, KEY_HEADER, SchemaId, VALUE_HEADER, show_guid};

/// How many accepted schema ids a validator caches.
const ACCEPTED_MAX: usize = 16;

/// The rule that gives the subject of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// `<topic>-key` or `<topic>-value`.
    Topic,
    /// The full name of the record.
    Record,
    /// `<topic>-<full name of the record>`.
    TopicRecord,
}

/// Schemas that must be parsed before a batch can be checked.
#[derive(Debug, Default)]
pub struct Unparsed(BTreeMap<(Arc<str>, i32), Arc<Version>>);

impl Unparsed {
    /// Whether no schema needs parsing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses the schemas one by one, and keeps only their record names for later checks. This may take long.
    pub fn parse(&self, state: &State) {
        for version in self.0.values() {
            version.record_names.get_or_init(|| {
                Some(state.shared(parse_stored(Scope::whole(state), version).ok()?.record_names()))
            });
        }
    }
}

/// Validates the schema ids in either the keys or the values of one batch.
pub struct Validator<'a> {
    state: &'a State,
    topic: &'a str,
    is_key: bool,
    strategy: Strategy,
    /// The context of the subjects that have no alias.
    pub(super) context: &'a str,
    /// The last schema id that was accepted regardless of the bytes after it. Most batches have only one id.
    last: Option<[u8; 5]>,
    /// The leading bytes (schema id, and any Protobuf indexes) of the data accepted so far.
    accepted: Vec<Vec<u8>>,
    /// Whether an id was refused that a newer state might know.
    pub has_missed: bool,
    /// The schemas whose records were refused only because their names are not known yet.
    pub unparsed: Unparsed,
}

impl<'a> Validator<'a> {
    /// A check of keys or of values that are written to `topic`.
    pub fn new(state: &'a State, topic: &'a str, is_key: bool, strategy: Strategy) -> Self {
        Self {
            state,
            topic,
            is_key,
            strategy,
            context: names::DEFAULT,
            last: None,
            accepted: Vec::new(),
            has_missed: false,
            unparsed: Unparsed::default(),
        }
    }

    /// The name of the record header that may carry the schema id.
    pub const fn header(&self) -> &'static str {
        if self.is_key { KEY_HEADER } else { VALUE_HEADER }
    }

    /// Validates a non-null key or value. `header` is the value of the record's last schema id header.
    ///
    /// # Errors
    /// The message for the producer.
    #[inline]
    pub fn check(&mut self, header: Option<&[u8]>, data: &[u8]) -> Result<(), String> {
        let start = header.unwrap_or(data).first_chunk();
        if start.is_some() && start == self.last.as_ref() {
            return Ok(());
        }
        self.check_uncached(header, data)
    }

    /// Validates data whose id is not the last accepted one, and remembers the id if it is valid.
    fn check_uncached(&mut self, header: Option<&[u8]>, data: &[u8]) -> Result<(), String> {
        let bytes = header.unwrap_or(data);
        if self.accepted.iter().any(|prefix| bytes.starts_with(prefix)) {
            return Ok(());
        }
        let side = if self.is_key { "key" } else { "value" };
        let (prefix, _) = Frame::read(header, data)
            .map_err(|error| error.message)
            .and_then(|frame| self.check_frame(&frame, side))
            .map_err(|why| format!("The {side} of the record has no valid schema: {why}"))?;
        self.last = prefix.as_slice().try_into().ok();
        if self.accepted.len() < ACCEPTED_MAX {
            self.accepted.push(prefix);
        }
        Ok(())
    }

    /// Checks that the schema id of a key or a value, in `frame`, is registered under the subject
    /// that the name strategy gives. `side` is `key` or `value`. Returns the leading bytes that
    /// decided the result, for caching, and the version.
    pub(super) fn check_frame(
        &mut self,
        frame: &Frame<'_>,
        side: &str,
    ) -> Result<(Vec<u8>, &'a Arc<Version>), String> {
        let state = self.state;
        let topic = self.topic;
        // `holders` are the versions with this id, in the order of their subjects. `prefix` is the id as
        // it is written in a record.
        let (holders, mut prefix) = match frame.id {
            SchemaId::Id(id) => (state.with_id(id), [&[0][..], &id.to_be_bytes()].concat()),
            SchemaId::Guid(guid) => (state.with_guid(&guid), [&[1][..], &guid].concat()),
        };

        // `name_source` is the version that has supplied the record's name, if the strategy needs
        // one.
        let (subject, name_source) = if self.strategy == Strategy::Topic {
            (format!("{topic}-{side}"), None)
        } else {
            let holder = holders.iter().find(|holder| holder.context() == self.context);
            let Some(version) = holder.or(holders.first()) else {
                return Err(self.miss(frame.id, "is not registered".to_owned()));
            };
            let name = self.record_name(frame, version, &mut prefix)?;
            let subject =
                if self.strategy == Strategy::Record { name } else { format!("{topic}-{name}") };
            (subject, Some(version))
        };

        // The target of an alias names its own context. Any other subject is in this validator's.
        let target = state.unaliased(subject.clone());
        let is_alias = target != subject;
        let subject = if is_alias { target } else { names::join(self.context, &target) };

        if let Ok(index) = holders.binary_search_by(|version| (*version.subject).cmp(&subject)) {
            // An alias may lead into a context where the id means a different schema than the one
            // that supplied the record name.
            let version = &holders[index];
            if name_source.is_none_or(|source| {
                source.context() == version.context() || source.guid == version.guid
            }) {
                return Ok((prefix, version));
            }
        }

        // The producer may have no right to the schema's name, or to the target of an alias, so the
        // message tells neither. `miss` also notes that a newer state might have the id.
        let shown_subject = match self.strategy {
            Strategy::Topic => format!("{topic}-{side}"),
            Strategy::Record => "<record name>".to_owned(),
            Strategy::TopicRecord => format!("{topic}-<record name>"),
        };
        Err(self.miss(frame.id, format!("is not registered under the subject '{shown_subject}'")))
    }

    /// The full name of the record. For Protobuf it depends on the indexes behind the id, so `prefix` gets them.
    fn record_name(
        &mut self,
        frame: &Frame<'_>,
        version: &Arc<Version>,
        prefix: &mut Vec<u8>,
    ) -> Result<String, String> {
        let Some(record_names) = version.record_names.get() else {
            self.unparsed.0.insert((version.subject.clone(), version.number), version.clone());
            return Err("its schema is not loaded yet".to_owned());
        };
        let record_names = record_names.as_ref().ok_or("its schema cannot be parsed")?;
        let (indexes, _) = frame.payload(record_names.format).map_err(|error| error.message)?;
        prefix.clear();
        framing::write_prefix(frame.id, record_names.format, &indexes, prefix);
        let unnamed = "its schema names no record, which the subject name strategy needs";
        record_names.get(&indexes).ok_or_else(|| unnamed.to_owned())
    }

    /// Notes that a newer state might know `id`, and returns the message for the producer.
    fn miss(&mut self, id: SchemaId, why: String) -> String {
        self.has_missed = true;
        match id {
            SchemaId::Id(id) => format!("the schema id {id} {why}"),
            SchemaId::Guid(guid) => format!("the schema {} {why}", show_guid(&guid)),
        }
    }
}

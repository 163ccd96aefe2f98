//! Reads a dead letter, tests it against a filter, and decides which record to send for it. Pure.

use regex::bytes::Regex;
use serde::Deserialize;

use super::originals::{Original, Stored};
use super::report::Outcome;
use crate::records::{Content, invalid};
use crate::search::text_pattern;
use vltava_client::ClientError;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::Record;

/// The beginning of the headers that a broker adds to a dead letter.
const HEADER_PREFIX: &str = "__dlq.errors.";
/// How far a producer's clock may be ahead of the clock of the broker that wrote the letter.
const CLOCK_SKEW_MS: Millis = 100;

/// Chooses letters. A letter must meet all conditions that are set.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// The topic that the record came from. Naming it also confirms letters that may be forged.
    pub topic: Option<String>,
    /// The share group that has given the record up.
    pub group: Option<String>,
    /// The earliest time at which the group has given it up.
    pub since: Option<Millis>,
    /// The latest such time.
    pub until: Option<Millis>,
    /// A text in the record's key, value or headers, or in the reason, in upper or lower case.
    pub text: Option<String>,
    /// Which letters to send although they have a receipt.
    pub again: Again,
}

/// Which letters are sent although they have a receipt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Again {
    /// None of them.
    #[default]
    None,
    /// Those whose sending was interrupted.
    Uncertain,
    /// All of them.
    All,
}

impl Again {
    /// Whether to send a letter for which the receipts show the outcome `earlier`.
    pub(super) fn allows(self, earlier: Outcome) -> bool {
        self == Self::All || (self == Self::Uncertain && earlier == Outcome::Uncertain)
    }
}

/// The place of the record that a letter stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) place: TopicPartition,
    pub(super) offset: Offset,
}

/// A record of a dead-letter queue.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    /// The letter's own offset in the queue.
    pub(super) offset: Offset,
    /// When the group gave the record up.
    pub(super) timestamp: Millis,
    pub(super) origin: Origin,
    pub(super) group: String,
    pub(super) reason: String,
    /// What the broker has copied from the original. By default that is nothing.
    pub(super) copy: Content,
}

impl Letter {
    /// Returns `None` for a record whose headers name no original.
    pub(super) fn parse(record: &Record<'_>) -> Option<Self> {
        let place = TopicPartition::new(
            header_text(record, "topic")?,
            header_text(record, "partition")?.parse().ok()?,
        );
        let offset = header_text(record, "offset")?.parse().ok()?;
        if !(0..Offset::MAX).contains(&offset) {
            return None;
        }

        let mut copy = Content::from_record(record);
        copy.headers.retain(|(name, _)| !name.starts_with(HEADER_PREFIX.as_bytes()));
        Some(Self {
            offset: record.offset,
            timestamp: record.timestamp,
            origin: Origin { place, offset },
            group: header_text(record, "group").unwrap_or_default().to_owned(),
            reason: header_text(record, "message").unwrap_or_default().to_owned(),
            copy,
        })
    }

    /// Whether the letter has the original's key and value. A letter with neither cannot be told
    /// from one without a copy.
    fn has_whole_copy(&self) -> bool {
        !self.copy.is_masked && (self.copy.key.is_some() || self.copy.value.is_some())
    }

    /// Whether `record` is this letter's original. A topic that was created anew has other records
    /// at the same offsets. Without a copy to compare, only their later time shows that.
    fn is_about(&self, record: &Stored) -> bool {
        if self.has_whole_copy() && !record.content.is_masked {
            return record.content.key == self.copy.key && record.content.value == self.copy.value;
        }
        record.timestamp <= self.timestamp.saturating_add(CLOCK_SKEW_MS)
    }
}

/// The text of the header `__dlq.errors.NAME`.
fn header_text<'a>(record: &Record<'a>, name: &str) -> Option<&'a str> {
    let mut headers = record.headers;
    let wanted = Some(name.as_bytes());
    let header = headers.find(|header| header.key.strip_prefix(HEADER_PREFIX.as_bytes()) == wanted);
    str::from_utf8(header?.value?).ok()
}

/// A letter that the filter has chosen, with the record to send for it.
#[derive(Debug)]
pub(super) struct Chosen {
    pub(super) letter: Letter,
    /// The original record, if it can still be read whole. Otherwise the letter's copy is sent.
    pub(super) original: Option<Stored>,
    pub(super) outcome: Outcome,
    /// The broker's reason, if it has refused the record.
    pub(super) refusal: Option<String>,
}

impl Chosen {
    /// Decides whether there is a record to send. The original is preferred to the letter's copy,
    /// because Kafka's copies lack the headers, by which a group may filter or rank records.
    pub(super) fn new(letter: Letter, found: Original) -> Self {
        let stored = match found {
            Original::NoTopic => {
                return Self { letter, original: None, outcome: Outcome::NoTopic, refusal: None };
            }
            Original::Found(stored) if letter.is_about(&stored) => Some(stored),
            Original::Found(_) | Original::Missing => None,
        };
        let is_aborted = stored.as_ref().is_some_and(|stored| stored.is_aborted);
        let is_masked =
            letter.copy.is_masked || stored.as_ref().is_some_and(|stored| stored.content.is_masked);
        let original = stored.filter(|stored| !stored.content.is_masked);

        let outcome = if is_aborted {
            Outcome::Aborted
        } else if original.is_some() || letter.has_whole_copy() {
            Outcome::Ready
        } else if is_masked {
            Outcome::Masked
        } else {
            Outcome::NoRecord
        };
        Self { letter, original, outcome, refusal: None }
    }

    /// The id of the topic in which the original was found.
    pub(super) fn topic_id(&self) -> Option<String> {
        self.original.as_ref().map(|original| original.topic_id.to_string())
    }

    /// The record to send.
    pub(super) fn content(&self) -> &Content {
        self.original.as_ref().map_or(&self.letter.copy, |original| &original.content)
    }
}

/// A filter that is ready for use.
pub(super) struct Matcher<'a> {
    filter: &'a Filter,
    text: Option<Regex>,
}

impl<'a> Matcher<'a> {
    /// Compiles the filter's text. Fails if that text is too long.
    pub(super) fn new(filter: &'a Filter) -> Result<Self, ClientError> {
        let Some(text) = &filter.text else { return Ok(Self { filter, text: None }) };
        Ok(Self { filter, text: Some(text_pattern(text).map_err(invalid)?) })
    }

    /// Tests all conditions that do not need the original record.
    pub(super) fn accepts_headers(&self, letter: &Letter) -> bool {
        let Filter { topic, group, since, until, .. } = self.filter;
        topic.as_ref().is_none_or(|topic| *topic == letter.origin.place.topic)
            && group.as_ref().is_none_or(|group| *group == letter.group)
            && since.is_none_or(|since| since <= letter.timestamp)
            && until.is_none_or(|until| letter.timestamp <= until)
    }

    /// Whether the record to send, or the reason of its letter, has the filter's text.
    pub(super) fn accepts_text(&self, chosen: &Chosen) -> bool {
        let Some(text) = &self.text else { return true };
        text.is_match(chosen.letter.reason.as_bytes())
            || chosen.content().parts().any(|part| text.is_match(part))
    }
}

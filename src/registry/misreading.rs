//! Finds the subjects of another cluster's registry whose ids mean other schemas in this one. Pure.
//!
//! A mirror copies records with the ids of its source's registry. A reader that looks such an id up
//! here would decode the record with the wrong schema, often without an error.

use std::collections::{BTreeMap, BTreeSet};

use crate::content::Version;
use crate::names::{self, DEFAULT};
use crate::state::State;

/// The subjects of a source whose records would be decoded wrongly.
#[derive(Debug, Default)]
pub struct Misread {
    /// One such subject for each topic that has some.
    by_topic: BTreeMap<String, String>,
    /// One such subject that is named after a record type, so that any topic may use it.
    of_record_type: Option<String>,
    /// The topics after which any subject of the source is named.
    named_topics: BTreeSet<String>,
}

impl Misread {
    /// A misread subject that is named after `topic`.
    pub fn subject_of(&self, topic: &str) -> Option<&str> {
        self.by_topic.get(topic).map(String::as_str)
    }

    /// Like [`Self::subject_of`], but a topic without subjects of its own may use any record type.
    pub fn possible_subject_of(&self, topic: &str) -> Option<&str> {
        if self.named_topics.contains(topic) {
            self.subject_of(topic)
        } else {
            self.of_record_type.as_deref()
        }
    }
}

/// The topic after which a subject is named, as `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`.
pub(super) fn topic_of(subject: &str) -> Option<&str> {
    names::split(subject).1.rsplit_once('-').map(|(topic, _)| topic)
}

impl State {
    /// Whether a reader that names no context can find any schema.
    pub fn has_default_schemas(&self) -> bool {
        self.all().any(|version| version.context() == DEFAULT)
    }

    /// The subjects in which this registry differs from the source of a mirror in a way that may
    /// change masks: an id means another schema there, or a version with tags is missing here.
    pub fn subjects_in_doubt(&self) -> BTreeSet<String> {
        let missing = self.comparisons.values().flat_map(|comparison| &comparison.missing);
        let in_doubt = missing.filter(|missing| {
            let context = names::context_of(&missing.subject);
            let is_taken = self
                .with_id(missing.id)
                .iter()
                .any(|local| local.context() == context && !missing.matches(local));
            (is_taken || missing.affects_others) && !missing.has_arrived(self)
        });
        in_doubt.map(|missing| missing.subject.clone()).collect()
    }

    /// Finds the subjects of this registry, a source's, that readers of `other` would misread.
    /// `renamed_to` is the context into which a link has moved the source's default context. A
    /// reader that asks by the id alone does not look there.
    pub fn misread_in(&self, other: &Self, renamed_to: Option<&str>) -> Misread {
        let has_rival = |version: &Version| {
            let is_renamed = renamed_to == Some(version.context());
            let context = if is_renamed { DEFAULT } else { version.context() };
            other.with_id(version.id).iter().any(|rival| {
                rival.context() == context
                    && rival.guid != version.guid
                    && rival.content != version.content
            })
        };

        let mut misread = Misread::default();
        for version in self.all() {
            let subject: &str = &version.subject;
            let topic = topic_of(subject);
            misread.named_topics.extend(topic.map(str::to_owned));
            if !has_rival(version) {
                continue;
            }

            if let Some(topic) = topic {
                misread.by_topic.insert(topic.to_owned(), subject.to_owned());
            } else if misread.of_record_type.is_none() && self.referrers(subject).is_empty() {
                // A referenced schema is found by its subject and version, and not by its id.
                misread.of_record_type = Some(subject.to_owned());
            }
        }
        misread
    }
}

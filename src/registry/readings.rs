//! The schemas with which a key or a value may have been written, given its id.
//!
//! Masking hides from a reader the fields with certain tags, such as `PII`, so it must know a
//! record's schema for sure. A *plan* masks the records of one schema, and a *family* is the set of
//! versions whose tags count for each other.
//!
//! A value is shown only if its schema is registered under the subject that the topic's name strategy gives. Otherwise
//! the id of any untagged schema would lift the mask. Even then the id may have other meanings: each context counts its
//! own ids, and so does the source of a mirror.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::content::{AVRO, Version};
use crate::masker::MaskedTopic;
use crate::masks::{Family, Masks, Unusable};
use crate::relatives::names_record;
use crate::sources::Comparison;
use crate::state::State;
use crate::validator::{Strategy, Validator};
use crate::{flaws, names};
use vltava_schemas::framing::{Frame, SchemaId};
use vltava_schemas::masking::{Approval, Plan};

/// An unknown id that is no further above the highest one is taken for a schema that is still to be imported.
const NEXT_IDS_MAX: i32 = 100;

/// The cluster from which a mirror has brought a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    /// The cluster's id; or, with a dot in front, the context that has its schemas.
    pub cluster: &'a str,
    /// How far its schemas have followed.
    pub progress: Progress,
}

/// How far a source's schemas have followed a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// All schemas that the source had when the record arrived are here.
    Complete,
    /// The mirror's sync brings them.
    Syncing,
    /// The mirror has no sync of schemas, so somebody else brings them.
    Unsynced,
    /// The mirror has stopped. The last comparison may be older than the record.
    Stopped,
}

/// The plans for all meanings of an id. The first is that of the topic's own subject.
pub(super) type Plans = Result<Vec<Arc<Plan>>, Unusable>;

/// The keys or the values of a topic, with all that is needed to find the schemas of their ids.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) masks: &'a Masks,
    pub(super) state: &'a State,
    pub(super) topic: MaskedTopic<'a>,
    pub(super) is_key: bool,
    pub(super) origin: Option<Origin<'a>>,
}

/// The reason why an id names no version of the topic, and whether a newer state might know one.
pub(super) type Unknown = (String, bool);

impl<'a> Side<'a> {
    pub(super) const fn name(&self) -> &'static str {
        if self.is_key { "key" } else { "value" }
    }

    pub(super) const fn strategy(&self) -> Strategy {
        if self.is_key { self.topic.key_strategy } else { self.topic.value_strategy }
    }

    /// The context in which the records' ids are looked up, unless an alias says otherwise.
    pub(super) fn context(&self) -> &'a str {
        self.origin
            .map(|origin| origin.cluster)
            .filter(|cluster| cluster.starts_with('.'))
            .unwrap_or(names::DEFAULT)
    }

    /// The subject of this side by the topic name strategy: `TOPIC-key` or `TOPIC-value`.
    pub(super) fn own_subject(&self) -> String {
        format!("{}-{}", self.topic.name, self.name())
    }

    pub(super) fn has_own_subject(&self) -> bool {
        self.state.has_subject(&self.state.unaliased(self.own_subject()), true)
    }

    /// The text before a record's name in its subject; none if the strategy names no records.
    pub(super) fn prefix(&self) -> Option<String> {
        match self.strategy() {
            Strategy::Topic => None,
            Strategy::Record => Some(String::new()),
            Strategy::TopicRecord => Some(format!("{}-", self.topic.name)),
        }
    }

    /// The subjects that the topic's keys or values may have.
    pub(super) fn subjects(&self) -> BTreeSet<String> {
        let state = self.state;
        let own_subject = self.own_subject();
        let prefix = self.prefix();
        state
            .subject_and_alias_names()
            .filter(|name| names::context_of(name) == names::DEFAULT)
            .filter(|name| match &prefix {
                Some(prefix) => names_record(name, prefix),
                None => *name == own_subject,
            })
            .map(|name| state.unaliased(name.to_owned()))
            .collect()
    }

    /// The versions that have the id or the guid of `frame`, in any subject and context.
    pub(super) fn holders(&self, frame: &Frame<'_>) -> &'a [Arc<Version>] {
        match frame.id {
            SchemaId::Id(id) => self.state.with_id(id),
            SchemaId::Guid(guid) => self.state.with_guid(&guid),
        }
    }

    /// Returns the version that a frame names under the topic's subjects, and the first bytes of
    /// the frame that select this version.
    pub(super) fn version(
        &self,
        frame: &Frame<'_>,
    ) -> Result<(Vec<u8>, &'a Arc<Version>), Unknown> {
        let mut validator =
            Validator::new(self.state, self.topic.name, self.is_key, self.strategy());
        validator.context = self.context();
        let mut checked = validator.check_frame(frame, self.name());
        if !validator.unparsed.is_empty() {
            validator.unparsed.parse(self.state);
            checked = validator.check_frame(frame, self.name());
        }
        checked.map_err(|why| (why, validator.has_missed))
    }

    /// Returns `version`, followed by the versions that its id would mean to a producer of this
    /// topic who uses another context. A record has only the id, so it may be any of them.
    pub(super) fn meanings(&self, version: &'a Version) -> Vec<&'a Version> {
        // The topic's own subject is `TOPIC-key` or `TOPIC-value`. There is a prefix only if the
        // strategy names subjects after records: it is the text before the record's name.
        let own_subject = self.own_subject();
        let prefix = self.prefix();
        let mut meanings = vec![version];
        for other in self.state.with_id(version.id) {
            let (context, bare) = names::split(&other.subject);
            // The context `TAGS` only adds tags to other subjects. For records from a mirror link
            // with a context of its own, only the contexts under that one count.
            let is_other_context = ![version.context(), names::TAGS].contains(&context)
                && context.starts_with(self.context());
            if !is_other_context {
                continue;
            }

            // The other version counts if its subject has the same name, or is one that this topic
            // would use in that context. A subject named after a record counts only if it may hide
            // a field.
            let (_, version_bare) = names::split(&version.subject);
            let is_rival = bare == version_bare
                || match &prefix {
                    Some(prefix) => {
                        names_record(bare, prefix) && self.family(&[other]).may_hide(self.state)
                    }
                    None => {
                        bare == own_subject
                            || *other.subject
                                == self.state.unaliased(names::join(context, &own_subject))
                    }
                };
            if is_rival {
                meanings.push(other);
            }
        }
        meanings
    }

    /// Returns the family whose tags apply to records of `versions`. It has their subjects, the
    /// subjects related to these (see `relatives`), and the subjects of the same names in the
    /// contexts that only add tags. The topic's own subject always belongs to it, so that neither
    /// an alias nor another name strategy can escape its tags.
    pub(super) fn family(&self, versions: &[&Version]) -> Arc<Family> {
        let own_subject = self.own_subject();
        let mut subjects = BTreeSet::from([self.state.unaliased(own_subject.clone()), own_subject]);
        for version in versions {
            subjects.insert(version.subject.to_string());
            // There is a prefix only if subjects are named after records, where a renamed record
            // begins a new subject.
            if let Some(prefix) = self.prefix() {
                subjects.extend(
                    self.masks.relatives(self.state, &version.subject, &prefix).iter().cloned(),
                );
            }
        }

        // A subject gets more tags from its namesake in the context for tags: in this registry's,
        // and in the one that was copied from a mirror's source.
        let source_tag_context = format!("{}{}", self.context(), names::TAGS);
        let mut namesakes = Vec::new();
        for subject in &subjects {
            let (_, bare_name) = names::split(subject);
            for tag_context in [names::TAGS, &source_tag_context] {
                let namesake = names::join(tag_context, bare_name);
                let with_deleted = true;
                if self.state.has_subject(&namesake, with_deleted) {
                    namesakes.push(namesake);
                }
            }
        }
        subjects.extend(namesakes);

        // The plans also depend on which tags get pseudonyms (keyed hashes in place of the values),
        // and on the topic's list of the fields that may be shown.
        let (pseudonyms, approval) = match self.topic.details {
            Some(details) => {
                let tags = details.pseudonyms.iter().map(|(tag, _)| tag.clone()).collect();
                let approval = if self.is_key { &details.keys } else { &details.values };
                (tags, approval.clone())
            }
            None => (Vec::new(), Approval::default()),
        };
        self.masks.family(self.state, subjects, self.topic.hidden, pseudonyms, approval)
    }

    /// Returns the plans for data that name `version` by `id`. The plan of `version` comes first.
    /// The same number may mean other schemas in other contexts, and those that may mask
    /// differently follow.
    pub(super) fn plans(&self, id: SchemaId, version: &'a Version) -> Plans {
        let meanings = self.meanings(version);
        let family = self.family(&meanings);
        let is_numeric_id = matches!(id, SchemaId::Id(_));
        // For a record from a mirror, the reader waits while this registry may lack its schema or
        // tags.
        self.check_origin(is_numeric_id.then_some(version), &family).map_err(Unusable::NotYet)?;

        let bytes_before = family.bytes();
        let content = &version.content;
        // A plan of Protobuf or JSON covers all versions of its family that have its format. An
        // Avro plan covers just one schema, and equal contents may refer to different schemas in
        // two contexts.
        let may_mask_differently = |other: &&&Version| {
            if content.kind == AVRO {
                other.content != *content || !content.references.is_empty()
            } else {
                other.content.kind != content.kind
            }
        };
        // A guid has only one meaning.
        let others = if is_numeric_id { &meanings[1..] } else { &[] };
        let plans = [&version]
            .into_iter()
            .chain(others.iter().filter(may_mask_differently))
            .map(|version| family.plan(self.state, version))
            .collect();

        // Compiling plans makes the cache grow.
        if family.bytes() > bytes_before {
            self.masks.trim();
        }
        plans
    }

    /// Returns why the reader must wait at the records of `version`, if that may reveal a masked
    /// field.
    pub(super) fn hold(&self, version: &'a Version) -> Option<String> {
        let family = self.family(&self.meanings(version));
        if family.revelation(self.state, version).is_none() {
            self.renamed_type(version)?;
        }
        let Version { subject, number, .. } = version;
        Some(format!(
            "version {number} of '{subject}' may reveal a masked field (see vltava schemas masks): {}",
            flaws::WAIT_REMEDY
        ))
    }

    /// The latest comparison of this registry with that of the records' source cluster.
    fn comparison(&self) -> Option<&'a Comparison> {
        self.state.comparisons.get(self.origin?.cluster).map(|comparison| &**comparison)
    }

    /// Whether the source may have given out this id after the last comparison.
    fn is_uncompared(&self, context: &str, id: i32) -> bool {
        let is_higher = |comparison: &Comparison| {
            id > comparison.highest_ids.get(context).copied().unwrap_or(0)
        };
        match self.origin.map(|origin| origin.progress) {
            Some(Progress::Syncing) => self.comparison().is_none_or(is_higher),
            Some(Progress::Stopped) => self.comparison().is_some_and(is_higher),
            _ => false,
        }
    }

    /// Checks that a record which a mirror has copied from another cluster can be masked with the
    /// schemas of this registry. Its id was assigned by the source's registry. So this fails unless
    /// the id means `version` there too, and no schema that may add tags to `family` is missing
    /// here. `version` is `None` for a guid, which means the same schema everywhere.
    pub(super) fn check_origin(
        &self,
        version: Option<&Version>,
        family: &Family,
    ) -> Result<(), String> {
        let Some(Origin { cluster, .. }) = self.origin else { return Ok(()) };
        // The source may have assigned this id after the mirror last compared the two registries.
        if let Some(version) = version
            && self.is_uncompared(version.context(), version.id)
        {
            return Err(format!(
                "the id {} has not been compared with the cluster {cluster}",
                version.id
            ));
        }

        // The mirror's schema sync stores a list of the source's versions that this registry lacks.
        // If that list is cut off, any version may be missing.
        let Some(comparison) = self.comparison() else { return Ok(()) };
        if comparison.is_cut_off {
            return Err(format!("thousands of schemas of the cluster {cluster} are missing"));
        }
        for missing in &comparison.missing {
            let id = missing.id;
            let subject = &missing.subject;
            // A missing version matters if it gives the record's id another meaning, or may add
            // tags.
            let is_rival = |local: &Version| {
                local.id == id
                    && local.context() == names::context_of(subject)
                    && !missing.matches(local)
            };
            let matters = version.is_some_and(is_rival)
                || (missing.affects_others && family.has_subject(subject));
            if matters && !missing.has_arrived(self.state) {
                return Err(format!(
                    "the schema {id} of '{subject}' in the cluster {cluster} is missing, or is another one here"
                ));
            }
        }
        Ok(())
    }

    /// Whether there is a sign that the schema of an unknown id is on its way. Without one, waiting would stop the
    /// reader for good at a record that has no schema anywhere.
    pub(super) fn awaits(&self, frame: &Frame<'_>) -> bool {
        let state = self.state;
        let subject = self.state.unaliased(self.own_subject());
        let context = names::context_of(&subject);
        match (self.origin.map(|origin| origin.progress), frame.id) {
            (Some(Progress::Complete), _) => false,
            (Some(Progress::Syncing | Progress::Unsynced), _) => true,
            _ if state.mode_in_effect(&subject).imports() || state.subject_count() == 0 => true,
            _ if self.strategy() == Strategy::Topic && !self.has_own_subject() => true,
            (_, SchemaId::Guid(_)) => false,
            (_, SchemaId::Id(id)) => {
                (1..=NEXT_IDS_MAX).contains(&id.saturating_sub(state.highest_id(context)))
                    || self.comparison().is_some_and(|comparison| {
                        comparison.missing.iter().any(|missing| missing.id == id)
                    })
                    || (self.is_uncompared(context, id) && !self.holders(frame).is_empty())
            }
        }
    }
}

//! Another registry's schemas for a link that renames topics: only those of its topics, in a context of its own.
//!
//! ```text
//! orders-value ─► :.eu:eu.orders-value, with the alias eu.orders-value
//! Address      ─► :.eu:Address
//! :.x:Address  ─► :.eu.x:Address
//! ```
//!
//! Ids and guids stay, because the records have them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::content::{Content, Version};
use crate::names::{self, DEFAULT, TAGS};
use crate::state::State;

impl State {
    /// The state that a registry has listed under `GET /copies`.
    pub fn of_listing(text: &str) -> Result<Self, String> {
        let records: Vec<[String; 2]> =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut state = Self::default();
        records
            .iter()
            .try_for_each(|[key, value]| state.apply(key.as_bytes(), Some(value.as_bytes()), 0))?;
        Ok(state)
    }

    /// The subjects of `topics`, those that `is_wanted` picks, and their references, as they stand in `context`.
    /// `topics` has the new name of each topic, by its name in this registry's cluster.
    pub fn renamed(
        &self,
        context: &str,
        topics: &BTreeMap<String, String>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Self {
        let inner = |own: &str| format!("{context}{}", if own == DEFAULT { "" } else { own });
        let moved = |subject: &str| {
            names::join(&inner(names::context_of(subject)), names::split(subject).1)
        };
        let of_topic = |subject: &str| {
            let (topic, rest) = names::split(subject).1.rsplit_once('-')?;
            Some(format!("{}-{rest}", topics.get(topic)?))
        };
        let (mut new, mut copied, mut shared) = (Self::default(), BTreeSet::new(), Vec::new());
        for name in self.subjects().map(|it| it.0).chain(self.aliases().map(|it| it.0)) {
            let Some(bare) = of_topic(name) else {
                shared.extend(is_wanted(name).then(|| name.to_owned()));
                continue;
            };
            let meant = self.unaliased(name.to_owned());
            let subject = names::join(&inner(names::context_of(&meant)), &bare);
            let references = self.versions(&meant).iter().flat_map(|it| &it.content.references);
            shared.extend(references.map(|reference| reference.subject_from(&meant)));
            if names::context_of(name) == DEFAULT {
                new.insert_alias(bare, subject.clone());
            }
            copied.insert((meant, subject));
        }
        // A reference keeps its name even if it is a topic's subject, which may be mirrored only later.
        shared.extend(
            shared.clone().iter().map(|subject| names::join(TAGS, names::split(subject).1)),
        );
        copied.extend(self.with_references(shared).into_iter().map(|it| (it.clone(), moved(&it))));
        for (from, to) in copied {
            for version in self.versions(&from) {
                let mut content = Content::clone(&version.content);
                // Most clients look a reference up without the context of the schema that has it.
                content
                    .references
                    .iter_mut()
                    .for_each(|it| it.subject = moved(&it.subject_from(&from)));
                let stored_hash =
                    (content.guid() != version.guid).then(|| STANDARD.encode(version.guid));
                let subject = to.as_str().into();
                let content = Arc::new(content);
                new.insert(Version { subject, content, stored_hash, ..Version::clone(version) });
            }
        }
        self.highest_ids.iter().for_each(|(own, id)| new.take_id(&inner(own), *id));
        new
    }
}

//! Renames another registry's subjects for a mirror link that renames its topics.
//!
//! A link copies topics from another cluster, and their schemas with them. If it calls `orders`
//! `eu.orders`, the subjects must follow, and they go into a context of their own, so that their
//! ids do not collide with the local ones:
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

/// Returns the new unqualified name of a subject such as `orders-value`, if its topic is in
/// `topics`.
fn rename_topic_subject(subject: &str, topics: &BTreeMap<String, String>) -> Option<String> {
    let (topic, rest) = names::split(subject).1.rsplit_once('-')?;
    Some(format!("{}-{rest}", topics.get(topic)?))
}

impl State {
    /// The state that a registry has listed under `GET /copies`.
    pub fn from_listing(text: &str) -> Result<Self, String> {
        let records: Vec<[String; 2]> =
            serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut state = Self::default();
        for [key, value] in &records {
            state.apply(key.as_bytes(), Some(value.as_bytes()), 0)?;
        }
        Ok(state)
    }

    /// Returns a state with part of this registry moved into `context`: the subjects of `topics`
    /// under their new names, the subjects that `is_wanted` picks, and all that these reference.
    /// `topics` maps each topic's name in this registry's cluster to its new name.
    pub fn renamed(
        &self,
        context: &str,
        topics: &BTreeMap<String, String>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Self {
        // Contexts begin with a dot, so `.x` within `.eu` is `.eu.x`.
        let nested_context =
            |old: &str| format!("{context}{}", if old == DEFAULT { "" } else { old });
        let in_new_context = |subject: &str| {
            names::join(&nested_context(names::context_of(subject)), names::split(subject).1)
        };

        // Choose what to copy. `old_and_new_names` has the old and the new name of each subject.
        // `shared` has the subjects that belong to no topic: they move into the context, but keep
        // their names.
        let mut renamed = Self::default();
        let mut old_and_new_names = BTreeSet::new();
        let mut shared = Vec::new();
        for name in self.subject_and_alias_names() {
            let Some(bare) = rename_topic_subject(name, topics) else {
                if is_wanted(name) {
                    shared.push(name.to_owned());
                }
                continue;
            };
            // The topic's subject may be an alias. The versions of its target are copied.
            let target = self.unaliased(name.to_owned());
            let subject = names::join(&nested_context(names::context_of(&target)), &bare);
            let references =
                self.versions(&target).iter().flat_map(|version| &version.content.references);
            shared.extend(references.map(|reference| reference.subject_from(&target)));
            // Clients look a subject up in the default context, so an alias leads them to the copy.
            if names::context_of(name) == DEFAULT {
                renamed.insert_alias(bare, subject.clone());
            }
            old_and_new_names.insert((target, subject));
        }

        // A subject can get more tags for masking from its namesake in the context `TAGS`. So copy
        // the namesakes of the shared subjects too.
        let tag_subjects: Vec<_> =
            shared.iter().map(|subject| names::join(TAGS, names::split(subject).1)).collect();
        shared.extend(tag_subjects);
        // A reference keeps its name even if it is a topic's subject, which may be mirrored only later.
        for subject in self.with_references(shared) {
            let new_name = in_new_context(&subject);
            old_and_new_names.insert((subject, new_name));
        }

        // Copy the versions, with their references pointing at the moved subjects.
        for (from, to) in old_and_new_names {
            for version in self.versions(&from) {
                let mut content = Content::clone(&version.content);
                // Most clients look a reference up without the context of the schema that has it.
                for reference in &mut content.references {
                    reference.subject = in_new_context(&reference.subject_from(&from));
                }
                // The guid must stay, although the content that it is computed from has changed.
                let stored_hash =
                    (content.guid() != version.guid).then(|| STANDARD.encode(version.guid));
                let subject = to.as_str().into();
                let content = Arc::new(content);
                renamed.insert(Version {
                    subject,
                    content,
                    stored_hash,
                    ..Version::clone(version)
                });
            }
        }

        // Keep the highest id that each context has assigned, so that it is not assigned again.
        for (old_context, id) in &self.highest_ids {
            renamed.reserve_id(&nested_context(old_context), *id);
        }
        renamed
    }
}

//! Finds the events that concern a topic although they do not name it: changes of the brokers'
//! defaults that the topic inherits, and the limits and conditions of the tenants that own it. A
//! tenant is a prefix of topic names. This file checks no permission.

use std::sync::Arc;

use vltava_config::keys::{TOPIC, topic_synonyms};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::{Image, tenants};
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::tenants::prefix_in;
use vltava_protocol::types::Millis;

/// A change of one of the topic's own settings.
struct OwnChange {
    time: Millis,
    key: String,
    /// Whether the topic had a value of its own before the change.
    was_set: bool,
}

/// The topic whose events a caller asks for.
pub(super) struct AskedTopic<'a> {
    pub(super) name: &'a str,
    image: Arc<Image>,
    /// The prefixes of the tenants that own the topic.
    tenants: Vec<String>,
    own_changes: Vec<OwnChange>,
}

impl<'a> AskedTopic<'a> {
    pub(super) fn new(name: &'a str, image: Arc<Image>) -> Self {
        let prefixes = tenants::limits(&image).into_iter().map(|tenant| tenant.prefix);
        let tenants = prefixes.filter(|prefix| name.starts_with(prefix)).collect();
        Self { name, image, tenants, own_changes: Vec::new() }
    }

    /// Remembers `event` if it changes a setting of this topic. [`Self::inherits`] needs all such
    /// changes since the event that it judges.
    pub(super) fn note(&mut self, event: &Event) {
        if let Some(change) = &event.change
            && event.topics.contains_key(self.name)
        {
            let was_set = change.old.is_some();
            self.own_changes.push(OwnChange {
                time: event.time,
                key: change.name.clone(),
                was_set,
            });
        }
    }

    /// Whether `name`, which is among the topics of an event of `kind`, stands for this topic. The
    /// condition of a tenant has the tenant's prefix in place of a topic.
    pub(super) fn is_meant_by(&self, name: &str, kind: &Kind) -> bool {
        let is_its_tenant = self.tenants.iter().any(|prefix| prefix == name);
        name == self.name || (*kind == Kind::Condition && is_its_tenant)
    }

    /// Whether `event` changes a setting of brokers that applied to this topic at the time.
    pub(super) fn inherits(&self, event: &Event) -> bool {
        let Some(change) = &event.change else { return false };
        if !event.topics.is_empty() || !event.group.is_empty() {
            return false;
        }
        if let Some(prefix) = prefix_in(&change.name) {
            return self.name.starts_with(prefix);
        }

        TOPIC.iter().any(|key| {
            let is_default_of_key =
                topic_synonyms(key.name).iter().any(|synonym| synonym.name == change.name);
            is_default_of_key && !self.had_own_value(key.name, event.time)
        })
    }

    /// Whether the topic had a value of its own for `key` at `time`. The next change of that key
    /// tells this, and if there is none, the present settings do.
    fn had_own_value(&self, key: &str, time: Millis) -> bool {
        let later =
            self.own_changes.iter().filter(|change| change.key == key && change.time > time);
        match later.min_by_key(|change| change.time) {
            Some(next) => next.was_set,
            None => self.image.configs.value(ResourceType::TOPIC, self.name, key).is_some(),
        }
    }
}

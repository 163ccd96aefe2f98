//! The names under which undo keeps a deleted topic, or has restored one. Only in a topic with such a name
//! does a gap in sequence numbers get a milder error, for the transactions that began in its predecessor.

use std::collections::BTreeMap;

use vltava_metadata::{Image, undo};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::Millis;
use vltava_protocol::undo::{Change, Topic};

/// The time in which those transactions end: four times the default of `transaction.max.timeout.ms`.
const ENDED_WITHIN_MS: Millis = 60 * 60 * 1_000;

/// The time of each deletion or restoration of a topic that the metadata stores for undo, by the
/// topic's name and the key of the entry.
#[derive(Debug, Default)]
pub(super) struct ReusedNames(BTreeMap<(String, String), Millis>);

impl ReusedNames {
    /// Applies the entries that have come or gone since the image `before`.
    pub(super) fn update(&mut self, before: &Image, image: &Image) {
        for key in
            image.configs.differing_copies(&before.configs).filter(|key| key.starts_with(UNDO))
        {
            if let Some((gone, _)) = read_entry(before, key) {
                self.0.remove(&gone);
            }
            self.0.extend(read_entry(image, key));
        }
    }

    /// See [`vltava_log::settings::LogSettings::gaps_until`].
    pub(super) fn gaps_until(&self, topic: &str) -> Option<Millis> {
        let acts = self.0.range((topic.to_owned(), String::new())..);
        let times = acts.take_while(|((name, _), _)| name == topic).map(|(_, time)| *time);
        times.max().map(|time| time.saturating_add(ENDED_WITHIN_MS))
    }
}

/// Returns the entry of [`ReusedNames`] for `key`, if `image` has a deleted or restored topic
/// there.
fn read_entry(image: &Image, key: &str) -> Option<((String, String), Millis)> {
    let act = undo::act(image, key)?;
    let (Change::Topic(Topic { name, .. }) | Change::Restored(name, _)) = act.change else {
        return None;
    };
    Some(((name, key.to_string()), act.time))
}

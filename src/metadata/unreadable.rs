//! Tells which of our own entries in the metadata this release cannot read. The metadata log has checksums, so a later
//! release has written them. Images and snapshots keep their texts, and no controller overwrites them.

use crate::image::Image;
use crate::own_entries::OwnEntry;
use vltava_protocol::captures::Capture;
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::json::{decode, decode_all};
use vltava_protocol::mirrors::state::Mirror;
use vltava_protocol::mirrors::switch::Switch;
use vltava_protocol::tables::Entry;
use vltava_protocol::types::Millis;
use vltava_protocol::undo::{Dated, DestructiveChange};

/// Whether the metadata has this entry, and it cannot be read. Each commit writes the entry of its table anew, so there
/// an unknown field counts too.
pub fn is_unreadable(image: &Image, key: &str) -> bool {
    let Some(text) = image.configs.copies().get(key) else { return false };
    let Some(entry) = OwnEntry::named(key) else { return false };
    match entry {
        OwnEntry::Undo => decode::<DestructiveChange>(text).is_err(),
        OwnEntry::Table(_) => decode_all::<Entry>(text).is_err(),
        OwnEntry::Capture(_) => decode_all::<Capture>(text).is_err(),
        OwnEntry::Mirror(_) => Mirror::decode(text).is_none(),
        OwnEntry::Switch(_) => decode_all::<Switch>(text).is_err(),
        OwnEntry::TopicSetting { .. }
        | OwnEntry::GroupSetting { .. }
        | OwnEntry::FormerMasterKey
        | OwnEntry::FormerMask
        | OwnEntry::LinkSetting { .. }
        | OwnEntry::LinkCopy
        | OwnEntry::MirrorPartition(_)
        | OwnEntry::RetiredId
        | OwnEntry::Secret
        | OwnEntry::Moved
        | OwnEntry::Fence(_)
        | OwnEntry::Unknown => false,
    }
}

/// The keys of the unreadable entries that begin with `prefix`, and whose texts contain `word`.
pub fn mentioning<'a>(image: &'a Image, prefix: &str, word: &str) -> Vec<&'a String> {
    image
        .configs
        .copies()
        .range(prefix.to_owned()..)
        .take_while(|(key, _)| key.starts_with(prefix))
        .filter(|(key, text)| text.contains(word) && is_unreadable(image, key))
        .map(|(key, _)| key)
        .collect()
}

/// The time of an act, if at least that can be read.
pub fn time_of(image: &Image, key: &str) -> Option<Millis> {
    if !key.starts_with(UNDO) {
        return None;
    }
    let text = image.configs.copies().get(key)?;
    decode::<Dated>(text).ok().map(|act| act.time)
}

//! The topics with Iceberg tables, as their settings describe them, and the entries of the tables.
//!
//! An entry is the setting `vltava.table:NAMESPACE.NAME` of all brokers, which Kafka's nodes keep and ignore.
//! Code that draws a conclusion from a missing entry must also ask [`crate::unreadable`].

use crate::configs::ConfigMap;
use crate::image::Image;
use crate::{masks, unreadable};
use vltava_protocol::extensions::setting::TABLE;
use vltava_protocol::json::decode;
use vltava_protocol::tables::Entry;
use vltava_protocol::types::{TopicId, list_items};

/// The setting that gives a topic a table.
pub const MODE: &str = "iceberg.mode";
/// The setting with the masked tags whose fields the table gets in clear.
pub const UNMASKED_TAGS: &str = "iceberg.unmasked.tags";

/// The form of the values in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// One column has the bytes.
    Bytes,
    /// Each field of the schema has a column.
    Schema,
    /// As `Schema`, with only the last value of each key.
    Last,
}

/// The mode in a topic's settings; none if it is off.
pub fn mode_in(settings: &ConfigMap) -> Option<Mode> {
    match settings.get(MODE)?.trim() {
        "bytes" => Some(Mode::Bytes),
        "schema" => Some(Mode::Schema),
        "last" => Some(Mode::Last),
        _ => None,
    }
}

/// The mode of a topic; none if it is off.
pub fn mode(image: &Image, topic: &str) -> Option<Mode> {
    mode_in(image.configs.topic(topic)?)
}

/// The tags whose fields a table may get in clear.
pub fn unmasked_in(settings: &ConfigMap) -> impl Iterator<Item = &str> {
    list_items(settings.get(UNMASKED_TAGS).map_or("", String::as_str))
}

/// The tags whose fields the table of a topic must not get.
pub fn masked_tags<'a>(image: &'a Image, topic: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    masks::settings_of(image, topic).into_iter().flat_map(|settings| {
        masks::tags_in(settings)
            .filter(|tag| unmasked_in(settings).all(|unmasked| unmasked != *tag))
    })
}

/// The entry of a table.
pub fn entry(image: &Image, name: &str) -> Option<Entry> {
    decode(image.configs.copies().get(&format!("{TABLE}{name}"))?).ok()
}

/// The undecoded entries, by the names of their tables.
fn texts(image: &Image) -> impl Iterator<Item = (&str, &String)> {
    image
        .configs
        .copies()
        .range(TABLE.to_owned()..)
        .map_while(|(key, text)| Some((key.strip_prefix(TABLE)?, text)))
}

/// All entries, by the names of their tables.
pub fn entries(image: &Image) -> impl Iterator<Item = (&str, Entry)> {
    texts(image).filter_map(|(name, text)| Some((name, decode(text).ok()?)))
}

/// The name and the entry of a topic's table.
pub fn table_of_topic(image: &Image, id: TopicId) -> Option<(&str, Entry)> {
    // Only the entries that mention the id are worth decoding.
    let id_text = id.to_string();
    texts(image)
        .filter(|(_, text)| text.contains(&id_text))
        .filter_map(|(name, text)| Some((name, decode::<Entry>(text).ok()?)))
        .find(|(_, entry)| entry.topic_id == id)
}

/// Whether a table has this name, even if its entry cannot be read.
pub fn is_taken(image: &Image, name: &str) -> bool {
    image.configs.copies().contains_key(&format!("{TABLE}{name}"))
}

/// The name of a table whose entry cannot be read, and names this topic or topic id.
pub fn unreadable_of<'a>(image: &'a Image, topic: &str) -> Option<&'a str> {
    unreadable::mentioning(image, TABLE, &format!("\"{topic}\"")).pop()?.strip_prefix(TABLE)
}

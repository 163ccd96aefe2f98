//! Describes the changes of links, mirrored topics and switches for the cluster's history. Pure.

use crate::history::settings::{NOT_SECRET, describe_change};
use vltava_metadata::Image;
use vltava_metadata::own_entries::OwnEntry;
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::json::decode;
use vltava_protocol::mirrors::{link, state::Phase, switch::Switch};

/// The event of an `entry` that changes from the first of `values` to the second.
pub(crate) fn describe(
    image: &Image,
    entry: OwnEntry<'_>,
    values: [Option<String>; 2],
) -> Option<Event> {
    let [_, new_value] = &values;
    match entry {
        OwnEntry::LinkSetting { link, key } => {
            describe_change(key, &format!(" of the link {link}"), values, link::is_secret(key))
        }
        // A planned move of the clients to or from the cluster `peer` has reached another stage.
        OwnEntry::Switch(peer) => {
            let switch: Switch = decode(new_value.as_ref()?).ok()?;
            Some(Kind::Cluster.event(format!(
                "decided that this cluster {} the cluster {peer}",
                switch.stage.words()
            )))
        }
        // A fenced topic takes no writes, because its clients belong in the other cluster.
        OwnEntry::Fence(id) => {
            let text =
                if new_value.is_some() { "fenced the topic" } else { "ended the topic's fence" };
            Some(Kind::Data.event(text).with_topic(image.topics.name(id)?))
        }
        OwnEntry::Mirror(id) => {
            let phases = values.map(|state| Some(Phase::decode(&state?)?.name().to_owned()));
            let event = describe_change("the state of the mirror", "", phases, NOT_SECRET)?;
            Some(event.with_topic(image.topics.name(id)?))
        }
        _ => None,
    }
}

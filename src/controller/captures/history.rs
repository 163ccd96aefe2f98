//! Describes the change of a capture for the cluster's history. Pure.
//!
//! The event names the changed settings without their values, and without the salt that the name of
//! a hashing setting ends with.

use std::collections::BTreeSet;

use vltava_protocol::captures::{BEFORE_SALT, Capture, Goal};
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::json::decode;

/// The event of the capture `name`, whose entry changes from the first of `texts` to the second.
pub(crate) fn describe(name: &str, texts: [Option<String>; 2]) -> Option<Event> {
    let [before, after] = texts.map(|text| decode::<Capture>(text?).ok());
    let text = match (before, after) {
        (None, None) => return None,
        (None, Some(Capture { takeover: Some(_), .. })) => {
            format!("created the capture {name}, which takes over from a connector")
        }
        (None, Some(_)) => format!("created the capture {name}"),
        (Some(_), None) => format!("removed the capture {name}"),
        (Some(before), Some(after)) => describe_change(name, &before, &after),
    };
    Some(Kind::Cluster.event(text))
}

fn describe_change(name: &str, before: &Capture, after: &Capture) -> String {
    if before.goal != after.goal {
        return match after.goal {
            Goal::Run => format!("resumed the capture {name}"),
            Goal::Pause => format!("paused the capture {name}"),
            Goal::HandBack => format!("began to hand the capture {name} back to a connector"),
            Goal::Delete => format!("began to delete the capture {name} with its slot"),
            Goal::Abandon => format!("began to delete the capture {name}, and kept its slot"),
        };
    }
    if before.repair != after.repair {
        return format!("asked for a repair of the capture {name}");
    }
    if before.check != after.check {
        return format!("asked for a check of the capture {name}");
    }

    let mut changed = BTreeSet::new();
    for key in before.settings.keys().chain(after.settings.keys()) {
        if before.settings.get(key) != after.settings.get(key) {
            changed.insert(key.split(BEFORE_SALT).next().unwrap_or(key));
        }
    }
    format!("changed {} of the capture {name}", Vec::from_iter(changed).join(", "))
}

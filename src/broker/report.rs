//! Logs the topics that appear in this node's metadata and leave it, and whose settings change. The active controller
//! logs each change in full, with its user (`observers::history`).

use vltava_metadata::Image;
use vltava_metadata::changes::Changes;
use vltava_metadata::configs::ResourceType;

/// The most names in one line.
const NAMED_MAX: usize = 10;

/// Logs one line for each kind of change. `image` is the metadata after the changes.
pub(crate) fn tell(image: &Image, changes: &Changes) {
    let created = changes.created_topics.iter().filter_map(|id| image.topics.name(*id));
    let deleted = changes.deleted_topics.values().map(|topic| &*topic.name);
    let configs = changes.configs.iter().filter(|one| one.kind == ResourceType::TOPIC);
    let all = [
        ("topics created", named(created)),
        ("topics deleted", named(deleted)),
        ("configurations changed", named(configs.map(|one| &one.name))),
    ];
    for (what, (count, names)) in all.into_iter().filter(|(_, (count, _))| *count > 0) {
        tracing::info!(count, names, "{what}");
    }
}

/// Formats the number of names, and the first few of them, for a log line.
fn named(all: impl Iterator<Item = impl AsRef<str>>) -> (usize, String) {
    let mut count = 0;
    let mut names = String::new();
    for one in all {
        if count < NAMED_MAX {
            names.push_str(if count > 0 { ", " } else { "" });
            names.push_str(one.as_ref());
        } else if count == NAMED_MAX {
            names.push_str(", …");
        }
        count += 1;
    }
    (count, names)
}

#[cfg(test)]
mod tests {
    use super::named;

    #[test]
    fn only_the_first_names_are_listed() {
        assert_eq!(named([""; 0].into_iter()), (0, String::new()));
        assert_eq!(named(["a", "b"].into_iter()), (2, "a, b".to_owned()));
        let (count, names) = named((0..12).map(|n| n.to_string()));
        assert_eq!((count, names.as_str()), (12, "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, …"));
    }
}

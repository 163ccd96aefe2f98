//! Logs the topics that appear in this node's metadata and leave it, and whose settings change. The active controller
//! logs each change in full, with its user (`observers::history`).

use vltava_metadata::Image;
use vltava_metadata::changes::Changes;
use vltava_metadata::configs::ResourceType;

/// The most names in one line.
const NAMED_MAX: usize = 10;

/// Logs one line for each kind of change. `image` is the metadata after the changes.
pub(crate) fn log_changes(image: &Image, changes: &Changes) {
    let created = changes.created_topics.iter().filter_map(|id| image.topics.name(*id));
    let deleted = changes.deleted_topics.values().map(|topic| &*topic.name);
    let configs = changes.configs.iter().filter(|resource| resource.kind == ResourceType::TOPIC);
    let kinds = [
        ("topics created", summarize(created)),
        ("topics deleted", summarize(deleted)),
        ("configurations changed", summarize(configs.map(|resource| &resource.name))),
    ];
    for (what, (count, names)) in kinds {
        if count > 0 {
            tracing::info!(count, names, "{what}");
        }
    }
}

/// Returns the number of names, and the first few of them for a log line.
fn summarize(all_names: impl Iterator<Item = impl AsRef<str>>) -> (usize, String) {
    let mut count = 0;
    let mut names = String::new();
    for name in all_names {
        if count < NAMED_MAX {
            names.push_str(if count > 0 { ", " } else { "" });
            names.push_str(name.as_ref());
        } else if count == NAMED_MAX {
            names.push_str(", …");
        }
        count += 1;
    }
    (count, names)
}

#[cfg(test)]
mod tests {
    use super::summarize;

    #[test]
    fn only_the_first_names_are_listed() {
        assert_eq!(summarize([""; 0].into_iter()), (0, String::new()));
        assert_eq!(summarize(["a", "b"].into_iter()), (2, "a, b".to_owned()));
        let (count, names) = summarize((0..12).map(|n| n.to_string()));
        assert_eq!((count, names.as_str()), (12, "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, …"));
    }
}

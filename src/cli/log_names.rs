//! The names of modules in `RUST_LOG` and in the lines of the log. Pure.
//!
//! Users write `vltava::raft`, where the compiler writes `vltava_raft`. A module keeps its log name when it moves in
//! the source, because operators use these names in settings and searches.

/// The crates whose modules are named without the crate: `vltava::partition` is `vltava_replicas::partition`.
const UNNAMED_CRATES: [&str; 8] =
    ["protocol", "runtime", "network", "objects", "replicas", "observers", "requests", "web"];

/// Modules whose log name differs from their path: the name after `vltava::`, and the path after `vltava_`.
const MOVED: &[(&str, &str)] = &[
    ("api::dead_letters", "share::dead_letters"),
    ("api::mirrors", "mirrors"),
    ("api::schemas", "registry_actor"),
    ("cli", "tools"),
    ("cli::clients", "kafka_tools::clients"),
    ("cli::kafka", "kafka_tools"),
    ("cli::own", "own_tools"),
    ("client", "operations"),
    ("client::mirrors::switch", "operations::switch"),
    ("container", "config::container"),
    ("coordinator", "replicas::coordinator_runtime"),
    ("encryption", "log::encryption"),
    ("group", "groups"),
    ("node::healer_actor", "healer::actor"),
    ("quota", "quotas"),
    ("share_coordinator", "share::coordinator"),
    ("share_partition", "share::partition"),
    ("sim", "simulator"),
    ("transaction", "transactions"),
];

/// Returns the rest of `path` after `module`, if `path` is `module` or lies below it.
fn below<'a>(path: &'a str, module: &str) -> Option<&'a str> {
    path.strip_prefix(module).filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// Returns the name that the log shows for the tracing target of an event, or `None` if the target
/// is no module of Vltava's crates.
pub(super) fn shown(target: &str) -> Option<String> {
    let path = target.strip_prefix("vltava_")?;

    // Of several matching modules, the innermost counts.
    let moved = MOVED
        .iter()
        .filter_map(|(name, module)| Some((name, below(path, module)?)))
        .min_by_key(|(_, rest)| rest.len());
    if let Some((name, rest)) = moved {
        return Some(format!("vltava::{name}{rest}"));
    }

    let inner = UNNAMED_CRATES.iter().find_map(|name| below(path, name)?.strip_prefix("::"));
    Some(format!("vltava::{}", inner.unwrap_or(path)))
}

/// Returns the `RUST_LOG` directives, followed by a copy of each `vltava::…` directive for every
/// tracing target that its name stands for.
pub(super) fn for_targets(directives: &str) -> String {
    let mut named: Vec<(&str, &str)> = directives
        .split(',')
        .filter_map(|directive| directive.trim_start().strip_prefix("vltava::"))
        .map(|rest| rest.split_at(rest.find(['=', '[']).unwrap_or(rest.len())))
        .collect();
    // Of two directives for one target the later one counts, so the more specific name comes last.
    named.sort_by_key(|(name, _)| name.len());

    let mut expanded = vec![directives.to_owned()];
    for (name, level) in named {
        expanded.extend(paths_of(name).map(|path| format!("vltava_{path}{level}")));
    }
    expanded.join(",")
}

/// Returns the Rust module paths that the log name `name` may stand for. Some of them may not exist,
/// which is harmless, because such a path matches nothing.
fn paths_of(name: &str) -> impl Iterator<Item = String> {
    let moved = MOVED.iter().filter_map(move |(log_name, path)| match below(name, log_name) {
        Some(rest) => Some(format!("{path}{rest}")),
        None => log_name.starts_with(name).then(|| (*path).to_owned()),
    });
    let inner = UNNAMED_CRATES.iter().map(move |unnamed| format!("{unnamed}::{name}"));
    moved.chain(inner).chain([name.to_owned()])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_name_in_a_line_selects_its_target() {
        for (target, name) in [
            ("vltava_node", "vltava::node"),
            ("vltava_raft::actor", "vltava::raft::actor"),
            ("vltava_replicas::partition::actor", "vltava::partition::actor"),
            ("vltava_broker::lifecycle_actor", "vltava::broker::lifecycle_actor"),
            ("vltava_observers::audit::actor", "vltava::audit::actor"),
            ("vltava_operations::undo", "vltava::client::undo"),
            ("vltava_operations::switch::steps", "vltava::client::mirrors::switch::steps"),
            ("vltava_kafka_tools::topics", "vltava::cli::kafka::topics"),
            ("vltava_kafka_tools::clients::share_consumer", "vltava::cli::clients::share_consumer"),
            ("vltava_own_tools::backup", "vltava::cli::own::backup"),
            ("vltava_groups::join", "vltava::group::join"),
            ("vltava_log::encryption::batch", "vltava::encryption::batch"),
        ] {
            assert_eq!(shown(target).as_deref(), Some(name));
            let directives = for_targets(&format!("info,{name}=debug"));
            assert!(directives.split(',').any(|one| one == format!("{target}=debug")), "{name}");
        }
        assert_eq!(shown("sled::pagecache"), None);
        assert!(for_targets("vltava::api=debug").contains(",vltava_mirrors=debug"));
    }

    #[test]
    fn every_listed_module_exists() {
        for path in MOVED.iter().map(|(_, path)| path).chain(&UNNAMED_CRATES) {
            let place = Path::new("src").join(path.replace("::", "/"));
            assert!(place.is_dir() || place.with_extension("rs").is_file(), "{path}");
        }
    }
}

//! The printed supervision tree matches the running one.

use super::harness::with_node;
use vltava_runtime::supervision::Status;

fn names(status: &Status, depth: usize, into: &mut Vec<(usize, String)>) {
    into.push((depth, status.name.clone()));
    for child in &status.children {
        names(child, depth + 1, into);
    }
}

/// `--print-tree` shows the running actors: the same names, in the same order, at the same depth.
#[test]
fn the_printed_tree_matches_the_running_one() {
    with_node(&[], async |node| {
        let mut running = Vec::new();
        names(&node.tree(), 0, &mut running);
        let picture = crate::tree::describe(&node.parts.config);
        let drawn: Vec<(usize, String)> = picture
            .lines()
            .map(|line| {
                let name = line.trim_start_matches(['│', '├', '└', '─', ' ']);
                let depth = (line.chars().count() - name.chars().count()) / 3;
                (depth, name.split_whitespace().next().unwrap_or_default().to_owned())
            })
            .filter(|(_, name)| !name.contains('<'))
            .collect();
        assert_eq!(drawn, running);
    });
}

//! Warns of a `controller.quorum.voters` that was edited since this controller last ran, if it could give the cluster
//! two leaders. Voters that the log names need no such check: they change one at a time.
//!
//! Each node reads the setting when it starts. So for a while some nodes use the old voters, and others the new ones.
//! That is safe if each majority of the old voters shares a node with each majority of the new ones. Otherwise both
//! sets can elect a leader at once, or the new one can elect a leader without the committed records.
//!
//! The node starts after an unsafe change: all nodes may have it already, or the other controllers may be lost. But it
//! treats its log as incomplete, and so helps to elect only the best log of the new voters.

use std::collections::BTreeSet;
use std::io;

use crate::machine::history::History;
use crate::quorum_state::{self, ElectionState};
use crate::store::Store;
use vltava_protocol::error::Error;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::NodeId;

/// Whether each majority of `old` has a node in common with each majority of `new`.
fn share_majorities(old: &BTreeSet<NodeId>, new: &BTreeSet<NodeId>) -> bool {
    let majority = |voters: &BTreeSet<NodeId>| voters.len() / 2 + 1;
    majority(old) + majority(new) > old.union(new).count()
}

/// Compares the configured voters with the voters in the file `quorum-state`, which are from the
/// last run. If they differ, rewrites the file, and warns if the change could give two leaders.
/// Returns `false` after such a warning.
///
/// Errors: `Io`; `Corrupt`.
pub(super) fn check_voter_change(
    store: &Store,
    state: ElectionState,
    history: &History,
) -> Result<bool, Error> {
    // From `kraft.version` 1 on the voters are in the log, and the setting does not count.
    if history.kraft_version() > 0 {
        return Ok(true);
    }

    let path = store.dir().join(quorum_state::FILE);
    let old = match store.files().read(&path) {
        Ok(text) => quorum_state::voter_ids(&text)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(error) => return Err(Error::io(path.display())(error)),
    };
    let new: BTreeSet<NodeId> = history.voters().iter().map(|voter| voter.key.id).collect();
    if old.is_empty() || new.is_empty() || old == new {
        return Ok(true);
    }

    let is_safe = share_majorities(&old, &new);
    if !is_safe {
        tracing::warn!(
            old = %in_brackets(&old),
            new = %in_brackets(&new),
            "controller.quorum.voters has changed by more than one controller: until all controllers run with the new \
             list, the cluster could have two leaders and lose metadata"
        );
    }
    // The file lists the voters, so this stores the new ones for the next run's comparison.
    store.write_state(state, history)?;
    Ok(is_safe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor_tests::spec;
    use crate::voters::VoterSet;
    use vltava_log::files::memory::MemoryFiles;

    fn with_fixed_voters(ids: &[NodeId]) -> History {
        History::default().with_fixed(VoterSet::fixed("C", ids.iter().map(|id| (*id, "host", 1))))
    }

    #[test]
    fn a_change_by_more_than_one_voter_is_not_safe() {
        let spec = spec(&MemoryFiles::new());
        let (store, opened) =
            Store::open(spec.files, &spec.log_dir, spec.cache, spec.store, 0).unwrap();
        let configure = |ids: &[NodeId]| {
            check_voter_change(&store, opened.state, &with_fixed_voters(ids)).unwrap()
        };
        assert!(configure(&[1]), "a new controller");
        store.write_state(opened.state, &with_fixed_voters(&[1, 2, 3])).unwrap();
        for ids in [&[1, 2, 3][..], &[1, 2, 3, 4], &[1, 2, 3, 4, 5], &[1, 2, 4, 5], &[1, 2, 4]] {
            assert!(configure(ids), "{ids:?}");
        }
        for ids in [&[1, 2, 3, 4, 5][..], &[4, 5, 6], &[1], &[1, 2, 3]] {
            assert!(!configure(ids), "{ids:?}");
            assert!(configure(ids), "it warns once");
        }
    }
}

//! Refuses a `controller.quorum.voters` that was edited since this controller last ran, if it could give the cluster
//! two leaders. Voters that the log names need no such check: they change one at a time.
//!
//! Each node reads the setting when it starts. So for a while some nodes use the old voters, and others the new ones.
//! That is safe if each majority of the old voters shares a node with each majority of the new ones. Otherwise both
//! sets can elect a leader at once, or the new one can elect a leader without the committed records.
//!
//! Only the operator knows that no node uses the old voters any more, and says so in `controller.quorum.former.voters`.
//! The node then starts, but treats its log as incomplete, and so helps to elect only the best log of the new voters.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::copy::MetadataCopy;
use crate::machine::history::History;
use crate::quorum_state::{self, ElectionState};
use crate::store::Store;
use vltava_log::files::Files;
use vltava_protocol::error::Error;
use vltava_protocol::text::in_brackets;
use vltava_protocol::types::{METADATA_TOPIC, NodeId, TopicPartition};

/// Whether each majority of `old` has a node in common with each majority of `new`.
fn share_majorities(old: &BTreeSet<NodeId>, new: &BTreeSet<NodeId>) -> bool {
    let majority = |voters: &BTreeSet<NodeId>| voters.len() / 2 + 1;
    majority(old) + majority(new) > old.union(new).count()
}

/// The configured voters of the last run, from the file `quorum-state` in `dir`. None if the log
/// names the voters, or if there was no run.
fn last_voters(files: &dyn Files, dir: &Path) -> Result<BTreeSet<NodeId>, Error> {
    let path = dir.join(quorum_state::FILE);
    match files.read(&path) {
        Ok(text) => quorum_state::voter_ids(&text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(Error::io(path.display())(error)),
    }
}

/// Fails if a controller with its metadata in `log_dir` must not start with the voters `new`.
/// `former` is the setting `controller.quorum.former.voters`. Changes no file.
pub fn check_new_voters(
    files: &dyn Files,
    log_dir: &Path,
    new: &BTreeSet<NodeId>,
    former: &[String],
) -> Result<(), Error> {
    let dir = log_dir.join(TopicPartition::new(METADATA_TOPIC, 0).to_string());
    // A damaged file is repaired or reported when the log is opened.
    let old = last_voters(files, &dir).unwrap_or_default();
    let given_up: BTreeSet<NodeId> = former.iter().filter_map(|id| id.parse().ok()).collect();
    if old.is_empty() || new.is_empty() || share_majorities(&old, new) || given_up == old {
        return Ok(());
    }
    // A recovery has given up the old voters, and they cannot join the history that it has begun.
    if MetadataCopy::read(files, &dir).is_ok_and(|copy| copy.is_some_and(|copy| copy.is_unused)) {
        return Ok(());
    }

    let old_ids = Vec::from_iter(old.iter().map(NodeId::to_string)).join(",");
    Err(Error::Config(format!(
        "controller.quorum.voters has changed from {} to {}, which could give the cluster two \
         leaders. Add or remove one controller at a time. Or stop all controllers that have the \
         old list, and then set controller.quorum.former.voters={old_ids}",
        in_brackets(&old),
        in_brackets(new)
    )))
}

/// Compares the configured voters with those of the last run, and stores them if they differ.
/// Returns `false` if a majority of them may lack committed records.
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

    let old = last_voters(&**store.files(), store.dir())?;
    let new: BTreeSet<NodeId> = history.voters().iter().map(|voter| voter.key.id).collect();
    if old.is_empty() || new.is_empty() || old == new {
        return Ok(true);
    }

    // The file lists the voters, so this stores the new ones for the next run's comparison.
    store.write_state(state, history)?;
    Ok(share_majorities(&old, &new))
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
            assert!(configure(ids), "the new voters are stored");
        }
    }

    #[test]
    fn a_change_by_more_than_one_voter_needs_the_former_voters() {
        let files = MemoryFiles::new();
        let spec = spec(&files);
        let (store, opened) =
            Store::open(spec.files, &spec.log_dir, spec.cache, spec.store, 0).unwrap();
        let log_dir = spec.log_dir;
        let check = |new: &[NodeId], former: &[&str]| {
            let former = Vec::from_iter(former.iter().map(|id| (*id).to_owned()));
            check_new_voters(&files, &log_dir, &new.iter().copied().collect(), &former)
        };
        assert!(check(&[4, 5, 6], &[]).is_ok(), "a new controller");

        store.write_state(opened.state, &with_fixed_voters(&[1, 2, 3])).unwrap();
        assert!(check(&[1, 2, 3, 4], &[]).is_ok() && check(&[], &[]).is_ok());
        let why = check(&[1, 2, 3, 4, 5], &[]).unwrap_err().to_string();
        assert!(why.ends_with("controller.quorum.former.voters=1,2,3"), "{why}");
        assert!(check(&[1, 2, 4], &["1"]).is_err(), "the consent is for another change");
        assert!(check(&[1, 2, 4], &["3", "1", "2"]).is_ok());
    }
}

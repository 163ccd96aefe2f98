//! The problems of a broker as causes for the partitions that it hosts. Pure.

use super::answer::Cause;
use vltava_client::problems::{Kind, Problem};

/// Turns a broker's problem into a cause; none if it does not affect the partitions, or their metadata shows it.
pub(super) fn cause(problem: &Problem) -> Option<Cause> {
    let id = problem.node;
    let cause = match problem.kind {
        Kind::Full(true) => Cause::new(format!("broker {id} takes no records: its disk is full"))
            .next("delete topics or records, lower retention.ms, or enlarge the disk; no restart is needed")
            .next("see what uses the space: vltava log-dirs --describe"),
        Kind::Hung => Cause::new(format!("a disk of broker {id} does not answer"))
            .next("look at the volume, and at the kernel's log of that machine")
            .next("its replicas have handed over leadership where others are in sync, and return by themselves"),
        Kind::MasterKey(false) => {
            Cause::new(format!("broker {id} lacks a master key"))
                .next("put the key into its file. If Vault wraps it: unseal Vault, or correct the login, the policy or min_decryption_version")
                .next("the topics with that key return by themselves; no restart is needed")
        }
        Kind::Reported => Cause::new(format!("a part of broker {id} does not work"))
            .next(format!("look for errors in the log of broker {id}")),
        Kind::Full(false) | Kind::MasterKey(true) | Kind::Offline => return None,
        Kind::Notice | Kind::Service(_) | Kind::SetAside | Kind::Unanswered => return None,
    };
    Some(cause.seen(&problem.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_directory_is_a_cause_for_its_own_partitions() {
        let full =
            |has_them| Problem { node: 2, kind: Kind::Full(has_them), text: "/a".to_owned() };
        assert_eq!(cause(&full(false)), None);
        assert_eq!(cause(&full(true)).map(|cause| cause.evidence), Some(vec!["/a".to_owned()]));
    }
}

//! The problems of a broker as causes for the partitions that it hosts. Pure.

use super::answer::Cause;
use vltava_protocol::problems::{Code, Problem, Severity};

/// Turns a broker's problem into a cause; none if it does not affect the partitions, or their metadata shows it.
pub(super) fn cause(problem: &Problem) -> Option<Cause> {
    let id = problem.node;
    let cause = match problem.code {
        Code::DiskFull => Cause::new(format!("broker {id} takes no records: its disk is full"))
            .next("delete topics or records, lower retention.ms, or enlarge the disk; no restart is needed")
            .next("see what uses the space: vltava log-dirs --describe"),
        Code::DiskHangs => Cause::new(format!("a disk of broker {id} does not answer"))
            .next("look at the volume, and at the kernel's log of that machine")
            .next("its replicas have handed over leadership where others are in sync, and return by themselves"),
        Code::MasterKeyMissing => {
            Cause::new(format!("broker {id} lacks a master key"))
                .next("put the key into its file. If Vault wraps it: unseal Vault, or correct the login, the policy or min_decryption_version")
                .next("the topics with that key return by themselves; no restart is needed")
        }
        _ if problem.severity == Severity::Failing => Cause::new(format!("a part of broker {id} does not work"))
            .next(format!("look for errors in the log of broker {id}")),
        _ => return None,
    };
    Some(cause.seen(&problem.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_problem_that_stops_records_is_a_cause() {
        assert_eq!(cause(&Problem::has_failed("/a")), None);
        let full = Problem::no_room("/a");
        assert_eq!(cause(&full).map(|cause| cause.evidence), Some(vec![full.text]));
    }
}

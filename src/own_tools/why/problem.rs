//! The problems of a broker as causes for the partitions that it hosts. Pure.

use crate::units::size;
use vltava_operations::why::Cause;
use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_protocol::tenants::{DISK, Tenant};
use vltava_protocol::types::{NodeId, TopicPartition};

/// Says why the replica on broker `id` is offline, from the `problems` that brokers report. They are
/// needed because the metadata also shows a replica as offline that only lacks room or a key.
pub(super) fn offline_cause(id: NodeId, place: &TopicPartition, problems: &[Problem]) -> Cause {
    let find = |code| problems.iter().find(|problem| (problem.node, problem.code) == (id, code));
    let seen = format!("{place}: its replica there is offline");
    let temporary =
        [Code::DiskFull, Code::DiskHangs, Code::MasterKeyMissing].into_iter().find_map(find);
    match (temporary.and_then(cause), find(Code::DiskFailed)) {
        (Some(cause), None) => Cause { evidence: vec![seen], ..cause },
        (_, Some(failed)) => Cause::new(format!("a log directory of broker {id} has failed"))
            .seen(format!("{seen}, and {}", failed.text))
            .next(format!("bring that disk back, and restart broker {id}"))
            .next(
                "replace the disk only if no partition is without a leader: vltava cluster status",
            ),
        (None, None) => Cause::new(format!("broker {id} cannot use its replica"))
            .seen(
                find(Code::NotLeading).map_or(seen, |problem| format!("{place}: {}", problem.text)),
            )
            .next(format!("look for the reason in the log of broker {id}")),
    }
}

/// Turns a broker's problem into a cause; none if it does not affect the partitions, or their metadata shows it.
pub(super) fn cause(problem: &Problem) -> Option<Cause> {
    let id = problem.node;
    let cause = match problem.code {
        Code::DiskFull => Cause::new(format!("broker {id} takes no records: its disk is full"))
            .next("enlarge the disk, or move other files off it; no restart is needed")
            .next("see what uses the space: vltava log-dirs --describe")
            .next("delete topics or lower retention.ms only where nobody needs the records any more"),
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

/// The cause for the refused writes of a `tenant` that has reached its limit on broker `id`.
pub(super) fn tenant_cause(id: NodeId, tenant: &Tenant) -> Cause {
    let prefix = &tenant.prefix;
    let used = size(tenant.bytes);
    let limit = size(tenant.bytes_max.unwrap_or_default());
    Cause::new(format!("the tenant '{prefix}' has used up its disk space, so writes are refused"))
        .seen(format!("its topics have {used} on broker {id}, and {DISK}{prefix} allows {limit}"))
        .next("delete records or lower retention.ms where nobody needs the records any more")
        .next(format!("or have an operator raise {DISK}{prefix} (docs/run/tenants.md)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reported_failure_counts_as_a_broken_disk() {
        let told =
            |problems: &[Problem]| offline_cause(0, &TopicPartition::new("t", 0), problems).what;
        assert_eq!(told(&[Problem::has_failed("/a")]), "a log directory of broker 0 has failed");
        assert!(told(&[Problem::no_room("/a")]).ends_with("its disk is full"));
        assert_eq!(told(&[Problem::has_failed("/a").on(1)]), "broker 0 cannot use its replica");
    }

    #[test]
    fn only_a_problem_that_stops_records_is_a_cause() {
        assert_eq!(cause(&Problem::has_failed("/a")), None);
        let full = Problem::no_room("/a");
        assert_eq!(cause(&full).map(|cause| cause.evidence), Some(vec![full.text]));
    }
}

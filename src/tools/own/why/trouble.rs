//! The troubles of a broker as causes for the partitions that it has. Pure.

use super::answer::Cause;
use vltava_client::troubles::{Kind, Trouble};

/// None for a trouble that does not concern the partitions, or that the metadata shows for them.
pub(super) fn cause(trouble: &Trouble) -> Option<Cause> {
    let id = trouble.node;
    let cause = match trouble.kind {
        Kind::Full(true) => Cause::new(format!("broker {id} takes no records: its disk is full"))
            .next("delete topics or records, lower retention.ms, or enlarge the disk; no restart is needed")
            .next("see what takes the room: vltava log-dirs --describe"),
        Kind::Hung => Cause::new(format!("a disk of broker {id} does not answer"))
            .next("look at the volume, and at the kernel's log of that machine")
            .next("its replicas have handed over where others are in sync, and return by themselves"),
        Kind::Reported => Cause::new(format!("a part of broker {id} does not work"))
            .next(format!("look for errors in the log of broker {id}")),
        Kind::Full(false) | Kind::Offline | Kind::Unanswered => return None,
    };
    Some(cause.seen(&trouble.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_directory_is_a_cause_for_its_own_partitions() {
        let full =
            |has_them| Trouble { node: 2, kind: Kind::Full(has_them), text: "/a".to_owned() };
        assert_eq!(cause(&full(false)), None);
        assert_eq!(cause(&full(true)).map(|cause| cause.evidence), Some(vec!["/a".to_owned()]));
    }
}

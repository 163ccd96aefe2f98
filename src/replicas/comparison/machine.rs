//! The decisions in a comparison, which checks that the replicas of a partition have the same
//! records: which digests they are asked for, and what their answers mean. Pure.
//!
//! A [`Scope`] is a range of offsets, divided into [`PARTS`] parts. A digest has one checksum for
//! each part.

use std::collections::BTreeMap;

use vltava_protocol::comparison::{Answer, Difference, Extent, Keys, Kind, PARTS, Scope};
use vltava_protocol::types::{NodeId, Offset};

/// About this many bytes of a log that is not compacted are in one digest.
const WINDOW_BYTES: u64 = 128 << 20;

/// Returns the scope that all replicas can compare: the committed records that each has on its
/// disk. If any log may be compacted, the replicas are compared by key, not by offset.
pub(super) fn common(extents: &[Extent], is_compacted: bool, is_urgent: bool) -> Scope {
    let highest = |offset: fn(&Extent) -> Offset| extents.iter().map(offset).max().unwrap_or(0);
    let from = highest(|extent| extent.start);
    let stable = highest(|extent| extent.stable).max(from);
    let by_key = is_compacted || extents.iter().any(|extent| extent.was_compacted);
    let keys = Keys { shares: 1, share: 0, with_keyless: !is_compacted };
    Scope {
        from,
        to: stable,
        stable,
        committed: highest(|extent| extent.committed),
        keys: by_key.then_some(keys),
        is_urgent,
    }
}

/// Returns the offsets that some of `nodes` have, and that others lack because their log starts
/// later without a reason. `extents` is in the order of `nodes`.
pub(super) fn missing_start(nodes: &[NodeId], extents: &[Extent]) -> Option<Difference> {
    let first = extents.iter().map(|extent| extent.start).min()?;
    let lacks = |extent: &Extent| extent.has_unexplained_start && extent.start > first;
    let last =
        extents.iter().filter(|extent| lacks(extent)).map(|extent| extent.start - 1).max()?;
    let group = |lacking| {
        nodes
            .iter()
            .zip(extents)
            .filter(|(_, extent)| lacks(extent) == lacking)
            .map(|(node, _)| *node)
            .collect()
    };
    Some(Difference { kind: Kind::Records, first, last, groups: vec![group(true), group(false)] })
}

/// Returns the part of `common` for the next digest, which begins at `next` unless retention has
/// passed that offset. A comparison by key always covers the whole scope.
pub(super) fn window(common: Scope, extents: &[Extent], next: Offset) -> Scope {
    if common.keys.is_some() {
        return common;
    }

    let bytes = extents.iter().map(|extent| extent.bytes).max().unwrap_or(0);
    let len = (common.to - common.from) / (bytes / WINDOW_BYTES + 1) as Offset + 1;
    let from = next.clamp(common.from, common.to);
    Scope { from, to: from.saturating_add(len).min(common.to), ..common }
}

/// The meaning of the replicas' digests of one scope.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Equal,
    /// The digests differ. The offsets are the bounds of the parts that do.
    Unequal(Difference),
    /// Some replicas have a damaged batch or lack a marker, at a known offset.
    Faulty(Difference),
    TooManyKeys,
    Unknown(String),
}

/// Compares the brokers' answers for `scope`. `start` is the first offset that all replicas have.
///
/// A damaged batch or a missing transaction marker is reported first. Otherwise the digests are
/// compared, and a difference between two of them counts even if a third broker has sent none.
pub(super) fn judge(scope: &Scope, start: Offset, answers: &[(NodeId, Answer)]) -> Outcome {
    let mut nodes_by_digest: BTreeMap<&[u64], Vec<NodeId>> = BTreeMap::new();
    // Why one of the answers cannot be compared.
    let mut why_unknown = None;
    for (node, answer) in answers {
        match answer {
            Answer::Digest(sums) if sums.len() == PARTS => {
                nodes_by_digest.entry(sums).or_default().push(*node)
            }
            Answer::Damaged(offset) => return blame(answers, answer, Kind::Damage, *offset),
            // A transaction is open on this replica but not on another, so this one may lack the
            // marker. There is a harmless explanation too: the other log may start after the
            // transaction's first records, and not know of it. That is ruled out if the transaction
            // began after `start`, or if no log has deleted anything.
            Answer::OpenTransaction(offset) if *offset > start || start == 0 => {
                return blame(answers, answer, Kind::Marker, *offset);
            }
            Answer::OpenTransaction(_) => {
                why_unknown =
                    Some(format!("broker {node} has a transaction open before its log's start"));
            }
            Answer::TooManyKeys => return Outcome::TooManyKeys,
            other => why_unknown = Some(unknown(*node, other)),
        }
    }

    // A digest has a checksum for each part of the scope. Find the parts that differ.
    let differing_parts = (0..PARTS).filter(|part| {
        let mut neighbours = nodes_by_digest.keys().zip(nodes_by_digest.keys().skip(1));
        neighbours.any(|(a, b)| a[*part] != b[*part])
    });
    let (Some(first_part), Some(last_part)) =
        (differing_parts.clone().min(), differing_parts.max())
    else {
        return why_unknown.map_or(Outcome::Equal, Outcome::Unknown);
    };

    // Each group is the brokers that agree with each other. The minority comes first.
    let mut groups = Vec::from_iter(nodes_by_digest.into_values());
    groups.sort_by_key(|group| (group.len(), group.first().copied()));
    Outcome::Unequal(Difference {
        kind: Kind::Records,
        first: part_start(scope, first_part),
        last: part_start(scope, last_part + 1).min(scope.to) - 1,
        groups,
    })
}

/// The first offset of the part of `scope` with this index.
fn part_start(scope: &Scope, part: usize) -> Offset {
    scope.from.saturating_add(scope.part_len().saturating_mul(part as Offset))
}

/// Reports a fault at `offset`. The nodes that gave `faulty_answer` form the first group, and the
/// other nodes, if any, the second.
fn blame(
    answers: &[(NodeId, Answer)],
    faulty_answer: &Answer,
    kind: Kind,
    offset: Offset,
) -> Outcome {
    let mut groups = vec![Vec::new(), Vec::new()];
    for (node, answer) in answers {
        let group = if answer == faulty_answer { 0 } else { 1 };
        groups[group].push(*node);
    }
    groups.retain(|group| !group.is_empty());
    Outcome::Faulty(Difference { kind, first: offset, last: offset, groups })
}

/// The reason why the answer of `node` is of no use.
pub(super) fn unknown(node: NodeId, answer: &Answer) -> String {
    match answer {
        Answer::Unknown(why) => format!("broker {node} cannot compare, because {why}"),
        _ => format!("broker {node} has sent an answer that does not fit the request"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXTENT: Extent = Extent {
        start: 0,
        stable: 320,
        committed: 330,
        bytes: 1_000,
        was_compacted: false,
        has_unexplained_start: false,
    };

    fn digest(changed: &[usize]) -> Answer {
        Answer::Digest(Vec::from_iter((0..PARTS).map(|part| changed.contains(&part).into())))
    }

    #[test]
    fn replicas_compare_the_committed_records_that_all_have() {
        let other = Extent { start: 20, stable: 300, bytes: 2 * WINDOW_BYTES, ..EXTENT };
        let scope = common(&[EXTENT, other], false, true);
        assert_eq!((scope.from, scope.to, scope.committed, scope.keys), (20, 320, 330, None));
        let bounds = |next| window(scope, &[EXTENT, other], next);
        assert_eq!(
            [0, 300].map(|next| (bounds(next).from, bounds(next).to)),
            [(20, 121), (300, 320)]
        );
        let once = common(&[EXTENT, Extent { was_compacted: true, ..other }], false, true);
        assert!(
            once.keys.is_some_and(|keys| keys.with_keyless) && window(once, &[other], 99) == once
        );
    }

    #[test]
    fn a_later_start_is_a_difference_unless_it_has_a_reason() {
        let later = Extent { start: 200, ..EXTENT };
        let lacking = Extent { has_unexplained_start: true, ..later };
        let found =
            |extents: [Extent; 2]| missing_start(&[1, 2], &extents).map(|it| it.to_string());
        assert_eq!([found([EXTENT, later]), found([lacking, lacking])], [None, None]);
        assert_eq!(
            found([EXTENT, lacking]).unwrap(),
            "offsets from 0 to 199 differ between broker 2 and broker 1"
        );
    }

    #[test]
    fn an_answer_that_is_missing_hides_no_difference() {
        let answers = [(1, Answer::Unknown("x".into())), (2, digest(&[])), (3, digest(&[1]))];
        assert!(matches!(judge(&common(&[EXTENT], false, true), 0, &answers), Outcome::Unequal(_)));
    }

    #[test]
    fn an_answer_that_is_missing_is_not_equal() {
        let scope = common(&[EXTENT], false, true);
        let with =
            |start, third| judge(&scope, start, &[(1, digest(&[])), (2, digest(&[])), (3, third)]);
        let text = |third| match with(0, third) {
            Outcome::Unequal(difference) | Outcome::Faulty(difference) => difference.to_string(),
            other => format!("{other:?}"),
        };
        assert_eq!(text(digest(&[])), "Equal");
        assert_eq!(
            text(digest(&[1, 4])),
            "offsets from 10 to 49 differ between broker 3 and brokers 1, 2"
        );
        assert_eq!(
            text(Answer::OpenTransaction(7)),
            "the transaction at offset 7 has no end on broker 3"
        );
        assert_eq!(text(Answer::Damaged(7)), "the batch at offset 7 is damaged on broker 3");
        for useless in
            [Answer::Digest(vec![0]), Answer::Unknown("x".into()), Answer::OpenTransaction(7)]
        {
            assert!(matches!(with(7, useless), Outcome::Unknown(_)));
        }
    }
}

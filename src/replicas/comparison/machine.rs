//! Decides which digests the replicas are asked for, and what their answers mean. Pure.

use std::collections::BTreeMap;

use vltava_protocol::comparison::{Answer, Difference, Extent, Keys, Kind, PARTS, Scope};
use vltava_protocol::types::{NodeId, Offset};

/// About this many bytes of a log that is not compacted are in one digest.
const WINDOW_BYTES: u64 = 128 << 20;

/// All that the replicas can compare: the committed records that each has on its disk.
pub(super) fn common(extents: &[Extent], is_compacted: bool, is_urgent: bool) -> Scope {
    let highest = |offset: fn(&Extent) -> Offset| extents.iter().map(offset).max().unwrap_or(0);
    let from = highest(|it| it.start);
    let stable = highest(|it| it.stable).max(from);
    let keys = Keys { shares: 1, share: 0, with_keyless: !is_compacted };
    Scope {
        from,
        to: stable,
        stable,
        committed: highest(|it| it.committed),
        keys: (is_compacted || extents.iter().any(|it| it.was_compacted)).then_some(keys),
        is_urgent,
    }
}

/// The offsets that some of `nodes` have, and that others lack before their start without a reason.
pub(super) fn missing_start(nodes: &[NodeId], extents: &[Extent]) -> Option<Difference> {
    let first = extents.iter().map(|it| it.start).min()?;
    let lacks = |extent: &Extent| extent.has_unexplained_start && extent.start > first;
    let last = extents.iter().filter(|it| lacks(it)).map(|it| it.start - 1).max()?;
    let group = |lacking| {
        nodes
            .iter()
            .zip(extents)
            .filter(|(_, it)| lacks(it) == lacking)
            .map(|(node, _)| *node)
            .collect()
    };
    Some(Difference { kind: Kind::Records, first, last, groups: vec![group(true), group(false)] })
}

/// The part of `common` for the next digest, which begins at `next` unless retention has passed that.
pub(super) fn window(common: Scope, extents: &[Extent], next: Offset) -> Scope {
    if common.keys.is_some() {
        return common;
    }
    let bytes = extents.iter().map(|it| it.bytes).max().unwrap_or(0);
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
    /// One kind of replica is at fault, at a known offset.
    Faulty(Difference),
    TooManyKeys,
    Unknown(String),
}

/// Compares the brokers' answers for `scope`. `start` is the first offset that all replicas have.
pub(super) fn judge(scope: &Scope, start: Offset, answers: &[(NodeId, Answer)]) -> Outcome {
    let mut alike: BTreeMap<&[u64], Vec<NodeId>> = BTreeMap::new();
    let mut useless = None;
    for (node, answer) in answers {
        let faulty = |kind, offset| {
            let (same, others): (Vec<_>, Vec<_>) = answers.iter().partition(|it| it.1 == *answer);
            let ids = |group: Vec<&(NodeId, Answer)>| Vec::from_iter(group.iter().map(|it| it.0));
            let groups = [same, others].map(ids).into_iter().filter(|it| !it.is_empty()).collect();
            Outcome::Faulty(Difference { kind, first: offset, last: offset, groups })
        };
        match answer {
            Answer::Digest(sums) if sums.len() == PARTS => {
                alike.entry(sums).or_default().push(*node)
            }
            Answer::Damaged(offset) => return faulty(Kind::Damage, *offset),
            // A replica that has begun after the first records of a transaction does not know that it is open.
            Answer::OpenTransaction(offset) if *offset > start || start == 0 => {
                return faulty(Kind::Marker, *offset);
            }
            Answer::OpenTransaction(_) => {
                useless =
                    Some(format!("broker {node} has a transaction open before its log's start"));
            }
            Answer::TooManyKeys => return Outcome::TooManyKeys,
            other => useless = Some(unknown(*node, other)),
        }
    }
    let differs =
        |part: &usize| alike.keys().zip(alike.keys().skip(1)).any(|(a, b)| a[*part] != b[*part]);
    let (Some(first), Some(last)) = ((0..PARTS).find(differs), (0..PARTS).rfind(differs)) else {
        return useless.map_or(Outcome::Equal, Outcome::Unknown);
    };
    let begin =
        |part: usize| scope.from.saturating_add(scope.part_len().saturating_mul(part as Offset));
    let mut groups = Vec::from_iter(alike.into_values());
    groups.sort_by_key(|group| (group.len(), group.first().copied()));
    let last = begin(last + 1).min(scope.to) - 1;
    Outcome::Unequal(Difference { kind: Kind::Records, first: begin(first), last, groups })
}

/// The reason why the answer of `node` is of no use.
pub(super) fn unknown(node: NodeId, answer: &Answer) -> String {
    match answer {
        Answer::Unknown(why) => format!("broker {node} cannot compare, because {why}"),
        _ => format!("broker {node} has answered another question"),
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

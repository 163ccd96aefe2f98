//! Names that occur twice in an object. As in Java, such a name keeps its first place and gets its last value.

use std::collections::{HashMap, HashSet};

/// Up to so many names, comparing each pair is faster than hashing.
const PAIRWISE_MAX: usize = 32;

/// Whether two of `members` have the same `name`.
pub(crate) fn has_repeats<'a, T>(members: &'a [T], name: impl Fn(&'a T) -> &'a [u8]) -> bool {
    if members.len() > PAIRWISE_MAX {
        return members.iter().map(name).collect::<HashSet<_>>().len() < members.len();
    }
    let is_repeat =
        |index: usize| members[..index].iter().any(|it| name(it) == name(&members[index]));
    (1..members.len()).any(is_repeat)
}

/// Leaves one member for each name.
pub(crate) fn keep_last<K: AsRef<[u8]>, V>(members: Vec<(K, V)>) -> Vec<(K, V)> {
    if !has_repeats(&members, |(name, _)| name.as_ref()) {
        return members;
    }

    let mut first = HashMap::with_capacity(members.len());
    let mut places = Vec::with_capacity(members.len());
    for (name, _) in &members {
        let next = first.len();
        places.push(*first.entry(name.as_ref()).or_insert(next));
    }

    let mut kept = Vec::with_capacity(members.len());
    for (member, place) in members.into_iter().zip(places) {
        match kept.get_mut(place) {
            Some(earlier) => *earlier = member,
            None => kept.push(member),
        }
    }
    kept
}

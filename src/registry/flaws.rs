//! Finds the ways in which a version of a schema harms masking: it may reveal a masked field, empty
//! an unmasked one, or make masked records invalid. Pure.
//!
//! Masking hides from a reader the fields with certain tags, such as `PII`. A field that is not
//! masked is *in clear*.
//!
//! A registration is refused for the flaws that it would add, and `GET /masks/TOPIC` lists those that are there.

use std::collections::BTreeSet;

use vltava_schemas::masking::Listing;

/// The last part of a field's path, without the differences of `snake_case` and `camelCase`.
fn simple_name(path: &str) -> String {
    let name = path.trim_end_matches("[]").rsplit('.').next().unwrap_or(path);
    name.replace(['_', '-'], "").to_lowercase()
}

fn list<'a>(fields: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(fields.into_iter().map(String::as_str)).join(", ")
}

/// Returns the reason why the version `after` may show data that the version `before` it masks, or
/// `None` if there is none. A listing has the full names of a version's masked fields in `tagged`,
/// and those of the others in `clear`.
///
/// A masked field that is dropped while a clear field with another name is added is only a
/// suspicion: the schemas cannot tell a renaming from a removal beside an addition. So that is
/// reported only with `suspects_renaming`.
pub(super) fn revealed(
    before: &Listing,
    after: &Listing,
    suspects_renaming: bool,
) -> Option<String> {
    let mut newly_masked = Vec::from_iter(
        after.tagged.difference(&before.tagged).filter(|field| !before.clear.contains(*field)),
    );
    let mut no_longer_masked = Vec::from_iter(before.tagged.difference(&after.tagged));

    // A masked field that reappears, still masked, under the same simple name has only moved with
    // its renamed type. One that keeps an alias or its number is only renamed. Such pairs cancel out.
    let is_same = |old: &str, new: &str| {
        let identities = before.identities.get(old).zip(after.identities.get(new));
        simple_name(new) == simple_name(old) || identities.is_some_and(|(a, b)| !a.is_disjoint(b))
    };
    no_longer_masked.retain(|old| {
        let moved = newly_masked.iter().position(|new| is_same(old, new));
        if let Some(index) = moved {
            newly_masked.remove(index);
        }
        moved.is_none()
    });

    // If it reappears in clear under the same simple name, it is certainly revealed.
    let added = Vec::from_iter(after.clear.difference(&before.clear));
    for old in &no_longer_masked {
        if let Some(new) = added.iter().find(|new| simple_name(new) == simple_name(old)) {
            return Some(format!(
                "the masked field {old} has become {new}, which is in clear. Tag it"
            ));
        }
    }

    // Otherwise it may have been renamed, if a field with a new name is in clear. Another new field
    // with the tag proves nothing: it may hold other data.
    let clear_before = BTreeSet::from_iter(before.clear.iter().map(|path| simple_name(path)));
    let added: Vec<_> =
        added.into_iter().filter(|new| !clear_before.contains(&simple_name(new))).collect();
    let may_be_renamed = !no_longer_masked.is_empty() && !added.is_empty();
    if !suspects_renaming || !may_be_renamed {
        return None;
    }
    Some(format!(
        "it drops the masked {}, and adds {} in clear. If that is the same data, tag it; otherwise make these changes in two versions",
        list(no_longer_masked),
        list(added)
    ))
}

/// Whether the type with the listing `after` may be the one with `before` under a new name: it has all
/// of that type's clear fields. Unless their names show that the types are `related`, they must also
/// share two fields, and have equally many, or share a masked one.
pub(super) fn looks_like(before: &Listing, after: &Listing, related: bool) -> bool {
    let names =
        |fields: &BTreeSet<String>| BTreeSet::from_iter(fields.iter().map(|it| simple_name(it)));
    let clear = names(&before.clear);
    let old = &clear | &names(&before.tagged);
    let new = &names(&after.clear) | &names(&after.tagged);
    if !clear.is_subset(&new) {
        return false;
    }

    let shared = old.intersection(&new).count();
    if related {
        return shared > 0;
    }
    shared >= 2 && (old.len() == new.len() || shared > clear.len())
}

/// Tells how to end the wait at the records of a version that may reveal a masked field.
pub(super) const WAIT_REMEDY: &str =
    "tag the field, or register the same schema again with --accept-mask-changes";

/// The reason why the stored records of a version lose fields that they kept when it was the latest.
pub(super) fn emptied(then: &Listing, now: &Listing) -> Option<String> {
    let lost = Vec::from_iter(now.ambiguous.difference(&then.ambiguous));
    (!lost.is_empty()).then(|| {
        format!(
            "its records lose {}, which have no tag: a later version has tagged fields in their place. Add new messages at the end of the file",
            list(lost)
        )
    })
}

/// The reason why a reader that validates refuses the masked records of a version.
pub(super) fn invalid(listing: &Listing) -> Option<String> {
    (!listing.invalid.is_empty()).then(|| {
        format!(
            "its masked records are invalid, because the schema refuses an empty {}. Make that optional or nullable",
            list(&listing.invalid)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fields with `!` are masked.
    fn listing(fields: &str) -> Listing {
        let (tagged, clear): (BTreeSet<_>, _) =
            fields.split(' ').map(str::to_owned).partition(|it| it.ends_with('!'));
        Listing {
            tagged: tagged.iter().map(|it| it.replace('!', "")).collect(),
            clear,
            ..Listing::default()
        }
    }

    #[test]
    fn a_masked_field_that_moves_or_is_renamed_needs_its_tag() {
        let cases = [
            ("A.id A.home B.ssn", [true, true]),
            ("A.id A.SSN", [true, true]),
            ("A.id A.number", [false, true]),
            ("A.id A.number!", [false, false]),
            ("A.id A.number A.phone!", [false, true]),
            ("A.id", [false, false]),
            ("A.id A.ssn! B.ssn", [false, false]),
            ("v2.A.id v2.A.ssn! B.ssn", [false, false]),
            ("v2.A.id", [false, false]),
            ("A.id! A.number", [false, true]),
        ];
        for (after, expected) in cases {
            let found = [false, true]
                .map(|is_latest| revealed(&listing("A.id A.ssn!"), &listing(after), is_latest));
            assert_eq!(found.each_ref().map(Option::is_some), expected, "{after}: {found:?}");
        }
    }
}

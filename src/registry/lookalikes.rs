//! Finds a record type that may be a masked one under a new name, where subjects are named after records.
//!
//! Masking hides the fields with certain tags. A renamed type begins a new subject, so its first version
//! has no earlier one that would show a lost tag. It is compared with the older types that it looks like.

use std::collections::BTreeSet;

use crate::content::Version;
use crate::flaws;
use crate::masks::{Family, Lookalike};
use crate::names;
use crate::readings::Side;
use vltava_schemas::masking::Approval;

impl<'a> Side<'a> {
    /// Returns how `version` may show a field that another type masks, unless somebody has accepted it
    /// or an earlier version of its subject.
    pub(super) fn renamed_type(&self, version: &Version) -> Option<Lookalike> {
        let prefix = self.prefix()?;
        let versions = self.state.versions(&version.subject);
        if versions.iter().any(|earlier| earlier.number <= version.number && earlier.is_accepted) {
            return None;
        }

        let first: &'a Version = versions.first()?;
        let family = self.family(&self.meanings(first));
        let key = [first.subject.to_string(), prefix];
        family.lookalike(self.state, key, || self.find_lookalike(first, &family))
    }

    /// Compares `first`, a member of `family`, with the last version that each tagged subject had before it.
    fn find_lookalike(&self, first: &Version, family: &Family) -> Option<Lookalike> {
        let state = self.state;
        let mut listing = None;
        for subject in self.subjects() {
            let versions = state.versions(&subject);
            let Some(old) = versions.iter().rfind(|old| old.id < first.id) else { continue };
            let namesake = names::join(names::TAGS, names::split(&subject).1);
            let may_have_tags = versions.iter().chain(state.versions(&namesake)).any(|version| {
                version.content.mentions_tags() || !version.content.references.is_empty()
            });
            if !may_have_tags || *first.subject == *subject {
                continue;
            }

            let is_relative = family.has_subject(&subject);
            let subjects = BTreeSet::from([subject, namesake]);
            let old_family =
                self.masks.family(state, subjects, self.topic.hidden, Vec::new(), Approval::All);
            let Ok(before) = old_family.list(state, old) else { continue };
            let after = listing.get_or_insert_with(|| family.list(state, first)).as_ref().ok()?;
            let suspects_renaming = true;
            if flaws::looks_like(&before, after, is_relative)
                && let Some(why) = flaws::revealed(&before, after, suspects_renaming)
            {
                return Some((old.subject.clone(), why));
            }
        }
        None
    }
}

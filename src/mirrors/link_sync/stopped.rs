//! Decides which copied ACLs outlast their originals, because topics need them whose mirror has
//! stopped. Pure.
//!
//! The clients of such a topic work in this cluster, and must keep their permissions when the old
//! cluster, the *source*, is cleared. No such permission may reach a topic that is still mirrored.

use std::collections::BTreeSet;

use super::machine::{PREFIXED, principals_overlap};
use vltava_protocol::acl::Acl;

const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

#[derive(Default)]
pub(super) struct LinkTopics {
    pub(super) stopped: BTreeSet<String>,
    pub(super) running: BTreeSet<String>,
}

/// Those of `topics` to which `acl` applies.
fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    let is_wildcard = acl.pattern_type != PREFIXED && acl.resource_name == "*";
    let prefix = if is_wildcard { "" } else { acl.resource_name.as_str() };
    topics.range(prefix.to_owned()..).take_while(move |topic| {
        let is_wide = is_wildcard || acl.pattern_type == PREFIXED;
        acl.resource_type == TOPIC
            && if is_wide { topic.starts_with(prefix) } else { topic.as_str() == prefix }
    })
}

impl LinkTopics {
    /// Those of this cluster's ACLs that let somebody use a stopped topic.
    pub(super) fn client_grants<'a>(&self, acls: &'a [Acl]) -> Vec<&'a Acl> {
        let is_client = |acl: &&Acl| {
            acl.permission_type == ALLOW && covered(acl, &self.stopped).next().is_some()
        };
        acls.iter().filter(is_client).collect()
    }

    /// Whether a copied ACL now belongs to this cluster, so that it follows the source no more. An
    /// ACL on a group or a transactional id does if its user has one of the `client_grants`.
    pub(super) fn has_taken_over(&self, acl: &Acl, client_grants: &[&Acl]) -> bool {
        if self.running.is_empty() {
            return !self.stopped.is_empty();
        }
        if acl.resource_type != TOPIC {
            let has_groups = true;
            return client_grants.iter().any(|grant| principals_overlap(acl, grant, has_groups));
        }
        covered(acl, &self.stopped).next().is_some() && covered(acl, &self.running).next().is_none()
    }

    /// The ACLs that take the place of a removed one for the stopped topics that it has covered.
    pub(super) fn replacements(&self, removed: &Acl) -> Vec<Acl> {
        let literal = |topic: &String| Acl {
            resource_name: topic.clone(),
            pattern_type: LITERAL,
            ..removed.clone()
        };
        covered(removed, &self.stopped).map(literal).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: i8 = 3;

    fn grant(resource_type: i8, pattern_type: i8, name: &str, user: &str) -> Acl {
        Acl::new([resource_type, pattern_type, 3, ALLOW], [name, user, "*"].map(str::to_owned))
    }

    #[test]
    fn only_what_the_stopped_topics_need_outlasts_its_original() {
        let mut topics = LinkTopics::default();
        topics.stopped.insert("shop.trial".to_owned());
        topics.running.insert("shop.trial.salaries".to_owned());
        let ours = [
            grant(TOPIC, LITERAL, "shop.trial", "User:app"),
            grant(GROUP, LITERAL, "jobs", "User:app"),
            grant(TOPIC, LITERAL, "shop.trial.salaries", "User:analyst"),
            grant(GROUP, LITERAL, "shop.trial", "User:analyst"),
            grant(TOPIC, PREFIXED, "shop.", "User:wide"),
            grant(TOPIC, LITERAL, "*", "User:wide"),
        ];
        let kept = |topics: &LinkTopics| {
            let client_grants = topics.client_grants(&ours);
            ours.each_ref().map(|acl| topics.has_taken_over(acl, &client_grants))
        };

        assert_eq!(kept(&topics), [true, true, false, false, false, false]);
        assert!(
            topics.replacements(&ours[2]).is_empty() && topics.replacements(&ours[3]).is_empty()
        );
        for wide in &ours[4..] {
            let narrow = grant(TOPIC, LITERAL, "shop.trial", "User:wide");
            assert_eq!(topics.replacements(wide), [narrow]);
        }

        topics.running.clear();
        assert_eq!(kept(&topics), [true; 6], "all clients have moved");
        assert_eq!(kept(&LinkTopics::default()), [false; 6]);
    }
}

//! The permissions for the subjects of the schema registry, as ACLs that Kafka's tools can set and
//! Kafka's nodes keep. Pure. The registry decides with this, and `why acl` and the console explain
//! with it.
//!
//! The subject `S` is the topic `/subjects/S`. No topic has a slash in its name, so no ACL for a real
//! topic or its prefix means a subject by accident. The subjects `T-key` and `T-value` also follow
//! the ACLs of the topic `T`. A denial for either resource wins.

use crate::authorizer::{Action, Authorizer, Rule, Subject};
use crate::vocabulary::{Operation, ResourceType};
use crate::void::check_topic_name;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::acl::SUBJECTS;
use vltava_protocol::mirrors::state::Mirror;

/// The topic whose ACLs also count for `action`, if that is about a subject `T-key` or `T-value`.
/// `mirror_of` looks up the mirror of a topic.
pub fn governing_topic<'a>(
    action: Action<'a>,
    mirror_of: impl FnOnce(&'a str) -> Option<Mirror>,
) -> Option<&'a str> {
    if action.resource_type != ResourceType::Topic {
        return None;
    }
    let subject = action.name.strip_prefix(SUBJECTS)?;
    let mut topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"))?;

    // The readers of a renamed mirror need its subjects in the context of its link.
    if let Some((context, name)) = topic.strip_prefix(':').and_then(|rest| rest.split_once(':'))
        && action.operation == Operation::Describe
        && mirror_of(name).is_some_and(|mirror| mirror.registry() == context)
    {
        topic = name;
    }

    let is_prefix = false;
    let is_valid = !topic.is_empty() && check_topic_name(topic, is_prefix).is_ok();
    is_valid.then_some(topic)
}

/// [`governing_topic`] with the mirrors of `image`.
pub fn governing_topic_in<'a>(image: &Image, action: Action<'a>) -> Option<&'a str> {
    governing_topic(action, |name| mirrors::mirror_of(image, image.topics.id(name)?))
}

/// Decides about `action` by the ACLs of its resource, and by those of its [`governing_topic`].
pub fn decide<'a>(
    authorizer: &Authorizer,
    image: &'a Image,
    who: Subject<'a>,
    action: Action<'_>,
    governing_topic: Option<&str>,
) -> Rule<'a> {
    let own = authorizer.decide(image, who, action);
    let Some(name) = governing_topic else { return own };
    let inherited = authorizer.decide(image, who, Action { name, ..action });
    if weight(&inherited) > weight(&own) { inherited } else { own }
}

/// The precedence of a rule: of two rules, the higher decides. A resource without ACLs must not
/// grant access to one that has some.
fn weight(rule: &Rule<'_>) -> u8 {
    match rule {
        Rule::DefaultAllow => 0,
        Rule::DefaultDeny | Rule::NotReady => 1,
        _ if rule.is_allowed() => 2,
        _ => 3,
    }
}

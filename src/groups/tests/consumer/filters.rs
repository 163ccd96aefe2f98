//! Regular expressions match only topics that the client may see.

use std::sync::Arc;

use super::super::builders::join_of;
use super::super::shard::{Shard, subscription};
use super::client::{Client, change, cluster};
use crate::consumer::regex::TopicFilter;
use crate::machine::Group;
use crate::request::{GroupRequest, RequestContext};

#[test]
fn a_classic_member_resolves_regexes_with_its_own_permissions() {
    let mut shard = Shard::with_topics(&[("a", 1)]);
    let mut member = Client::new("m", &[]);
    member.regex = Some("a.*".into());
    assert!(member.beat("g", &mut shard));
    let mut later = (*cluster(&[("a", 1), ("ab", 1), ("a-secret", 1)])).clone();
    later.provenance.offset += 1;
    change(&mut shard, Arc::new(later));
    let request = join_of("", "range", subscription(&["a"]));
    let filter = TopicFilter(Arc::new(|name| Some(!name.contains("secret"))));
    let context = RequestContext { version: 3, filter, ..RequestContext::default() };
    shard.ask(GroupRequest::Join { request, context });
    let Some(Group::Consumer(group)) = shard.machine.groups.get("g") else { panic!("it is gone") };
    assert_eq!(group.members.len(), 2);
    assert!(
        group.specific.resolved["a.*"].topics.iter().eq(["a", "ab"]),
        "{:?}",
        group.specific.resolved
    );
}

#[test]
fn an_unknown_permission_leaves_the_topics_as_they_are_until_a_later_request() {
    let mut shard = Shard::with_topics(&[("a", 1)]);
    let mut member = Client::new("m", &[]);
    member.regex = Some("a.*".into());
    assert!(member.beat("g", &mut shard));
    let mut later = (*cluster(&[("a", 1), ("ab", 1)])).clone();
    later.provenance.offset += 1;
    change(&mut shard, Arc::new(later));
    let topics = |shard: &Shard| match shard.machine.groups.get("g") {
        Some(Group::Consumer(group)) => {
            Vec::from_iter(group.specific.resolved["a.*"].topics.clone())
        }
        _ => panic!("it is gone"),
    };
    let request = join_of("", "range", subscription(&["a"]));
    let filter = TopicFilter(Arc::new(|name| (name == "ab").then_some(true)));
    let context = RequestContext { version: 3, filter, ..RequestContext::default() };
    shard.ask(GroupRequest::Join { request, context });
    assert_eq!(topics(&shard), ["a"]);
    member.beat("g", &mut shard);
    assert_eq!(topics(&shard), ["a", "ab"]);
}

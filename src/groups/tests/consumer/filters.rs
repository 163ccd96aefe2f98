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
    let filter = TopicFilter(Arc::new(|name| !name.contains("secret")));
    let context = RequestContext { version: 3, filter, ..RequestContext::default() };
    shard.ask(GroupRequest::Join { request, context });
    let Some(Group::Consumer(group)) = shard.machine.groups.get("g") else { panic!("it is gone") };
    assert_eq!(group.members.len(), 2);
    assert!(group.own.resolved["a.*"].topics.iter().eq(["a", "ab"]), "{:?}", group.own.resolved);
}

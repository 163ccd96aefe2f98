//! The proof that a member is fenced, and the planted mistakes that members must find.

use std::time::Duration;

use super::{Membership, Progress};
use crate::Plan;
use crate::counts::{Counts, Event};
use crate::course::{Course, Features, Step};
use crate::remembered_tests::search;
use crate::run::follow;
use crate::tests::{must_find, text};

fn one_node() -> Features {
    Features { single_node: true, groups: true, ..Features::default() }
}

#[test]
fn only_a_later_commit_of_another_member_proves_that_a_member_is_fenced() {
    let member = Membership::new("one".to_owned(), 1);
    let is_fenced_by = |id: &str, after_ms| {
        let mut progress = Progress::default();
        let sent = member.since + Duration::from_millis(after_ms);
        progress.confirm(&Membership::new(id.to_owned(), 2), sent, 0);
        progress.is_fenced(&member)
    };
    assert!(is_fenced_by("other", 1));
    assert!(!is_fenced_by("other", 0), "it may be the predecessor's");
    assert!(!is_fenced_by("one", 1));
}

#[test]
fn planted_commit_of_a_fenced_classic_member_is_found() {
    let sign = "classic-group has accepted a fenced commit";
    must_find("group-old-generation-commits", one_node(), &[Step::Wait], sign);
}

#[test]
fn planted_commit_of_a_fenced_member_of_the_consumer_protocol_is_found() {
    let sign = "consumer-group has accepted a fenced commit";
    must_find("group-removed-member-commits", one_node(), &[Step::Wait], sign);
}

#[test]
fn planted_skipped_record_is_found() {
    must_find("group-offset-of-other-partition", one_node(), &[Step::Wait], "skips");
}

#[test]
fn planted_group_that_never_settles_is_found() {
    let planted = "group-loaded-without-sessions";
    let first = search(planted, 0..30, |seed| {
        // Short steps pass until a member has crashed. Then the coordinator restarts within its session.
        let mut restart = [Step::Kill, Step::Revive].into_iter();
        let mut waiting = std::iter::repeat_n(Step::Repair, 200);
        let steps = Box::new(move |counts: &Counts| match counts.get(Event::MemberCrash) {
            0 => waiting.next(),
            _ => restart.next(),
        });
        let plan = Plan { seed, steps: 0, is_loud: false, planted: Some(planted) };
        follow(plan, Course { features: one_node(), steps }).err()
    });
    assert!(first.findings[0].contains("consumer-group does not settle"), "{}", text(&first));
}

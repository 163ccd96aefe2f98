//! Histories that exchange their events, within their limits.

use super::*;

fn history(node: NodeId, run: u64, bytes_max: usize) -> History {
    History::new("cluster", node, run, Clock::System, bytes_max)
}

fn tell(history: &History, events: impl IntoIterator<Item = Event>) {
    events.into_iter().for_each(|event| history.recorder.record(event));
    history.collect(true);
}

fn texts(history: &History) -> Vec<String> {
    history
        .since(0)
        .iter()
        .map(|json| decode::<Event>(&**json).expect("an event").to_string())
        .collect()
}

fn numbered(count: usize) -> impl Iterator<Item = Event> {
    (0..count).map(|number| Kind::Node.event(number.to_string()))
}

/// Exchanges messages until neither has an event.
fn compare(node: &History, controller: &History) {
    let mut ours = node.offer(&Exchange::default());
    loop {
        let theirs = controller.answer(&ours).expect("the cluster is the same");
        assert!(node.accept(&theirs));
        ours = node.offer(&theirs);
        if ours.events.is_empty() && theirs.events.is_empty() {
            return;
        }
    }
}

#[test]
fn each_event_reaches_each_node_once_with_the_fields_of_a_later_release() {
    let [controller, one, other] = [1_u8, 2, 3].map(|id| history(id.into(), id.into(), 3 << 20));
    [&controller, &one, &other].into_iter().for_each(|it| tell(it, numbered(700)));
    let later = r#"{"time":5,"run":9,"number":1,"kind":"new","later":true}"#;
    assert!(one.load(later));
    [&one, &other, &one].into_iter().for_each(|node| compare(node, &controller));
    assert_eq!(other.since(0).len(), 2_101);
    assert!(one.since(0) == other.since(0) && other.since(0).contains(&later.into()));
    assert_eq!(one.gaps(0, [1, 2, 3, 4]).len(), 1, "only node 4 has not reported");
}

#[test]
fn a_restarted_controller_takes_no_events_that_follow_those_it_has_lost() {
    let [node, before, after] = [1, 2, 3].map(|run| history(1, run, 1 << 20));
    tell(&node, numbered(2));
    compare(&node, &before);
    tell(&node, numbered(1));
    assert!(after.accept(&node.offer(&before.offer(&Exchange::default()))));
    compare(&node, &after);
    assert_eq!(texts(&after), ["0", "1", "0"]);
    assert!(History::new("another", 1, 4, Clock::System, 0).answer(&node.greeting()).is_none());
}

#[test]
fn restless_groups_displace_no_change_and_leave_named_gaps() {
    let history = history(1, 1, 30_000);
    tell(&history, [Kind::Topic.event("deleted the topic").with_topic("t").by(&"User:a")]);
    assert!(history.gaps(0, []).is_empty());
    tell(
        &history,
        (0..2_005).map(|id| Kind::Rebalance.event("é".repeat(900)).with_group(&id.to_string())),
    );
    let all = texts(&history);
    assert_eq!(all[0], "topic t: User:a deleted the topic");
    assert!(all.concat().len() < 10_000 && all.concat().contains("the history lacks 5 events"));
    assert!(history.gaps(0, []).concat().contains("no room for events of groups"));
}

#[test]
fn many_partitions_are_one_event_but_each_deleted_topic_keeps_its_name() {
    let history = history(1, 1, 1 << 20);
    tell(
        &history,
        (0..10_000).map(|id| Kind::InSync.event("so").with_partition(&format!("t{id:04}"), 0)),
    );
    assert_eq!(texts(&history), ["t0000-0, t0001-0, t0002-0 and 9997 more partitions: so"]);
    tell(
        &history,
        (0..250).map(|id| Kind::Topic.event("deleted").with_topic(&format!("gone{id}"))),
    );
    assert_eq!(
        (texts(&history).len(), history.since(0).concat().matches("gone").count()),
        (4, 250)
    );
}

#[test]
fn a_name_cannot_forge_a_line() {
    let history = history(1, 1, 1 << 20);
    tell(&history, [Kind::Data.event("a\nb").with_group("c\nd").by(&"e\u{1b}f")]);
    assert_eq!(texts(&history), [r"group c\nd: e\u{1b}f a\nb"]);
}

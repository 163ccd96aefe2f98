//! Fetch sessions over several requests.

use std::sync::atomic::{AtomicI32, Ordering};

use super::*;
use vltava_log::waiters::{Waiters, Watch};

/// Ids in order instead of random ones.
fn next_id() -> i32 {
    static LAST: AtomicI32 = AtomicI32::new(-2);
    LAST.fetch_add(1, Ordering::Relaxed)
}

fn wanted(partition: PartitionId, fetch_offset: Offset) -> Wanted {
    let topic = TopicRef::Name("t".into());
    Wanted {
        topic,
        partition,
        fetch_offset,
        max_bytes: 100,
        leader_epoch: NONE,
        last_fetched_epoch: NONE,
        log_start_offset: -1,
    }
}

#[test]
fn sessions_take_no_more_memory_than_is_set_aside_for_them() {
    let mut sessions = Shard::new(1_000, 120_000, next_id);
    sessions.memory_bytes_max = 25 * (size_of::<SessionPartition>() + OVERHEAD + 1_000);
    let long = |n: usize| Wanted {
        topic: TopicRef::Name(format!("{n:01000}").into()),
        ..wanted(n as PartitionId, 0)
    };
    let mut made = Vec::new();
    let open = any();
    for round in 0..4 {
        let partitions: Vec<_> = (0..10).map(|n| long(round * 10 + n)).collect();
        let mut plan = sessions.begin(request(0, 0), partitions, &[], &open, 0).unwrap();
        let outcomes = vec![outcome(0, 0); plan.wanted.len()];
        made.push(sessions.finish(&mut plan, request(0, 0), &outcomes, 0).0);
    }
    assert!(made[0] > 0 && made[1] > 0 && made[2] == 0 && made[3] == 0, "{made:?}");
    // A session that grows beyond the limit ends, and its memory is free again.
    let more: Vec<_> = (0..10).map(|n| long(100 + n)).collect();
    let grown = sessions.begin(request(made[0], 1), more, &[], &any(), 0);
    assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    assert_eq!((sessions.len(), sessions.memory_bytes() * 5), (1, sessions.memory_bytes_max * 2));
    // Removed partitions need no memory.
    let forgotten: Vec<_> = (10..15).map(|n| (long(n).topic, long(n).partition)).collect();
    sessions.begin(request(made[1], 1), Vec::new(), &forgotten, &any(), 0).unwrap();
    assert_eq!(sessions.memory_bytes() * 5, sessions.memory_bytes_max);
    sessions.begin(request(made[1], FINAL_EPOCH), Vec::new(), &[], &any(), 0).unwrap();
    assert_eq!((sessions.len(), sessions.memory_bytes()), (0, 0));
}

#[test]
fn abandoned_sessions_leave_their_memory_to_new_ones() {
    for (from_follower, kept) in [(true, 1), (false, 2)] {
        let mut sessions = Shard::new(1_000, 120_000, next_id);
        sessions.memory_bytes_max = 2 * wanted(0, 0).memory_bytes();
        let first = SessionRequest { from_follower, ..request(0, 0) };
        for _ in 0..10 {
            let mut plan = sessions.begin(first, vec![wanted(0, 0)], &[], &any(), 0).unwrap();
            assert!(sessions.finish(&mut plan, first, &[outcome(0, 0)], 0).0 > 0);
        }
        assert_eq!(
            (sessions.len(), sessions.memory_bytes()),
            (kept, kept * wanted(0, 0).memory_bytes())
        );
    }
}

/// A liveness token for a connection that is used only once.
fn any() -> Arc<()> {
    Arc::default()
}

fn outcome(records_bytes: usize, high_watermark: Offset) -> Outcome {
    Outcome {
        error: false,
        records_bytes,
        high_watermark,
        log_start_offset: 0,
        sent: None,
        is_known: true,
        is_quiet: false,
    }
}

fn request(id: i32, epoch: i32) -> SessionRequest {
    SessionRequest {
        id,
        epoch,
        uses_ids: false,
        from_follower: false,
        continues_stream: false,
        read_committed: false,
        review_ms: 5_000,
        routine_ms: 0,
    }
}

#[test]
fn a_follower_is_told_the_log_start_offset_until_it_has_moved_its_own() {
    // Some consumers send 0 as their log start offset, which means nothing.
    for from_follower in [true, false] {
        let mut sessions = Shard::new(10, 1_000, next_id);
        let mut fetch = |id, epoch, log_start_offset| {
            let request = SessionRequest { from_follower, ..request(id, epoch) };
            let wanted = vec![Wanted { log_start_offset, ..wanted(0, 9) }];
            let mut plan = sessions.begin(request, wanted, &[], &any(), 0).unwrap();
            let outcome = Outcome { log_start_offset: 5, ..outcome(0, 9) };
            sessions.finish(&mut plan, request, &[outcome], 0)
        };

        let (id, _) = fetch(0, 0, 0);
        assert_eq!(fetch(id, 1, 0).1, [from_follower]);
        assert_eq!(fetch(id, 2, 5).1, [false]);
    }
}

#[test]
fn a_session_includes_only_changed_partitions() {
    let mut sessions = Shard::new(10, 1_000, next_id);
    let first = request(0, 0);
    let mut plan =
        sessions.begin(first, vec![wanted(0, 0), wanted(1, 0)], &[], &any(), 0).expect("new");
    let (id, included) = sessions.finish(&mut plan, first, &[outcome(10, 5), outcome(0, 5)], 0);
    assert!(id > 0 && included == [true, true]);

    let second = request(id, 1);
    let mut plan = sessions.begin(second, vec![wanted(0, 5)], &[], &any(), 1).expect("known");
    assert_eq!(plan.wanted.len(), 2);
    assert_eq!(plan.wanted[0].partition, 1, "the one that had records comes last");
    let (_, included) = sessions.finish(&mut plan, second, &[outcome(3, 6), outcome(0, 5)], 1);
    assert_eq!(included, [true, false]);

    assert_eq!(
        sessions.begin(request(id, 1), vec![], &[], &any(), 2).err(),
        Some(ErrorCode::InvalidFetchSessionEpoch)
    );
    let gone = [(TopicRef::Name("t".into()), 1)];
    assert_eq!(
        sessions.begin(request(id, 2), vec![], &gone, &any(), 2).expect("known").wanted,
        [wanted(0, 5)]
    );
    assert!(
        sessions
            .begin(request(id, FINAL_EPOCH), vec![], &[], &any(), 3)
            .expect("ends")
            .wanted
            .is_empty()
    );
    assert_eq!(
        sessions.begin(request(id, 3), vec![], &[], &any(), 4).err(),
        Some(ErrorCode::FetchSessionIdNotFound)
    );
}

#[test]
fn partitions_changed_by_a_concurrent_request_are_included_again() {
    let mut sessions = Shard::new(10, 120_000, next_id);
    let first = request(0, 0);
    let mut plan = sessions.begin(first, vec![wanted(0, 0)], &[], &any(), 0).expect("new");
    let (id, _) = sessions.finish(&mut plan, first, &[outcome(0, 5)], 0);
    let mut slow = sessions.begin(request(id, 1), vec![], &[], &any(), 1).expect("known");
    // The same number of partitions as before, but one of them is new.
    let gone = [(TopicRef::Name("t".into()), 0)];
    let mut fast =
        sessions.begin(request(id, 2), vec![wanted(1, 0)], &gone, &any(), 2).expect("known");
    assert_eq!(sessions.finish(&mut slow, request(id, 1), &[outcome(0, 9)], 3), (id, vec![true]));
    assert_eq!(sessions.finish(&mut fast, request(id, 2), &[outcome(0, 9)], 3), (id, vec![true]));
}

#[test]
fn a_session_is_used_by_one_connection_at_a_time() {
    let mut sessions = Shard::new(10, 1_000, next_id);
    let first = any();
    let second = any();
    let mut plan = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], &first, 0).expect("new");
    let (id, _) = sessions.finish(&mut plan, request(0, 0), &[outcome(0, 5)], 0);
    let mut next = |epoch, connection: &Arc<()>| {
        sessions.begin(request(id, epoch), vec![], &[], connection, 0).err()
    };
    assert_eq!((next(1, &first), next(2, &first)), (None, None));
    assert_eq!(next(3, &second), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(next(3, &first), None);
    drop(first);
    assert_eq!(next(4, &second), None, "the client has lost its connection");
}

#[test]
fn slots_are_bounded() {
    let mut sessions = Shard::new(1, 1_000, next_id);
    let open = |sessions: &mut Shard, now| {
        let mut plan =
            sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], &any(), now).expect("new");
        sessions.finish(&mut plan, request(0, 0), &[outcome(0, 0)], now).0
    };
    assert!(open(&mut sessions, 0) > 0);
    assert_eq!(open(&mut sessions, 500), INVALID_SESSION_ID);
    assert!(open(&mut sessions, 1_501) > 0);
    assert_eq!(sessions.len(), 1);
}

#[test]
fn a_partition_that_is_named_twice_is_read_once() {
    let mut sessions = Shard::new(10, 1_000, next_id);
    let named = vec![wanted(3, 1), wanted(0, 1), wanted(3, 2), wanted(1, 1), wanted(3, 4)];
    let once = [wanted(3, 4), wanted(0, 1), wanted(1, 1)];
    for epoch in [INITIAL_EPOCH, FINAL_EPOCH] {
        assert_eq!(
            sessions.begin(request(0, epoch), named.clone(), &[], &any(), 0).unwrap().wanted,
            once
        );
    }
}

/// A session of a thousand idle partitions, whose requests are served as the handler would.
struct Wide {
    sessions: Shard,
    partitions: Vec<Arc<Waiters>>,
    place: (i32, i32),
}

impl Wide {
    fn new() -> Self {
        let sessions = Shard::new(1, 1_000, next_id);
        let mut wide = Self {
            sessions,
            partitions: (0..1_000).map(|_| Arc::default()).collect(),
            place: (0, 0),
        };
        assert_eq!(wide.fetch((0..1_000).map(|at| wanted(at, 0)).collect(), &[], 0).len(), 1_000);
        wide
    }

    /// Serves one request, and returns the partitions that it reads.
    fn fetch(
        &mut self,
        named: Vec<Wanted>,
        forgotten: &[(TopicRef, PartitionId)],
        now: Millis,
    ) -> Vec<PartitionId> {
        let request = request(self.place.0, self.place.1);
        let mut plan = self.sessions.begin(request, named, forgotten, &any(), now).unwrap();
        for (wanted, (slot, interest)) in plan.wanted.iter().zip(&mut plan.interests) {
            let waiters = &self.partitions[wanted.partition as usize];
            let subscribe = || Subscription::new(waiters, Watch::HighWatermark, &plan.news, *slot);
            interest.subscription.get_or_insert_with(subscribe).begin_read();
        }
        let quiet = vec![Outcome { is_quiet: true, ..outcome(0, 0) }; plan.wanted.len()];
        self.place = (self.sessions.finish(&mut plan, request, &quiet, now).0, self.place.1 + 1);
        plan.wanted.iter().map(|wanted| wanted.partition).collect()
    }
}

#[test]
fn a_request_reads_only_named_or_changed_partitions() {
    let mut wide = Wide::new();
    assert_eq!(wide.fetch(vec![], &[], 0), [0; 0]);
    wide.partitions[700].moved(Watch::HighWatermark, 1);
    wide.partitions[20].changed();
    assert_eq!(wide.fetch(vec![wanted(300, 1)], &[], 0), [20, 300, 700]);
    assert_eq!(wide.fetch(vec![], &[], 0), [0; 0]);
    wide.sessions.review_all();
    assert_eq!(wide.fetch(vec![], &[], 0).len(), 1_000);
}

#[test]
fn idle_partitions_are_reviewed_a_few_at_a_time() {
    let mut wide = Wide::new();
    let looks: Vec<_> = (1..=8).map(|at| wide.fetch(vec![], &[], at * 625)).collect();
    assert!(looks.iter().all(|look| look.len() == 125));
    assert_eq!(looks.concat(), (0..1_000).collect::<Vec<_>>());
}

#[test]
fn notifications_reach_a_session_that_has_forgotten_most_of_its_partitions() {
    let mut wide = Wide::new();
    let forgotten: Vec<_> = (0..998).map(|at| (TopicRef::Name("t".into()), at)).collect();
    assert_eq!(wide.fetch(vec![], &forgotten, 0), [998, 999]);
    assert!(wide.partitions[0].is_empty(), "its subscription has ended");
    wide.partitions[999].moved(Watch::HighWatermark, 1);
    assert_eq!(wide.fetch(vec![], &[], 0), [999]);
}

#[test]
fn the_shards_have_all_slots_together_and_find_their_sessions() {
    let sessions = FetchSessions::new(1_000, 120_000, next_id);
    let connection = any();
    let open = |_| {
        let begun = sessions.begin(request(0, 0), vec![wanted(0, 0)], &[], &connection, 0);
        sessions.finish(&mut begun.unwrap(), request(0, 0), &[outcome(0, 0)], 0).0
    };
    let ids: Vec<_> = (0..1_100).map(open).filter(|id| *id != 0).collect();
    assert_eq!((ids.len(), sessions.counts().partitions), (1_000, 1_000));
    for id in ids {
        assert!(sessions.begin(request(id, 1), vec![], &[], &connection, 0).is_ok());
        assert!(sessions.begin(request(id, -1), vec![], &[], &connection, 0).is_ok());
    }
    assert_eq!(sessions.counts().sessions, 0);
}

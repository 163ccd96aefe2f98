//! Tests of lineages, and of observers that meet a leader of another history.

use std::path::Path;
use std::sync::Arc;

use actix_rt::System;

use super::*;
use crate::actor_tests::{
    image, leads, no_op, observer, small, spec, start, stop, topic, write_five,
};
use crate::testing::Network;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::Image;
use vltava_testing::until;

/// A lineage from offset 0 on, of spans as (epoch, end, mark). Epoch 100 is a recovery.
fn with_spans(spans: &[(LeaderEpoch, Offset, u32)], committed: Offset) -> Lineage {
    let mut lineage = Lineage { spans: Vec::new(), committed };
    for &(epoch, end, mark) in spans {
        let start = lineage.end();
        let is_recovery = epoch == 100;
        lineage.push(Span { epoch, start, end, mark: Some(mark), is_recovery });
    }
    lineage
}

#[test]
fn only_other_elections_and_other_commits_conflict() {
    let own = with_spans(&[(1, 10, 7), (3, 20, 8)], 18);
    for (other, conflict, name) in [
        (with_spans(&[], 0), None, "empty"),
        (with_spans(&[(1, 5, 7)], 5), None, "lagging"),
        (with_spans(&[(1, 12, 7), (2, 30, 9)], 10), None, "a deposed leader's end"),
        (with_spans(&[(1, 10, 7), (3, 18, 8), (4, 30, 9)], 30), None, "our end was not committed"),
        (with_spans(&[(1, 10, 7), (100, 900, 9), (101, 910, 5)], 910), None, "recovered"),
        (with_spans(&[(1, 10, 6), (3, 20, 5)], 0), Some(0), "equal epochs and lengths"),
        (with_spans(&[(9, 50, 6)], 50), Some(0), "formatted again, with a higher epoch"),
        (with_spans(&[(1, 6, 7), (2, 9, 6)], 9), Some(6), "an old copy, with a lower epoch"),
        (with_spans(&[(1, 10, 7), (3, 15, 8), (4, 30, 9)], 30), Some(15), "an old copy"),
    ] {
        assert_eq!((own.conflict(&other), other.conflict(&own)), (conflict, conflict), "{name}");
        let by_fetch = own.conflict(&other.brief()).or(other.conflict(&own.brief()));
        assert_eq!(by_fetch, conflict, "{name}");
    }
}

#[test]
fn a_long_lineage_keeps_its_beginning_and_its_recoveries() {
    let far = |epoch| (epoch, Offset::MAX / 2 + Offset::from(epoch), u32::MAX);
    let long = with_spans(&(1..1_000).map(far).collect::<Vec<_>>(), 0);
    let sent = Lineage::from_tags(&long.to_tags()).expect("it fits");
    assert_eq!((sent.spans.len(), sent.spans[0].epoch, sent.spans[1].epoch), (SPANS_MAX, 1, 100));
}

#[test]
fn an_observer_refuses_another_history_until_its_own_is_back() {
    System::new().block_on(async {
        for (restarts, by_snapshot) in [(0, false), (2, false), (0, true), (2, true)] {
            let far = MemoryFiles::new();
            let other = MemoryFiles::new();
            let (right, _top, _) = start(spec(&MemoryFiles::new()));
            leads(&right, 1).await;
            write_five(&right).await;
            let network = Arc::new(Network::new([(9093, &right)]));
            let (quorum, observing, observed) = start(observer(&far, &network));
            until(|| quorum.high_watermark() == 6).await;
            stop(&observing, observed).await;
            let log = || {
                far.read(Path::new("/data/__cluster_metadata-0/00000000000000000000.log")).unwrap()
            };
            let before = log();

            for epoch in 1..=restarts {
                let (wrong, top, end) = start(small(&other));
                leads(&wrong, epoch).await;
                stop(&top, end).await;
            }
            let (wrong, _top, _) = start(small(&other));
            let epoch = restarts + 1;
            leads(&wrong, epoch).await;
            let start_of_log = || wrong.view().map_or(0, |view| view.log_start_offset());
            while wrong.high_watermark() < 8 || (by_snapshot && start_of_log() < 8) {
                let last = wrong.propose(epoch, None, vec![vec![no_op()]]).await.unwrap().unwrap();
                if by_snapshot {
                    wrong.offer_image(image(last, epoch, &Image::default()));
                }
            }
            network.add(9093, &wrong);
            let (quorum, observing, observed) = start(observer(&far, &network));
            until(|| quorum.objection().is_some() && wrong.foreign_node_problem().is_some()).await;
            assert_eq!((quorum.leader_and_epoch().epoch, quorum.leader_address()), (1, None));
            stop(&observing, observed).await;

            network.set_cut(9093, true);
            let (quorum, _observing, _) = start(observer(&far, &network));
            until(|| quorum.objection().is_some()).await;
            assert_eq!(log(), before);
            network.add(9093, &right);
            network.set_cut(9093, false);
            assert_eq!(right.propose(1, None, vec![vec![topic("more")]]).await, Ok(Ok(6)));
            until(|| quorum.high_watermark() == 7 && quorum.objection().is_none()).await;
        }
    });
}

#[test]
fn a_restarted_observer_gives_up_only_records_that_change_nothing() {
    System::new().block_on(async {
        for (record, is_kept) in [(no_op(), false), (topic("t"), true)] {
            let files = MemoryFiles::new();
            let far = MemoryFiles::new();
            let (leader, _top, _) = start(spec(&files));
            leads(&leader, 1).await;
            let earlier = files.after_kill();
            assert_eq!(leader.propose(1, None, vec![vec![record]]).await, Ok(Ok(1)));
            let (quorum, _observing, _) =
                start(observer(&far, &Arc::new(Network::new([(9093, &leader)]))));
            until(|| quorum.high_watermark() == 2).await;

            let (leader, _top, _) = start(spec(&earlier));
            leads(&leader, 2).await;
            let network = Arc::new(Network::new([(9093, &leader)]));
            let (quorum, _observing, _) = start(observer(&far.after_kill(), &network));
            until(|| quorum.high_watermark() == 2 || quorum.objection().is_some()).await;
            assert_eq!(quorum.objection().is_some(), is_kept);
        }
    });
}

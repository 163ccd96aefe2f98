//! The gaps in producers' sequences, and the cache of objects.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::cache::{Cache, Lookup};
use super::gaps::Gaps;
use vltava_log::reference::ObjectId;
use vltava_objects::archive;
use vltava_protocol::types::{TopicIdPartition, Uuid};
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader};

fn header(sequence: i32) -> BatchHeader {
    let mut builder = BatchBuilder::new().producer(7, 0, sequence);
    builder.append(5, None, Some(b"value"));
    BatchHeader::parse(&builder.build()).unwrap().unwrap()
}

const fn object(number: u64) -> ObjectId {
    ObjectId { node: 1, run: Uuid::ONE, number }
}

#[test]
fn a_gap_begins_at_the_first_lost_batch_and_does_not_last_for_ever() {
    let mut gaps = Gaps::default();
    let id = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };
    let now = Instant::now();
    gaps.lose((id, 0), &header(1), now);
    gaps.lose((id, 0), &header(i32::MAX), now);
    assert!(!gaps.admit((id, 0), &header(0), now));
    assert!(gaps.admit((id, 1), &header(0), now));
    assert!(gaps.admit((id, 0), &header(i32::MAX), now) && gaps.admit((id, 0), &header(0), now));
    gaps.lose((id, 0), &header(1), now);
    assert!(gaps.admit((id, 0), &header(5), now + Duration::from_secs(60)));
}

#[test]
fn the_cache_downloads_once_and_keeps_a_download_for_its_reader() {
    let mut cache = Cache::new(2_000);
    let now = Instant::now();
    let bytes = Bytes::from(vec![0; 1_000]);
    assert_eq!(cache.look_up(object(0), 1_000, true, now), Lookup::Download);
    assert_eq!(cache.look_up(object(0), 1_000, true, now), Lookup::Later);
    cache.downloaded(object(0), Ok(bytes.clone()), now);
    assert_eq!(cache.look_up(object(1), 1_000, true, now), Lookup::Later);
    assert_eq!(cache.look_up(object(0), 1_000, true, now), Lookup::Here(bytes));

    let later = now + Duration::from_secs(1);
    let away = archive::Error::Unavailable("away".into());
    assert_eq!(cache.look_up(object(1), 1_000, true, later), Lookup::Download);
    cache.downloaded(object(1), Err(away.clone()), later);
    assert_eq!(
        (cache.look_up(object(1), 1_000, true, later), cache.bytes()),
        (Lookup::Failed(away), 0)
    );
}

#[test]
fn small_downloads_do_not_keep_a_large_object_out_for_ever() {
    let mut cache = Cache::new(2_000);
    let start = Instant::now();
    let mut look = |number, size, is_needed, ms| {
        let now = start + Duration::from_millis(ms);
        let looked = cache.look_up(object(number), size, is_needed, now);
        if looked == Lookup::Download {
            cache.downloaded(object(number), Ok(vec![0; size].into()), now);
        }
        assert!(cache.bytes() <= 2_000);
        looked
    };
    // Whenever one of these may be evicted, the other is too new.
    assert_eq!([look(1, 500, true, 0), look(2, 500, true, 100)], [const { Lookup::Download }; 2]);
    let served = (100..2_000).step_by(50).find(|&ms| {
        let large = look(0, 1_700, true, ms);
        let _ahead = [look(1, 500, false, ms), look(2, 500, false, ms)];
        matches!(large, Lookup::Here(_))
    });
    assert_eq!(served, Some(400));

    // Reading ahead holds nobody up. A reader that has left does so only for a while.
    assert_eq!(look(1, 500, false, 450), Lookup::Later);
    assert_eq!(look(2, 500, true, 600), Lookup::Download);
    assert_eq!(look(3, 1_700, true, 650), Lookup::Later);
    assert_eq!(look(1, 500, true, 700), Lookup::Later);
    assert_eq!(look(1, 500, true, 1_150), Lookup::Download);
}

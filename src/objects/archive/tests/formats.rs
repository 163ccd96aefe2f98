//! The objects of remote segments, byte for byte, and objects that somebody has changed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::object_store::Faults;
use vltava_protocol::random::seed_thread;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::BatchBuilder;

fn text(rig: &Rig, ending: &str) -> String {
    let object = rig.memory.object(&format!("{STEM}{ending}")).expect("it is there");
    String::from_utf8_lossy(&object).into_owned()
}

#[tokio::test]
async fn a_plain_remote_segment_matches_that_of_aivens_plug_in() {
    let rig = Rig::new(&aiven(""));
    let log = records(2_500);
    let copied = rig.archive.copy(new_copy(&log)).await.expect("it is copied");
    let manifest = concat!(
        r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":1000,"originalFileSize":2500,"#,
        r#""transformedChunkSize":1000,"finalTransformedChunkSize":500},"segmentIndexes":{"#,
        r#""offset":{"position":0,"size":7},"timestamp":{"position":7,"size":0},"#,
        r#""producerSnapshot":{"position":7,"size":9},"leaderEpoch":{"position":16,"size":6},"transaction":null},"#,
        r#""compression":false,"remoteLogSegmentMetadata":{"remoteLogSegmentId":{"topicIdPartition":{"#,
        r#""topicId":"AAAAAAAAAAAAAAAAAAAAAQ","topicPartition":{"topic":"my-orders","partition":2}},"#,
        r#""id":"BwcHBwcHBwcHBwcHBwcHBw"},"startOffset":4711,"endOffset":9710,"maxTimestampMs":1,"brokerId":3,"#,
        r#""eventTimestampMs":2,"segmentLeaderEpochs":{"9":4711,"10":5000},"txnIdxEmpty":true}}"#
    );
    assert_eq!(text(&rig, ".rsm-manifest"), manifest);
    assert_eq!(text(&rig, ".indexes"), "offsetsproducersepochs");
    assert_eq!(text(&rig, ".log").as_bytes(), log);
    assert_eq!(
        copied,
        Copied { custom_metadata: None, stored_bytes: 2_522 + manifest.len() as u64 }
    );
    assert_eq!(rig.archive.stated_end(&key()).await, Ok(Some(9_710)));
}

#[tokio::test(start_paused = true)]
async fn each_format_gives_back_any_range_through_faults() {
    seed_thread(7);
    let both = format!("{ENCRYPTED} compression.enabled=true");
    let kafka = parse(KAFKA, "dir=/nowhere").expect("they are valid");
    for settings in
        [aiven(""), aiven("compression.enabled=true"), aiven(ENCRYPTED), aiven(&both), kafka]
    {
        let lens: &[usize] =
            if settings.key_pairs.is_some() { &[4_001] } else { &[0, 1, 4_000, 7_001] };
        for len in lens.iter().copied() {
            let rig = Rig::new(&settings);
            let log = records(len);
            rig.memory.set_faults(Faults {
                busy_percent: 20,
                lost_percent: 20,
                ..Faults::default()
            });
            let transactions = (len % 2 == 1).then(|| Bytes::from("aborted"));
            let copy = SegmentUpload { transactions: transactions.clone(), ..new_copy(&log) };
            rig.archive.copy(copy.clone()).await.expect("it is copied");
            assert_eq!(rig.archive.size(&key()).await, Ok(len as u64));
            for (from, count) in
                [(0, 1), (999, 2), (1_999, 2_002), (0, usize::MAX), (len, 5), (len + 9, 5)]
            {
                let expected = log.slice(from.min(len)..from.saturating_add(count).min(len));
                assert_eq!(rig.archive.read(&key(), from as u64, count).await, Ok(expected));
            }
            let own =
                [copy.offset_index, copy.time_index, copy.producers, copy.leader_epoch_checkpoint];
            for (kind, index) in
                IndexKind::ALL.into_iter().zip(own.map(Some).into_iter().chain([transactions]))
            {
                assert_eq!(rig.archive.index(&key(), kind).await, Ok(index));
            }
            let listed = rig.archive.list("my-orders", Uuid::ONE, 2).await.expect("a list");
            assert_eq!((listed.len(), &listed[0].key, listed[0].is_complete), (1, &key(), true));
            assert_eq!(
                rig.archive.partitions().await,
                Ok(vec![("my-orders".to_owned(), Uuid::ONE, 2)])
            );
            assert_eq!(rig.archive.delete(&[key(), key()]).await, [Ok(()), Ok(())]);
            assert_eq!(rig.memory.keys(), [""; 0]);
            assert!(matches!(rig.archive.read(&key(), 0, 1).await, Err(Error::NotFound(_))));
        }
    }
}

#[tokio::test]
async fn kafkas_layout_is_the_files_of_the_segment() {
    let folder = tempfile::tempdir().expect("a folder");
    let text = format!("dir={} delete.enable=false", folder.path().display());
    let files = Arc::new(MemoryFiles::new());
    let dependencies = Dependencies { files, cache_dir: None, clock: Clock::System, store: None };
    let archive =
        Archive::open(&parse(KAFKA, &text).expect("valid"), dependencies).expect("it opens");
    archive.copy(new_copy(b"batches")).await.expect("it is copied");
    assert_eq!(archive.delete(&[key()]).await, [Ok(())]);
    let stem = "kafka-tiered-storage/my-orders-2-AAAAAAAAAAAAAAAAAAAAAQ/00000000000000004711-BwcHBwcHBwcHBwcHBwcHBw";
    for (ending, content) in [
        ("log", "batches"),
        ("index", "offsets"),
        ("timeindex", ""),
        ("snapshot", "producers"),
        ("leader_epoch_checkpoint", "epochs"),
    ] {
        let found = std::fs::read_to_string(folder.path().join(format!("{stem}.{ending}")));
        assert_eq!(found.expect("it is there"), content);
    }
    assert_eq!(archive.read(&key(), 1, 3).await, Ok("atc".into()));
}

#[tokio::test]
async fn the_heuristic_leaves_compressed_batches_alone() {
    for (codec, expected) in [(Codec::None, true), (Codec::Lz4, false)] {
        let rig = Rig::new(&aiven("compression.enabled=true compression.heuristic.enabled=true"));
        let mut builder = BatchBuilder::new().compression(codec);
        builder.append(1, None, Some(b"value"));
        rig.archive.copy(new_copy(&builder.build())).await.expect("it is copied");
        assert!(text(&rig, ".rsm-manifest").contains(&format!("\"compression\":{expected}")));
    }
}

#[tokio::test]
async fn custom_metadata_finds_a_remote_segment_after_the_prefix_has_changed() {
    let fields = "custom.metadata.fields.include=OBJECT_KEY,REMOTE_SIZE,OBJECT_PREFIX";
    let old = Rig::new(&aiven(&format!("key.prefix=old- {fields}")));
    let copied = old.archive.copy(new_copy(b"batches")).await.expect("it is copied");
    let size = copied.stored_bytes * 2;
    let front =
        [3, 0, 2, size as u8 | 0x80, (size >> 7) as u8, 1, 5, 5, b'o', b'l', b'd', b'-', 2, 79, 79];
    assert_eq!(copied.custom_metadata, Some([&front, STEM.as_bytes()].concat().into()));
    assert_eq!(old.archive.partitions().await.expect("a list").len(), 1);

    let new = Rig::on(&old.memory, &aiven("key.prefix=new/"));
    let error = new.archive.read(&key(), 0, 9).await.expect_err("it is elsewhere");
    assert_eq!(error, Error::NotFound(format!("{STEM}: there is no such object")));
    let known = SegmentKey { custom_metadata: copied.custom_metadata, ..key() };
    assert_eq!(new.archive.read(&known, 0, 9).await, Ok("batches".into()));
    let hostile = SegmentKey { custom_metadata: Some(Bytes::from_static(&[9, 1, 200])), ..key() };
    let outcomes = new.archive.delete(&[hostile, known]).await;
    assert!(
        matches!(outcomes[..], [Err(Error::Damaged(_)), Ok(())]) && new.memory.keys().is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_upload_leaves_nothing_and_a_segment_without_a_manifest_is_incomplete() {
    let rig = Rig::new(&aiven(""));
    let short = SegmentUpload { size: 9_000, ..new_copy(&records(7_000)) };
    assert!(matches!(rig.archive.copy(short).await, Err(Error::Damaged(_))));
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!((rig.memory.keys().len(), rig.memory.unfinished_uploads()), (0, 0));
    for name in [".log", ".indexes", "-and-more"] {
        rig.memory.set_object(&format!("{STEM}{name}"), Some("ab".into()));
    }
    let listed = Listed {
        key: key(),
        is_complete: false,
        has_log_start: false,
        modified: 5,
        stored_bytes: 4,
    };
    assert_eq!(rig.archive.list("my-orders", Uuid::ONE, 2).await, Ok(vec![listed]));
}

#[tokio::test(start_paused = true)]
async fn uploads_keep_to_their_rate() {
    let mut settings = aiven("upload.rate.limit.bytes.per.second=1048576");
    settings.piece_bytes = 1 << 20;
    settings.part_bytes = 1 << 20;
    let began = Instant::now();
    Rig::new(&settings).archive.copy(new_copy(&vec![0; 3 << 20])).await.expect("it is copied");
    assert_eq!(began.elapsed().as_secs(), 3);
}

#[tokio::test]
async fn an_encrypted_remote_segment_needs_its_key_and_detects_tampering() {
    let rig = Rig::new(&aiven(ENCRYPTED));
    let log = records(2_500);
    rig.archive.copy(new_copy(&log)).await.expect("it is copied");
    assert!(rig.archive.is_encrypted() && !text(&rig, ".indexes").contains("producers"));
    let mut stored = Vec::from(rig.memory.object(&format!("{STEM}.log")).expect("it is there"));
    assert_eq!(stored.len(), 2_500 + 3 * 28);
    stored[2_100] ^= 1;
    rig.memory.set_object(&format!("{STEM}.log"), Some(stored.into()));
    assert_eq!(rig.archive.read(&key(), 0, 2_000).await, Ok(log.slice(..2_000)));
    assert!(matches!(rig.archive.read(&key(), 2_000, 1).await, Err(Error::Damaged(_))));
    for settings in [aiven(""), aiven(&ENCRYPTED.replace("=k ", "=j ").replace(".k.", ".j."))] {
        let error = Rig::on(&rig.memory, &settings).archive.size(&key()).await.expect_err("no key");
        assert!(matches!(&error, Error::Refused(why) if why.contains("encryption.")), "{error}");
    }
}

/// Aiven's plug-in has encrypted an index for the key pair of these tests.
#[test]
fn a_key_and_a_chunk_of_aivens_plug_in_are_opened() {
    let data_key = "k:JOvpHs1CgjfENUEiIfTaTJ0WQcmtOu++ofGTi0aBSUMiJZPifkIaSlgWKbxJQP8/v0SCWYV5fgpL+De2d0aDtRPb\
        r05fuIkkwUzsglU9ftTVdouNLJH9sL+CPNH0+8aFeoSmqnaWau9WU0OcdgfnBYKqnvp1HfVWsZVawJJ7CvvmPb/dIH\
        npltR9PIHEL146n6c2Gg8JDG68xKo7x4BFWUqjvZGAbFKJWWZC+UgcwXn52Zowes7bE7Hl0l8HcTvk0+bLZ5YNo4sM\
        tm5y3TD54Tzc6ykAIsRVhcfFhP2N7mawhXIq7jEXHUEfaysro9K/c7qCnSi30BX93zJsWSzTTg==";
    let aad = "CiGzpowRbTIswyDbYIztgbojSaFQ8y6WAQW35R5Low0=";
    let sealed = STANDARD.decode("aqWf44PJM5gNtYwai948BiKryMlyLOTnKD8fCtw/8rn7MBY=");
    let keys = KeyRing::read(&aiven(ENCRYPTED).key_pairs.expect("they are set")).expect("a pair");
    let wrapped =
        sealing::Wrapped { data_key: data_key.to_owned(), aad: aad.to_owned(), master: None };
    let key = keys.unwrap_key(&wrapped, &MasterKeys::default()).expect("it is for this pair");
    assert_eq!(key.open(&mut sealed.expect("base64")), Ok(&b"offsets"[..]));
}

#[tokio::test]
async fn a_changed_object_gives_an_error_or_bytes_and_never_a_panic() {
    let mut random = Random::new(1);
    for more in ["", "compression.enabled=true"] {
        let rig = Rig::new(&aiven(more));
        rig.archive.copy(new_copy(&records(2_500))).await.expect("it is copied");
        for _ in 0..400 {
            let name = random.choose(&rig.memory.keys()).clone();
            let sound = rig.memory.object(&name).expect("it is there");
            let mut bytes = sound.to_vec();
            let at = random.below(sound.len().min(330));
            match random.below(4) {
                0 => bytes.truncate(at),
                1 => drop(bytes.splice(at..at, *b"999999")),
                2 => bytes[at] = b'0',
                _ => bytes[at] ^= 1 << random.below(8),
            }
            rig.memory.set_object(&name, Some(bytes.into()));
            rig.archive.forget(&key(), 0..u64::MAX);
            let index = rig.archive.index(&key(), *random.choose(&IndexKind::ALL)).await.map(drop);
            for outcome in [rig.archive.read(&key(), 0, 9_000).await.map(drop), index] {
                assert!(matches!(outcome, Ok(()) | Err(Error::Damaged(_))), "{outcome:?}");
            }
            rig.memory.set_object(&name, Some(sound));
        }
    }
}

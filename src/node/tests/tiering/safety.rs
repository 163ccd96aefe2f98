//! Stores that falsely acknowledge writes or lose objects, and nodes on old copies of their disks: no record is deleted
//! unless that was requested.

use super::*;

const DISKLESS: [(&str, &str); 3] =
    [("diskless.enable", "true"), ("remote.storage.enable", "false"), ("local.retention.ms", "-2")];
const SWEEPING: [(&str, &str); 3] = [
    ("diskless.sweep.interval.ms", "1000"),
    ("diskless.linger.ms", "5"),
    ("diskless.cache.bytes", "0"),
];

async fn rounds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

impl Site {
    fn shared(&self) -> Vec<String> {
        let mut keys = self.store.keys();
        keys.retain(|key| key.starts_with("diskless/") && !key.contains("/reports/"));
        keys
    }

    /// The run ids in the keys of the shared objects.
    fn runs(&self) -> String {
        let run = |key: &String| Some(key.rsplit('/').nth(1)?.split_once('.')?.1.to_owned());
        Vec::from_iter(std::collections::BTreeSet::from_iter(self.shared().iter().filter_map(run)))
            .join(",")
    }

    /// Starts the node again, on these disks.
    async fn restart_on(&mut self, files: MemoryFiles, extra: &[(&str, &str)]) {
        self.kill().await;
        self.files = files;
        self.start(extra).await;
    }

    /// Loses the objects by which a node could tell that its disks are an old copy.
    fn lose_report_and_claim(&self) {
        self.store.lose(0, |key| key.contains("/reports/")).expect("the node has written one");
        self.store.lose(0, |key| key.starts_with(CLAIM)).expect("the node has written one");
    }

    /// Adopts the claim that the node's status names, and waits until the node owns the objects.
    async fn adopt_claim(&self) {
        const SETTING: &str = "object.store.adopted.claims";
        let tier = self.node().replicas().tier().expect("it is on");
        let named = || {
            let mut problems = tier.problems().into_iter();
            problems.find_map(|one| Some(one.text.split_once(&format!("{SETTING}="))?.1.to_owned()))
        };
        eventually("the claim is named", || named().is_some()).await;
        assert_eq!(self.node().configure(SETTING, &named().expect("it is named")).await, None);
        eventually("the claim is adopted", || named().is_none()).await;
    }
}

#[test]
fn a_store_that_keeps_nothing_gets_no_acknowledgement_and_no_segment() {
    simulate(|| async {
        let site = Site::new(&SWEEPING, &DISKLESS).await;
        site.store.set_faults(Faults { forgetful_percent: 100, ..Faults::default() });
        assert_ne!(site.node().try_append("t", 0, "value").await.0.code(), 0);
    });
    simulate(|| async {
        let site = Site::new(&[], &[]).await;
        site.store.set_faults(Faults { forgetful_percent: 100, ..Faults::default() });
        site.write(1).await;
        site.until_problem(Severity::Attention, "local segments stay").await;
        assert_eq!(site.starts(), Some((0, 0)));
    });
}

#[test]
fn an_old_copy_of_the_disks_deletes_no_shared_object_until_it_is_told_to() {
    simulate(|| async {
        let mut site = Site::new(&SWEEPING, &DISKLESS).await;
        site.write(1).await;
        rounds(3).await;
        let old = site.files.after_kill();
        site.write(1).await;
        rounds(3).await;
        site.restart_on(old, &SWEEPING).await;
        site.open().await;
        site.delete_topic().await;
        // The claim alone is no consent to delete the objects of a run that the disks do not know.
        site.adopt_claim().await;
        site.until_problem(Severity::Attention, "They are an old copy").await;
        rounds(10).await;
        assert_eq!(site.shared().len(), 2);
        assert_eq!(site.node().configure("diskless.sweep.adopted.runs", &site.runs()).await, None);
        eventually("they are deleted", || site.shared().is_empty()).await;
    });
}

#[test]
fn an_old_copy_without_any_sign_of_its_age_deletes_only_the_objects_that_it_knows() {
    simulate(|| async {
        let mut site = Site::new(&SWEEPING, &DISKLESS).await;
        site.write(1).await;
        let old = site.files.after_kill();
        let known = site.shared();
        // Writes another object in the same run of the node, and then one in a later run.
        site.write(1).await;
        site.restart_on(site.files.after_kill(), &SWEEPING).await;
        site.open().await;
        site.write(1).await;
        rounds(3).await;
        // A node that still runs would write both again.
        site.kill().await;
        site.lose_report_and_claim();
        site.files = old;
        site.start(&SWEEPING).await;
        site.until_problem(Severity::Notice, "1 shared objects stay").await;
        site.delete_topic().await;
        rounds(10).await;
        assert!(site.shared().len() == 2 && !site.shared().contains(&known[0]));
        site.until_problem(Severity::Notice, "2 shared objects stay").await;
    });
}

#[test]
fn a_node_without_a_ledger_learns_its_objects_from_the_references() {
    simulate(|| async {
        let mut site = Site::new(&SWEEPING, &DISKLESS).await;
        site.write(10).await;
        rounds(3).await;
        site.kill().await;
        for dir in ["/data", "/more"] {
            site.files.remove(&Path::new(dir).join("diskless-runs")).expect("it is there");
        }
        site.start(&SWEEPING).await;
        rounds(3).await;
        site.delete_topic().await;
        eventually("they are deleted", || site.shared().is_empty()).await;
    });
}

#[test]
fn a_log_that_is_set_aside_keeps_its_shared_objects() {
    simulate(|| async {
        let mut site = Site::new(&SWEEPING, &DISKLESS).await;
        site.write(1).await;
        rounds(3).await;
        let dir = site.disk();
        let segment = site.files.read(&dir.join("t-0/00000000000000000000.log")).expect("a file");
        let stray = dir.join(format!("lost-0.{}-stray", "0".repeat(32)));
        site.files.create_dir(&stray).expect("there is room");
        let file = site.files.create(&stray.join("00000000000000000000.log")).expect("a file");
        file.write_at(&segment, 0).expect("there is room");
        site.restart_on(site.files.after_kill(), &SWEEPING).await;
        site.open().await;
        site.delete_topic().await;
        rounds(10).await;
        assert_eq!(site.shared().len(), 1);
        site.files.remove_dir(&stray).expect("it is there");
        eventually("it is deleted", || site.shared().is_empty()).await;
    });
}

#[test]
fn a_lost_shared_object_is_named_and_does_not_stop_the_retention() {
    for limit in [("retention.ms", "1"), ("retention.bytes", "1")] {
        simulate(|| async move {
            let topic = [DISKLESS[0], ("remote.log.copy.disable", "true"), DISKLESS[2]];
            let mut site = Site::new(&SWEEPING, &topic).await;
            site.write(2).await;
            site.store.lose(0, |key| key.ends_with("/0")).expect("it is there");
            site.restart_on(site.files.after_kill(), &SWEEPING).await;
            assert_eq!(site.set(&[("remote.log.copy.disable", "false")]).await, None);
            site.until_problem(Severity::Failing, "is missing. If these disks are an old copy")
                .await;
            assert_eq!(site.set(&[limit]).await, None);
            eventually("it expires", || site.starts().is_some_and(|(start, _)| start > 0)).await;
        });
    }
}

#[test]
fn a_lost_index_of_a_remote_segment_does_not_stop_later_uploads() {
    simulate(|| async {
        let mut site = Site::new(&[], &[]).await;
        site.write(2).await;
        site.until_starts((0, 2)).await;
        let disk = site.disk();
        site.kill().await;
        // Without `leader-epoch-checkpoint`, the log reads its older epochs from the remote segments.
        site.files.remove(&disk.join("t-0/leader-epoch-checkpoint")).expect("it is there");
        while site.store.lose(0, |key| key.ends_with(".indexes")).is_some() {}
        site.start(&[]).await;
        site.open().await;
        site.write(1).await;
        eventually("a later segment is copied", || site.starts() > Some((0, 2))).await;
        assert_eq!(site.starts().map(|(start, _)| start), Some(0), "the older copies still count");
    });
}

#[test]
fn an_old_copy_of_the_disks_keeps_remote_segments_that_it_has_not_seen_finished() {
    simulate(|| async {
        let mut site = Site::new(&[], &[]).await;
        site.store
            .set_faults(Faults { delay_max: Duration::from_millis(500), ..Faults::default() });
        site.write(1).await;
        eventually("the upload has begun", || !site.objects().is_empty()).await;
        let old = site.files.after_kill();
        site.store.set_faults(Faults::default());
        site.write(1).await;
        site.until_starts((0, 2)).await;
        // The claim is renewed meanwhile, so the old disks do not know it.
        rounds(3).await;
        let theirs = site.objects();
        site.restart_on(old, &[]).await;
        site.adopt_claim().await;
        site.until_starts((0, 1)).await;
        rounds(11 * 60).await;
        assert!(theirs.iter().all(|key| site.store.object(key).is_some()));
        site.delete_topic().await;
        rounds(10).await;
        assert_eq!(site.objects(), theirs[3..], "it does not know the second");
    });
}

#[test]
fn a_record_from_the_future_does_not_keep_a_log_on_the_disk() {
    simulate(|| async {
        let site = Site::new(&[], &[("message.timestamp.after.max.ms", "99999999999")]).await;
        let mut builder = vltava_protocol::wire::records::BatchBuilder::new();
        builder.append(site.clock.now() + 9_000_000_000, None, Some(b"value"));
        let answer = site.node().ask(&produce("t", 0, builder.build()), PRODUCE).await;
        assert_eq!(produced(&answer.expect("an answer")).error_code, 0);
        site.until_starts((0, 1)).await;
    });
}

#[test]
fn the_remote_segments_of_a_topic_that_old_metadata_lacks_stay() {
    simulate(|| async {
        let mut site = Site::new(&[], &[]).await;
        site.delete_topic().await;
        eventually("it is created", || site.node().image().topics.id(REMOTE_LOG_TOPIC).is_some())
            .await;
        rounds(3).await;
        let old = site.files.after_kill();
        site.node().ask(&create("t", 1, &[("remote.storage.enable", "true")]), CREATE).await;
        site.open().await;
        site.write(1).await;
        site.until_stored(&[0]).await;
        site.kill().await;
        let metadata = Path::new("/data/__cluster_metadata-0");
        site.files.remove_dir(metadata).expect("it is there");
        site.files.create_dir(metadata).expect("there is room");
        for path in old.list(metadata).expect("a folder").iter().map(|one| metadata.join(&one.name))
        {
            let file = site.files.create(&path).expect("a file");
            file.write_at(&old.read(&path).expect("a file"), 0).expect("there is room");
        }
        site.start(&[]).await;
        rounds(60).await;
        assert!(site.replica().is_none());
        site.until_stored(&[0]).await;
    });
}

#[test]
fn remote_segments_follow_their_topics_master_key_and_are_destroyed_with_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("keys");
    let keep = |names: &[u8]| {
        let lines =
            names.iter().map(|name| format!("k{name} = {}\n", format!("0{name}").repeat(32)));
        std::fs::write(&path, lines.collect::<String>()).expect("it can be written");
    };
    keep(&[1, 2]);
    let settings = [
        ("encryption.keys.location", path.to_str().expect("plain")),
        ("rsm.config.encryption.enabled", "true"),
        ("rsm.config.encryption.key.pair.id", "a"),
        ("rsm.config.encryption.key.pairs", "a"),
        (
            "rsm.config.encryption.key.pairs.a.public.key.file",
            "../objects/archive/tests/public.pem",
        ),
        (
            "rsm.config.encryption.key.pairs.a.private.key.file",
            "../objects/archive/tests/private.pem",
        ),
    ];
    simulate(|| async {
        let site = Site::new(&settings, &[("encryption.key", "k1")]).await;
        let until_noted = async |text: &str| {
            let note = || site.files.read(Path::new("/data/encryption-keys")).unwrap_or_default();
            eventually(text, || note() == text.as_bytes()).await;
        };
        let read_with = async |names: &[u8]| {
            keep(names);
            rounds(5).await;
            let tier = site.node().replicas().tier().expect("it is on");
            let copies =
                tier.segments(&site.replica().expect("it is there").id).expect("they are read");
            tier.storage.read(&copies.key(copies.iter().next().expect("a copy")), 0, 9).await
        };
        site.write(1).await;
        until_noted("copies t-0 k1\n").await;
        assert_eq!(site.set(&[("encryption.key", "k2")]).await, None);
        until_noted("copies t-0 k2\n").await;
        assert!(read_with(&[2]).await.is_ok());
        let error = read_with(&[1]).await.expect_err("the key is destroyed");
        assert!(error.to_string().contains("there is no master key k2"), "{error}");
        keep(&[2]);
        assert_eq!(site.set(&[("encryption.key", "none")]).await, None);
        until_noted("").await;
        assert!(read_with(&[1]).await.is_ok());
    });
}

//! Moves to another log directory that meet an error, or a leader that has not written yet.

use super::super::mover_actor::{AlterLogDir, Mover, MoverSpec, Resume};
use super::*;
use vltava_metadata::topics::DIRECTORY_UNASSIGNED;

/// A mover for one replica at a time.
fn mover(logs: &Arc<LogManager>, table: &Arc<PartitionTable>) -> actix::Addr<Mover> {
    let one_turn = ("num.replica.alter.log.dirs.threads", "1");
    let config = Config::combined([("log.dirs", "/one,/two"), one_turn]);
    let spec = MoverSpec {
        config: Arc::new(ArcSwap::from_pointee(config)),
        logs: logs.clone(),
        table: table.clone(),
        clock: Clock::System,
        placed: Port::nowhere(),
    };
    Mover::new(spec, DeathWatch::nobody()).start()
}

#[test]
fn a_move_that_fails_releases_its_permit() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(log_manager(files.clone()));
        let table = Arc::new(PartitionTable::default());
        let mover = mover(&logs, &table);
        // Three replicas: one whose actor is down, one whose log has failed, and one whose topic was deleted.
        let [down, failed, deleted] = [0, 1, 2].map(replica_of);
        for replica in [&down, &failed] {
            table.change(|table| table.insert(replica.clone()));
        }
        failed.set_offline(Cause::DirectoryFailed);
        for replica in [&down, &failed, &deleted] {
            let left = format!("{}-future", replica.name);
            files.create_dir(&Path::new("/two").join(&left)).unwrap();
            mover.send(Resume { replica: replica.clone(), to: 1, left }).await.unwrap();
        }
        let has_copy = |replica: &Replica| {
            files.list(&Path::new("/two").join(format!("{}-future", replica.name))).is_ok()
        };
        until(|| !has_copy(&deleted)).await;
        assert!(has_copy(&down) && has_copy(&failed), "there may be no other");
        table.moving(&failed.id).expect("it waits for the next start").cancel();
        until(|| !has_copy(&failed)).await;
    });
}

#[test]
fn an_append_that_arrives_during_the_swap_is_written_by_the_next_actor() {
    System::new().block_on(async {
        let (replica, _top) = running().await;
        let append = || {
            let (reply, answer) = oneshot::channel();
            let mut batch = BatchBuilder::new();
            batch.append(NOW, None, Some(b"value"));
            replica.append(Append::from_client(batch.build(), reply)).map(|()| answer)
        };
        let moved = replica.clone();
        let (finish, finished) = std::sync::mpsc::channel();
        let swap = move |log| {
            moved.set_log_dir(1);
            finished.recv().map(|()| log).map_err(|_| ErrorCode::KafkaStorageError.into())
        };
        replica.exchange_log(Box::new(swap)).await.unwrap();
        until(|| replica.log_dir() == 1).await;
        let first = replica.actor().get();
        let mut answers = vec![append().unwrap()];
        finish.send(()).unwrap();
        // More arrive while no actor is up.
        while replica.actor().get() == first {
            if !replica.actor().is_up() {
                answers.push(append().unwrap());
            }
            tokio::task::yield_now().await;
        }
        answers.push(append().unwrap());
        for (offset, answer) in (0..).zip(answers) {
            assert_eq!(answer.await.unwrap().unwrap().last_offset, offset);
        }
    });
}

#[test]
fn a_power_loss_does_not_leave_the_copy_of_a_new_log_without_the_log() {
    let files = MemoryFiles::new();
    let fixture = Fixture::new(files.clone());
    let _log = fixture.open();
    let _copy = open(&fixture.logs, &fixture.begin_move(), 0, NOW).unwrap();
    for seed in 0..20 {
        let found = Fixture::new(files.after_power_loss(seed)).directories();
        assert!(found.contains(&(0, Directory::Partition(fixture.replica.name.clone()))), "{seed}");
    }
}

#[test]
fn damage_that_a_move_meets_is_repaired() {
    System::new().block_on(async {
        let files = MemoryFiles::new();
        let logs = Arc::new(log_manager(files.clone()));
        let replica = replica_of(0);
        let table = table_with(&replica);
        let partition = PartitionRegistration {
            replicas: vec![1, 2, 3],
            directories: vec![DIRECTORY_UNASSIGNED; 3],
            isr: vec![1, 2, 3],
            leader: 2,
            leader_epoch: 3,
            ..Default::default()
        };
        replica.update(1, 0, &partition);
        let _top = start(spec(&logs, &replica, &Opening::new(2, 2))).await;
        replica.with_log(|log| write(log, 10, 0)).await.unwrap();
        let segment = files.open(Path::new("/one/t-0/00000000000000000000.log")).unwrap();
        segment.write_at(&[1], 300).unwrap();
        let mover = mover(&logs, &table);
        let name = replica.name.clone();
        let path = PathBuf::from("/two");
        assert_eq!(mover.send(AlterLogDir { name, path }).await, Ok(Ok(())));
        until(|| replica.damage.lock().is_some()).await;
    });
}

#[test]
fn a_copy_takes_no_plain_records_after_the_topic_got_a_master_key() {
    let (fixture, _log) = Fixture::with_records(MemoryFiles::new(), 3);
    let moving = fixture.begin_move();
    let mut future = open(&fixture.logs, &moving, 0, NOW).unwrap();
    let own = [("encryption.key".to_owned(), "missing".to_owned())].into();
    let topic = LogConfig::lenient(&config(), &own);
    fixture.replica.set_settings(ReplicaSettings::new(Arc::new(topic), &config()));
    let refused = copy(&mut future, fixture.replica.shared_view(), NOW).unwrap_err();
    assert_eq!((refused.code(), future.log.log_end_offset()), (ErrorCode::KafkaStorageError, 0));
}

/// A move copies only batches, and no batch has the new leader epoch yet. If the move lost the epoch, followers that
/// name it would be refused until the next write.
#[test]
fn a_leader_that_has_not_written_knows_its_epoch_after_a_move() {
    let (fixture, log) = Fixture::with_records(MemoryFiles::new(), 10);
    fixture.replica.set_leadership(1, true, 5);
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    let log = fixture.take_over(&moving, log, future);
    let ends = [3, 4, 5].map(|epoch| log.view().end_offset_for_epoch(epoch));
    assert_eq!(ends, [Some((3, 10)), Some((3, 10)), Some((5, 10))]);
}

/// Such records would be lost: the next start uses the future log, because the metadata names its directory.
#[test]
fn a_log_takes_no_records_while_its_copy_may_have_its_name() {
    let mut offline = 0;
    for (renames, syncs) in (0..8).flat_map(|renames| (0..8).map(move |syncs| (renames, syncs))) {
        let files = MemoryFiles::new();
        let (fixture, log) = Fixture::with_records(files.clone(), 3);
        let moving = fixture.begin_move();
        let future = open(&fixture.logs, &moving, 0, NOW).unwrap();
        files.fail_after(renames, Call::Rename, std::io::ErrorKind::Other);
        files.fail_after(syncs, Call::SyncDir, std::io::ErrorKind::Other);
        drop(swap(&fixture.logs, &moving, log, future, NOW));
        let has_two = fixture.replica.log_dir() == 0 && files.list(Path::new("/two/t-0")).is_ok();
        assert!(!has_two || fixture.replica.is_offline(), "rename {renames}, sync {syncs}");
        offline += usize::from(has_two);
    }
    assert!(offline > 0, "the copy has always got its name back");
}

#[test]
fn the_copy_of_a_diskless_log_keeps_nothing_that_the_log_has_deleted() {
    let fixture = Fixture::new(MemoryFiles::new());
    let mut settings = ReplicaSettings::clone(&fixture.replica.settings());
    Arc::make_mut(&mut settings.log).diskless = true;
    fixture.replica.set_settings(settings);
    let mut log = fixture.open();
    write(&mut log, 3, 0);
    log.roll(None, NOW).unwrap();
    write(&mut log, 3, 3);
    let moving = fixture.begin_move();
    let mut future = fixture.copied(&moving);
    log.delete_records(3).unwrap();
    assert_eq!(log.retain(NOW).unwrap().segments, 1);
    fixture.catch_up(&mut future);
    let (log, outcome) = swap(&fixture.logs, &moving, log, future, NOW).unwrap();
    let Swapped::NotYet(mut future) = outcome else { panic!("the copy must begin again") };
    fixture.catch_up(&mut future);
    let log = fixture.take_over(&moving, log, *future);
    assert_eq!(log.view().segments()[0].base_offset(), 3);
}

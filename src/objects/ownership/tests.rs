//! Brokers and copies of their disks, with one store in memory.

use tokio::task::JoinHandle;

use super::*;
use crate::object_store::Memory;
use vltava_log::files::disk::Disk;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::clock::Clock;

const NAME: &str = "owner";

/// The metadata of a cluster, which all its brokers see.
type Cluster = Arc<Mutex<Facts>>;

struct Broker {
    ownership: Arc<Ownership>,
    task: JoinHandle<()>,
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn new_disk() -> MemoryFiles {
    let files = MemoryFiles::new();
    files.create_dir("/logs".as_ref()).expect("there is room");
    files
}

fn start(memory: &Memory, cluster: &Cluster, disk: &MemoryFiles) -> Broker {
    let incarnation_id = Uuid::random();
    cluster.lock().brokers.insert(incarnation_id);
    let record = Record { files: Arc::new(disk.clone()), dirs: vec!["/logs".into()], name: NAME };
    let cluster = cluster.clone();
    let ownership = Ownership::new("id", incarnation_id, record, move || cluster.lock().clone());
    let task = tokio::spawn(ownership.clone().keep(memory.store(), String::new()));
    Broker { ownership, task }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_a_running_broker_owns_nothing() {
    let memory = Memory::new(Clock::System);
    let disk = new_disk();
    let original = start(&memory, &Cluster::default(), &disk);
    assert_eq!(original.ownership.confirm().await, Ok(()));

    let copy = start(&memory, &Cluster::default(), &disk.after_kill());
    let refusal = copy.ownership.confirm().await.expect_err("it is a copy");
    assert!(refusal.contains("another running cluster"), "{refusal}");
    assert!(copy.ownership.is_contested() && original.ownership.is_owner());

    // The original may only be down for a while.
    drop(original);
    sleep(Duration::from_secs(60)).await;
    assert!(!copy.ownership.is_owner() && !copy.ownership.is_contested());
    assert_eq!(start(&memory, &Cluster::default(), &disk).ownership.confirm().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_a_new_disk_is_named_by_the_others_and_can_go_on_alone() {
    let memory = Memory::new(Clock::System);
    let cluster = Cluster::default();
    let first = start(&memory, &cluster, &new_disk());
    assert_eq!(first.ownership.confirm().await, Ok(()));
    let disk = new_disk();
    let second = start(&memory, &cluster, &disk);
    assert_eq!(second.ownership.confirm().await, Ok(()));

    drop(first);
    sleep(Duration::from_secs(5)).await;
    drop(second);
    assert_eq!(start(&memory, &cluster, &disk).ownership.confirm().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_cannot_register_does_not_take_its_own_cluster_for_a_rival() {
    let memory = Memory::new(Clock::System);
    let cluster = Cluster::default();
    let first = start(&memory, &cluster, &new_disk());
    assert_eq!(first.ownership.confirm().await, Ok(()));

    // The controllers are down.
    let second = start(&memory, &cluster, &new_disk());
    cluster.lock().brokers.remove(&second.ownership.incarnation_id);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(second.ownership.conflict(), None);
    assert!(second.ownership.is_contested() && !second.ownership.is_owner());

    cluster.lock().brokers.insert(second.ownership.incarnation_id);
    assert_eq!(second.ownership.confirm().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_of_all_a_broker_waits_for_the_one_that_knows_the_last_claim() {
    let memory = Memory::new(Clock::System);
    let cluster = Cluster::default();
    let disk = new_disk();
    assert_eq!(start(&memory, &cluster, &disk).ownership.confirm().await, Ok(()));

    let unaware = start(&memory, &cluster, &new_disk());
    sleep(Duration::from_millis(600)).await;
    let _last_writer = start(&memory, &cluster, &disk);
    assert_eq!(unaware.ownership.confirm().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn old_disks_own_the_objects_once_they_have_adopted_the_claim() {
    let memory = Memory::new(Clock::System);
    let disk = new_disk();
    let original = start(&memory, &Cluster::default(), &disk);
    assert_eq!(original.ownership.confirm().await, Ok(()));
    let old_disk = disk.after_kill();
    sleep(Duration::from_secs(5)).await;
    drop(original);

    let cluster = Cluster::default();
    let restored = start(&memory, &cluster, &old_disk);
    let refusal = restored.ownership.confirm().await.expect_err("the disks are old");
    let (_, id) = refusal.rsplit_once('=').expect("it names the claim");
    cluster.lock().adopted.push(id.parse().expect("it is an id"));
    sleep(Duration::from_secs(1)).await;
    assert!(restored.ownership.is_owner());

    // A copy inherits the setting, which is of no use to it.
    let settings = Cluster::new(Mutex::new(cluster.lock().clone()));
    assert!(start(&memory, &settings, &old_disk.after_kill()).ownership.confirm().await.is_err());
}

#[test]
fn the_record_counts_only_in_the_directory_for_which_it_was_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let record = Record { files: Arc::new(Disk), dirs: vec![folder.path().into()], name: NAME };
    assert!(record.write(&[Uuid::ONE]));
    assert_eq!(record.read(), [Uuid::ONE]);

    // The file of a directory that was created in 1970. Some file systems keep no such time.
    std::fs::write(folder.path().join(NAME), format!("1\n{}\n", Uuid::ONE)).expect("it is written");
    let has_times = folder.path().metadata().and_then(|metadata| metadata.created()).is_ok();
    assert_eq!(record.read().is_empty(), has_times);
}

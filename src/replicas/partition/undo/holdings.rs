//! Lists the folders that a broker keeps for `vltava undo`, and adds those for lost offsets.

use std::io;
use std::sync::Arc;

use crate::partition::purge;
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_log::manager::LogManager;
use vltava_log::undo::{self as files, Front};
use vltava_metadata::{Image, undo};
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, is_internal_topic};
use vltava_protocol::undo::{Act, Cause, Change, Held, Holdings, LostOffsets, Note};

/// The most notes on lost offsets in one partition, and about one group among them.
const NOTES_MAX: usize = 256;
const GROUP_NOTES_MAX: usize = 8;

/// The acts and the folders that this broker knows. With a topic's name, the traces of its deleted records too.
pub async fn holdings(
    (table, logs): (&Arc<PartitionTable>, &Arc<LogManager>),
    image: &Arc<Image>,
    traced: Option<&str>,
) -> Holdings {
    let acts = undo::acts(image, "").map(|(key, act)| (key.clone(), act)).collect();
    let mut all = Holdings { acts, ..Holdings::default() };
    for (log_dir, device) in logs.devices().iter().enumerate() {
        let mut replicas =
            table.filtered(|replica| replica.log_dir() == log_dir && !replica.is_offline());
        let own = logs.clone();
        let with_folders = device.run(move || {
            let has = |it: &Arc<Replica>| {
                files::folders(&**own.files(), &own.path_of(log_dir, &it.name)?)
            };
            replicas.retain(|replica| has(replica).is_ok_and(|folders| !folders.is_empty()));
            replicas
        });
        let replicas = with_folders.await.unwrap_or_default();
        let named = table.filtered(|it| it.log_dir() == log_dir && Some(&*it.name.topic) == traced);
        for replica in replicas.iter().chain(&named) {
            // The offsets of a log are known only while it is open.
            drop(device.unless_stuck(replica.view()).await);
        }
        let (own, image, topic) = (logs.clone(), image.clone(), traced.map(str::to_owned));
        let read = device.run(move || {
            let traces = topic.map(|topic| purge::traces(&own, log_dir, &topic, &named));
            Ok::<_, io::Error>((held(&own, log_dir, &replicas, &image)?, traces.transpose()?))
        });
        match read.await {
            Ok(Ok((held, traces))) if logs.is_working(log_dir) => {
                all.held.extend(held);
                all.traces.extend(traces.into_iter().flatten());
            }
            _ => all.unread.push(logs.dirs()[log_dir].path().display().to_string()),
        }
    }
    for replica in table.filtered(|replica| Some(&*replica.name.topic) == traced) {
        all.starts.push((
            replica.id.topic_id,
            replica.id.partition,
            replica.shared_view().log_start_offset(),
        ));
    }
    if let Some((tier, topic)) = table.tier().zip(traced) {
        let is_its = |act: &Act| matches!(&act.change, Change::Topic(it) if it.name == topic);
        let is_known = image.topics.by_name(topic).is_some() || all.acts.values().any(is_its);
        all.in_store = purge::in_store(tier, topic, is_known).await;
    }
    let mut names: Vec<_> =
        all.held.iter().map(|held| held.note.topic.as_str()).chain(traced).collect();
    let is_left_out =
        |name: &&str| undo::obstacle(image, name).is_some() && !is_internal_topic(name);
    names.extend(image.topics.iter().map(|topic| &*topic.name).filter(is_left_out));
    names.sort_unstable();
    names.dedup();
    all.topics = names
        .iter()
        .filter_map(|name| Some(undo::describe(image, image.topics.by_name(name)?)))
        .collect();
    all
}

fn held(
    logs: &LogManager,
    log_dir: usize,
    replicas: &[Arc<Replica>],
    image: &Image,
) -> io::Result<Vec<Held>> {
    let (disk, mut all) = (&**logs.files(), Vec::new());
    for kept in logs.kept().iter().filter(|kept| kept.log_dir == log_dir && kept.whole.is_some()) {
        let Some(note) = files::read_note(disk, &kept.path) else { continue };
        let Cause::Topic(whole) = note.cause.clone() else { continue };
        all.push(Held {
            note,
            epoch: whole.epoch,
            is_complete: whole.is_complete,
            replicas: Vec::new(),
        });
    }
    for replica in replicas {
        let (dir, id) = (logs.path_of(log_dir, &replica.name)?, replica.id);
        let Some((view, partition)) =
            replica.open_view().zip(image.topics.partition_by_id(id.topic_id, id.partition))
        else {
            continue;
        };
        let folders = files::folders(disk, &dir)?;
        for (at, (_, note)) in folders.iter().enumerate() {
            let mut note = note.clone();
            if note.topic != OFFSETS_TOPIC {
                let offsets =
                    Front::of(disk, &dir, &folders[at..], view.log_start_offset())?.offsets;
                (note.start, note.end) = (offsets.start, offsets.end);
            }
            let (epoch, is_complete) =
                (Some(partition.leader_epoch), replica.history().is_complete);
            if note.start < note.end || note.topic == OFFSETS_TOPIC {
                all.push(Held { note, epoch, is_complete, replicas: partition.replicas.clone() });
            }
        }
    }
    Ok(all)
}

/// Writes a note on lost offsets into the directory of their partition of `__consumer_offsets`. Waits for the disk.
pub fn keep_offsets(
    logs: &LogManager,
    replica: &Replica,
    lost: Vec<LostOffsets>,
    now: Millis,
) -> io::Result<()> {
    let (disk, dir) = (&**logs.files(), logs.path_of(replica.log_dir(), &replica.name)?);
    let mut known = files::folders(disk, &dir)?;
    let is_alike = |note: &Note| match (&note.cause, lost.as_slice()) {
        (Cause::Offsets(earlier), [new]) => {
            earlier.iter().all(|it| (&it.group, it.how) == (&new.group, new.how))
        }
        _ => false,
    };
    let alike: Vec<_> = known.iter().filter(|(_, note)| is_alike(note)).collect();
    // Of a series, the first notes have the state before it, and the last ones that before a fresh mistake.
    let middle = alike.get(GROUP_NOTES_MAX / 2).copied().filter(|_| alike.len() >= GROUP_NOTES_MAX);
    if let Some((folder, _)) = middle.or(known.first().filter(|_| known.len() >= NOTES_MAX)) {
        files::remove(disk, folder)?;
    }
    let (topic, partition) = (replica.name.topic.clone(), replica.name.partition);
    let note = Note { topic, partition, since: now, start: 0, end: 0, cause: Cause::Offsets(lost) };
    files::add_folder(disk, &dir, &mut known, note)
}

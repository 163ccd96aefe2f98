//! Merges the brokers' answers into one list of acts, the destructive changes that `vltava undo`
//! shows. Pure.
//!
//! For `undo.window.ms` after an act, called the window, brokers keep what it has deleted. Each
//! replica puts its deleted records into a folder ([`UndoFolder`]), which is called a copy here, with a
//! note on what they are and why they were deleted. A *limit* is a setting that deletes records: a
//! retention or cleanup policy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Survey, counted};
use vltava_client::admin::settings::TOPIC;
use vltava_protocol::acl::Acl;
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId, TopicId};
use vltava_protocol::undo::{
    Cause, Change, DestructiveChange, How, Limits, LostOffsets, Source, Topic, UndoFolder,
};
use vltava_protocol::wire::records::checksum;

/// Deletions in several partitions within this time count as one act.
const TOGETHER_MS: Millis = 10_000;

/// An act in the list.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Eight hex digits that stay the same for as long as the act is listed.
    pub id: String,
    /// When the act happened, in milliseconds since the Unix epoch.
    pub time: Millis,
    /// The principal that asked for the act; empty if there was none.
    pub who: String,
    /// The name of the affected topic or group; empty for other acts.
    pub subject: String,
    /// A description of the act for people.
    pub what: String,
    /// Says why the act cannot be undone, or that it has been. `None` if it can be undone.
    pub remark: Option<String>,
    /// If the act is itself a step of an undo: the id of the act that it takes back.
    pub(super) undoes: Option<String>,
    /// Whether a command has taken the act back, or has begun to.
    pub(super) is_undone: bool,
    pub(super) kind: Kind,
}

/// The things that an act has destroyed.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    /// A whole topic.
    Topic(Lost),
    /// The records that DeleteRecords has removed from the start of a topic's logs.
    Records(Lost),
    /// The earlier retention or cleanup policy, and the records that each topic has lost since.
    Limits(Limits, Vec<Lost>),
    Acls(Vec<Acl>),
    /// The committed offsets of a group.
    Offsets(LostOffsets),
}

/// The records that one topic has lost, and the copies of them that brokers have kept.
#[derive(Clone, Debug)]
pub(super) struct Lost {
    pub(super) topic: Topic,
    /// When the topic first lost records from the start of its logs. `None` if the whole topic was
    /// deleted.
    pub(super) since: Option<Millis>,
    /// The copies of each partition, the best first.
    pub(super) copies: BTreeMap<PartitionId, Vec<(NodeId, UndoFolder)>>,
    /// The time of the deletion.
    pub(super) time: Millis,
    /// The last restoration of the records: the key of its act, the new topic's name, and its source.
    pub(super) restored: Option<(String, String, Source)>,
    pub(super) times_restored: usize,
    /// If undo has replaced this topic with a restored one of the same name: the name under which
    /// this topic's records are to return.
    pub(super) moves_to: Option<String>,
}

/// The kept folders of one act by topic name, each with the broker that has it.
type FoldersByTopic<'a> = BTreeMap<&'a str, Vec<(NodeId, &'a UndoFolder)>>;

/// The earlier restorations, indexed by topic id.
#[derive(Default)]
struct Restorations<'a> {
    /// The restorations of each topic's records, as in [`Survey::restorations`].
    by_topic: BTreeMap<TopicId, Vec<(&'a str, &'a str, &'a Source)>>,
    /// For each topic that undo has replaced: the source of the topic that took its name.
    moves: BTreeMap<TopicId, &'a Source>,
}

/// Returns a key by which the better of two copies of a partition is the greater.
///
/// Being whole counts most: a replica that was in sync, and has synced its log, has all committed
/// records.
pub(super) fn rank(held: &UndoFolder) -> impl Ord + use<> {
    let is_whole = held.is_complete && held.epoch.is_some();
    let note = &held.note;
    match note.cause {
        Cause::Topic(_) => {
            (is_whole, held.epoch, note.end, note.start - held.given_up, -held.given_up)
        }
        // For records from the start of a log: an empty copy is worst. Otherwise prefer a copy that
        // reaches the end of what the act took, and then the one that starts earliest.
        _ if note.start >= note.end => (false, None, -note.start, note.end, 0),
        _ => {
            // Of two equal copies, that of a present replica is better: the other broker may be leaving.
            let is_replica = !held.replicas.is_empty();
            (
                is_whole,
                Some(held.taken_to.is_none().into()),
                -note.start,
                note.end,
                is_replica.into(),
            )
        }
    }
}

/// The offsets that an act has taken from one replica, including those that are no longer kept.
fn taken_offsets(held: &UndoFolder) -> Range<Offset> {
    held.note.start - held.given_up..held.taken_to.unwrap_or(held.note.end)
}

impl Lost {
    /// The number of offsets in the best copies.
    pub(super) fn records(&self) -> Offset {
        let best = self.copies.values().filter_map(|copies| copies.first());
        best.filter(|(_, held)| held.note.end < Offset::MAX)
            .map(|(_, held)| held.note.end - held.note.start)
            .sum()
    }

    /// The offsets that the act is known to have taken from a partition, and that its best copy lacks.
    pub(super) fn lacking(&self, partition: PartitionId) -> Vec<Range<Offset>> {
        let copies = self.copies.get(&partition).map_or(&[][..], Vec::as_slice);
        let Some((_, best)) = copies.first() else { return Vec::new() };
        let mut taken = taken_offsets(best);

        // For records from the start of a log, the best copy may be that of a replica that joined
        // later, or lags. The other copies then show how much was really taken.
        if self.since.is_some() {
            for (_, other) in copies {
                let taken_from_other = taken_offsets(other);
                taken.start = taken.start.min(taken_from_other.start);
                // A copy that a replica has left behind knows nothing of later deletions.
                if !best.is_complete || best.replicas.is_empty() {
                    taken.end = taken.end.max(taken_from_other.end);
                }
            }
        }

        let both = [taken.start..best.note.start, best.note.end..taken.end];
        both.into_iter().filter(|offsets| !offsets.is_empty()).collect()
    }

    /// The number of offsets that are known to be no longer kept.
    fn given_up(&self) -> Offset {
        self.copies
            .keys()
            .flat_map(|partition| self.lacking(*partition))
            .map(|offsets| offsets.end - offsets.start)
            .sum()
    }

    /// Whether it is certain that the deleted topic had no records.
    pub(super) fn is_empty(&self) -> bool {
        let best = self.copies.values().filter_map(|copies| copies.first());
        let empty = best.filter(|(_, held)| {
            held.is_complete && held.epoch.is_some() && held.note.start == held.note.end
        });
        empty.count() == self.topic.partitions
    }

    pub(super) fn is_masked(&self) -> bool {
        self.topic.settings.get("masked.tags").is_some_and(|tags| !tags.trim().is_empty())
    }

    /// Says that the records were restored, or why they cannot be. `None` if they can be.
    fn remark(&self) -> Option<String> {
        let topic = &self.topic;
        let is_masked = self.is_masked();
        match (&self.restored, &topic.obstacle) {
            (Some((_, name, _)), _) => Some(format!("restored as {name}")),
            (_, Some(kind)) => Some(format!("cannot be undone: the topic is {kind}")),
            _ if self.copies.is_empty() || (self.since.is_some() && self.records() == 0) => {
                Some("cannot be undone: no copy is left".to_owned())
            }
            _ if is_masked && self.since.is_some() => {
                Some("the records cannot return: the topic has masked fields".to_owned())
            }
            _ => None,
        }
    }
}

impl Entry {
    /// Whether one of `brokers` has deleted records of this act that none of the others has.
    pub(super) fn needs_one_of(&self, brokers: &BTreeSet<NodeId>) -> bool {
        let losses = match &self.kind {
            Kind::Topic(lost) | Kind::Records(lost) => std::slice::from_ref(lost),
            Kind::Limits(_, losses) => losses.as_slice(),
            Kind::Acls(_) | Kind::Offsets(_) => &[],
        };
        losses.iter().flat_map(|lost| lost.copies.values()).any(|copies| {
            let has_too = |offsets: &Range<Offset>| {
                let mut others = copies.iter().filter(|(id, _)| !brokers.contains(id));
                others.any(|(_, other)| {
                    other.note.start <= offsets.start && offsets.end <= other.note.end
                })
            };
            let own = copies.iter().filter(|(id, _)| brokers.contains(id));
            own.map(|(_, copy)| copy.note.start..copy.note.end)
                .any(|offsets| !offsets.is_empty() && !has_too(&offsets))
        })
    }
}

/// Builds the entry that lists an act. Whether the act is undone, or cannot be, follows from `kind`.
///
/// `identity` is any text that tells the act from all others, and yields its id. `who` is the
/// principal, `subject` the topic or group, and `what` the description for people.
fn new_entry(
    identity: &str,
    time: Millis,
    who: &str,
    subject: &str,
    what: String,
    kind: Kind,
) -> Entry {
    let remark = match &kind {
        Kind::Topic(lost) | Kind::Records(lost) => lost.remark(),
        Kind::Limits(_, lost) => lost.iter().find_map(Lost::remark),
        Kind::Acls(_) | Kind::Offsets(_) => None,
    };
    let is_undone = match &kind {
        Kind::Topic(lost) | Kind::Records(lost) => lost.restored.is_some(),
        Kind::Limits(_, lost) => lost.iter().any(|lost| lost.restored.is_some()),
        Kind::Acls(_) | Kind::Offsets(_) => false,
    };

    let id = act_id(identity);
    let who = who.to_owned();
    let subject = subject.to_owned();
    Entry { id, time, who, subject, what, remark, undoes: None, is_undone, kind }
}

fn act_id(identity: &str) -> String {
    format!("{:08x}", checksum(identity.as_bytes()))
}

/// Marks the steps of undo, and the acts that they take back.
fn mark_steps(entries: &mut [Entry]) {
    let undone = BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.undoes.clone()));
    for entry in entries {
        if let Some(act) = &entry.undoes {
            entry.remark.get_or_insert_with(|| format!("a step in the undo of {act}"));
        } else if undone.contains(&entry.id) {
            entry.is_undone = true;
            if matches!(entry.kind, Kind::Offsets(_)) {
                entry.remark = Some("undone".to_owned());
            }
        }
    }
}

impl Survey {
    /// The acts that are within their window, or whose records are still kept, the oldest first.
    pub fn entries(&self) -> Vec<Entry> {
        let restorations = self.index_restorations();
        let mut entries = self.metadata_entries(&restorations);
        entries.extend(self.delete_records_entries(&restorations));
        entries.extend(self.offset_entries());
        entries.sort_by_key(|entry| entry.time);
        // Undoing an act can cause further acts. Mark those as steps of an undo, and mark the acts
        // that they take back as undone.
        mark_steps(&mut entries);

        // A change of limits cannot be undone once its topic is gone. Go from new to old, so that
        // only later deletions count.
        let mut deleted = BTreeSet::new();
        for Entry { subject, remark, kind, .. } in entries.iter_mut().rev() {
            match kind {
                // A topic does not count as gone if undo has restored it, or if undo has deleted
                // it only to free its name, and brings its records back under `moves_to`.
                Kind::Topic(lost) if lost.restored.is_none() && lost.moves_to.is_none() => {
                    deleted.insert(subject.clone());
                }
                Kind::Limits(..) if deleted.contains(subject) => {
                    *remark = Some("cannot be undone: the topic was deleted since".to_owned());
                }
                _ => {}
            }
        }
        entries
    }

    /// Lists the acts by which groups have lost offsets. Offsets that went with a deleted topic
    /// belong to that topic's entry.
    fn offset_entries(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (broker, held) in self.folders() {
            let Cause::Offsets(groups) = &held.note.cause else { continue };
            for lost in groups.iter().filter(|lost| lost.how != How::WithTopic) {
                let LostOffsets { group, how, who, positions, undoes } = lost;
                let what = format!(
                    "group {group}: {} {}",
                    counted(positions.len(), "offset"),
                    how.words()
                );
                let identity = format!("{broker} {} {group}", held.note.since);
                let kind = Kind::Offsets(lost.clone());
                let entry = new_entry(&identity, held.note.since, who, group, what, kind);
                entries.push(Entry { undoes: undoes.clone(), ..entry });
            }
        }
        entries
    }

    fn index_restorations(&self) -> Restorations<'_> {
        let mut index = Restorations::default();
        for restoration @ (_, _, source) in self.restorations() {
            index.by_topic.entry(source.topic_id).or_default().push(restoration);
            index.moves.extend(source.namesake.map(|id| (id, source)));
        }
        index
    }
}

impl Restorations<'_> {
    /// Describes what `topic` has lost: the kept copies of each partition, the best first, and any
    /// earlier restoration of these records.
    ///
    /// `folders` are those of one act, each with its broker. `deleted_at` is the time at which the
    /// whole topic was deleted, or `None` if it has only lost records from the start of its logs.
    fn lost(
        &self,
        topic: &Topic,
        folders: Vec<(NodeId, &UndoFolder)>,
        deleted_at: Option<Millis>,
    ) -> Lost {
        // When the topic first lost records from the start of its logs. A deleted topic has `None`.
        let since = if deleted_at.is_none() {
            folders.iter().map(|(_, folder)| folder.note.since).min()
        } else {
            None
        };
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for (broker, folder) in folders {
            copies.entry(folder.note.partition).or_default().push((broker, folder.clone()));
        }
        // The best copy is above all one that is known to have all committed records.
        for partition_copies in copies.values_mut() {
            partition_copies.sort_by_key(|(_, folder)| std::cmp::Reverse(rank(folder)));
        }

        // A topic can lose records several times. `since` tells which loss a restoration was for.
        let restorations: Vec<_> = self
            .by_topic
            .get(&topic.id)
            .into_iter()
            .flatten()
            .filter(|(.., source)| source.since == since)
            .collect();
        // The latest restoration: its key in the metadata, the topic that it created, and its
        // source.
        let restored = restorations
            .last()
            .map(|(key, name, source)| ((*key).to_owned(), (*name).to_owned(), (*source).clone()));
        // Undo may itself have deleted this topic, to give its name back to a restored one. That
        // restoration has recorded the name under which this topic's records are to return.
        let moves_to = self.moves.get(&topic.id).and_then(|source| source.namesake_as.clone());
        let time = deleted_at.or(since).unwrap_or_default();
        Lost {
            topic: topic.clone(),
            since,
            copies,
            time,
            restored,
            times_restored: restorations.len(),
            moves_to,
        }
    }

    /// The entry of a deleted topic.
    fn deletion(&self, key: &str, act: &DestructiveChange, lost: Lost) -> Entry {
        let name = lost.topic.name.clone();
        let gave_way_to = self.moves.get(&lost.topic.id);
        let verb = if gave_way_to.is_some() { "replaced by undo" } else { "deleted" };
        let size = if lost.copies.is_empty() {
            String::new()
        } else {
            format!(", with {}", counted(lost.records(), "record"))
        };
        let what = format!("topic {name}: {verb}{size}");
        let undoes = gave_way_to.map(|source| act_id(&format!("{UNDO}topic:{}", source.topic_id)));
        Entry { undoes, ..new_entry(key, act.time, &act.who, &name, what, Kind::Topic(lost)) }
    }
}

impl Survey {
    /// Groups the kept folders by act, and then by topic name. The key of an act is the id of the
    /// deleted topic, or the metadata key of the change of limits.
    fn folders_by_act(&self) -> BTreeMap<String, FoldersByTopic<'_>> {
        let mut by_act = BTreeMap::<_, FoldersByTopic<'_>>::new();
        for (broker, held) in self.folders() {
            let act = match &held.note.cause {
                Cause::Topic(whole) => whole.topic_id.to_string(),
                Cause::Limits(key) => key.clone(),
                _ => continue,
            };
            let by_topic = by_act.entry(act).or_default();
            by_topic.entry(&held.note.topic).or_default().push((broker, held));
        }
        by_act
    }

    /// Lists the acts that the controller has stored: deleted topics, changed limits and removed
    /// ACLs. An act is listed while it is within the window, or while records of it are kept.
    fn metadata_entries(&self, restorations: &Restorations<'_>) -> Vec<Entry> {
        let (now, window_ms) = self.time_and_window();
        // The kept folders, by act and then by topic name. The key of an act in this map is the id
        // of the deleted topic, or the metadata key of the change of limits.
        let mut by_act = self.folders_by_act();

        let mut entries = Vec::new();
        let mut acls_by_request = BTreeMap::new();
        // The acts are taken from the answer of the broker with the newest metadata.
        for (key, act) in &self.newest().acts {
            let is_recent = now.saturating_sub(act.time) <= window_ms;
            match &act.change {
                Change::Topic(topic) => {
                    let by_topic = by_act.remove(&topic.id.to_string()).unwrap_or_default();
                    let folders = by_topic.into_values().flatten().collect();
                    let lost = restorations.lost(topic, folders, Some(act.time));
                    if is_recent || !lost.copies.is_empty() {
                        // If no copy is known, the entry mentions the folders whose notes cannot
                        // be read, since a copy may be among them.
                        entries.push(self.with_unreadable(restorations.deletion(key, act, lost)));
                    }
                }
                Change::Limits(limits) => {
                    // A limit of the brokers can hit many topics. Those deleted since are skipped.
                    let mut lost = Vec::new();
                    for (name, folders) in by_act.remove(key).unwrap_or_default() {
                        let Some(topic) = self.topic(name) else { continue };
                        let deleted_at = None;
                        lost.push(Lost {
                            time: act.time,
                            ..restorations.lost(topic, folders, deleted_at)
                        });
                    }

                    // The topic may have returned under another name, with these settings.
                    let mut limits = limits.clone();
                    if limits.resource_type == TOPIC
                        && let [only] = lost.as_slice()
                    {
                        limits.resource.clone_from(&only.topic.name);
                    }
                    let limits = &limits;

                    if is_recent || !lost.is_empty() {
                        let what = format!("{}; {}", changed(limits), self.loss(limits, &lost));
                        let kind = Kind::Limits(limits.clone(), lost);
                        let entry =
                            new_entry(key, act.time, &act.who, &limits.resource, what, kind);
                        entries.push(Entry { undoes: act.undoes.clone(), ..entry });
                    }
                }
                Change::Acls(removed) if is_recent => {
                    // The acts of one request share their key up to the last colon, and make one entry.
                    let request = key.rsplit_once(':').map_or(key.as_str(), |(request, _)| request);
                    let (_, request_acls) =
                        acls_by_request.entry(request).or_insert((act, Vec::new()));
                    request_acls.extend(removed.iter().cloned());
                }
                // An old removal of ACLs has expired, and a restoration destroys nothing.
                Change::Acls(_) | Change::Restored(..) => {}
            }
        }

        for (request, (first_act, acls)) in acls_by_request {
            let example = acls.first().map(|acl: &Acl| {
                format!(", such as one of {} for {}", acl.principal, acl.resource_name)
            });
            let what =
                format!("{} removed{}", counted(acls.len(), "ACL"), example.unwrap_or_default());
            let DestructiveChange { time, who, .. } = first_act;
            entries.push(new_entry(request, *time, who, "", what, Kind::Acls(acls)));
        }
        entries
    }

    /// A deleted topic without a known copy may still have one among the folders whose notes cannot be read.
    fn with_unreadable(&self, mut entry: Entry) -> Entry {
        if let Kind::Topic(Lost { topic, copies, restored: None, .. }) = &entry.kind
            && copies.is_empty()
            && topic.obstacle.is_none()
            && self.unreadable().next().is_some()
        {
            entry.remark = Some("cannot be undone: no copy has a readable note".to_owned());
        }
        entry
    }

    /// Says how many of the records that a change of limits has deleted are still kept.
    fn loss(&self, limits: &Limits, lost: &[Lost]) -> String {
        match self.topic(&limits.resource).and_then(|topic| topic.obstacle.as_ref()) {
            Some(kind) => format!("the topic is {kind}, so its records are not kept"),
            None => format!(
                "{} kept{}",
                counted(lost.iter().map(Lost::records).sum::<Offset>(), "deleted record"),
                not_kept(lost.iter().map(Lost::given_up).sum())
            ),
        }
    }

    /// Lists the acts of DeleteRecords.
    ///
    /// Such a request goes to each leader and not to the controller, so each partition has its own
    /// note. Notes of the same topic and principal within [`TOGETHER_MS`] count as one act, until a
    /// partition occurs a second time.
    fn delete_records_entries(&self, restorations: &Restorations<'_>) -> Vec<Entry> {
        let mut notes = Vec::new();
        for (broker, folder) in self.folders() {
            if let Cause::Records(who) = &folder.note.cause {
                let topic_and_principal = (folder.note.topic.as_str(), who.as_str());
                notes.push((topic_and_principal, broker, folder));
            }
        }
        notes.sort_by_key(|(topic_and_principal, _, folder)| {
            (*topic_and_principal, folder.note.since)
        });

        // Each act has its topic and principal, the time of its first note, and its folders.
        let mut acts: Vec<(_, Millis, Vec<(NodeId, &UndoFolder)>)> = Vec::new();
        for (topic_and_principal, broker, folder) in notes {
            if let Some((previous, first_time, copies)) = acts.last_mut()
                && *previous == topic_and_principal
                && folder.note.since - *first_time <= TOGETHER_MS
                && copies.iter().all(|(_, copy)| copy.note.partition != folder.note.partition)
            {
                copies.push((broker, folder));
            } else {
                acts.push((topic_and_principal, folder.note.since, vec![(broker, folder)]));
            }
        }

        let mut entries = Vec::new();
        for ((name, who), since, copies) in acts {
            // The topic may have been deleted since.
            let Some(topic) = self.topic(name) else { continue };
            let deleted_at = None;
            let lost = restorations.lost(topic, copies, deleted_at);
            // Count both the records that are kept and those that brokers have given up.
            let records = counted(lost.records() + lost.given_up(), "record");
            let what = format!("topic {name}: {records} deleted{}", not_kept(lost.given_up()));
            // The controller has no key for this act, so its id is derived from this text.
            let identity = format!("{name} {since} {who}");
            entries.push(new_entry(&identity, since, who, name, what, Kind::Records(lost)));
        }
        entries
    }
}

fn not_kept(count: Offset) -> String {
    if count > 0 { format!(", {count} no longer kept") } else { String::new() }
}

/// A value of a setting in words.
pub(super) fn value(value: Option<&String>) -> &str {
    value.map_or("the default", String::as_str)
}

/// A change of limits in words.
fn changed(limits: &Limits) -> String {
    let resource = match (limits.resource_type, limits.resource.as_str()) {
        (TOPIC, name) => format!("topic {name}"),
        (_, "") => "all brokers".to_owned(),
        (_, id) => format!("broker {id}"),
    };
    let changes = limits.values.iter().map(|(key, (old, new))| {
        format!("{key} from {} to {}", value(old.as_ref()), value(new.as_ref()))
    });
    format!("{resource}: {}", Vec::from_iter(changes).join(", "))
}

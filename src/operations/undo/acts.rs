//! Makes one list of acts from the brokers' answers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Survey, counted};
use vltava_protocol::acl::Acl;
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId, TopicId};
use vltava_protocol::undo::{Act, Cause, Change, Held, How, Limits, LostOffsets, Source, Topic};
use vltava_protocol::wire::records::checksum;

/// Deletions in several partitions within this time count as one act.
const TOGETHER_MS: Millis = 10_000;

/// An act in the list.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its id, which stays the same while it is listed.
    pub id: String,
    /// Its time.
    pub time: Millis,
    /// The principal that has asked for it; empty if none has.
    pub who: String,
    /// The topic or the group that it has hit; empty for others.
    pub subject: String,
    /// The act in words.
    pub what: String,
    /// The reason why it cannot be undone, or that it has been.
    pub remark: Option<String>,
    /// If it is itself a step of undo: the id of the act that it takes back.
    pub(super) undoes: Option<String>,
    /// Whether a command has taken it back, or begun to.
    pub(super) is_undone: bool,
    pub(super) kind: Kind,
}

/// The things that an act has destroyed.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Topic(Lost),
    Records(Lost),
    Limits(Limits, Vec<Lost>),
    Acls(Vec<Acl>),
    Offsets(LostOffsets),
}

/// The kept records of one topic.
#[derive(Clone, Debug)]
pub(super) struct Lost {
    pub(super) topic: Topic,
    /// The time of the first loss; none if the topic was deleted.
    pub(super) since: Option<Millis>,
    /// The copies of each partition, the best first.
    pub(super) copies: BTreeMap<PartitionId, Vec<(NodeId, Held)>>,
    /// The time of the deletion.
    pub(super) time: Millis,
    /// The key of the last act that has restored them, the name of their topic then, and its source.
    pub(super) restored: Option<(String, String, Source)>,
    pub(super) times_restored: usize,
    /// If the topic has given way to a restored one: the name under which its records are to return.
    pub(super) moves_to: Option<String>,
}

/// The returns of records by the id of their topic, and the new names of topics that have given way.
#[derive(Default)]
struct Returns<'a> {
    by_topic: BTreeMap<TopicId, Vec<(&'a str, &'a str, &'a Source)>>,
    moves: BTreeMap<TopicId, &'a Source>,
}

/// The greater copy is the better one. A replica that was in sync, and has synced its log, has all committed records.
pub(super) fn rank(held: &Held) -> impl Ord + use<> {
    let is_whole = held.is_complete && held.epoch.is_some();
    let note = &held.note;
    match note.cause {
        Cause::Topic(_) => {
            (is_whole, held.epoch, note.end, note.start - held.given_up, -held.given_up)
        }
        _ if note.start >= note.end => (false, None, -note.start, note.end, 0),
        _ => (is_whole, Some(held.taken_to.is_none().into()), -note.start, note.end, 0),
    }
}

impl Lost {
    /// The number of offsets in the best copies.
    pub(super) fn records(&self) -> Offset {
        let best = self.copies.values().filter_map(|copies| copies.first());
        best.filter(|(_, it)| it.note.end < Offset::MAX)
            .map(|(_, it)| it.note.end - it.note.start)
            .sum()
    }

    /// The offsets that the act is known to have taken from a partition, and that its best copy lacks.
    pub(super) fn lacking(&self, partition: PartitionId) -> Vec<Range<Offset>> {
        let copies = self.copies.get(&partition).map_or(&[][..], Vec::as_slice);
        let Some((_, best)) = copies.first() else { return Vec::new() };
        let start = |held: &Held| held.note.start - held.given_up;
        let end = |held: &Held| held.taken_to.unwrap_or(held.note.end);
        let mut taken = start(best)..end(best);
        // The best copy of a front may be that of a replica that has come later, or lags.
        for (_, other) in copies.iter().filter(|_| self.since.is_some()) {
            taken.start = taken.start.min(start(other));
            if !best.is_complete {
                taken.end = taken.end.max(end(other));
            }
        }
        let both = [taken.start..best.note.start, best.note.end..taken.end];
        both.into_iter().filter(|offsets| !offsets.is_empty()).collect()
    }

    /// The number of offsets that are known to be no longer kept.
    fn given_up(&self) -> Offset {
        self.copies.keys().flat_map(|at| self.lacking(*at)).map(|it| it.end - it.start).sum()
    }

    /// Whether it is certain that the deleted topic had no records.
    pub(super) fn is_empty(&self) -> bool {
        let best = self.copies.values().filter_map(|copies| copies.first());
        let empty = best
            .filter(|(_, it)| it.is_complete && it.epoch.is_some() && it.note.start == it.note.end);
        empty.count() == self.topic.partitions
    }

    pub(super) fn is_masked(&self) -> bool {
        self.topic.settings.get("masked.tags").is_some_and(|tags| !tags.trim().is_empty())
    }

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

fn entry(
    identity: &str,
    (time, who): (Millis, &str),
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
    let id = id_of(identity);
    let who = who.to_owned();
    let subject = subject.to_owned();
    Entry { id, time, who, subject, what, remark, undoes: None, is_undone, kind }
}

fn id_of(identity: &str) -> String {
    format!("{:08x}", checksum(identity.as_bytes()))
}

/// Marks the steps of undo, and the acts that they take back.
fn mark_steps(all: &mut [Entry]) {
    let undone = BTreeSet::from_iter(all.iter().filter_map(|entry| entry.undoes.clone()));
    for entry in all {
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
        let returns = self.returns();
        let mut all = self.of_metadata(&returns);
        all.extend(self.of_records(&returns));
        for (broker, held) in self.held() {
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
                let entry = entry(&identity, (held.note.since, who), group, what, kind);
                all.push(Entry { undoes: undoes.clone(), ..entry });
            }
        }
        all.sort_by_key(|entry| entry.time);
        mark_steps(&mut all);
        let mut deleted = BTreeSet::new();
        for Entry { subject, remark, kind, .. } in all.iter_mut().rev() {
            match kind {
                Kind::Topic(lost) if lost.restored.is_none() && lost.moves_to.is_none() => {
                    deleted.extend([subject.clone()])
                }
                Kind::Limits(..) if deleted.contains(subject) => {
                    *remark = Some("cannot be undone: the topic was deleted since".to_owned());
                }
                _ => {}
            }
        }
        all
    }

    fn returns(&self) -> Returns<'_> {
        let mut returns = Returns::default();
        for restoration @ (_, _, source) in self.restorations() {
            returns.by_topic.entry(source.topic_id).or_default().push(restoration);
            returns.moves.extend(source.namesake.map(|id| (id, source)));
        }
        returns
    }
}

impl Returns<'_> {
    /// The kept records of a topic, with the time of its deletion if it is deleted.
    fn lost(&self, topic: &Topic, held: Vec<(NodeId, &Held)>, deleted: Option<Millis>) -> Lost {
        let since = held.iter().map(|(_, it)| it.note.since).min().filter(|_| deleted.is_none());
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for (broker, held) in held {
            copies.entry(held.note.partition).or_default().push((broker, held.clone()));
        }
        copies
            .values_mut()
            .for_each(|all| all.sort_by_key(|(_, held)| std::cmp::Reverse(rank(held))));
        let all = self.by_topic.get(&topic.id).into_iter().flatten();
        let all = Vec::from_iter(all.filter(|(.., source)| source.since == since));
        let restored = all
            .last()
            .map(|(key, name, source)| ((*key).to_owned(), (*name).to_owned(), (*source).clone()));
        let moves_to = self.moves.get(&topic.id).and_then(|source| source.namesake_as.clone());
        let time = deleted.or(since).unwrap_or_default();
        Lost {
            topic: topic.clone(),
            since,
            copies,
            time,
            restored,
            times_restored: all.len(),
            moves_to,
        }
    }

    /// The entry of a deleted topic.
    fn deletion(&self, key: &str, act: &Act, lost: Lost) -> Entry {
        let name = lost.topic.name.clone();
        let gave_way_to = self.moves.get(&lost.topic.id);
        let verb = if gave_way_to.is_some() { "replaced by undo" } else { "deleted" };
        let size = (!lost.copies.is_empty())
            .then(|| format!(", with {}", counted(lost.records(), "record")));
        let what = format!("topic {name}: {verb}{}", size.unwrap_or_default());
        let undoes = gave_way_to.map(|source| id_of(&format!("{UNDO}topic:{}", source.topic_id)));
        Entry { undoes, ..entry(key, (act.time, &act.who), &name, what, Kind::Topic(lost)) }
    }
}

impl Survey {
    fn of_metadata(&self, returns: &Returns<'_>) -> Vec<Entry> {
        let (now, window_ms) = self.time_and_window();
        let mut all = Vec::new();
        let mut acls = BTreeMap::new();
        let mut by_act = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for (broker, held) in self.held() {
            let act = match &held.note.cause {
                Cause::Topic(whole) => whole.topic_id.to_string(),
                Cause::Limits(key) => key.clone(),
                _ => continue,
            };
            by_act
                .entry(act)
                .or_default()
                .entry(&held.note.topic)
                .or_default()
                .push((broker, held));
        }
        for (key, act) in &self.newest().acts {
            let stamp = (act.time, act.who.as_str());
            let is_recent = now.saturating_sub(act.time) <= window_ms;
            match &act.change {
                Change::Topic(topic) => {
                    let held = by_act.remove(&topic.id.to_string()).into_iter().flatten();
                    let lost = returns.lost(
                        topic,
                        held.flat_map(|(_, held)| held).collect(),
                        Some(act.time),
                    );
                    if is_recent || !lost.copies.is_empty() {
                        all.push(self.with_unreadable(returns.deletion(key, act, lost)));
                    }
                }
                Change::Limits(limits) => {
                    let topics = by_act.remove(key).into_iter().flatten();
                    let lost = Vec::from_iter(topics.filter_map(|(name, held)| {
                        Some(Lost { time: act.time, ..returns.lost(self.topic(name)?, held, None) })
                    }));
                    if is_recent || !lost.is_empty() {
                        let what = format!("{}; {}", changed(limits), self.loss(limits, &lost));
                        let kind = Kind::Limits(limits.clone(), lost);
                        let entry = entry(key, stamp, &limits.resource, what, kind);
                        all.push(Entry { undoes: act.undoes.clone(), ..entry });
                    }
                }
                Change::Acls(removed) if is_recent => {
                    let request = key.rsplit_once(':').map_or(key.as_str(), |(request, _)| request);
                    acls.entry(request)
                        .or_insert((stamp, Vec::new()))
                        .1
                        .extend(removed.iter().cloned());
                }
                Change::Acls(_) | Change::Restored(..) => {}
            }
        }
        all.extend(acls.into_iter().map(|(request, (stamp, acls))| {
            let first = acls.first().map(|acl: &Acl| {
                format!(", such as one of {} for {}", acl.principal, acl.resource_name)
            });
            let what =
                format!("{} removed{}", counted(acls.len(), "ACL"), first.unwrap_or_default());
            entry(request, stamp, "", what, Kind::Acls(acls))
        }));
        all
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

    /// DeleteRecords goes to each leader, so its notes are put together here.
    fn of_records(&self, returns: &Returns<'_>) -> Vec<Entry> {
        let mut notes =
            Vec::from_iter(self.held().filter_map(|(broker, held)| match &held.note.cause {
                Cause::Records(who) => Some((
                    (held.note.topic.as_str(), who.as_str()),
                    held.note.since,
                    (broker, held),
                )),
                _ => None,
            }));
        notes.sort_by_key(|(subject, since, _)| (*subject, *since));
        let mut acts: Vec<(_, Millis, Vec<(NodeId, &Held)>)> = Vec::new();
        for (subject, since, copy) in notes {
            let is_new = |all: &[(_, &Held)]| {
                all.iter().all(|(_, it)| it.note.partition != copy.1.note.partition)
            };
            match acts.last_mut() {
                Some((same, first, all))
                    if *same == subject && since - *first <= TOGETHER_MS && is_new(all) =>
                {
                    all.push(copy)
                }
                _ => acts.push((subject, since, vec![copy])),
            }
        }
        let each = acts.into_iter().filter_map(|((name, who), since, held)| {
            let lost = returns.lost(self.topic(name)?, held, None);
            let all = counted(lost.records() + lost.given_up(), "record");
            let what = format!("topic {name}: {all} deleted{}", not_kept(lost.given_up()));
            Some(entry(
                &format!("{name} {since} {who}"),
                (since, who),
                name,
                what,
                Kind::Records(lost),
            ))
        });
        each.collect()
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
        (vltava_client::admin::settings::TOPIC, name) => format!("topic {name}"),
        (_, "") => "all brokers".to_owned(),
        (_, id) => format!("broker {id}"),
    };
    let each = limits.values.iter().map(|(key, (old, new))| {
        format!("{key} from {} to {}", value(old.as_ref()), value(new.as_ref()))
    });
    format!("{resource}: {}", Vec::from_iter(each).join(", "))
}

//! The registry's state, built from the records of its topic. A clone is cheap, and later records do not change it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use imbl::{OrdMap, OrdSet};
use serde_json::{Value, json};

use crate::content::{Hash, LATEST, Version};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names::{self, DEFAULT, GLOBAL};
use crate::records::{self, Key, Record};
use crate::settings::{Mode, Settings};
use crate::sources::Comparison;
use vltava_schemas::RecordNames;

/// The most keys that one call of [`State::repairs`] removes.
const REPAIRS_MAX: usize = 1_000;

/// Versions by some key, each list in the order of subjects and numbers.
type Index<K> = OrdMap<K, Arc<Vec<Arc<Version>>>>;

/// The registry's in-memory state, built from the records of its topic. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct State {
    subjects: Index<Arc<str>>,
    /// The versions by schema id. Ids are per context, so one id may have several schemas.
    ids: Index<i32>,
    guids: Index<Hash>,
    settings: OrdMap<String, Arc<Settings>>,
    modes: OrdMap<String, Mode>,
    contexts: OrdSet<String>,
    pub(super) highest_ids: OrdMap<String, i32>,
    /// The comparisons with the sources of mirrors, by cluster id.
    pub(super) comparisons: OrdMap<String, Arc<Comparison>>,
    /// Replaced by each record: two states that share it are equal.
    pub(super) revision: Arc<()>,
    /// For each live key, its serialized forms in the topic whose last record is not a tombstone.
    spellings: OrdMap<Key, Vec<Arc<[u8]>>>,
    /// The keys that are deleted, but still have a live record in another spelling, which would come back after a
    /// compaction.
    leftovers: OrdSet<Key>,
    /// The highest `seq` field in the record keys that Redpanda has written.
    sequence: Option<i64>,
    /// The approximate memory of each key that can be deleted, and their sum.
    weights: OrdMap<Key, usize>,
    bytes: usize,
    /// The interned record names of versions: many small schemas may stand for one large import. Clones share them.
    record_names: Arc<Mutex<HashSet<Arc<RecordNames>>>>,
}

fn search_version(list: &[Arc<Version>], version: &Version) -> Result<usize, usize> {
    list.binary_search_by(|other| {
        (&other.subject, other.number).cmp(&(&version.subject, version.number))
    })
}

fn add_to<K: Ord + Clone>(index: &mut Index<K>, key: K, version: &Arc<Version>) {
    let Some(list) = index.get_mut(&key) else {
        index.insert(key, Arc::new(vec![version.clone()]));
        return;
    };
    let (Ok(position) | Err(position)) = search_version(list, version);
    Arc::make_mut(list).insert(position, version.clone());
}

fn remove_from<K: Ord + Clone>(index: &mut Index<K>, key: &K, version: &Version) {
    let Some(list) = index.get_mut(key) else { return };
    if let Ok(position) = search_version(list, version) {
        Arc::make_mut(list).remove(position);
    }
    if list.is_empty() {
        index.remove(key);
    }
}

fn as_slice_or_empty(list: Option<&Arc<Vec<Arc<Version>>>>) -> &[Arc<Version>] {
    list.map_or(&[], |list| list.as_slice())
}

impl State {
    /// Applies the next record of the topic.
    ///
    /// # Errors
    /// The reason why the record cannot be read. It is skipped.
    pub fn apply(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<(), String> {
        self.try_apply(key, value, timestamp).map_err(|fault| fault.message)
    }

    /// Applies a record. `raw` is its key as serialized, and an empty or missing `value` is a
    /// tombstone.
    fn try_apply(&mut self, raw: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<(), Fault> {
        let fields = json::parse(raw)?;
        let key = Key::read(&fields)?;
        if key == Key::Other {
            return Ok(());
        }

        // Caches compare `revision` by its address, so a new allocation tells them that the state
        // has changed.
        self.revision = Arc::default();
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            self.remove(&key, raw);
            return Ok(());
        };

        // The topic may have been written by Redpanda, whose nodes race to write the record with
        // the next number `seq`. The loser's record stays in the topic with a number that is
        // already taken, and is ignored. Only its key is noted, so that it can get a tombstone.
        let sequence = fields.get("seq").and_then(Value::as_i64);
        let is_sequence_taken = sequence.is_some() && sequence <= self.sequence;
        if is_sequence_taken && matches!(key, Key::Schema(..)) {
            self.note_spelling(key, raw);
            return Ok(());
        }
        self.sequence = self.sequence.max(sequence);

        let value = json::parse(value)?;
        // The key counts four times, because a subject name is stored in several maps.
        let weight = json::weight(&value) + 4 * raw.len();
        self.set(&key, value, timestamp)?;

        // Account for the memory of the records that stay in the state, less that of the replaced
        // one.
        if matches!(
            key,
            Key::Schema(..) | Key::Config(_) | Key::Mode(_) | Key::Context(_) | Key::Comparison(_)
        ) {
            self.bytes += weight;
            let replaced_weight = self.weights.insert(key.clone(), weight);
            self.bytes -= replaced_weight.unwrap_or(0);
        }
        // Compaction compares the bytes of keys, and registries serialize one key in different
        // ways. Note this way, so that a deletion can write a tombstone for it.
        self.note_spelling(key, raw);
        Ok(())
    }

    /// Applies a record that is not a tombstone.
    fn set(&mut self, key: &Key, value: Object, timestamp: i64) -> Result<(), Fault> {
        match key {
            Key::Schema(subject, number) => {
                // Reserve the schema id even if the rest of the record cannot be read.
                self.reserve_id(names::context_of(subject), records::required(&value, "id")?);
                self.insert(records::read_version(subject, *number, &value, timestamp)?);
            }
            Key::Config(subject) => {
                self.settings.insert(subject.clone(), Arc::new(Settings::from_record(value)));
            }
            Key::Mode(subject) => {
                let mode = json::text(&value, "mode")?
                    .and_then(|name| Mode::from_name(&name))
                    .ok_or_else(|| Fault::malformed("its mode is not known"))?;
                self.modes.insert(subject.clone(), mode);
            }
            Key::Context(context) => {
                self.contexts.insert(context.clone());
            }
            Key::DeleteSubject(subject) => {
                // Soft-deletes the subject's versions up to the given one.
                let last = records::required(&value, "version")?;
                let versions =
                    self.versions(subject).iter().filter(|version| version.number <= last);
                let deleted: Vec<_> = versions.map(|version| version.deleted()).collect();
                for version in deleted {
                    self.insert(version);
                }
            }
            Key::ClearSubject(owner) => {
                // Forgets the soft-deleted versions of a subject, or of a whole context.
                let cleared: Vec<_> = self
                    .all()
                    .filter(|version| version.is_deleted && names::covers(owner, &version.subject))
                    .cloned()
                    .collect();
                for version in cleared {
                    self.forget(&version.subject, version.number);
                    // The version's own record is still in the topic, and needs a tombstone.
                    self.leftovers.insert(Key::Schema(version.subject.clone(), version.number));
                }
            }
            Key::HighestId(context) => self.reserve_id(context, records::required(&value, "id")?),
            Key::Comparison(cluster) => {
                self.comparisons.insert(cluster.clone(), Arc::new(Comparison::read(&value)?));
            }
            Key::Other => {}
        }
        Ok(())
    }

    /// Applies a tombstone whose key is serialized as `raw`.
    ///
    /// Other registries serialize the same key in other ways, its *spellings*, and compaction
    /// compares bytes. So if the topic still has records in other spellings, the key is noted in
    /// `leftovers`, and needs a tombstone for each.
    fn remove(&mut self, key: &Key, raw: &[u8]) {
        match key {
            Key::Schema(subject, number) => self.forget(subject, *number),
            Key::Config(subject) => {
                self.settings.remove(subject);
            }
            Key::Mode(subject) => {
                self.modes.remove(subject);
            }
            Key::Context(context) => {
                self.contexts.remove(context);
            }
            Key::Comparison(cluster) => {
                self.comparisons.remove(cluster);
            }
            _ => return,
        }
        self.bytes -= self.weights.remove(key).unwrap_or(0);

        let Some(spellings) = self.spellings.get_mut(key) else { return };
        spellings.retain(|spelling| **spelling != *raw);
        if spellings.is_empty() {
            self.spellings.remove(key);
            self.leftovers.remove(key);
        } else {
            self.leftovers.insert(key.clone());
        }
    }

    /// Notes that the topic has a live record whose key is serialized as `raw`. If the state has
    /// nothing under `key`, that record is a leftover.
    fn note_spelling(&mut self, key: Key, raw: &[u8]) {
        let is_set = match &key {
            Key::Schema(subject, number) => self.version(subject, *number, true).is_some(),
            Key::Config(_) | Key::Mode(_) | Key::Context(_) | Key::Comparison(_) => true,
            _ => return,
        };
        if is_set {
            self.leftovers.remove(&key);
        } else {
            self.leftovers.insert(key.clone());
        }
        let spellings = self.spellings.entry(key).or_insert_with(|| Vec::with_capacity(1));
        if !spellings.iter().any(|spelling| **spelling == *raw) {
            spellings.push(raw.into());
        }
    }

    /// Makes sure that `id` is never assigned in `context`.
    pub(super) fn reserve_id(&mut self, context: &str, id: i32) {
        if id > self.highest_id(context) {
            self.highest_ids.insert(context.to_owned(), id);
        }
    }

    /// Makes `name` an alias of `subject`, in a state that no topic backs.
    pub(super) fn insert_alias(&mut self, name: String, subject: String) {
        let fields = Object::from_iter([("alias".to_owned(), subject.into())]);
        self.settings.insert(name, Arc::new(Settings::from_record(fields)));
    }

    /// Gives `owner` a mode, in a state that no topic backs.
    pub(super) fn insert_mode(&mut self, owner: String, mode: Mode) {
        self.modes.insert(owner, mode);
    }

    /// Adds a version to all indexes, in place of any with the same subject and number.
    pub(super) fn insert(&mut self, version: Version) {
        self.forget(&version.subject, version.number);
        let version = Arc::new(version);
        add_to(&mut self.subjects, version.subject.clone(), &version);
        add_to(&mut self.ids, version.id, &version);
        add_to(&mut self.guids, version.guid, &version);
    }

    fn forget(&mut self, subject: &str, number: i32) {
        let stored = self.version(subject, number, true).filter(|version| version.number == number);
        let Some(version) = stored.cloned() else { return };
        remove_from(&mut self.subjects, &version.subject, &version);
        remove_from(&mut self.ids, &version.id, &version);
        remove_from(&mut self.guids, &version.guid, &version);
    }

    /// The records that set `key` to this value, or delete it. Tombstones for its other serialized forms come first,
    /// because readers compare parsed keys and take the last record.
    pub(super) fn records_for(&self, key: &Key, value: Option<Value>) -> Vec<Record> {
        let bytes = value.map(|value| value.to_string().into_bytes());
        let value = bytes.map(|bytes| Record { key: key.to_bytes(), value: Some(bytes) });
        let is_replaced = |raw: &[u8]| value.as_ref().is_some_and(|record| record.key == raw);
        let other_spellings =
            self.spellings.get(key).into_iter().flatten().filter(|raw| !is_replaced(raw));
        let mut records: Vec<_> =
            other_spellings.map(|raw| Record { key: raw.to_vec(), value: None }).collect();
        records.extend(value);
        records
    }

    /// Whether [`State::repairs`] has records.
    pub fn needs_repairs(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// Tombstones for records that another registry has deleted under a differently serialized key.
    pub fn repairs(&self) -> Vec<Record> {
        let keys = self.leftovers.iter().take(REPAIRS_MAX);
        let mut contexts = BTreeSet::new();
        let mut tombstones = Vec::new();
        for key in keys {
            let records = self.records_for(key, None);
            if let Key::Schema(subject, _) = key
                && !records.is_empty()
            {
                contexts.insert(names::context_of(subject));
            }
            tombstones.extend(records);
        }

        let ids = contexts.into_iter().flat_map(|context| self.records_for_highest_id(context));
        ids.chain(tombstones).collect()
    }

    /// The record that preserves a context's highest id when its schema is deleted. It is written before each schema
    /// tombstone: the record of a higher id may be gone already.
    pub(super) fn records_for_highest_id(&self, context: &str) -> Vec<Record> {
        let value = json!({"id": self.highest_id(context)});
        self.records_for(&Key::HighestId(context.to_owned()), Some(value))
    }

    /// The number of subjects, with those that are deleted softly.
    pub fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    /// The approximate memory of the registry's state, in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Interns these names. Names that no version uses any more are dropped.
    pub(super) fn shared(&self, names: RecordNames) -> Arc<RecordNames> {
        let mut interned = self.record_names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(existing) = interned.get(&names) {
            return existing.clone();
        }
        interned.retain(|existing| Arc::strong_count(existing) > 1);
        let names = Arc::new(names);
        interned.insert(names.clone());
        names
    }

    /// The number of different schemas.
    pub fn schema_count(&self) -> usize {
        self.guids.len()
    }

    /// The subjects in the order of their names, each with its versions.
    pub(super) fn subjects(&self) -> impl Iterator<Item = (&str, &[Arc<Version>])> {
        self.subjects.iter().map(|(name, versions)| (&**name, versions.as_slice()))
    }

    /// The names of all subjects, followed by those of all aliases.
    pub(super) fn subject_and_alias_names(&self) -> impl Iterator<Item = &str> {
        self.subjects().map(|(name, _)| name).chain(self.aliases().map(|(name, _)| name))
    }

    /// The versions of all subjects, with the soft-deleted ones.
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.subjects().flat_map(|(_, versions)| versions)
    }

    /// The versions of a subject, oldest first, with the softly deleted ones.
    pub(super) fn versions(&self, subject: &str) -> &[Arc<Version>] {
        as_slice_or_empty(self.subjects.get(subject))
    }

    /// The list of a subject's versions. While it is held, any change of the subject makes another list.
    pub(super) fn version_list(&self, subject: &str) -> Option<&Arc<Vec<Arc<Version>>>> {
        self.subjects.get(subject)
    }

    /// The versions of a subject that are not deleted, oldest first.
    pub(super) fn live(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        self.versions(subject).iter().filter(|version| !version.is_deleted)
    }

    pub(super) fn has_subject(&self, subject: &str, with_deleted: bool) -> bool {
        self.versions(subject).iter().any(|version| with_deleted || !version.is_deleted)
    }

    /// A version by its number. [`LATEST`] is never a deleted one.
    pub(super) fn version(
        &self,
        subject: &str,
        number: i32,
        with_deleted: bool,
    ) -> Option<&Arc<Version>> {
        if number == LATEST {
            return self.live(subject).next_back();
        }
        let versions = self.versions(subject);
        let version =
            &versions[versions.binary_search_by_key(&number, |version| version.number).ok()?];
        (with_deleted || !version.is_deleted).then_some(version)
    }

    /// The versions with this id, in all contexts.
    pub(super) fn with_id(&self, id: i32) -> &[Arc<Version>] {
        as_slice_or_empty(self.ids.get(&id))
    }

    pub(super) fn with_guid(&self, guid: &Hash) -> &[Arc<Version>] {
        as_slice_or_empty(self.guids.get(guid))
    }

    pub(super) fn highest_id(&self, context: &str) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// The versions that reference `subject`, each with the referenced version number.
    pub(super) fn referrers<'a>(&'a self, subject: &str) -> Vec<(&'a Arc<Version>, i32)> {
        let (_, bare) = names::split(subject);
        let mut referrers = Vec::new();
        for version in self.all() {
            for reference in &version.content.references {
                // The first test only saves the allocation of the second.
                if reference.subject.ends_with(bare)
                    && reference.subject_from(&version.subject) == subject
                {
                    referrers.push((version, reference.version));
                }
            }
        }
        referrers
    }

    /// The subjects in `to_visit`, and all that any of their versions references, at any depth.
    pub(super) fn with_references(&self, mut to_visit: Vec<String>) -> BTreeSet<String> {
        let mut subjects = BTreeSet::new();
        while let Some(subject) = to_visit.pop() {
            if !subjects.contains(&subject) {
                let references =
                    self.versions(&subject).iter().flat_map(|version| &version.content.references);
                to_visit.extend(references.map(|reference| reference.subject_from(&subject)));
                subjects.insert(subject);
            }
        }
        subjects
    }

    /// `subject`, and all subjects of which any version references it, at any depth.
    pub(super) fn with_dependents<'a>(&'a self, subject: &'a str) -> BTreeSet<&'a str> {
        let mut referrers: HashMap<String, Vec<&str>> = HashMap::new();
        for version in self.all() {
            for reference in &version.content.references {
                let referenced = reference.subject_from(&version.subject);
                referrers.entry(referenced).or_default().push(&*version.subject);
            }
        }

        let mut subjects = BTreeSet::new();
        let mut to_visit = vec![subject];
        while let Some(next) = to_visit.pop() {
            subjects.insert(next);
            to_visit.extend(referrers.remove(next).unwrap_or_default());
        }
        subjects
    }

    /// The contexts, the default one first.
    pub(super) fn contexts(&self) -> impl Iterator<Item = &str> {
        let others = self.contexts.iter().map(String::as_str).filter(|name| *name != DEFAULT);
        [DEFAULT].into_iter().chain(others)
    }

    pub(super) fn settings_owners(&self) -> impl Iterator<Item = &str> {
        self.settings.keys().map(String::as_str)
    }

    pub(super) fn own_settings(&self, owner: &str) -> Option<&Settings> {
        self.settings.get(owner).map(|settings| &**settings)
    }

    /// The settings of a subject or a context, over those of its context and of all contexts.
    pub(super) fn settings_in_effect(&self, owner: &str, default_level: &str) -> Settings {
        let mut settings = self.own_settings(owner).cloned().unwrap_or_default();
        for wider in [&names::join(names::context_of(owner), ""), GLOBAL] {
            if let Some(wider_settings) = self.own_settings(wider) {
                settings.inherit(wider_settings);
            }
        }
        settings.or_level(default_level)
    }

    /// The subject that requests for this name go to.
    pub(super) fn unaliased(&self, subject: String) -> String {
        // Only a subject can have an alias, not a context.
        if names::split(&subject).1.is_empty() {
            return subject;
        }
        match self.own_settings(&subject).and_then(|settings| settings.text("alias")) {
            Some(alias) => names::within(names::context_of(&subject), alias),
            None => subject,
        }
    }

    /// Each name that has an alias, with the subject that it stands for.
    pub(super) fn aliases(&self) -> impl Iterator<Item = (&str, String)> {
        let names = self.settings.keys().map(|name| (name.as_str(), self.unaliased(name.clone())));
        names.filter(|(name, subject)| name != subject)
    }

    pub(super) fn own_mode(&self, owner: &str) -> Option<Mode> {
        self.modes.get(owner).copied()
    }

    pub(super) fn mode_owners(&self) -> impl Iterator<Item = &str> {
        self.modes.keys().map(String::as_str)
    }

    /// The mode of a subject or a context: its own, else its context's, else that of all contexts.
    /// `READONLY_OVERRIDE` as the registry's mode wins over all of these.
    pub(super) fn mode_in_effect(&self, owner: &str) -> Mode {
        let first = |owners: &[&str]| owners.iter().find_map(|owner| self.own_mode(owner));
        let overriding = first(&["", GLOBAL]).filter(|mode| *mode == Mode::ReadOnlyOverride);
        let context = names::join(names::context_of(owner), "");
        overriding.or_else(|| first(&[owner, &context, GLOBAL])).unwrap_or(Mode::ReadWrite)
    }
}

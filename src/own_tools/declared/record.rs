//! The *record* of what earlier runs of `apply` have declared, which is kept in the state topic.
//!
//! An *owner* is a name that a set of files declares, so that several teams can manage one cluster.
//! The record has one *note* for each item of each owner. The note's key is the JSON of the owner and
//! the item, so an owner's writes never erase the notes of others by accident.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::model::Item;
use super::overrides::Overrides;
use super::state_topic::{Entry, StateTopic};
use super::wanted::Wanted;
use crate::command::Failure;
use vltava_client::Cluster;
use vltava_protocol::json::encode;

/// What an owner's files have said about an item, beyond declaring it.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Note {
    /// For a topic, the settings that it was given.
    #[serde(flatten)]
    pub(super) settings: Overrides,
    /// For a password, whether the files only name its mechanism, and leave its value alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_only_named: bool,
}

impl From<Overrides> for Note {
    fn from(settings: Overrides) -> Self {
        Self { settings, ..Self::default() }
    }
}

/// The notes of one owner.
pub(super) type Notes = BTreeMap<Item, Note>;
/// The names of some owners.
pub(super) type Owners = BTreeSet<String>;

/// The contents of the state topic, seen by one owner.
#[derive(Default)]
pub(super) struct Record {
    owner: String,
    /// The notes of this owner.
    pub(super) own: Notes,
    /// The notes of other owners, by item and owner.
    others: BTreeMap<Item, BTreeMap<String, Note>>,
    /// The items that this run takes over, with their former owners. The state topic does not show
    /// that until the next write.
    pub(super) taken: BTreeMap<Item, Owners>,
}

impl Record {
    /// The record of a cluster to which nothing has been applied.
    pub(super) fn empty(owner: &str) -> Self {
        Self { owner: owner.to_owned(), ..Self::default() }
    }

    /// Reads the record from the state topic `topic`, which must exist.
    pub(super) async fn read(
        cluster: &mut Cluster,
        topic: &str,
        owner: &str,
    ) -> Result<Self, Failure> {
        let mut latest_values = BTreeMap::new();
        let keep_latest = |key: &[u8], value: Option<&[u8]>| {
            match value {
                Some(value) => latest_values.insert(key.to_vec(), value.to_vec()),
                None => latest_values.remove(key),
            };
        };
        StateTopic::new(topic).read_new(cluster, keep_latest).await?;

        let mut record = Self::empty(owner);
        for (key, value) in latest_values {
            let key = serde_json::from_slice::<(String, Item)>(&key);
            let (Ok((item_owner, item)), Ok(note)) = (key, serde_json::from_slice(&value)) else {
                return Err(Failure::new(format!(
                    "{topic} has records of another program, or of a later release: name \
                     another topic with --state-topic, or use that release"
                )));
            };
            record.add(item_owner, item, note);
        }
        Ok(record)
    }

    /// Adds the note of `owner` on `item`, in memory.
    pub(super) fn add(&mut self, owner: String, item: Item, note: Note) {
        if owner == self.owner {
            self.own.insert(item, note);
        } else {
            self.others.entry(item).or_default().insert(owner, note);
        }
    }

    /// Whether no owner has a note.
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.others.is_empty()
    }

    /// The other owners that declare `item`.
    pub(super) fn other_owners(&self, item: &Item) -> Owners {
        self.other_owners_where(item, |_| true)
    }

    /// The other owners that declare `item`, and whose note on it passes `test`.
    pub(super) fn other_owners_where(&self, item: &Item, test: impl Fn(&Note) -> bool) -> Owners {
        let notes = self.others.get(item).into_iter().flatten();
        notes.filter(|(_, note)| test(note)).map(|(owner, _)| owner.clone()).collect()
    }

    /// Takes over from `former_owners` what the files (`wanted`) declare too, in memory.
    ///
    /// Files that set a user's password take the user's passwords of all mechanisms. Otherwise the
    /// former owner would keep a way to log in as that user.
    pub(super) fn take_from(&mut self, former_owners: &[String], wanted: &Wanted) {
        for (item, notes) in &mut self.others {
            let is_claimed = match item {
                Item::Password(user, _) if wanted.sets_password_of(user) => true,
                _ => wanted.places.contains_key(item),
            };
            if !is_claimed {
                continue;
            }

            for former in former_owners {
                let Some(note) = notes.remove(former) else { continue };
                self.own.entry(item.clone()).or_insert(note);
                self.taken.entry(item.clone()).or_default().insert(former.clone());
            }
        }
    }

    /// Replaces the owner's notes in the state topic `topic` with `notes`, and removes the notes of
    /// the former owners of what it takes over. Writes only the differences.
    pub(super) async fn write(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        notes: &Notes,
    ) -> Result<(), Failure> {
        StateTopic::new(topic).append(cluster, &self.differences(notes)).await?;
        self.own.clone_from(notes);
        self.taken.clear();
        Ok(())
    }

    /// The records for [`Self::write`]. The tombstones come last, so that an interrupted takeover
    /// leaves no item without an owner.
    pub(super) fn differences(&self, notes: &Notes) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (item, note) in notes {
            if self.own.get(item) != Some(note) || self.taken.contains_key(item) {
                entries.push((encode(&(&self.owner, item)), Some(encode(note))));
            }
        }

        for item in self.own.keys().filter(|item| !notes.contains_key(item)) {
            entries.push((encode(&(&self.owner, item)), None));
        }
        for (item, former_owners) in &self.taken {
            entries.extend(former_owners.iter().map(|former| (encode(&(former, item)), None)));
        }
        entries
    }
}

//! Adds up the records and bytes of each key in bounded memory, and knows the heaviest keys. Pure.
//!
//! The table has a fingerprint in place of each key, so its size does not depend on the keys'
//! lengths. Only the leading keys are kept themselves. That is enough: a key's weight only grows,
//! and the key is at hand whenever it does.
//!
//! A full part of the table forgets its lighter keys, as in lossy counting. [`Tally::missed`] bounds
//! what any key has lost by that.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use serde::Serialize;

use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::records::Record;
use vltava_schemas::framing::KEY_HEADER;

/// The table has many small parts, so that growing or thinning one takes little memory and time.
const PARTS: usize = 352;
/// What fits into a hash table of 4,096 entries with 33 bytes each. All parts take 48 MB, and the
/// first one is full at about 1.2 million keys.
const PART_KEYS_MAX: usize = 3_584;
/// How many bytes of a leading key are kept.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// Two keyed hashes of a key. No producer can choose keys that have the same.
type Fingerprint = (u64, u64);

/// A number of records, and their size before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Weight {
    /// The number of records.
    pub records: u64,
    /// The bytes of their keys, values and headers, and the few that frame each record.
    pub bytes: u64,
}

impl Weight {
    pub(super) const fn add(&mut self, record: &Record<'_>) {
        self.records += 1;
        self.bytes += record.size_in_bytes as u64;
    }

    /// The greater of each figure.
    fn upper(self, other: Self) -> Self {
        Self { records: self.records.max(other.records), bytes: self.bytes.max(other.bytes) }
    }
}

/// One of the heaviest keys.
#[derive(Clone, Debug)]
pub struct HeavyKey {
    fingerprint: Fingerprint,
    /// The key, or its first 16 KiB.
    pub key: Vec<u8>,
    /// The header with the id of the key's schema, if it is not in the key itself.
    pub schema_header: Option<Vec<u8>>,
    /// The length of the whole key.
    pub key_size: usize,
    /// What was counted for the key.
    pub weight: Weight,
    /// The partition of the key's record that was read last.
    pub partition: PartitionId,
    /// The offset of that record.
    pub offset: Offset,
}

impl HeavyKey {
    /// Whether `key` is only the beginning of the key.
    pub const fn is_cut(&self) -> bool {
        self.key.len() < self.key_size
    }
}

/// The heaviest keys by one measure, the heaviest first.
struct Ranking {
    /// The figure that decides, and the one that breaks ties.
    measure: fn(Weight) -> (u64, u64),
    length_max: usize,
    keys: Vec<HeavyKey>,
}

impl Ranking {
    /// Whether `key` with `weight` comes before `other`. Keys of equal weight are sorted by their
    /// bytes, so that each count of the same records gives the same list.
    fn outranks(&self, weight: Weight, key: &[u8], other: &HeavyKey) -> bool {
        let by_weight = (self.measure)(weight).cmp(&(self.measure)(other.weight));
        by_weight.then_with(|| other.key[..].cmp(key)) == Ordering::Greater
    }

    fn position(&self, fingerprint: Fingerprint) -> Option<usize> {
        self.keys.iter().position(|heavy| heavy.fingerprint == fingerprint)
    }

    /// Notes that `record` has raised its key to `weight`.
    fn raise(
        &mut self,
        fingerprint: Fingerprint,
        weight: Weight,
        partition: PartitionId,
        record: &Record<'_>,
    ) {
        let key = record.key.unwrap_or_default();
        let kept = &key[..key.len().min(KEPT_BYTES_MAX)];
        let last_of_full_list = self.keys.get(self.length_max - 1);
        if last_of_full_list.is_some_and(|last| !self.outranks(weight, kept, last)) {
            return;
        }

        let offset = record.offset;
        let heavy = match self.position(fingerprint) {
            Some(index) => HeavyKey { weight, partition, offset, ..self.keys.remove(index) },
            None => HeavyKey {
                fingerprint,
                key: kept.to_vec(),
                schema_header: schema_header(record),
                key_size: key.len(),
                weight,
                partition,
                offset,
            },
        };
        let index = self.keys.partition_point(|other| !self.outranks(weight, kept, other));
        self.keys.insert(index, heavy);
        self.keys.truncate(self.length_max);
    }
}

fn schema_header(record: &Record<'_>) -> Option<Vec<u8>> {
    let header = record.headers.filter(|header| header.key == KEY_HEADER.as_bytes()).last()?;
    header.value.filter(|id| id.len() <= KEPT_BYTES_MAX).map(<[u8]>::to_vec)
}

/// The keys whose fingerprints leave the same remainder.
#[derive(Clone, Default)]
struct Part {
    weights: HashMap<Fingerprint, Weight>,
    /// The most that one key of this part has lost by being forgotten.
    missed: Weight,
}

impl Part {
    /// Forgets the keys that are in the lower three quarters by both measures, and so about half of
    /// all keys or more.
    fn thin_out(&mut self, is_leading: impl Fn(Fingerprint) -> bool) {
        let upper_quartile = |figure: fn(&Weight) -> u64| {
            let mut figures = Vec::from_iter(self.weights.values().map(figure));
            let index = figures.len() * 3 / 4;
            *figures.select_nth_unstable(index).1
        };
        let records_max = upper_quartile(|weight| weight.records);
        let bytes_max = upper_quartile(|weight| weight.bytes);

        // Removing entries would leave marks in the hash table, which would then grow.
        let mut kept = HashMap::with_capacity(self.weights.len());
        let mut lost = Weight::default();
        for (&fingerprint, &weight) in &self.weights {
            let is_light = weight.records <= records_max && weight.bytes <= bytes_max;
            if is_light && !is_leading(fingerprint) {
                lost = lost.upper(weight);
            } else {
                kept.insert(fingerprint, weight);
            }
        }
        self.weights = kept;
        self.missed.records += lost.records;
        self.missed.bytes += lost.bytes;
    }
}

/// The weights of the keys that have been added.
pub(super) struct Tally {
    hashers: [RandomState; 2],
    parts: Vec<Part>,
    by_records: Ranking,
    by_bytes: Ranking,
}

impl Tally {
    /// An empty tally that knows the `top` heaviest keys, which must be at least 1.
    pub(super) fn new(top: usize) -> Self {
        Self::with_parts(top, PARTS)
    }

    pub(super) fn with_parts(top: usize, parts: usize) -> Self {
        let ranking = |measure| Ranking { measure, length_max: top, keys: Vec::new() };
        Self {
            hashers: [RandomState::new(), RandomState::new()],
            parts: vec![Part::default(); parts],
            by_records: ranking(|weight| (weight.records, weight.bytes)),
            by_bytes: ranking(|weight| (weight.bytes, weight.records)),
        }
    }

    /// Counts a record that has a key.
    pub(super) fn add(&mut self, partition: PartitionId, record: &Record<'_>) {
        let [first, second] = &self.hashers;
        let fingerprint = (first.hash_one(record.key), second.hash_one(record.key));
        let index = (fingerprint.0 % self.parts.len() as u64) as usize;
        let part = &mut self.parts[index];

        if part.weights.len() >= PART_KEYS_MAX && !part.weights.contains_key(&fingerprint) {
            let rankings = [&self.by_records, &self.by_bytes];
            part.thin_out(|other| rankings.iter().any(|ranking| ranking.position(other).is_some()));
        }

        let weight = part.weights.entry(fingerprint).or_default();
        weight.add(record);
        self.by_records.raise(fingerprint, *weight, partition, record);
        self.by_bytes.raise(fingerprint, *weight, partition, record);
    }

    pub(super) fn by_records(&self) -> &[HeavyKey] {
        &self.by_records.keys
    }

    pub(super) fn by_bytes(&self) -> &[HeavyKey] {
        &self.by_bytes.keys
    }

    /// The most by which the weight of any key is too low. It is zero until a key is forgotten.
    pub(super) fn missed(&self) -> Weight {
        self.parts.iter().map(|part| part.missed).fold(Weight::default(), Weight::upper)
    }

    /// The number of keys that are not forgotten.
    pub(super) fn key_count(&self) -> usize {
        self.parts.iter().map(|part| part.weights.len()).sum()
    }

    /// The number of keys for which memory is allocated.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.parts.iter().map(|part| part.weights.capacity()).sum()
    }
}

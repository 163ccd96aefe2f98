//! How long a table keeps its snapshots, by Iceberg's rules for branches and tags, and how long it
//! keeps its rows.

use std::collections::BTreeMap;

use crate::Result;
use crate::catalog::Entries;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::DATA;
use crate::iceberg::metadata::{MAIN, Metadata, Reference, Snapshot};
use crate::mark::Kind;
use crate::table::{Table, is_own};
use vltava_protocol::types::Millis;

/// The property with the number of whole days for which rows stay.
pub(crate) const DAYS: &str = "vltava.retention.days";
/// The property that forbids deleting files if it is `false`.
pub(crate) const GC_ENABLED: &str = "gc.enabled";

/// The times at which the snapshots, branches and tags of a table expire.
#[derive(Default)]
pub(crate) struct ExpiryTimes<'a> {
    /// The earliest first. Snapshots that never expire are left out.
    pub(crate) snapshots: Vec<(&'a Snapshot, Millis)>,
    /// The branches and tags, by name.
    pub(crate) refs: Vec<(String, Millis)>,
}

/// Works out when each snapshot, branch and tag expires. `retention_ms` is the maximum age of
/// snapshots for which neither their branch nor the table sets one.
///
/// A query may have begun on a branch's snapshot at the last moment, so the age of such a snapshot
/// counts from the time of its successor.
pub(crate) fn expiry_times(
    metadata: &Metadata,
    retention_ms: Millis,
) -> Result<ExpiryTimes<'_>, String> {
    let by_id = BTreeMap::from_iter(
        metadata.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)),
    );
    // The main branch always exists, and points to the current snapshot.
    let mut refs = metadata.refs.clone();
    refs.entry(MAIN.to_owned()).or_default().snapshot_id =
        metadata.current_snapshot_id.unwrap_or(-1);

    let mut times = ExpiryTimes::default();
    // For each snapshot, the latest time until which any branch or tag holds it.
    let mut held_until = BTreeMap::new();
    for (name, reference) in refs {
        // Each limit comes from the branch or tag, or else from the table, or else is the default.
        let min_kept = limit(metadata, &reference, "min-snapshots-to-keep", 1)?;
        let max_age = limit(metadata, &reference, "max-snapshot-age-ms", retention_ms)?;
        let max_ref_age = limit(metadata, &reference, "max-ref-age-ms", Millis::MAX)?;
        let Some(&head) = by_id.get(&reference.snapshot_id) else { continue };
        let ref_expires_at =
            if name == MAIN { Millis::MAX } else { head.timestamp_ms.saturating_add(max_ref_age) };

        // A tag holds only its own snapshot, and a branch holds the ancestors too.
        let is_tag = reference.others.get("type").is_some_and(|kind| kind == "tag");
        let ancestry = std::iter::successors(Some(head), |snapshot| {
            by_id.get(&snapshot.parent_snapshot_id?).copied()
        });
        // Walk back from the head. The newest `min_kept` snapshots stay as long as the branch does.
        // Each older one stays until its successor, the previous one in this walk, is `max_age`
        // old.
        let mut end = ref_expires_at;
        let depth_max = if is_tag { 1 } else { by_id.len() };
        for (count, snapshot) in (1..).zip(ancestry).take(depth_max) {
            let until = held_until.entry(snapshot.snapshot_id).or_insert(end);
            *until = end.max(*until);
            if count >= min_kept {
                end = end.min(snapshot.timestamp_ms.saturating_add(max_age));
            }
        }
        times.refs.push((name, ref_expires_at));
    }

    let max_age = limit(metadata, &Reference::default(), "max-snapshot-age-ms", retention_ms)?;
    // With `gc.enabled=false` no snapshot expires.
    if metadata.is_off(GC_ENABLED) {
        return Ok(times);
    }
    for (id, snapshot) in by_id {
        // A snapshot that no branch or tag holds expires by its own age.
        let end =
            held_until.get(&id).copied().unwrap_or(snapshot.timestamp_ms.saturating_add(max_age));
        if end < Millis::MAX {
            times.snapshots.push((snapshot, end));
        }
    }
    times.snapshots.sort_by_key(|(snapshot, end)| (*end, snapshot.sequence_number));
    Ok(times)
}

/// Returns the limit `name` of a branch or tag, or else that of the table, or else `default`.
fn limit(
    metadata: &Metadata,
    reference: &Reference,
    name: &str,
    default: i64,
) -> Result<i64, String> {
    let for_reference = reference.others.get(name).and_then(|value| value.as_i64());
    let for_table = metadata.number(&format!("history.expire.{name}"))?;
    Ok(for_reference.or(for_table).unwrap_or(default))
}

/// The number of days for which a table keeps its rows; `None` means for ever.
pub(crate) fn days(metadata: &Metadata, kind: Kind) -> Result<Option<i64>, String> {
    match metadata.number(DAYS)? {
        Some(_) if kind != Kind::Daily => {
            Err(format!("it is not partitioned by day, so it cannot have {DAYS}"))
        }
        Some(0) => Err(format!("its property {DAYS} must be at least 1")),
        days => Ok(days),
    }
}

impl<E: Entries> Table<'_, E> {
    /// Removes the data files of the days that are older than the table's property [`DAYS`]
    /// (`vltava.retention.days`) allows, with one commit for each manifest. The files are deleted
    /// from the store later, when their snapshots expire.
    pub(crate) async fn drop_old_days(&mut self, moment: Moment) -> Result<()> {
        let today = moment.expiry.and_then(|now| self.day(now));
        // Nothing is dropped while deletions are paused, or if the table has no such retention.
        let Some((today, days_kept)) = today.zip(days(&self.metadata, self.mark.kind)?) else {
            return Ok(());
        };
        let is_old =
            |day: Option<i32>| day.is_some_and(|day| i64::from(today) - i64::from(day) > days_kept);

        loop {
            // Find the manifests whose first day is too old. A manifest with another partition spec
            // does not tell its days, so it may be old too.
            let mut due = self.manifests().await?;
            due.retain(|manifest| {
                let has_other_spec = manifest.partition_spec_id != self.spec.spec_id;
                let [first_day, _] = manifest.days();
                manifest.content == DATA && (has_other_spec || is_old(first_day))
            });
            if due.is_empty() {
                return Ok(());
            }
            let Some(manifest) = due.iter().find(|manifest| is_own(manifest)) else {
                let why = format!(
                    "{DAYS} cannot drop rows that another engine has rewritten: delete them there"
                );
                return Err(why.into());
            };

            let files = self.files(manifest).await?.into_iter().map(|listed| listed.data_file);
            let removed = files.filter(|file| is_old(file.day())).collect();
            let manifests = vec![manifest.manifest_path.clone()];
            let change = Change { operation: "delete", removed, manifests, ..self.no_change() };
            self.commit(&change, moment).await?;
        }
    }
}

//! How long a table keeps its snapshots, by Iceberg's rules for branches and tags, and its rows.

use std::collections::BTreeMap;

use crate::Result;
use crate::catalog::Entries;
use crate::commit::{Change, Moment};
use crate::iceberg::manifest::{DATA, Manifest};
use crate::iceberg::metadata::{MAIN, Metadata, Reference, Snapshot};
use crate::mark::Kind;
use crate::table::{Table, is_own};
use vltava_protocol::types::Millis;

/// The property with the number of whole days for which rows stay.
pub(crate) const DAYS: &str = "vltava.retention.days";
/// The property that forbids to delete files.
pub(crate) const COLLECTS: &str = "gc.enabled";

/// The times at which things expire.
#[derive(Default)]
pub(crate) struct Ends<'a> {
    /// The earliest first.
    pub(crate) snapshots: Vec<(&'a Snapshot, Millis)>,
    pub(crate) refs: Vec<(String, Millis)>,
}

/// A query may have begun on a branch's snapshot at the last moment, so its age counts from its successor.
pub(crate) fn ends(metadata: &Metadata, retention_ms: Millis) -> Result<Ends<'_>, String> {
    let limit = |of: &Reference, name: &str, default| {
        let own = of.others.get(name).and_then(|it| it.as_i64());
        metadata.number(&format!("history.expire.{name}")).map(|all| own.or(all).unwrap_or(default))
    };
    let all = BTreeMap::from_iter(metadata.snapshots.iter().map(|it| (it.snapshot_id, it)));
    let mut refs = metadata.refs.clone();
    refs.entry(MAIN.to_owned()).or_default().snapshot_id =
        metadata.current_snapshot_id.unwrap_or(-1);
    let mut found = Ends::default();
    let mut held = BTreeMap::new();
    for (name, its) in refs {
        let kept = limit(&its, "min-snapshots-to-keep", 1)?;
        let age = limit(&its, "max-snapshot-age-ms", retention_ms)?;
        let life = limit(&its, "max-ref-age-ms", Millis::MAX)?;
        let Some(&head) = all.get(&its.snapshot_id) else { continue };
        let last = if name == MAIN { Millis::MAX } else { head.timestamp_ms.saturating_add(life) };
        let is_tag = its.others.get("type").is_some_and(|it| it == "tag");
        let line =
            std::iter::successors(Some(head), |it| all.get(&it.parent_snapshot_id?).copied());
        let mut end = last;
        for (count, snapshot) in (1..).zip(line).take(if is_tag { 1 } else { all.len() }) {
            held.entry(snapshot.snapshot_id).and_modify(|it| *it = end.max(*it)).or_insert(end);
            if count >= kept {
                end = end.min(snapshot.timestamp_ms.saturating_add(age));
            }
        }
        found.refs.push((name, last));
    }
    let age = limit(&Reference::default(), "max-snapshot-age-ms", retention_ms)?;
    for (id, snapshot) in all.into_iter().filter(|_| !metadata.is_off(COLLECTS)) {
        let end = held.get(&id).copied().unwrap_or(snapshot.timestamp_ms.saturating_add(age));
        found.snapshots.extend((end < Millis::MAX).then_some((snapshot, end)));
    }
    found.snapshots.sort_by_key(|(snapshot, end)| (*end, snapshot.sequence_number));
    Ok(found)
}

/// The number of days for which a table keeps its rows; none for ever.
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
    /// Takes the files of the days out of the table that are over their time. They are deleted with their snapshots.
    pub(crate) async fn drop_old_days(&mut self, at: Moment) -> Result<()> {
        let today = at.expiry.and_then(|now| self.day(now));
        let Some((today, kept)) = today.zip(days(&self.metadata, self.mark.kind)?) else {
            return Ok(());
        };
        let is_old =
            |day: Option<i32>| day.is_some_and(|day| i64::from(today) - i64::from(day) > kept);
        loop {
            let mut all = self.manifests().await?;
            all.retain(|it| {
                it.content == DATA
                    && (it.partition_spec_id != self.spec.spec_id || is_old(it.days()[0]))
            });
            let Some(manifest @ Manifest { manifest_path, .. }) = all.iter().find(|it| is_own(it))
            else {
                let why = format!(
                    "{DAYS} cannot drop rows that another engine has rewritten: delete them there"
                );
                return if all.is_empty() { Ok(()) } else { Err(why.into()) };
            };
            let files = self.files(manifest).await?.into_iter().map(|it| it.data_file);
            let removed = files.filter(|it| is_old(it.day())).collect();
            let manifests = vec![manifest_path.clone()];
            self.commit(
                &Change { operation: "delete", removed, manifests, ..self.no_change() },
                at,
            )
            .await?;
        }
    }
}

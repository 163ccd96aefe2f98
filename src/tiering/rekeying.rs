//! Rewraps the remote segments of an encrypted topic with its present master key, so that the old one can be removed.
//!
//! Each encrypted segment has a data key, which its manifest stores *wrapped* (encrypted) by a
//! master key. Rewrapping rewrites only the manifest, and not the records.
//!
//! The remote log metadata names the master keys that each segment may need. It names the new one before the manifest
//! is rewritten, and drops the old one afterwards, so it is right after a crash at any step.

use std::collections::BTreeSet;

use crate::Tiering;
use vltava_objects::archive::{Error as StoreError, masters_in, with_masters};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments};

/// The most remote segments in one batch of records.
const AT_ONCE: usize = 100;

/// The master key that a topic's remote segments should have: none if the setting is lost, and `Some(None)` if it is
/// off.
fn wanted_master(replica: &Replica) -> Option<Option<String>> {
    let settings = replica.settings().log.clone();
    let key = settings.encryption_key.as_deref().map(str::to_owned);
    (key.is_some() || settings.encryption_off).then_some(key)
}

/// The master keys that a remote segment may need, by its metadata.
fn masters_of(copy: &RemoteSegment) -> Vec<String> {
    masters_in(copy.custom_metadata())
}

/// Returns `copy` with metadata that names these `masters`.
fn with_master_names(copy: &RemoteSegment, masters: &[String]) -> RemoteSegment {
    let mut named = copy.clone();
    named.set_custom_metadata(with_masters(copy.custom_metadata(), masters).as_deref());
    named
}

impl Tiering {
    /// Rewraps those remote segments of a leader that do not have the topic's present master key.
    /// Those without a master key are left to `encrypting`, and those whose key is destroyed stay.
    pub(super) async fn rekey(&self, replica: &Replica) -> Result<(), String> {
        let storage = &self.tier().storage;
        // Nothing is done if the topic's encryption setting is lost. `master` is itself an
        // `Option`, which is `None` if encryption is off.
        let (Some(master), Some(copies)) =
            (wanted_master(replica), self.tier().segments(&replica.id))
        else {
            return Ok(());
        };
        // The master keys that each segment should name in the end: one, or none if encryption is
        // off.
        let target = Vec::from_iter(master.clone());
        if !storage.is_encrypted() || !target.iter().all(|name| storage.has_master(name)) {
            return Ok(());
        }

        // A segment can be rewrapped only if this node has one of its old master keys.
        let due: Vec<_> = copies
            .iter()
            .filter(|copy| {
                let masters = masters_of(copy);
                copy.state == RemoteSegmentState::Finished
                    && masters != target
                    && masters.iter().any(|name| storage.has_master(name))
            })
            .collect();
        for chunk in due.chunks(AT_ONCE) {
            // Confirm the leadership first: a former leader may have outdated settings.
            if !replica.still_leads().await || wanted_master(replica).as_ref() != Some(&master) {
                break;
            }
            self.rekey_chunk(&copies, chunk, &target).await?;
        }
        Ok(())
    }

    /// Rewraps the segments in `chunk` for `target`, which has the new master key, or none. Stops
    /// at the first error of the store, and records the segments that are done by then.
    async fn rekey_chunk(
        &self,
        copies: &RemoteSegments,
        chunk: &[&RemoteSegment],
        target: &[String],
    ) -> Result<(), String> {
        // Until a segment is rewrapped, it may need the old key as well as the new one.
        let mut announced = Vec::new();
        for copy in chunk {
            let masters = masters_of(copy);
            if target.first().is_some_and(|new| !masters.contains(new)) {
                announced.push(with_master_names(copy, &[&masters[..], target].concat()));
            }
        }
        // The state stays `Finished`: these records only update the names of the master keys.
        self.mark(copies.partition(), &announced, RemoteSegmentState::Finished).await?;

        let mut done = Vec::new();
        let mut failure = None;
        for copy in chunk {
            match self.tier().storage.rewrap(&copies.key(copy), target.first().cloned()).await {
                Ok(()) => done.push(with_master_names(copy, target)),
                // A missing or damaged segment is reported when it is read.
                Err(StoreError::NotFound(_) | StoreError::Damaged(_)) => {}
                Err(error) => {
                    failure =
                        Some(format!("cannot change the master key of a remote segment: {error}"));
                    break;
                }
            }
        }

        self.mark(copies.partition(), &done, RemoteSegmentState::Finished).await?;
        failure.map_or(Ok(()), Err)
    }

    /// A line for each master key that the remote segments of a replica need; none while these are not known.
    pub(super) fn keys_note(&self) -> Option<String> {
        let mut lines = BTreeSet::new();
        for replica in self.node.table.all().iter().filter(|replica| replica.is_tiered()) {
            let copies = self.tier().segments(&replica.id)?;
            let masters: BTreeSet<_> = copies.iter().flat_map(masters_of).collect();
            lines.extend(masters.iter().map(|name| format!("copies {} {name}\n", replica.name)));
        }
        Some(lines.into_iter().collect())
    }
}

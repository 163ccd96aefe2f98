//! Checks that a partition has the records of its remote segments: on the disk of a stopped node, or in the running
//! cluster.

use std::ops::ControlFlow;
use std::path::Path;

use super::super::reading::{Reader, is_out_of_range, offset};
use super::fill::restored_producer_id;
use super::survey::{Survey, batches, is_damage, without_deleted};
use crate::command::Failure;
use crate::takeover::check::segments;
use vltava_client::Cluster;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_log::files::disk::Disk;
use vltava_log::names;
use vltava_log::scan::Scanner;
use vltava_objects::archive::Archive;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchHeader, split};

pub(super) const INCOMPLETE: &str = "remote segments are damaged or missing: --list names them";

fn failure_at(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::new(format!("{}: {why}", path.display()))
}

/// Calls `visit` with the header of each batch of the log in `dir`, from the start of the segment
/// that has the offset `from`, until `visit` breaks. Fails at a damaged batch.
pub(super) fn scan(
    dir: &Path,
    from: Offset,
    mut visit: impl FnMut(&BatchHeader) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let listed = segments(dir).map_err(|error| failure_at(dir, error))?;
    let first = listed.iter().rposition(|(base, _)| *base <= from).unwrap_or(0);

    for (base, _) in listed.into_iter().skip(first) {
        let path = dir.join(names::file(base, names::LOG));
        let file = Disk::open_to_read(&path).map_err(|error| failure_at(&path, error))?;
        let file_bytes = file.len().map_err(|error| failure_at(&path, error))?;

        let mut scanner = Scanner::batches(&*file, 0, file_bytes, base);
        while let Some(entry) = scanner.next_header().map_err(|bad| failure_at(&path, bad))? {
            let batch = scanner.batch(&entry).map_err(|bad| failure_at(&path, bad))?;
            batch.check_crc().map_err(|error| failure_at(&path, error))?;
            if visit(&entry.header).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The first batch of the last intact remote segment of the plan. A partition is filled atomically, so if it has this
/// batch it has all others.
async fn sample(archive: &Archive, survey: &Survey) -> Result<Option<BatchHeader>, Failure> {
    for part in survey.plan.parts().iter().rev() {
        let key = &survey.keys[part.segment_index];
        let mut position = 0;
        loop {
            let bytes = match batches(archive, key, position, key.start_offset..Offset::MAX).await {
                Ok(Some(bytes)) => bytes,
                Err(error) if !is_damage(&error) => return Err(error.into()),
                _ => break,
            };
            let mut all = split(&bytes).flatten();
            if let Some(batch) = all.find(|it| part.offsets.contains(&it.header().last_offset())) {
                if batch.header().base_offset >= survey.plan.start {
                    return Ok(Some(*batch.header()));
                }
                let rest = without_deleted(&batch, survey.plan.start)?;
                return Ok(split(&rest).flatten().next().map(|rest| *rest.header()));
            }
            position += bytes.len() as u64;
        }
    }
    Ok(None)
}

/// Whether two batches are the same, apart from their encryption and from what a restore changes.
fn is_same(a: &BatchHeader, b: &BatchHeader) -> bool {
    a.base_offset == b.base_offset
        && a.last_offset_delta == b.last_offset_delta
        && a.records_count == b.records_count
        && a.base_timestamp == b.base_timestamp
        && a.max_timestamp == b.max_timestamp
        && restored_producer_id(a) == restored_producer_id(b)
        && a.base_sequence == b.base_sequence
}

/// Whether the partition in `dir` was filled from these remote segments.
pub(super) async fn is_filled(
    archive: &Archive,
    survey: &Survey,
    dir: &Path,
) -> Result<bool, Failure> {
    let Some(wanted) = sample(archive, survey).await? else { return Ok(false) };
    let mut is_there = false;
    scan(dir, wanted.base_offset, |header| {
        is_there = is_same(header, &wanted);
        if header.base_offset < wanted.base_offset {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(is_there)
}

/// Returns the reason why the cluster does not serve the records of a partition's remote segments,
/// or `None` if it does. Compares one sample batch and the range of offsets, which is enough because
/// a partition is filled as a whole.
pub(super) async fn problem_in_cluster(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    archive: &Archive,
    survey: &Survey,
) -> Result<Option<String>, Failure> {
    let parts = survey.plan.parts();
    // The sample is the first batch of the last intact remote segment.
    let Some(expected) = sample(archive, survey).await? else {
        // No remote segment is intact, so there is nothing to compare.
        return Ok(if survey.has_damage { Some(INCOMPLETE.to_owned()) } else { None });
    };

    let start = offset(cluster, partition, EARLIEST).await?;
    let end = offset(cluster, partition, LATEST).await?;
    // A fetch returns at least one batch, however small its limit.
    let bytes_max = 1;
    let first = match Reader::new(partition).fetch(cluster, expected.base_offset, bytes_max).await {
        // For an empty partition the outcome of the fetch does not matter.
        _ if end == 0 => return Ok(Some("it is empty: fill it on its broker".to_owned())),
        Err(error) if is_out_of_range(&error) => None,
        fetched => fetched?.first_header,
    };
    if first.is_none_or(|first| !is_same(&first, &expected)) {
        return Ok(Some("its records differ from those of its remote segments".to_owned()));
    }

    let copied = survey.plan.start..parts.last().map_or(0, |last| last.offsets.end);
    if start > copied.start || end < copied.end {
        return Ok(Some(format!(
            "it has the offsets {start} to {}, but its remote segments have {} to {}",
            end - 1,
            copied.start,
            copied.end - 1
        )));
    }
    // The cluster has all that could be restored, but the remote segments may have gaps themselves.
    Ok(if survey.lacks_offsets() { Some(INCOMPLETE.to_owned()) } else { None })
}

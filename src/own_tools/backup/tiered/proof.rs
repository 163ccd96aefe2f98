//! Checks that a partition has the records of its remote segments: on the disk of a stopped node, or in the running
//! cluster.

use std::ops::ControlFlow;
use std::path::Path;

use super::super::reading::{Reader, is_out_of_range, offset};
use super::survey::{Survey, batches, is_damage};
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

/// Calls `see` with each batch in `dir`, from the segment with `from` on. Fails at a damaged one.
pub(super) fn scan(
    dir: &Path,
    from: Offset,
    mut see: impl FnMut(&BatchHeader) -> ControlFlow<()>,
) -> Result<(), Failure> {
    let wrong = |path: &Path, why: &dyn std::fmt::Display| {
        Failure::new(format!("{}: {why}", path.display()))
    };
    let all = segments(dir).map_err(|error| wrong(dir, &error))?;
    let first = all.iter().rposition(|(base, _)| *base <= from).unwrap_or(0);
    for (base, _) in all.into_iter().skip(first) {
        let path = dir.join(names::file(base, names::LOG));
        let file = Disk::open_to_read(&path).map_err(|error| wrong(&path, &error))?;
        let end = file.len().map_err(|error| wrong(&path, &error))?;
        let mut scanner = Scanner::batches(&*file, 0, end, base);
        while let Some(found) = scanner.next_header().map_err(|bad| wrong(&path, &bad))? {
            let batch = scanner.batch(&found).map_err(|bad| wrong(&path, &bad))?;
            batch.check_crc().map_err(|error| wrong(&path, &error))?;
            if see(&found.header).is_break() {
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
        let key = &survey.keys[part.copy];
        let mut position = 0;
        loop {
            let bytes = match batches(archive, key, position, key.start_offset..Offset::MAX).await {
                Ok(Some(bytes)) => bytes,
                Err(error) if !is_damage(&error) => return Err(error.into()),
                _ => break,
            };
            let mut headers = split(&bytes).flatten().map(|batch| *batch.header());
            if let Some(header) = headers.find(|one| part.offsets.contains(&one.base_offset)) {
                return Ok(Some(header));
            }
            position += bytes.len() as u64;
        }
    }
    Ok(None)
}

/// Whether two batches are the same, apart from their leader epochs and their encryption.
fn is_same(a: &BatchHeader, b: &BatchHeader) -> bool {
    let facts = |it: &BatchHeader| {
        let offsets = (it.base_offset, it.last_offset_delta, it.records_count);
        (offsets, it.base_timestamp, it.max_timestamp, it.producer_id, it.base_sequence)
    };
    facts(a) == facts(b)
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

/// The reason why the cluster does not serve the records of these remote segments; none if it does.
pub(super) async fn problem_in_cluster(
    cluster: &mut Cluster,
    at: &TopicPartition,
    archive: &Archive,
    survey: &Survey,
) -> Result<Option<String>, Failure> {
    let (parts, Some(wanted)) = (survey.plan.parts(), sample(archive, survey).await?) else {
        return Ok(survey.has_damage.then(|| INCOMPLETE.to_owned()));
    };
    let start = offset(cluster, at, EARLIEST).await?;
    let end = offset(cluster, at, LATEST).await?;
    let first = match Reader::new(at).fetch(cluster, wanted.base_offset, 1).await {
        _ if end == 0 => return Ok(Some("it is empty: fill it on its broker".to_owned())),
        Err(error) if is_out_of_range(&error) => None,
        fetched => fetched?.first,
    };
    let copied = survey.plan.start..parts.last().map_or(0, |last| last.offsets.end);
    Ok(if first.is_none_or(|first| !is_same(&first, &wanted)) {
        Some("its records differ from those of its remote segments".to_owned())
    } else if start > copied.start || end < copied.end {
        Some(format!(
            "it has the offsets {start} to {}, but its remote segments have {} to {}",
            end - 1,
            copied.start,
            copied.end - 1
        ))
    } else {
        survey.lacks_offsets().then(|| INCOMPLETE.to_owned())
    })
}

//! Space that is preallocated for growing segments (`preallocate`). When the disk is full, any log may release that of
//! all logs.
//!
//! Space beyond the end of a file is released by truncating the file to its length. A concurrent write would lose its
//! records. So the writer of a segment holds a lock during each write, and drops its [`Reserve`] before another
//! incarnation of the log may write to the file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use crate::segment::Segment;

/// The segment with reserved room; none once it was given back. Its file may be closed meanwhile: a node may have more
/// segments than descriptors.
type Reserved = Option<Arc<Segment>>;

/// The preallocated space of one segment, held by its writer.
#[derive(Debug)]
pub(super) struct Reserve(Arc<Mutex<Reserved>>);

impl Reserve {
    /// Keeps the preallocated space from being released while the guard lives.
    pub(super) fn lock(&self) -> MutexGuard<'_, Reserved> {
        self.0.lock()
    }
}

impl Drop for Reserve {
    /// Gives up the reservation: from now on the file may have another writer.
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

/// The preallocated space of all segments of a node.
#[derive(Debug, Default)]
pub(super) struct Reserves(Mutex<Vec<(PathBuf, Weak<Mutex<Reserved>>)>>);

impl Reserves {
    /// Registers a segment's preallocated space in `log_dir`; `segment` is none if preallocation failed.
    pub(super) fn add(&self, log_dir: &Path, segment: Reserved) -> Reserve {
        let is_reserved = segment.is_some();
        let reserve = Reserve(Arc::new(Mutex::new(segment)));
        if is_reserved {
            let mut reserves = self.0.lock();
            reserves.retain(|(_, reserve)| reserve.strong_count() > 0);
            reserves.push((log_dir.to_owned(), Arc::downgrade(&reserve.0)));
        }
        reserve
    }

    /// Releases all preallocated space in `log_dir`. False if there was none.
    pub(super) fn release(&self, log_dir: &Path) -> bool {
        let reserves: Vec<_> = self.0.lock().extract_if(.., |(dir, _)| dir == log_dir).collect();
        let mut is_released = false;
        for reserve in reserves.iter().filter_map(|(_, reserve)| reserve.upgrade()) {
            let mut reserved = reserve.lock();
            if let Some(segment) = reserved.take() {
                match cut_at_end(&segment) {
                    Ok(()) => is_released = true,
                    Err(error) => tracing::warn!(%error, "cannot release preallocated disk space"),
                }
            }
        }
        is_released
    }
}

/// Truncates the segment's file to its length, which frees the space that is allocated beyond it.
fn cut_at_end(segment: &Arc<Segment>) -> io::Result<()> {
    let file = segment.file()?;
    file.truncate(file.len()?)
}

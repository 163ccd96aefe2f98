//! Sockets get pages of the page cache only as they were checked. On systems that lend none, they get copies.

use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;

use super::*;
use crate::files::disk::Disk;
use crate::names;
use crate::view::{ReadRange, RecordsSlice};
use vltava_runtime::system::{Advice, system};

/// The room for four of the batches.
const ROOM: usize = 1 << 15;

/// A log on the real disk, and a handle for writes to its segment.
fn on_disk(root: &Path, batches: usize) -> (Log, std::fs::File) {
    let options = OpenOptions { now: NOW, ..OpenOptions::default() };
    let settings = Arc::new(LogSettings { segment_bytes: 1 << 26, ..small() });
    let dir = root.join("t-0");
    let name = TopicPartition::new("t", 0);
    let mut log = Log::open(Arc::new(Disk), &dir, name, settings, &options).unwrap();
    append_many(&mut log, batches, &batch(1, 10_000, NOW));
    let segment = dir.join(names::file(0, names::LOG));
    (log, std::fs::File::options().write(true).open(segment).unwrap())
}

fn all_of(log: &Log) -> RecordsSlice {
    log.view().read(0, usize::MAX, true, Offset::MAX).unwrap().slices.remove(0)
}

#[test]
fn a_truncation_changes_no_bytes_that_a_socket_has_taken() {
    let root = tempfile::tempdir().unwrap();
    let (mut log, segment) = on_disk(root.path(), 7);
    let slice = all_of(&log);
    let mut checked = Vec::new();
    let (mut socket, mut peer) = UnixStream::pair().unwrap();
    // The truncation of another test voids a loan.
    let (len, lent) = loop {
        let (len, loan) = slice.lend_piece(0, ROOM, &mut checked).unwrap();
        let lent = loan.map_or(0, |mut loan| loan.send(socket.as_fd(), &[], len));
        if lent > 0 || !system().can_lend(&segment) {
            break (len, lent);
        }
    };
    log.truncate_to(1, NOW).unwrap();
    let mut received = vec![0; len];
    std::thread::scope(|scope| {
        scope.spawn(|| socket.write_all(&checked[lent..len]).unwrap());
        peer.read_exact(&mut received).unwrap();
    });
    assert!(received == checked[..len]);
    let left = log.view().read(0, usize::MAX, true, Offset::MAX).unwrap();
    assert!(left.to_vec().unwrap() == checked[..len / 4]);
}

/// Such a loan may have taken its page after the truncation had replaced it.
#[test]
fn a_loan_that_a_truncation_has_overlapped_sends_nothing() {
    let root = tempfile::tempdir().unwrap();
    let (mut log, _) = on_disk(root.path(), 7);
    let slice = all_of(&log);
    let (socket, _peer) = UnixStream::pair().unwrap();
    let (len, loan) = slice.lend_piece(0, ROOM, &mut Vec::new()).unwrap();
    log.truncate_to(1, NOW).unwrap();
    assert_eq!(loan.map_or(0, |mut loan| loan.send(socket.as_fd(), &[], len)), 0);
}

#[test]
fn a_truncation_fails_if_it_cannot_replace_the_page() {
    let root = tempfile::tempdir().unwrap();
    // The page cannot be read through this handle.
    let (_log, segment) = on_disk(root.path(), 7);
    let before = segment.metadata().unwrap().len();
    let has_failed = system().cut(&segment, 100).is_err();
    assert_eq!(has_failed, system().can_lend(&segment));
    assert_eq!(segment.metadata().unwrap().len(), if has_failed { before } else { 100 });
}

#[test]
fn pages_with_a_flipped_bit_are_not_lent() {
    let root = tempfile::tempdir().unwrap();
    let (log, segment) = on_disk(root.path(), 7);
    let slice = all_of(&log);
    let mut checked = Vec::new();
    assert!(slice.lend_piece(0, ROOM, &mut checked).is_ok());
    segment.write_all_at(&[checked[25_000] ^ 1], 25_000).unwrap();
    let refusal = slice.lend_piece(0, ROOM, &mut checked).err().map(|it| it.kind());
    assert_eq!(refusal, Some(io::ErrorKind::InvalidData));
}

#[test]
fn a_prefetch_brings_records_back_into_the_page_cache() {
    let root = tempfile::tempdir().unwrap();
    let (log, segment) = on_disk(root.path(), 300);
    let slice = all_of(&log);
    segment.sync_all().unwrap();
    system().advise(&segment, 0, None, Advice::DontNeed);
    let range = ReadRange { from: 0, up_to: 300, max_bytes: 2 << 20, min_one: true };
    log.view().prefetch(range).unwrap();
    for position in (0..2_000_000).step_by(512 << 10) {
        let read = slice.file().unwrap().read_cached_at(&mut [0], position);
        assert_ne!(read.err().map(|it| it.kind()), Some(io::ErrorKind::WouldBlock), "{position}");
    }
}

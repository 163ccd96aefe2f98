//! The quorum's actor as a server: fetches of replicas and observers, snapshots, DescribeQuorum, the election protocol.
//! Handlers only.
//!
//! Fetches of the log are compared here and read elsewhere: the actor says whether the fetcher's log agrees with this
//! one, and `handle` reads the bytes from the view.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use actix::{ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use bytes::Bytes;

use crate::actor::QuorumActor;
use crate::actor::core::Core;
use crate::control::voters_record;
use crate::handle::{
    Describe, Description, Election, LatestSnapshot, LogQuery, OfferImage, Progressed,
    ReadSnapshot, SnapshotPart, SnapshotQuery,
};
use crate::machine::role::Role;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::Event;
use crate::snapshot_backup;
use crate::store::snapshot_id;
use vltava_log::files::Files;
use vltava_metadata::Image;
use vltava_metadata::snapshot::{self, Contents, SnapshotId};
use vltava_metadata::store::SnapshotBackup;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::Millis;

/// The most bytes of a snapshot in one response, whatever the request asks for.
const SNAPSHOT_PART_MAX: usize = 8 << 20;

impl Handler<Progressed> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Progressed { query, answer }: Progressed, ctx: &mut Context<Self>) {
        let LogQuery { replica, epoch, position, .. } = query;
        let compared = self.query(ctx, |machine, now| machine.fetch(replica, epoch, position, now));
        // The fetcher may have gone.
        let _ = answer.send(compared.unwrap_or(Err(ErrorCode::BrokerNotAvailable)));
    }
}

impl Handler<Election> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Election { request, answer }: Election, ctx: &mut Context<Self>) {
        // If the reply channel is dropped, the caller reports this node as unavailable.
        if let Some(elected) = self.query(ctx, |machine, now| machine.elect(&request, now)) {
            tracing::debug!(
                ?request,
                ?elected,
                "handled an election request of the metadata quorum"
            );
            // The node that sent the election request may have gone.
            let _ = answer.send(elected);
        }
    }
}

impl Handler<Describe> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Describe(answer): Describe, _: &mut Context<Self>) {
        let description = self.core.as_ref().map(|core| core.describe(&self.spec.clock));
        // The caller may have gone.
        let _ = answer.send(description.unwrap_or(Err(ErrorCode::BrokerNotAvailable)));
    }
}

impl Handler<LatestSnapshot> for QuorumActor {
    type Result = ();

    fn handle(&mut self, LatestSnapshot(answer): LatestSnapshot, _: &mut Context<Self>) {
        let snapshots = self.core.as_ref().and_then(|core| core.machine.shape().snapshots);
        // The fetcher may have gone.
        let _ = answer.send(snapshots.map(|(_, latest)| latest));
    }
}

impl Handler<ReadSnapshot> for QuorumActor {
    type Result = ();

    /// Finds the snapshot's file and reads it on the blocking pool, so that the actor does not wait for the disk.
    fn handle(&mut self, ReadSnapshot { query, answer }: ReadSnapshot, _: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        let location = self.core.as_mut().map(|core| core.find_snapshot(&query, now));
        let (files, path) = match location.unwrap_or(Err(ErrorCode::BrokerNotAvailable)) {
            Ok(location) => location,
            // The fetcher may have gone.
            Err(code) => return drop(answer.send(Err(code))),
        };

        // Before its first part is sent, the latest snapshot is checked, and repaired if damaged.
        let backup = if query.position == 0 { self.spec.backup.clone() } else { None };
        drop(vltava_runtime::blocking::spawn_blocking(move || {
            if let (Some(backup), Some(dir)) = (backup, path.parent())
                && let Err(error) = snapshot_backup::repair(&*files, dir, &backup)
            {
                tracing::error!(%error, "a damaged snapshot cannot be sent to other nodes");
            }
            answer.send(read_part(&*files, &path, &query))
        }));
    }
}

impl Core {
    fn describe(&self, clock: &Clock) -> Result<Description, ErrorCode> {
        let Role::Leader(leader) = self.machine.role() else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        let voters = self.machine.voters();
        let me = self.machine.me();
        let replicas = leader.describe(voters, me, self.machine.shape().end, clock.monotonic());
        Ok(Description {
            leader: self.machine.leader(),
            high_watermark: leader.high_watermark.unwrap_or(-1),
            replicas: replicas.ahead_by(clock.ahead_ms()),
            voters: (**voters).clone(),
        })
    }

    /// Validates a request for a snapshot, and returns the file system and path of its file.
    fn find_snapshot(
        &mut self,
        query: &SnapshotQuery,
        now: Millis,
    ) -> Result<(Arc<dyn Files>, PathBuf), ErrorCode> {
        self.machine.fetch_snapshot(query.replica, query.epoch, now)?;
        let id = snapshot_id(query.snapshot);
        if !self.store.snapshots().contains(&id) || id == SnapshotId::BOOTSTRAP {
            return Err(ErrorCode::SnapshotNotFound);
        }
        Ok((Arc::clone(self.store.files()), self.store.dir().join(id.file_name())))
    }
}

/// Reads the requested part of a snapshot. Fails with `SNAPSHOT_NOT_FOUND` if the file was deleted
/// meanwhile.
fn read_part(
    files: &dyn Files,
    path: &Path,
    query: &SnapshotQuery,
) -> Result<SnapshotPart, ErrorCode> {
    match try_read_part(files, path, query) {
        Ok(Some(part)) => Ok(part),
        Ok(None) => Err(ErrorCode::PositionOutOfRange),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ErrorCode::SnapshotNotFound),
        Err(error) => {
            tracing::error!(path = %path.display(), %error, "cannot read a snapshot");
            Err(ErrorCode::KafkaStorageError)
        }
    }
}

/// Returns `None` if the requested position is at or beyond the end of the file.
fn try_read_part(
    files: &dyn Files,
    path: &Path,
    query: &SnapshotQuery,
) -> io::Result<Option<SnapshotPart>> {
    let file = files.open(path)?;
    let size = file.len()?;
    if query.position >= size {
        return Ok(None);
    }

    let rest = usize::try_from(size - query.position).unwrap_or(usize::MAX);
    let mut bytes = vec![0; rest.min(query.max_bytes.clamp(1, SNAPSHOT_PART_MAX))];
    let read = file.read_at(&mut bytes, query.position)?;
    bytes.truncate(read);
    Ok(Some(SnapshotPart { size, bytes: Bytes::from(bytes) }))
}

/// Writes a snapshot of `image`, and its backup. Returns the snapshot's id and its size in bytes.
fn write_snapshot(
    files: &Arc<dyn Files>,
    dir: &Path,
    image: &Image,
    mut contents: Contents,
    now: Millis,
    backup: Option<&SnapshotBackup>,
) -> Result<(SnapshotId, usize), Error> {
    contents.last_contained_log_timestamp = image.provenance.timestamp;
    let id = SnapshotId::from_provenance(image.provenance);
    let bytes = snapshot::encode(image, &contents, now)?;
    snapshot::write(&**files, dir, id, &bytes)?;
    if let Some(backup) = backup {
        snapshot_backup::keep(backup, image, &bytes);
    }
    tracing::info!(
        offset = id.offset,
        epoch = id.epoch,
        bytes = bytes.len(),
        "metadata snapshot written"
    );
    Ok((id, bytes.len()))
}

impl Handler<OfferImage> for QuorumActor {
    type Result = ();

    /// Writes the offered image of the committed metadata as a snapshot, on the blocking pool.
    /// Ignores the offer if a snapshot is being written, or the latest snapshot already covers it.
    fn handle(&mut self, OfferImage(image): OfferImage, ctx: &mut Context<Self>) {
        let now = self.now();
        let Some(core) = &self.core else { return };
        let id = SnapshotId::from_provenance(image.provenance);
        let committed = core.machine.high_watermark().unwrap_or(0);
        let is_covered =
            core.store.snapshots().last().is_some_and(|latest| id.offset <= latest.offset);
        // An image is ahead of the high watermark only if it arrives late, from before a restart of the actor.
        if self.snapshotting || is_covered || id.offset > committed {
            return;
        }

        self.snapshotting = true;
        let files = Arc::clone(core.store.files());
        let dir = core.store.dir().to_owned();
        // The image lacks the quorum's own state, so add that as of the snapshot's end.
        let (kraft_version, voters) = core.machine.history().at(id.offset);
        let voters = voters.map(voters_record);
        let contents = Contents { kraft_version, voters, ..Contents::default() };
        // The bytes of the log that no snapshot covers yet count towards the next snapshot. Note
        // how many this one will cover, to subtract them once it is written.
        let covered_bytes = core.uncovered_bytes;
        let backup = self.spec.backup.clone();
        let writing = vltava_runtime::blocking::spawn_blocking(move || {
            write_snapshot(&files, &dir, &image, contents, now, backup.as_ref())
        });

        ctx.spawn(writing.into_actor(self).map(move |written, actor: &mut Self, ctx| {
            actor.snapshotting = false;
            // The outer result is that of the blocking task, and the inner one that of the write.
            match written {
                Ok(Ok((id, bytes))) => {
                    let now = actor.spec.clock.monotonic();
                    actor.quorum.metrics().snapshot_written(bytes, now);
                    actor.snapshot_written(id, covered_bytes, ctx);
                }
                Ok(Err(error)) => tracing::error!(%error, "cannot write a metadata snapshot"),
                Err(error) => tracing::error!(%error, "cannot write a metadata snapshot"),
            }
        }));
    }
}

impl QuorumActor {
    /// Registers a new snapshot, and deletes the older snapshots and segments that it makes unnecessary.
    fn snapshot_written(&mut self, id: SnapshotId, covered_bytes: u64, ctx: &mut Context<Self>) {
        let now = self.now();
        let Some(core) = self.core.as_mut() else { return };
        core.store.add_snapshot(id);
        core.uncovered_bytes = core.uncovered_bytes.saturating_sub(covered_bytes);
        self.step(Event::SnapshotWritten(OffsetAndEpoch::new(id.offset, id.epoch)), ctx);

        let Some(core) = self.core.as_mut() else { return };
        match core.store.clean(now) {
            Ok(None) => {}
            Ok(Some((start, oldest))) => self.step(Event::Cleaned { start, oldest }, ctx),
            Err(error) => self.fail(&error, ctx),
        }
    }
}

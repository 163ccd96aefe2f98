//! Builds images from committed records, and applies transactions of the metadata log as a whole (KIP-868).
//!
//! A transaction may span many batches. Its records go into the delta, and a copy of the delta from before the
//! transaction is kept: an abort restores the copy.

use crate::changes::Changes;
use crate::delta::Delta;
use crate::image::{Image, Provenance};
use vltava_protocol::error::Error;
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// Replays committed records, and returns an image whenever no transaction is open.
#[derive(Debug, Default)]
pub struct Loader {
    image: Image,
    /// The records since the latest image; none without records.
    delta: Option<Box<Delta>>,
    /// A copy of the delta from before the open transaction, restored on an abort.
    delta_before_transaction: Option<Box<Delta>>,
}

impl Loader {
    /// A loader that continues from `image`.
    pub const fn new(image: Image) -> Self {
        Self { image, delta: None, delta_before_transaction: None }
    }

    /// The latest image that was returned.
    pub const fn image(&self) -> &Image {
        &self.image
    }

    /// Whether a transaction is open.
    #[cfg(test)]
    pub(crate) const fn is_in_transaction(&self) -> bool {
        self.delta_before_transaction.is_some()
    }

    /// Applies one committed record to the pending delta, or begins, ends or aborts a transaction.
    /// Fails with `Corrupt` if the record contradicts the image, or transactions are not properly
    /// paired.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), Error> {
        let delta = self.delta.get_or_insert_with(|| Box::new(Delta::new(&self.image)));
        match record {
            MetadataRecord::BeginTransaction(_) if self.delta_before_transaction.is_some() => {
                Err(mismatch("begins inside another transaction"))
            }
            MetadataRecord::BeginTransaction(_) => {
                self.delta_before_transaction = Some(delta.clone());
                Ok(())
            }
            // The transaction's records are in the delta already, so only the copy is dropped.
            MetadataRecord::EndTransaction(_) => match self.delta_before_transaction.take() {
                Some(_) => Ok(()),
                None => Err(mismatch("ends without having begun")),
            },
            MetadataRecord::AbortTransaction(_) => match self.delta_before_transaction.take() {
                Some(delta_before_transaction) => {
                    *delta = delta_before_transaction;
                    Ok(())
                }
                None => Err(mismatch("is aborted without having begun")),
            },
            other => delta.replay(other),
        }
    }

    /// The image up to `provenance`, and its changes since the last one; none while a transaction is open.
    pub fn take(&mut self, provenance: Provenance) -> Option<(Image, Changes)> {
        if self.delta_before_transaction.is_some() {
            return None;
        }
        let changes = match self.delta.take() {
            Some(delta) => {
                let (image, changes) = delta.apply(provenance);
                self.image = image;
                changes
            }
            None => {
                self.image.provenance = provenance;
                Changes::default()
            }
        };
        Some((self.image.clone(), changes))
    }

    /// Replaces the image by one from a snapshot, and returns the changes. Drops an open transaction: a snapshot never
    /// contains half of one.
    pub fn replace(&mut self, image: Image) -> Changes {
        let changes = Changes::between(&self.image, &image);
        *self = Self::new(image);
        changes
    }
}

fn mismatch(what: &str) -> Error {
    Error::Corrupt(format!("metadata log: a transaction {what}"))
}

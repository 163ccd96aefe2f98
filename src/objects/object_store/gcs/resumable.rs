//! Resumable uploads: the chunks of an object go to a session in order, and the last one creates the object.
//!
//! The store ignores bytes that it already has, so a chunk whose answer is lost is simply sent again. No chunk has a
//! checksum of its own: the tag of each is the CRC-32C of all bytes so far, and the object must have the last one.
//!
//! An upload's id is the query of the session's address. It lets anybody write the object, so no message shows it.

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

use super::answer::{self, Summary};
use super::{Call, Gcs, summary};
use crate::object_store::Error;
use crate::object_store::backend::{Failure, MultipartUpload};
use crate::object_store::http::parameter;
use crate::object_store::receipt::{self, Receipt};

/// The status for a chunk that does not end the upload. It is no redirection.
const INCOMPLETE: u16 = 308;
/// The status for an upload that was cancelled.
const CANCELLED: u16 = 499;

/// The summary of the chunks that are uploaded.
fn uploaded(upload: &MultipartUpload) -> Summary {
    let crc = upload.tags.last().and_then(|tag| tag.parse().ok());
    Summary { size: upload.size, crc: crc.unwrap_or(0) }
}

impl Gcs {
    /// Begins a resumable upload, and returns its id.
    pub(super) async fn begin_session(&self, key: &str) -> Result<String, Failure> {
        let mut call = Call::new("POST", self.upload_path(key, "resumable"));
        call.body = Some(Bytes::new());
        let answer = self.send(call).await?;
        // Only the query is taken: the bytes and the token go to the configured server, whichever host is named.
        let query = answer.response.header("location").and_then(|url| url.split_once('?'));
        match query.filter(|(_, query)| parameter(query, "upload_id").is_some()) {
            Some((_, query)) if answer.response.status < 300 => Ok(query.to_owned()),
            _ => Err(self.failure(answer).into()),
        }
    }

    fn in_session(&self, method: &'static str, upload: &MultipartUpload, body: Bytes) -> Call {
        let mut call = Call::new(method, format!("{}?{}", self.uploads, upload.id));
        call.body = Some(body);
        call
    }

    /// Sends the next chunk of an upload, and resends the rest of it while the store takes only a
    /// part.
    ///
    /// The receipt's tag is the CRC-32C of the whole upload so far. The caller keeps it in
    /// `upload`, and the next chunk continues from it.
    pub(super) async fn send_chunk(
        &self,
        upload: &MultipartUpload,
        body: Bytes,
    ) -> Result<Receipt, Failure> {
        // Work out the size and the CRC-32C of the upload `before` and `after` this chunk.
        let before = uploaded(upload);
        let chunk = summary(&body).await?;
        let crc = crc_fast::checksum_combine(
            CrcAlgorithm::Crc32Iscsi,
            before.crc.into(),
            chunk.crc.into(),
            chunk.size,
        );
        let after = Summary { size: before.size + chunk.size, crc: crc as u32 };
        // Only the last chunk states the object's size.
        let total = if upload.is_ending { after.size.to_string() } else { "*".to_owned() };

        // The position in the object of the first byte that the store still lacks.
        let mut start = before.size;
        loop {
            let mut call =
                self.in_session("PUT", upload, body.slice((start - before.size) as usize..));
            let last = after.size.saturating_sub(1);
            call.headers.push(("content-range", format!("bytes {start}-{last}/{total}")));
            if upload.is_ending {
                // With the checksum of the whole object, the store refuses it if it has other
                // bytes.
                call.headers.push(after.header());
            }
            let answer = self.send(call).await?;
            // `INCOMPLETE` is status 308, which comes with the number of bytes that the store has
            // so far.
            match (answer.response.status, answer::received(&answer.response)) {
                // The store has the whole chunk, and waits for the next.
                (INCOMPLETE, Some(size)) if size == after.size && !upload.is_ending => break,
                // The store may keep only the beginning of a chunk.
                (INCOMPLETE, Some(size)) if start < size && size < after.size => start = size,
                (INCOMPLETE, _) => {
                    return Err(receipt::not_stored("it has not received the whole chunk").into());
                }
                // The last chunk has created the object.
                (200 | 201, _)
                    if upload.is_ending && Summary::read(&answer.response.body).is_some() =>
                {
                    break;
                }
                // The session is gone at the last chunk. An earlier attempt whose answer was lost
                // may have completed it, so go on: `check_object` later verifies the object.
                (410, _) if upload.is_ending => break,
                (404, _) if upload.is_ending && answer::is_json_error(&answer.response) => break,
                // The session is gone before its end, so another attempt cannot help.
                (404, _) if answer::is_json_error(&answer.response) => {
                    return Err(Error::Refused(answer.refusal).into());
                }
                _ => return Err(self.failure(answer).into()),
            }
        }
        Ok(Receipt::verified(after.crc.to_string()))
    }

    /// Fails unless the store has an object with the bytes of all chunks.
    pub(super) async fn check_object(&self, upload: &MultipartUpload) -> Result<(), Failure> {
        // Not retriable: the session has ended, so asking again would find the same.
        let why = match self.describe(&upload.key).await? {
            Some(stored) if stored == uploaded(upload) => return Ok(()),
            Some(_) => "the stored bytes differ from those uploaded",
            None => "the upload has ended, but the store does not have the object",
        };
        Err(Error::Refused(why.to_owned()).into())
    }

    pub(super) async fn cancel_session(&self, upload: &MultipartUpload) -> Result<(), Failure> {
        let answer = self.send(self.in_session("DELETE", upload, Bytes::new())).await?;
        match answer.response.status {
            200..300 | 404 | 410 | CANCELLED => Ok(()),
            _ => Err(self.failure(answer).into()),
        }
    }
}

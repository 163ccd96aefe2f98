//! A bucket of a store that speaks S3: files by their names.
//!
//! `link` sends the requests, and repeats them. `account` has the keys, `signature` signs with them, and `answer` reads
//! the store's errors.

mod account;
mod answer;
mod link;
mod signature;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crate::http::Response;
use account::Variables;
use answer::{has_code, is_missing, may_be_missing, refusal};
use link::Link;

/// A file that is written and read again, to find out whether this user may read.
const PROBE: &str = "probe";

pub(super) struct Bucket {
    link: Link,
    /// Whether the command may write [`PROBE`].
    is_writer: bool,
    /// Whether [`PROBE`] could be read. Then a file that is denied is not there.
    has_probed: Cell<bool>,
    /// The files that were taken for missing in this way. If one is there after all, it must not be replaced.
    unseen: RefCell<BTreeSet<String>>,
}

impl Bucket {
    /// The bucket of `BUCKET/PREFIX`.
    pub(super) fn new(text: &str, variables: Variables, is_writer: bool) -> Result<Self, String> {
        let link = Link::new(text, variables)?;
        Ok(Self { link, is_writer, has_probed: Cell::new(false), unseen: RefCell::default() })
    }

    pub(super) async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let only_new = self.unseen.borrow_mut().remove(name).then_some(("if-none-match", "*"));
        let answer = self.link.send(name, Some(bytes), only_new).await?;
        match answer.status {
            200..300 => Ok(()),
            412 => Err("it is there, and this user may not read it".to_owned()),
            _ => Err(refusal(&answer)),
        }
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let answer = self.link.send(name, None, None).await?;
        if answer.status == 200 {
            return Ok(Some(answer.body));
        }
        self.check_missing(&answer).await?;
        if !is_missing(&answer) {
            self.unseen.borrow_mut().insert(name.to_owned());
        }
        Ok(None)
    }

    /// Whether there is such a file. The store may have moved it to where it cannot be read at once.
    pub(super) async fn has(&self, name: &str) -> Result<bool, String> {
        let answer = self.link.send(name, None, Some(("range", "bytes=0-0"))).await?;
        if matches!(answer.status, 200 | 206 | 416) || has_code(&answer, &["InvalidObjectState"]) {
            return Ok(true);
        }
        self.check_missing(&answer).await.map(|()| false)
    }

    /// Fails unless the error of a GET means that there is no such file.
    async fn check_missing(&self, answer: &Response) -> Result<(), String> {
        if is_missing(answer) {
            return Ok(());
        }
        if !may_be_missing(answer) {
            return Err(refusal(answer));
        }
        if self.is_writer && !self.has_probed.get() {
            self.link.send(PROBE, Some(b"vltava\n"), None).await?;
            self.has_probed.set(self.link.send(PROBE, None, None).await?.status == 200);
        }
        match self.has_probed.get() {
            true => Ok(()),
            false => Err(format!(
                "{}. Reading needs s3:GetObject and writing s3:PutObject; without s3:ListBucket this is also the \
                 answer for a file that is not there",
                refusal(answer)
            )),
        }
    }
}

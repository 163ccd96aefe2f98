//! A bucket of a store that speaks S3.
//!
//! This file has the requests. `link` signs and sends them, by `signature`, with the keys of `credentials`; `answer`
//! parses the responses. `account` reads the variables and files that all tools of S3 share.

mod account;
mod answer;
mod credentials;
mod identity;
mod link;
mod machine_role;
#[cfg(test)]
mod machine_role_tests;
pub mod msk;
mod signature;
#[cfg(test)]
mod tests;
mod web_identity;

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::backend::{Attempt, Backend, Failure, Found, MultipartUpload, Page};
use super::http::{self, LIST_BYTES_MAX};
use super::receipt::Receipt;
use super::{Error, xml};
pub use account::Variables;
use answer::{has_code, is_missing, may_be_missing};
pub(crate) use credentials::{Chain, Keys, Origin, Source};
pub use identity::Identity;
use link::{Call, Checksum, Link, STALE_KEYS};

/// A bucket, and how to reach it. The environment variables and the profile supply the fields that are none.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// `BUCKET`, or `BUCKET/PREFIX`.
    pub(crate) place: String,
    pub(crate) region: Option<String>,
    pub(crate) endpoint: Option<String>,
    /// Whether the bucket's name goes into the host, where it can, and not into the path.
    pub(crate) is_virtual: Option<bool>,
    pub(crate) keys: Source,
    pub(crate) storage_class: Option<String>,
    /// Whether the store knows no checksum but MD5.
    pub(crate) needs_md5: bool,
}

impl Settings {
    /// The settings for a command-line tool, taken only from the environment and the profile.
    pub(super) fn for_tools(place: &str) -> Result<Self, String> {
        let place = place.trim_end_matches('/').to_owned();
        if place.is_empty() {
            return Err("s3:// needs the name of a bucket".to_owned());
        }
        Ok(Self {
            place,
            region: None,
            endpoint: None,
            is_virtual: None,
            keys: Source::First(Chain::new(Origin::FOR_TOOLS)),
            storage_class: None,
            needs_md5: false,
        })
    }
}

/// The backend for one bucket.
pub(super) struct S3 {
    link: Link,
    storage_class: Option<String>,
    /// Whether the store has refused to delete several objects by one request.
    deletes_singly: AtomicBool,
}

impl S3 {
    pub(super) fn new(settings: &Settings, variables: Variables) -> Result<Self, String> {
        let link = Link::new(settings, variables)?;
        let storage_class = settings.storage_class.clone();
        Ok(Self { link, storage_class, deletes_singly: false.into() })
    }

    /// Builds a request that creates an object.
    fn create_call<'a>(&self, method: &'static str, key: &'a str) -> Call<'a> {
        let mut call = Call::new(method, Some(key));
        call.headers.extend(self.storage_class.clone().map(|class| ("x-amz-storage-class", class)));
        call
    }

    async fn delete_one(&self, key: &str) -> Result<(), Failure> {
        match self.link.succeed(Call::new("DELETE", Some(key))).await {
            // S3 answers 204. Any other success may be that of a proxy.
            Ok(answer) if answer.status != 204 => match self.get(key, Some(0..1), 1).await? {
                Found::Missing | Found::Denied(_) => Ok(()),
                Found::Object(_) | Found::Archived(_) => Err(http::not_deleted().into()),
            },
            Ok(_) | Err(Failure { error: Error::NotFound(_), .. }) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Deletes objects with one DeleteObjects request, and returns the keys that are left, each
    /// with its error. If the store does not know that request, all keys are returned with a
    /// retriable error, and later deletions go one by one.
    async fn delete_many(&self, keys: &[String]) -> Result<Vec<(String, Error)>, Failure> {
        // In quiet mode the answer lists only the objects that could not be deleted.
        let mut body = String::from("<Delete><Quiet>true</Quiet>");
        for key in keys {
            let key = xml::escaped(&self.link.whole_key(key));
            write!(body, "<Object><Key>{key}</Key></Object>")
                .expect("writing to a String cannot fail");
        }
        let mut call = Call::new("POST", None).with("delete", "");
        call.body = Some(((body + "</Delete>").into(), Checksum::Md5));
        call.answer_max = LIST_BYTES_MAX;
        let answer = self.link.send(call).await?;

        // These statuses show that the store does not support the request, unless the error is
        // about expired access keys.
        if matches!(answer.status, 400 | 405 | 501) && !has_code(&answer, &STALE_KEYS) {
            self.deletes_singly.store(true, Ordering::Relaxed);
            let error = Error::Unavailable(self.link.refusal(&answer));
            return Ok(keys.iter().map(|key| (key.clone(), error.clone())).collect());
        }

        let answer = self.link.successful(answer)?;
        let undeleted = answer::undeleted(&String::from_utf8_lossy(&answer.body))?;
        Ok(keys
            .iter()
            .filter_map(|key| {
                Some((key.clone(), undeleted.get(&self.link.whole_key(key))?.clone()))
            })
            .collect())
    }
}

impl Backend for S3 {
    fn address(&self) -> String {
        self.link.location()
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt> {
        Box::pin(async move {
            let mut call = self.create_call("PUT", key);
            if is_new {
                call.headers.push(("if-none-match", "*".to_owned()));
            }
            call.body = Some((body, Checksum::Sha256));
            Ok(answer::receipt(&self.link.succeed(call).await?))
        })
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Attempt<'a, Found> {
        Box::pin(async move {
            let mut call = Call::new("GET", Some(key));
            call.headers.extend(range.as_ref().map(http::range_header));
            call.answer_max = call.answer_max.max(bytes_max);
            let answer = self.link.send(call).await?;
            match answer.status {
                200 | 206 => Ok(Found::Object(http::content(answer, range, bytes_max)?)),
                // The range begins beyond the object.
                416 => Ok(Found::Object(Bytes::new())),
                _ if is_missing(&answer) => Ok(Found::Missing),
                _ if may_be_missing(&answer) => Ok(Found::Denied(self.link.refusal(&answer))),
                _ if has_code(&answer, &["InvalidObjectState"]) => {
                    Ok(Found::Archived(self.link.refusal(&answer)))
                }
                _ => Err(Error::Refused(self.link.refusal(&answer)).into()),
            }
        })
    }

    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64> {
        Box::pin(async move {
            let answer = self.link.succeed(Call::new("HEAD", Some(key))).await?;
            let size = answer.header("content-length").and_then(|size| size.parse().ok());
            Ok(size.ok_or_else(|| answer::lacks("the size"))?)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, from: Option<&'a str>) -> Attempt<'a, Page> {
        Box::pin(async move {
            let mut call = Call::new("GET", None).with("list-type", "2").with("delimiter", "/");
            call = call.with("prefix", &self.link.whole_key(prefix));
            call.query.extend(from.map(|from| ("continuation-token", from.to_owned())));
            call.answer_max = LIST_BYTES_MAX;
            let answer = self.link.succeed(call).await?;
            Ok(answer::page(&String::from_utf8_lossy(&answer.body), &self.link.whole_key(""))?)
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>> {
        Box::pin(async move {
            match keys {
                [key] => self.delete_one(key).await.map(|()| Vec::new()),
                _ => self.delete_many(keys).await,
            }
        })
    }

    fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a, String> {
        Box::pin(async move {
            let mut call = self.create_call("POST", key).with("uploads", "");
            call.body = Some((Bytes::new(), Checksum::None));
            let answer = self.link.succeed(call).await?;
            let id = xml::text(&String::from_utf8_lossy(&answer.body), "UploadId");
            Ok(id.ok_or_else(|| answer::lacks("the id of the upload"))?)
        })
    }

    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt> {
        Box::pin(async move {
            let mut call = Call::new("PUT", Some(&upload.key)).with("uploadId", &upload.id);
            call = call.with("partNumber", &(upload.tags.len() + 1).to_string());
            call.body = Some((body, Checksum::None));
            Ok(answer::receipt(&self.link.succeed(call).await?))
        })
    }

    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        Box::pin(async move {
            let mut body = String::from("<CompleteMultipartUpload>");
            for (number, tag) in (1..).zip(&upload.tags) {
                let tag = xml::escaped(tag);
                write!(body, "<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>")
                    .expect("writing to a String cannot fail");
            }
            let mut call = Call::new("POST", Some(&upload.key)).with("uploadId", &upload.id);
            call.body = Some(((body + "</CompleteMultipartUpload>").into(), Checksum::None));
            let answer = self.link.succeed(call).await?;
            // S3 sends the status before the work is done, so an error may come with status 200.
            if String::from_utf8_lossy(&answer.body).contains("<CompleteMultipartUploadResult") {
                Ok(())
            } else {
                Err(Error::Unavailable(self.link.refusal(&answer)).into())
            }
        })
    }

    fn abort<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        let call = Call::new("DELETE", Some(&upload.key)).with("uploadId", &upload.id);
        Box::pin(async move { self.link.succeed(call).await.map(drop) })
    }

    fn deletions_max(&self) -> usize {
        if self.deletes_singly.load(Ordering::Relaxed) { 1 } else { 1_000 }
    }

    fn has_answered(&self) -> bool {
        self.link.has_answered()
    }
}

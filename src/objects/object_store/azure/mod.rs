//! A container of Azure Blob Storage. Each object is a block blob.
//!
//! This file has the requests. `account` reads the address and the credentials, `link` authorizes and sends requests,
//! and `answer` parses the responses.

mod account;
mod answer;
mod link;
#[cfg(test)]
mod tests;

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest as _, Md5};

use super::backend::{Attempt, Backend, Failure, Found, MultipartUpload, Page};
use super::receipt::{self, Receipt};
use super::tokens::{AzureIdentity, Tokens};
use super::{Error, Variables, http};
pub(crate) use account::{Access, Account, Names};
use answer::{has_code, is_missing};
use link::{Answer, Call, Link};
use vltava_network::http::Response;
use vltava_protocol::encoding::hex;
use vltava_protocol::random::entropy;

/// The variables of Azure's command-line tool.
const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const VARIABLES: Names<'static> = Names {
    account: "AZURE_STORAGE_ACCOUNT",
    key: "AZURE_STORAGE_KEY",
    sas: "AZURE_STORAGE_SAS_TOKEN",
    endpoint: "AZURE_STORAGE_SERVICE_ENDPOINT",
};

/// A container, and how to reach it.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// `CONTAINER`, or `CONTAINER/PREFIX`.
    pub(crate) place: String,
    pub(crate) account: Account,
    /// The source of bearer tokens, for an account without a key or a SAS token.
    pub(crate) identity: AzureIdentity,
}

impl Settings {
    /// The settings for a command-line tool, taken only from the environment.
    pub(super) fn for_tools(place: &str, variables: &Variables) -> Result<Self, String> {
        let place = place.trim_end_matches('/').to_owned();
        if http::split_place(&place).0.is_empty() || place.contains('?') {
            return Err(
                "the location must be az://CONTAINER/PREFIX, without a SAS token".to_owned()
            );
        }
        let mut value = |name: &str| {
            let value = variables(name)?.trim().to_owned();
            (!value.is_empty()).then_some(value)
        };
        let account = match value(CONNECTION_STRING) {
            Some(text) => Account::from_connection_string(&text)
                .map_err(|why| format!("{CONNECTION_STRING} is not valid: {why}"))?,
            None => Account::read(&VARIABLES, &mut value)
                .map_err(|why| format!("{why}; or set {CONNECTION_STRING}"))?,
        };
        Ok(Self { place, account, identity: AzureIdentity::default() })
    }
}

/// The backend for one container.
pub(super) struct Azure {
    link: Link,
}

/// The response if it has the status `expected`, else its error.
fn expect_status(Answer { response, refusal }: Answer, expected: u16) -> Result<Response, Error> {
    match response.status {
        status if status == expected => Ok(response),
        _ if is_missing(&response) => Err(Error::NotFound(refusal)),
        200..300 => Err(Error::Unavailable(format!("{refusal} instead of {expected}"))),
        _ => Err(Error::Refused(refusal)),
    }
}

impl Azure {
    pub(super) fn new(settings: &Settings, variables: &Variables) -> Result<Self, String> {
        Ok(Self { link: Link::new(settings, variables)? })
    }

    /// Sends a body with its MD5, which the store checks. Returns the answer, and the checksum in Base64.
    async fn write(&self, mut call: Call<'_>, body: Bytes) -> Result<(Answer, String), Failure> {
        let md5 = receipt::hashing(&body, |body| STANDARD.encode(Md5::digest(body))).await?;
        call.headers.push(("content-md5", md5.clone()));
        call.body = Some(body);
        Ok((self.link.send(call).await?, md5))
    }

    async fn delete_one(&self, key: &str) -> Result<(), Failure> {
        match expect_status(self.link.send(Call::new("DELETE", Some(key))).await?, 202) {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The receipt for a blob or a block whose checksum is `md5`. If the store names none, the bytes are read back.
fn read_receipt(answer: Answer, md5: &str, tag: String) -> Result<Receipt, Error> {
    match expect_status(answer, 201)?.header("content-md5") {
        Some(named) if named == md5 => Ok(Receipt::verified(tag)),
        Some(_) => Err(receipt::other_checksum()),
        None => Ok(Receipt { tag: Some(tag), ..Receipt::default() }),
    }
}

impl Backend for Azure {
    fn address(&self) -> String {
        self.link.location()
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt> {
        Box::pin(async move {
            let mut call = Call::new("PUT", Some(key));
            call.headers.push(("x-ms-blob-type", "BlockBlob".to_owned()));
            if is_new {
                call.headers.push(("if-none-match", "*".to_owned()));
            }
            let (answer, md5) = self.write(call, body).await?;
            // The statuses 409 and 412 alone may also be about a lease, or a retention policy.
            if is_new && has_code(&answer.response, &["BlobAlreadyExists", "ConditionNotMet"]) {
                return Err(Error::exists().into());
            }
            Ok(read_receipt(answer, &md5, String::new())?)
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
            let Answer { response, refusal } = self.link.send(call).await?;
            match response.status {
                200 | 206 => Ok(Found::Object(http::content(response, range, bytes_max)?)),
                416 => Ok(Found::Object(Bytes::new())),
                _ if is_missing(&response) => Ok(Found::Missing),
                _ if has_code(&response, &["BlobArchived", "BlobBeingRehydrated"]) => {
                    Ok(Found::Archived(refusal))
                }
                // Unlike S3, Azure tells every reader that a blob is missing, so a denial never means that.
                _ => Err(Error::Refused(refusal).into()),
            }
        })
    }

    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64> {
        Box::pin(async move {
            let response = expect_status(self.link.send(Call::new("HEAD", Some(key))).await?, 200)?;
            let size = response.header("content-length").and_then(|size| size.parse().ok());
            Ok(size.ok_or_else(|| answer::lacks("the size"))?)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str, from: Option<&'a str>) -> Attempt<'a, Page> {
        Box::pin(async move {
            let mut call = Call::new("GET", None);
            let prefix = self.link.prefix.clone() + prefix;
            let parameters = [
                ("restype", "container"),
                ("comp", "list"),
                ("delimiter", "/"),
                ("maxresults", "1000"),
                ("prefix", prefix.as_str()),
                ("marker", from.unwrap_or_default()),
            ];
            let given = parameters.into_iter().filter(|(_, value)| !value.is_empty());
            call.query = given.map(|(name, value)| (name, value.to_owned())).collect();
            call.answer_max = http::LIST_BYTES_MAX;
            let response = expect_status(self.link.send(call).await?, 200)?;
            Ok(answer::page(&String::from_utf8_lossy(&response.body), &self.link.prefix)?)
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>> {
        Box::pin(http::delete_each(keys, move |key| self.delete_one(key)))
    }

    /// With a hierarchical namespace a directory outlives its blobs. Azure refuses to delete one that has any.
    fn remove_folder<'a>(&'a self, folder: &'a str) -> Attempt<'a, ()> {
        Box::pin(self.delete_one(folder))
    }

    /// Azure has no uploads, only blocks that belong to a key. A random id keeps those of two writers apart.
    fn begin<'a>(&'a self, _: &'a str) -> Attempt<'a, String> {
        Box::pin(async { Ok(hex(&entropy()[..15])) })
    }

    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt> {
        Box::pin(async move {
            // All ids of a blob must have one length. Those of Azure's Java library have 36 bytes too.
            let id = STANDARD.encode(format!("{}{:06}", upload.id, upload.tags.len()));
            let mut call = Call::new("PUT", Some(&upload.key));
            call.query = vec![("comp", "block".to_owned()), ("blockid", id.clone())];
            let (answer, md5) = self.write(call, body).await?;
            Ok(read_receipt(answer, &md5, id)?)
        })
    }

    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        Box::pin(async move {
            // `Latest` also finds the blocks that an attempt with a lost answer has committed.
            let blocks = upload.tags.join("</Latest><Latest>");
            let body = format!(
                "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList><Latest>{blocks}</Latest></BlockList>"
            );
            let mut call = Call::new("PUT", Some(&upload.key));
            call.query.push(("comp", "blocklist".to_owned()));
            expect_status(self.write(call, body.into()).await?.0, 201)?;
            Ok(())
        })
    }

    /// Azure removes uncommitted blocks after a week, and has no request for it.
    fn abort<'a>(&'a self, _: &'a MultipartUpload) -> Attempt<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn deletions_max(&self) -> usize {
        http::DELETIONS_AT_ONCE
    }

    fn has_answered(&self) -> bool {
        self.link.server.has_answered() || self.link.tokens.as_ref().is_some_and(Tokens::is_busy)
    }
}

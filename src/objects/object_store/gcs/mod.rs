//! A bucket of Google Cloud Storage, through its JSON interface.
//!
//! This file has the requests, `resumable` the uploads in chunks, and `answer` parses the responses. A success counts
//! only with something that a proxy would not send: an object's metadata or generation, or the kind of a list.

mod answer;
mod resumable;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

use super::backend::{Attempt, Backend, Failure, Found, MultipartUpload, Page};
use super::http::{self, Headers, Server, encoded, encoded_word};
use super::receipt::{self, Receipt};
use super::tokens::{GoogleIdentity, Token, Tokens};
use super::{Error, Variables};
use answer::{Summary, is_missing};
use vltava_network::http::{Response, Url};

/// All chunks of an upload but the last must be a multiple of this size.
pub(crate) const CHUNK_UNIT: usize = 256 << 10;
const GOOGLE: &str = "https://storage.googleapis.com";
/// The parts of a list that are used. All metadata would make it ten times as long.
const LIST_FIELDS: &str = "kind,nextPageToken,prefixes,items(name,size,updated)";
/// The variable of Google's libraries for an emulator, which gets no credentials.
const EMULATOR: &str = "STORAGE_EMULATOR_HOST";
/// The variable of `gcloud` for another endpoint.
const ENDPOINT: &str = "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE";

/// A bucket, and how to reach it.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// `BUCKET`, or `BUCKET/PREFIX`.
    pub(crate) place: String,
    pub(crate) endpoint: Url,
    pub(crate) identity: GoogleIdentity,
}

/// Parses the address of a server; none stands for Google's. An error begins with `name`.
pub(crate) fn endpoint(name: &str, text: Option<&str>) -> Result<Url, String> {
    let url = Url::parse(text.unwrap_or(GOOGLE)).filter(|url| !url.path().contains('?'));
    url.ok_or_else(|| format!("{name} must be http(s)://HOST[:PORT], without a user or a password"))
}

impl Settings {
    /// The settings for a command-line tool, taken only from the environment.
    pub(super) fn for_tools(place: &str, variables: &Variables) -> Result<Self, String> {
        let place = place.trim_end_matches('/').to_owned();
        if http::split_place(&place).0.is_empty() {
            return Err("gs:// needs the name of a bucket".to_owned());
        }
        let value = |name: &str| variables(name).filter(|value| !value.is_empty());
        let (endpoint, identity) = match value(EMULATOR) {
            Some(host) => {
                let url = if host.contains("://") { host } else { format!("http://{host}") };
                (endpoint(EMULATOR, Some(&url))?, GoogleIdentity::anonymous())
            }
            None => (endpoint(ENDPOINT, value(ENDPOINT).as_deref())?, GoogleIdentity::default()),
        };
        Ok(Self { place, endpoint, identity })
    }
}

/// A request to the store, before it is authorized.
struct Call {
    method: &'static str,
    /// The encoded path with the query.
    path: String,
    headers: Headers,
    body: Option<Bytes>,
    answer_max: usize,
}

impl Call {
    const fn new(method: &'static str, path: String) -> Self {
        Self { method, path, headers: Vec::new(), body: None, answer_max: http::ANSWER_MAX }
    }
}

/// The store's answer, and its text as an error without secrets.
struct Answer {
    response: Response,
    refusal: String,
}

/// The backend for one bucket.
pub(super) struct Gcs {
    server: Server,
    tokens: Option<Tokens>,
    /// The URL under which the bucket's objects are stored.
    address: String,
    /// The path of the bucket's objects.
    objects: String,
    /// The path for uploads to the bucket.
    uploads: String,
    /// The prefix of all keys: empty, or with a slash at its end.
    prefix: String,
}

/// Computes the size and the CRC-32C of `body`.
async fn summary(body: &Bytes) -> Result<Summary, Error> {
    let crc = receipt::hashing(body, |body| crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, body));
    Ok(Summary { size: body.len() as u64, crc: crc.await? as u32 })
}

impl Gcs {
    pub(super) fn new(settings: &Settings, variables: &Variables) -> Result<Self, String> {
        let url = &settings.endpoint;
        let (bucket, prefix) = http::split_place(&settings.place);
        let base = url.path().trim_end_matches('/').trim_end_matches("/storage/v1");
        let bucket = encoded_word(bucket);
        let tokens = Tokens::google(&settings.identity, variables)?;
        Ok(Self {
            server: Server::new(url.clone(), "Google Cloud Storage", tokens.is_some())?,
            tokens,
            address: format!("{}{base}/{bucket}/{}", url.origin(), encoded(&prefix)),
            objects: format!("{base}/storage/v1/b/{bucket}/o"),
            uploads: format!("{base}/upload/storage/v1/b/{bucket}/o"),
            prefix,
        })
    }

    /// The object's whole name as one word of a URL.
    fn name(&self, key: &str) -> String {
        encoded_word(&format!("{}{key}", self.prefix))
    }

    fn object_path(&self, key: &str) -> String {
        format!("{}/{}", self.objects, self.name(key))
    }

    fn upload_path(&self, key: &str, kind: &str) -> String {
        format!("{}?uploadType={kind}&name={}", self.uploads, self.name(key))
    }

    /// Sends a request, and once more with a new token if the store answers 401.
    ///
    /// A busy store is a failure. Any other response is returned, with `refusal` as the error text
    /// that the caller can use if it does not like the status.
    async fn send(&self, call: Call) -> Result<Answer, Failure> {
        // The id of an upload's session is a secret like the token, so both are hidden in error
        // texts.
        let (_, query) = call.path.split_once('?').unwrap_or_default();
        let session = http::parameter(query, "upload_id").unwrap_or_default();
        let mut may_repeat = true;
        loop {
            let token = match &self.tokens {
                Some(tokens) => Some(tokens.get().await?),
                None => None,
            };
            let mut headers = call.headers.clone();
            let body = call.body.clone();
            if let Some(token) = &token {
                headers.push(("authorization", token.header().to_owned()));
            }
            let endpoint = &self.server.endpoint;
            let response =
                http::send(endpoint, call.method, &call.path, &headers, body, call.answer_max)
                    .await?;
            // Note that the store has answered: one that never has gets fewer retries. A web page
            // does not count, because it comes from a proxy.
            let is_web_page = response.body.trim_ascii_start().starts_with(b"<");
            if !is_web_page {
                self.server.note_answer();
            }

            let secrets = [session, token.as_deref().map(Token::secret).unwrap_or_default()];
            let refusal = match response.status {
                200..300 => String::new(),
                _ => http::quoted(&answer::refusal(&response), &secrets),
            };
            if answer::is_busy(&response) {
                let error = Error::Unavailable(refusal);
                let pause = response.retry_after();
                return Err(Failure { error, pause });
            }

            // Replace the token once at most.
            let may_be_stale = may_repeat && response.status == 401;
            may_repeat = false;
            let has_new_token = match self.tokens.as_ref().zip(token) {
                Some((tokens, refused)) if may_be_stale => tokens.replace(&refused).await?,
                _ => false,
            };
            if !has_new_token {
                return Ok(Answer { response, refusal });
            }
        }
    }

    /// The error for an answer that the request did not expect.
    fn failure(&self, Answer { response, refusal }: Answer) -> Error {
        match response.status {
            404 if answer::lacks_bucket(&response) => Error::Refused(refusal),
            200..300 | 404 | 416 => self.server.foreign(&response),
            _ => Error::Refused(refusal),
        }
    }

    /// Reads an object's metadata; none if there is no such object.
    async fn describe(&self, key: &str) -> Result<Option<Summary>, Failure> {
        let answer = self.send(Call::new("GET", self.object_path(key))).await?;
        match Summary::read(&answer.response.body) {
            Some(summary) if answer.response.status == 200 => Ok(Some(summary)),
            _ if self.shows_absence(key, &answer.response).await? => Ok(None),
            _ => Err(self.failure(answer).into()),
        }
    }

    /// Whether an answer means that the object is missing. A bare 404 may be a gateway's, so a list must confirm it.
    async fn shows_absence(&self, key: &str, response: &Response) -> Result<bool, Failure> {
        if response.status != 404 || is_missing(response) || answer::lacks_bucket(response) {
            return Ok(is_missing(response));
        }
        // A key comes first among those that begin with it.
        let Page { objects, next, .. } = self.list(key, None).await?;
        let is_listed = objects.iter().any(|object| object.key == key);
        let is_conclusive = next.is_none() || !objects.is_empty();
        Ok(!is_listed && is_conclusive)
    }

    async fn delete_one(&self, key: &str) -> Result<(), Failure> {
        let answer = self.send(Call::new("DELETE", self.object_path(key))).await?;
        match answer.response.status {
            204 => Ok(()),
            // Google answers 204. Any other success may be that of a proxy.
            200..300 => match self.describe(key).await? {
                None => Ok(()),
                Some(_) => Err(http::not_deleted().into()),
            },
            _ if self.shows_absence(key, &answer.response).await? => Ok(()),
            _ => Err(self.failure(answer).into()),
        }
    }
}

impl Backend for Gcs {
    fn address(&self) -> String {
        self.address.clone()
    }

    fn put<'a>(&'a self, key: &'a str, body: Bytes, is_new: bool) -> Attempt<'a, Receipt> {
        Box::pin(async move {
            let sent = summary(&body).await?;
            let condition = if is_new { "&ifGenerationMatch=0" } else { "" };
            let mut call = Call::new("POST", self.upload_path(key, "media") + condition);
            call.headers = vec![sent.header(), ("content-type", "application/octet-stream".into())];
            call.body = Some(body);
            let answer = self.send(call).await?;

            let error = match (answer.response.status, Summary::read(&answer.response.body)) {
                (200, Some(stored)) if stored == sent => {
                    return Ok(Receipt::verified(String::new()));
                }
                (200, Some(_)) => receipt::other_checksum(),
                (412, _) if is_new => Error::exists(),
                _ if answer::has_other_checksum(&answer.response) => receipt::other_checksum(),
                _ => self.failure(answer),
            };
            Err(error.into())
        })
    }

    /// Makes one attempt to read an object, or a range of it, of at most `bytes_max`. A range
    /// beyond the object's end is empty.
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> Attempt<'a, Found> {
        Box::pin(async move {
            let mut call = Call::new("GET", self.object_path(key) + "?alt=media");
            call.headers.extend(range.as_ref().map(http::range_header));
            call.answer_max = call.answer_max.max(bytes_max);
            let answer = self.send(call).await?;
            let response = &answer.response;
            match response.status {
                // Without the object's generation, the answer may be a proxy's page.
                200 | 206 if response.header("x-goog-generation").is_some() => {
                    Ok(Found::Object(http::content(answer.response, range, bytes_max)?))
                }
                // The range begins beyond the object. Its metadata must confirm that.
                416 => match self.describe(key).await?.zip(range) {
                    Some((stored, range)) if stored.size <= range.start => {
                        Ok(Found::Object(Bytes::new()))
                    }
                    _ => Err(self.failure(answer).into()),
                },
                // Whoever may not list the bucket gets 403 for a missing object too.
                _ if answer::may_be_missing(response) => Ok(Found::Denied(answer.refusal)),
                // A bare 404 may come from a gateway, so a listing must confirm that the object is
                // missing.
                _ if self.shows_absence(key, response).await? => Ok(Found::Missing),
                _ => Err(self.failure(answer).into()),
            }
        })
    }

    fn size<'a>(&'a self, key: &'a str) -> Attempt<'a, u64> {
        Box::pin(async move { Ok(self.describe(key).await?.ok_or_else(Error::missing)?.size) })
    }

    fn list<'a>(&'a self, prefix: &'a str, from: Option<&'a str>) -> Attempt<'a, Page> {
        Box::pin(async move {
            let mut parameters = vec![
                ("prefix", format!("{}{prefix}", self.prefix)),
                ("delimiter", "/".to_owned()),
                ("fields", LIST_FIELDS.to_owned()),
            ];
            parameters.extend(from.map(|token| ("pageToken", token.to_owned())));
            let mut call =
                Call::new("GET", format!("{}?{}", self.objects, http::query(&parameters)));
            call.answer_max = http::LIST_BYTES_MAX;
            let answer = self.send(call).await?;
            match answer.response.status {
                200 => Ok(answer::page(&answer.response.body, &self.prefix)?),
                _ => Err(self.failure(answer).into()),
            }
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> Attempt<'a, Vec<(String, Error)>> {
        Box::pin(http::delete_each(keys, move |key| self.delete_one(key)))
    }

    fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a, String> {
        Box::pin(self.begin_session(key))
    }

    fn part<'a>(&'a self, upload: &'a MultipartUpload, body: Bytes) -> Attempt<'a, Receipt> {
        Box::pin(self.send_chunk(upload, body))
    }

    fn complete<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        Box::pin(self.check_object(upload))
    }

    fn abort<'a>(&'a self, upload: &'a MultipartUpload) -> Attempt<'a, ()> {
        Box::pin(self.cancel_session(upload))
    }

    fn deletions_max(&self) -> usize {
        http::DELETIONS_AT_ONCE
    }

    fn has_answered(&self) -> bool {
        self.server.has_answered() || self.tokens.as_ref().is_some_and(Tokens::is_busy)
    }
}

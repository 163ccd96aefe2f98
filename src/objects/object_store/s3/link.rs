//! Signs a request and sends it to the bucket.
//!
//! It also adapts to the store: to the bucket's region, to its clock, to the checksum that it knows, and to keys that
//! have expired.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use ring::digest::{Digest, SHA256, digest};

use super::Settings;
use super::account::{Account, Variables, amazon};
use super::answer::{
    self, has_code, is_busy, is_missing, is_unsupported, refusal, region, store_time,
};
use super::credentials::{Credentials, Keys, Source};
use super::signature::{Unsigned, signed};
use crate::object_store::backend::Failure;
use crate::object_store::http::{self, ANSWER_MAX, Headers, encoded, query};
use crate::object_store::receipt::HASHED_HERE_MAX;
use crate::object_store::{Error, run_blocking};
use vltava_network::http::{Endpoint, Response, Url};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// The most adaptations of one request: one each for the region, the clock, the keys and the checksum.
const ADAPTATIONS_MAX: usize = 4;
/// The error codes that renewed keys may fix.
pub(super) const STALE_KEYS: [&str; 4] =
    ["ExpiredToken", "TokenRefreshRequired", "InvalidToken", "InvalidAccessKeyId"];

/// The checksum of a body, besides the one in the signature. A bucket with Object Lock takes no object without one.
/// A PUT to a store that has refused one gets MD5.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checksum {
    None,
    Sha256,
    Md5,
}

/// A request to the bucket, before it is signed.
pub(super) struct Call<'a> {
    method: &'static str,
    /// The object's key; none for a request to the bucket itself.
    key: Option<&'a str>,
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Headers,
    pub(super) body: Option<(Bytes, Checksum)>,
    pub(super) answer_max: usize,
}

impl<'a> Call<'a> {
    pub(super) fn new(method: &'static str, key: Option<&'a str>) -> Self {
        Self {
            method,
            key,
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            answer_max: ANSWER_MAX,
        }
    }

    /// This request with a further parameter.
    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.query.push((name, value.to_owned()));
        self
    }
}

/// The bucket's address, apart from its region.
#[derive(Clone)]
struct Address {
    bucket: String,
    /// The endpoint's URL; none for Amazon S3.
    endpoint: Option<String>,
    /// A file with trusted authorities.
    authorities: Option<String>,
    is_virtual: bool,
}

/// The resolved route to the bucket.
struct Route {
    region: String,
    endpoint: Endpoint,
    /// The path of the bucket, encoded, without a slash at its end.
    path: String,
}

/// The signed connection to a bucket.
pub(super) struct Link {
    address: Address,
    /// The prefix of all keys: empty, or with a slash at its end.
    prefix: String,
    credentials: Credentials,
    route: Mutex<Arc<Route>>,
    /// The keys of the latest request, which no error may show.
    latest_keys: Mutex<Option<Arc<Keys>>>,
    has_answered: AtomicBool,
    /// Whether the store has refused a PUT without an MD5 checksum.
    needs_md5: AtomicBool,
    /// Whether the store has sent an object with the usual headers.
    sends_headers: AtomicBool,
    /// How far the store's clock is ahead, in ms.
    skew_ms: AtomicI64,
}

/// An endpoint that trusts the certificate authorities in a file, or else the system's.
pub(super) fn endpoint(url: Url, authorities: Option<&str>) -> Result<Endpoint, String> {
    let mut trust = BTreeMap::new();
    if let Some(file) = authorities {
        trust.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
        trust.insert("ssl.truststore.location".to_owned(), file.to_owned());
    }
    Endpoint::new(url, &trust)
        .map_err(|why| why.replace("ssl.truststore.location", "AWS_CA_BUNDLE"))
}

impl Address {
    /// Works out where requests for the bucket in `region` go: the server, and the bucket's path on
    /// it. Without a configured endpoint, that is Amazon's server for the region. This may block,
    /// to read the file with the CA certificates.
    fn route(&self, region: &str) -> Result<Route, String> {
        let address = self.endpoint.clone().unwrap_or_else(|| amazon("s3", region));
        let invalid_address = || {
            if address.contains('@') {
                "the store's address must not have a user or a password".to_owned()
            } else {
                format!("{address} is not a valid address: use http(s)://HOST[:PORT]")
            }
        };
        let mut url = Url::parse(&address).ok_or_else(invalid_address)?;
        let bucket = &self.bucket;
        if bucket.ends_with("--x-s3") && url.host().contains(".amazonaws.") {
            return Err(format!(
                "{bucket} is a directory bucket (S3 Express One Zone), which needs sessions that Vltava does not \
                 have: use a general purpose bucket"
            ));
        }

        // Some stores show their users an address with the bucket at its end. Take it off, because
        // it is added again below.
        let base = url.path().trim_end_matches('/');
        let mut path = base.strip_suffix(&format!("/{bucket}")).unwrap_or(base).to_owned();
        // The bucket goes either into the host name (virtual-hosted style) or into the path.
        if self.is_virtual && fits_into_host(bucket, &url) {
            let origin = url.origin().replacen("://", &format!("://{bucket}."), 1);
            url = Url::parse(&origin).ok_or_else(invalid_address)?;
        } else {
            path = format!("{path}/{}", encoded(bucket));
        }
        let endpoint = endpoint(url, self.authorities.as_deref())?.keeping_connections();
        Ok(Route { region: region.to_owned(), endpoint, path })
    }
}

/// Whether the bucket's name can go into the host name. A certificate for `*.HOST` does not cover a name with a dot,
/// and localhost or an IP address has no subdomains.
fn fits_into_host(bucket: &str, url: &Url) -> bool {
    let host = url.host();
    let takes_dots = url.origin().starts_with("http:");
    let name = host.split(':').next().unwrap_or_default();
    let has_no_subdomains =
        name.starts_with('[') || name == "localhost" || name.parse::<IpAddr>().is_ok();
    let fits =
        |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-') || (byte == b'.' && takes_dots);
    !has_no_subdomains && bucket.bytes().all(fits)
}

impl Link {
    /// Prepares the connection to a bucket. Sends nothing. What the settings leave open comes from
    /// AWS's environment variables, and then from the AWS profile.
    pub(super) fn new(settings: &Settings, variables: Variables) -> Result<Self, String> {
        // If the settings have keys of their own, the default profile is not read: it may belong to
        // another store.
        let settings_have_keys = !matches!(settings.keys, Source::First(_));
        let account = Account::read(&variables, settings_have_keys)?;
        let setting_or = |configured: &Option<String>, names: &[&str], key: &str| {
            configured.clone().or_else(|| account.setting(names, key))
        };
        let region = setting_or(&settings.region, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region")
            .unwrap_or_else(|| "us-east-1".to_owned());
        let credentials = Credentials::new(&settings.keys, &variables, &region)?;

        let (bucket, prefix) = http::split_place(&settings.place);
        let style = account.setting(&[], "s3.addressing_style");
        let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
        let address = Address {
            bucket: bucket.to_owned(),
            endpoint: setting_or(&settings.endpoint, &names, "endpoint_url"),
            authorities: account.setting(&["AWS_CA_BUNDLE"], "ca_bundle"),
            is_virtual: settings.is_virtual.unwrap_or(style.as_deref() == Some("virtual")),
        };

        Ok(Self {
            route: Mutex::new(Arc::new(address.route(&region)?)),
            address,
            prefix,
            credentials,
            // The remaining fields change as `send` learns about the store from its answers.
            latest_keys: Mutex::default(),
            has_answered: false.into(),
            needs_md5: settings.needs_md5.into(),
            sends_headers: false.into(),
            skew_ms: 0.into(),
        })
    }

    /// The URL under which the bucket's objects are stored.
    pub(super) fn location(&self) -> String {
        let route = self.route.lock();
        format!("{}{}/{}", route.endpoint.url.origin(), route.path, encoded(&self.prefix))
    }

    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed) || self.credentials.1.is_busy()
    }

    /// The object key with the configured prefix in front.
    pub(super) fn whole_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// The store's error as a text.
    pub(super) fn refusal(&self, answer: &Response) -> String {
        let keys = self.latest_keys.lock().clone();
        let secrets = keys.iter().flat_map(|keys| [Some(&keys.secret), keys.token.as_ref()]);
        refusal(answer, &secrets.flatten().map(String::as_str).collect::<Vec<_>>())
    }

    /// The response if it is a success, else its error.
    pub(super) fn successful(&self, answer: Response) -> Result<Response, Error> {
        match answer.status {
            200..300 => Ok(answer),
            412 => Err(Error::exists()),
            _ if is_unsupported(&answer) => Err(Error::Unsupported(self.refusal(&answer))),
            _ if is_missing(&answer) => Err(Error::NotFound(self.refusal(&answer))),
            _ => Err(Error::Refused(self.refusal(&answer))),
        }
    }

    /// Sends a request that must succeed.
    pub(super) async fn succeed(&self, call: Call<'_>) -> Result<Response, Failure> {
        let answer = self.send(call).await?;
        Ok(self.successful(answer)?)
    }

    /// Sends a request, and again with each correction that the store's error suggests: another
    /// region, the store's time, new keys, or an MD5 checksum. A busy store is a failure.
    pub(super) async fn send(&self, call: Call<'_>) -> Result<Response, Failure> {
        let mut adaptations = 0;
        let mut needs_md5 = self.needs_md5.load(Ordering::Relaxed);
        loop {
            let keys = self.credentials.keys().await?;
            let route = self.route.lock().clone();
            let answer = self.send_once(&route, &keys, &call, needs_md5).await?;
            // A proxy may answer in the store's place.
            if self.is_foreign(&call, &answer) {
                let origin = route.endpoint.url.origin();
                let status = answer.status;
                let why = format!(
                    "{origin}: the answer is a {status} that is not from a store that speaks S3"
                );
                return Err(Error::Unavailable(why).into());
            }

            // A store that has never answered gets fewer retries. The keys are noted so that they
            // can be blanked out of error texts, which may quote the request.
            self.has_answered.store(true, Ordering::Relaxed);
            *self.latest_keys.lock() = Some(keys.clone());
            if is_busy(&answer) {
                let error = Error::Unavailable(self.refusal(&answer));
                return Err(Failure { error, pause: answer.retry_after() });
            }
            if answer.status < 300 {
                // MD5 is remembered for later requests only once it has led to a success.
                self.needs_md5.fetch_or(needs_md5, Ordering::Relaxed);
            }

            if adaptations == ADAPTATIONS_MAX {
                return Ok(answer);
            }
            adaptations += 1;

            // Find a correction. An answer that suggests none, a success included, is returned.
            if let Some(moved) = region(&answer).filter(|region| *region != route.region) {
                let address = self.address.clone();
                let route =
                    run_blocking(move || address.route(&moved).map_err(Error::Refused)).await?;
                *self.route.lock() = Arc::new(route);
            } else if let Some(time) = store_time(&answer) {
                self.adopt_store_time(time);
            } else if has_code(&answer, &STALE_KEYS) {
                let new_keys = self.credentials.replace(&keys).await?;
                // The same keys would only be refused again.
                if new_keys == keys {
                    return Ok(answer);
                }
            } else if call.method == "PUT" && matches!(answer.status, 400 | 501) && !needs_md5 {
                // Older stores know no checksum but MD5, and say so in many ways.
                needs_md5 = true;
            } else {
                return Ok(answer);
            }
        }
    }

    /// Signs further requests with the store's clock, which shows `time` now.
    fn adopt_store_time(&self, time: Millis) {
        let skew_ms = time.saturating_sub(Clock::System.now());
        if self.skew_ms.swap(skew_ms, Ordering::Relaxed).abs_diff(skew_ms) > 60_000 {
            let seconds = skew_ms / 1_000;
            tracing::warn!(
                seconds,
                "the store's clock differs from this node's: signing requests with the store's time"
            );
        }
    }

    /// Whether a proxy has answered in the store's place.
    fn is_foreign(&self, call: &Call<'_>, answer: &Response) -> bool {
        if answer::is_foreign(call.method, answer) {
            return true;
        }
        let is_object = matches!(call.method, "GET" | "HEAD") && call.key.is_some();
        if !is_object || !matches!(answer.status, 200 | 206) {
            return false;
        }

        // An object without S3's usual headers is suspect if the store has sent them before, or if
        // it looks like a message.
        if answer::has_object_headers(answer) {
            self.sends_headers.store(true, Ordering::Relaxed);
            return false;
        }
        answer.status == 200
            && (self.sends_headers.load(Ordering::Relaxed) || answer::is_message(answer))
    }

    /// Signs a request and sends it. A body gets the checksum header that `call` asks for, except
    /// that with `needs_md5` a PUT gets MD5.
    async fn send_once(
        &self,
        route: &Route,
        keys: &Keys,
        call: &Call<'_>,
        needs_md5: bool,
    ) -> Result<Response, Error> {
        let (body, asked_checksum) = call.body.clone().unzip();
        let checksum = match asked_checksum {
            Some(_) if needs_md5 && call.method == "PUT" => Checksum::Md5,
            checksum => checksum.unwrap_or(Checksum::None),
        };
        let content = body.clone().unwrap_or_default();
        // Hashing a large body takes long, and then runs on another thread.
        let (hash, checksum_header) = if content.len() <= HASHED_HERE_MAX {
            checksums(&content, checksum)
        } else {
            run_blocking(move || Ok(checksums(&content, checksum))).await?
        };

        let url = &route.endpoint.url;
        let method = call.method;
        let mut headers = call.headers.clone();
        headers.extend(checksum_header.into_iter().chain([("host", url.host())]));
        let path = match call.key {
            Some(key) => format!("{}/{}", route.path, encoded(&self.whole_key(key))),
            None if route.path.is_empty() => "/".to_owned(),
            None => route.path.clone(),
        };
        let query = query(&call.query);
        let request = Unsigned { method, path: &path, query: &query, headers, hash: hash.as_ref() };

        // Sign with the store's time, because it refuses a request whose date is far from its own.
        let now = Clock::System.now().saturating_add(self.skew_ms.load(Ordering::Relaxed));
        let headers = signed(request, keys, &route.region, now);
        let path = if query.is_empty() { path } else { format!("{path}?{query}") };
        http::send(&route.endpoint, method, &path, &headers, body, call.answer_max).await
    }
}

/// The SHA-256 of a body, and the header with its checksum.
fn checksums(body: &[u8], checksum: Checksum) -> (Digest, Option<(&'static str, String)>) {
    let hash = digest(&SHA256, body);
    let header = match checksum {
        Checksum::None => None,
        Checksum::Sha256 => Some(("x-amz-checksum-sha256", STANDARD.encode(hash))),
        Checksum::Md5 => Some(("content-md5", STANDARD.encode(Md5::digest(body)))),
    };
    (hash, header)
}

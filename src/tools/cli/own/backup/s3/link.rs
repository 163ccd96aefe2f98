//! Sends requests to a bucket, and repeats them while the store is busy or away: a backup may have run for hours.
//!
//! It also adapts to the store: to the bucket's region, to the checksum that it knows, and to keys that were renewed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::Md5;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::account::{Account, Variables};
use super::answer::{has_code, is_busy, refusal, region};
use super::signature::{Unsigned, encoded, signed};
use crate::cli::complain;
use crate::clock::Clock;
use crate::http::{Endpoint, Message, Response, Url};
use crate::random::entropy;

/// The times to connect, and for a whole answer.
const TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(300)];
/// The largest answer: a file of records has some 16 MiB, and a description some 100 bytes for each of them.
const ANSWER_MAX: usize = 1 << 30;
/// For how long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(10 * 60);
/// How often it is sent to a store that has never answered: its address is probably wrong.
const FIRST_TRIES: u32 = 5;
/// The first pause, which doubles up to the longest.
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 200 });
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// The try after which the user learns why the command waits.
const TRY_TO_TELL: u32 = 5;

/// A header that only some requests have.
type Extra = Option<(&'static str, &'static str)>;

/// The way to the bucket, and the keys for it.
pub(super) struct Route {
    account: Account,
    pub(super) endpoint: Endpoint,
    /// The path of the files, encoded, without a slash at its end.
    pub(super) path: String,
}

/// See the module.
pub(super) struct Link {
    /// `BUCKET/PREFIX`.
    place: String,
    variables: Variables,
    route: RefCell<Rc<Route>>,
    has_answered: Cell<bool>,
    /// Whether the store has refused a PUT with the headers of recent years: checksums but MD5, and conditions.
    is_old: Cell<bool>,
}

impl Route {
    pub(super) fn new(place: &str, account: Account) -> Result<Self, String> {
        let region = &account.region;
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let address =
            account.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.{domain}"));
        let wrong = || format!("{address} is no address");
        let mut url = Url::parse(&address).ok_or_else(wrong)?;
        let bucket = place.split('/').next().unwrap_or_default();
        // Some stores show their users an address with the bucket at its end.
        let base = url.path().trim_end_matches('/');
        let base = base.strip_suffix(&format!("/{bucket}")).unwrap_or(base).to_owned();
        let mut path = format!("/{place}");
        if account.is_virtual {
            let origin = url.origin().replacen("://", &format!("://{bucket}."), 1);
            url = Url::parse(&origin).ok_or_else(wrong)?;
            path = place[bucket.len()..].to_owned();
        }
        let mut trust = BTreeMap::new();
        if let Some(file) = &account.authorities {
            trust.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
            trust.insert("ssl.truststore.location".to_owned(), file.clone());
        }
        let endpoint = Endpoint::new(url, &trust)
            .map_err(|why| why.replace("ssl.truststore.location", "AWS_CA_BUNDLE"))?;
        Ok(Self { account, endpoint, path: base + &encoded(&path) })
    }
}

impl Link {
    pub(super) fn new(text: &str, variables: Variables) -> Result<Self, String> {
        let place = text.trim_end_matches('/').to_owned();
        if place.is_empty() {
            return Err("s3:// needs the name of a bucket".to_owned());
        }
        let route = RefCell::new(Rc::new(Route::new(&place, Account::read(&variables)?)?));
        Ok(Self { place, variables, route, has_answered: false.into(), is_old: false.into() })
    }

    /// Sends a GET, or a PUT if there is a body. The answer is the store's last word.
    pub(super) async fn send(
        &self,
        name: &str,
        body: Option<&[u8]>,
        extra: Extra,
    ) -> Result<Response, String> {
        let hash = Sha256::digest(body.unwrap_or_default());
        let body = body.map(Bytes::copy_from_slice);
        let (end, mut pause, mut tries) = (Instant::now() + PATIENCE, PAUSE, 0);
        loop {
            tries += 1;
            let route = self.route.borrow().clone();
            let outcome = self.send_once(&route, name, (body.clone(), &hash), extra).await;
            self.has_answered.set(self.has_answered.get() || outcome.is_ok());
            let (why, wish) = match &outcome {
                Ok(answer) if is_busy(answer) => (refusal(answer), answer.retry_after()),
                Ok(answer)
                    if Instant::now() < end && self.adapt(&route, answer, body.is_some())? =>
                {
                    (refusal(answer), None)
                }
                Ok(_) => return outcome,
                Err(_) if !self.has_answered.get() && tries >= FIRST_TRIES => return outcome,
                Err(error) => (error.clone(), None),
            };
            // By chance, so that the clients of a busy store do not come back together.
            let wait = pause.mul_f64(0.5 + f64::from(entropy()[0]) / 512.0);
            let wait = wait.max(wish.unwrap_or_default()).min(PATIENCE);
            if Instant::now() + wait > end {
                return outcome;
            }
            if tries == TRY_TO_TELL {
                complain(&format!("{name}: {why}; trying again for some minutes\n"));
            }
            tokio::time::sleep(wait).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn send_once(
        &self,
        route: &Route,
        name: &str,
        (body, hash): (Option<Bytes>, &[u8]),
        extra: Extra,
    ) -> Result<Response, String> {
        let (url, account) = (&route.endpoint.url, &route.account);
        let mut headers = vec![("host", url.host())];
        // A bucket with Object Lock takes no file without one of these checksums.
        match &body {
            Some(body) if self.is_old.get() => {
                headers.push(("content-md5", STANDARD.encode(Md5::digest(body))));
            }
            _ => {
                headers.extend(
                    body.as_ref().map(|_| ("x-amz-checksum-sha256", STANDARD.encode(hash))),
                );
                headers.extend(extra.map(|(name, value)| (name, value.to_owned())));
            }
        }
        let method = if body.is_some() { "PUT" } else { "GET" };
        let path = &format!("{}/{}", route.path, encoded(name));
        let request = Unsigned { method, path, headers, hash };
        let headers = signed(request, &account.keys, &account.region, Clock::System.now());
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let message = Message { method, path, headers: &headers, body, answer_max: ANSWER_MAX };
        let answer = route.endpoint.call(&message, TIMES).await;
        answer.map_err(|error| format!("{}: {error}", url.origin()))
    }

    /// Changes the way of asking as the store's error suggests; false if it suggests nothing.
    fn adapt(&self, route: &Route, answer: &Response, is_put: bool) -> Result<bool, String> {
        let moved = region(answer).filter(|region| *region != route.account.region);
        if moved.is_none() && !has_code(answer, &["ExpiredToken", "TokenRefreshRequired"]) {
            let is_unknown = is_put && matches!(answer.status, 400 | 501);
            return Ok(is_unknown && !self.is_old.replace(true));
        }
        // Another program may have renewed the keys in their file.
        let mut account = Account::read(&self.variables)?;
        let has_changed = moved.is_some() || account.keys != route.account.keys;
        account.region = moved.unwrap_or_else(|| route.account.region.clone());
        self.route.replace(Rc::new(Route::new(&self.place, account)?));
        Ok(has_changed)
    }
}

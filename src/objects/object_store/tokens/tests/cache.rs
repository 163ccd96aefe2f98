//! Tests of the renewal, in simulated time.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use tokio::time::{sleep, timeout};

use super::*;

const ANSWER_TIME: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);

/// A slow server whose tokens last an hour. A token is the number of its request.
#[derive(Default)]
struct Issuer {
    requests: AtomicU32,
    is_away: AtomicBool,
}

fn cache() -> (Arc<Issuer>, Cache<u32>) {
    let issuer = Arc::new(Issuer::default());
    let shared = issuer.clone();
    let fetch = move || {
        let issuer = shared.clone();
        async move {
            let number = issuer.requests.fetch_add(1, SeqCst) + 1;
            sleep(ANSWER_TIME).await;
            if issuer.is_away.load(SeqCst) {
                Err(away())
            } else {
                Ok(Issued::expiring(number, Some(MINUTE * 60)))
            }
        }
    };
    (issuer, Cache::new(None, fetch))
}

fn away() -> Error {
    Error::Unavailable("away".to_owned())
}

/// The token that a request gets without waiting.
async fn at_once(cache: &Cache<u32>) -> u32 {
    *timeout(Duration::from_millis(1), cache.get()).await.expect("no wait").expect("a token")
}

#[tokio::test(start_paused = true)]
async fn requests_share_one_renewal_and_its_error() {
    let (issuer, cache) = cache();
    issuer.is_away.store(true, SeqCst);
    assert_eq!(tokio::join!(cache.get(), cache.get()), (Err(away()), Err(away())));
    issuer.is_away.store(false, SeqCst);
    sleep(ANSWER_TIME).await;
    assert_eq!(tokio::join!(cache.get(), cache.get()), (Ok(2.into()), Ok(2.into())));
    let both = tokio::join!(cache.replace(&2), cache.replace(&2));
    assert_eq!(both, (Ok(3.into()), Ok(3.into())));
    assert_eq!(cache.replace(&2).await, Ok(3.into()), "a late refusal drops no newer token");
}

#[tokio::test(start_paused = true)]
async fn a_token_is_renewed_before_its_end_and_serves_while_the_server_is_away() {
    let (issuer, cache) = cache();
    assert_eq!(cache.get().await, Ok(1.into()));
    sleep(MINUTE * 29).await;
    assert_eq!(at_once(&cache).await, 1);
    issuer.is_away.store(true, SeqCst);
    sleep(MINUTE * 2).await;
    for _ in 0..12 {
        assert_eq!(at_once(&cache).await, 1);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(issuer.requests.load(SeqCst), 2);
    issuer.is_away.store(false, SeqCst);
    sleep(MINUTE).await;
    assert_eq!(at_once(&cache).await, 1);
    sleep(MINUTE).await;
    assert_eq!(at_once(&cache).await, 3);
    sleep(MINUTE * 60).await;
    assert_eq!(cache.get().await, Ok(4.into()), "a request waits rather than send an expired one");
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_not_used_again() {
    let (issuer, cache) = cache();
    assert_eq!(cache.get().await, Ok(1.into()));
    issuer.is_away.store(true, SeqCst);
    assert_eq!((cache.replace(&1).await, cache.get().await), (Err(away()), Err(away())));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_gives_up_does_not_cancel_the_renewal() {
    let (_, cache) = cache();
    assert!(timeout(ANSWER_TIME / 2, cache.get()).await.is_err());
    assert_eq!(cache.get().await, Ok(1.into()));
}

#[tokio::test(start_paused = true)]
async fn the_earlier_of_two_stated_ends_counts() {
    let end = Clock::System.now() / 1_000 + 600;
    let answer = serde_json::json!({"access_token": "t", "expires_in": "86399", "expires_on": end.to_string()});
    let requests = Arc::new(AtomicU32::new(0));
    let counter = requests.clone();
    let cache = Cache::new(None, move || {
        counter.fetch_add(1, SeqCst);
        std::future::ready(Token::issued(&answer).ok_or_else(away))
    });
    for (minutes, expected) in [(0, 1), (1, 1), (10, 2)] {
        sleep(MINUTE * minutes).await;
        assert_eq!(cache.get().await.expect("a token").header(), "Bearer t");
        assert_eq!(requests.load(SeqCst), expected);
    }
}

//! The actor that asks Vault to unwrap the master keys: new keys at once, missing keys soon, and
//! all keys from time to time. No log ever waits for it.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, AsyncContext, Context};
use tokio::time::{Instant, sleep};

use super::child;
use crate::parts::NodeParts;
use vltava_config::Config;
use vltava_log::encryption::{MasterKeys, WrappedKey};
use vltava_metrics::{Family, Sample};
use vltava_network::vault::{Vault, unwrap_keys};
use vltava_protocol::backoff::Backoff;
use vltava_runtime::supervision::{Child, DeathWatch, Handle};

/// The time between two checks whether a key is due.
const TICK: Duration = Duration::from_millis(250);
/// The pauses between attempts for keys that Vault has not given.
const BACKOFF: Backoff = Backoff::new(500, 10_000);

struct Unwrapper {
    config: Arc<Config>,
    keys: MasterKeys,
    watch: DeathWatch,
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = (parts.config.clone(), parts.logs.master_keys().clone());
    child(name, 16, &Handle::default(), spec, |(config, keys), watch| Unwrapper {
        config,
        keys,
        watch,
    })
}

impl Actor for Unwrapper {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(wrap_future::<_, Self>(run(self.config.clone(), self.keys.clone())));
        ctx.run_interval(TICK, |actor, _| actor.watch.detail(summary(&actor.keys.wrapped())));
    }
}

vltava_runtime::stops_at_once!(Unwrapper);

/// Runs for ever: has Vault unwrap the master keys, which are stored encrypted, and keeps the
/// node's token for Vault valid. All keys are refreshed at an interval, and new or failed ones
/// sooner.
async fn run(config: Arc<Config>, keys: MasterKeys) {
    let interval = Duration::from_millis(config.vault_refresh_interval_ms().unsigned_abs().into());
    let mut refresh_at = Instant::now() + interval;
    let mut retry_at = Instant::now();
    let mut backoff = BACKOFF;
    loop {
        sleep(TICK).await;
        let now = Instant::now();
        // Start with all keys that are stored encrypted. A key has a `problem` if the last attempt
        // to unwrap it has failed.
        let mut due = keys.wrapped();
        if due.is_empty() {
            continue;
        }
        if due.iter().all(|key| key.problem.is_none()) {
            backoff.reset();
        }

        if now >= refresh_at {
            refresh_at = now + interval;
        } else {
            // Between two refreshes of all keys, only new keys are due, and failed ones after their
            // pause.
            due.retain(|key| key.is_new || (key.problem.is_some() && now >= retry_at));
        }
        if !due.is_empty() {
            ask(&config, &keys, &due).await;
            retry_at = Instant::now() + backoff.next_delay();
        }

        if let Ok(vault) = Vault::shared(config.originals()) {
            vault.renew_token().await;
        }
    }
}

/// Asks Vault once for the keys `due`, and passes its answers to `keys`.
pub(crate) async fn ask(config: &Config, keys: &MasterKeys, due: &[WrappedKey]) {
    let texts: Vec<_> = due.iter().map(|key| key.text.clone()).collect();
    keys.take_answers(due, unwrap_keys(config.originals(), &texts).await);
}

/// The actor's line in `vltava status`.
fn summary(wrapped: &[WrappedKey]) -> String {
    let held = wrapped.iter().filter(|key| key.is_held).count();
    let problem = wrapped
        .iter()
        .find_map(WrappedKey::problem_line)
        .map(|line| format!("; {line}"))
        .unwrap_or_default();
    match wrapped.len() {
        0 => String::new(),
        total => format!("has {held} of {total} wrapped keys{problem}"),
    }
}

/// The series of the wrapped keys.
pub(crate) fn families(parts: &NodeParts) -> Vec<Family> {
    let wrapped = parts.logs.master_keys().wrapped();
    if wrapped.is_empty() || !parts.config.is_broker() {
        return Vec::new();
    }
    let samples = |test: fn(&WrappedKey) -> bool| {
        wrapped
            .iter()
            .map(move |key| Sample::labelled("key", &key.name, f64::from(u8::from(test(key)))))
    };
    vec![
        Family::gauges(
            "vltava_master_key_available",
            "1 if the broker has this master key that Vault wraps, 0 if its topics are offline here.",
            samples(|key| key.is_held),
        ),
        Family::gauges(
            "vltava_master_key_confirmed",
            "1 if Vault gave this master key when it was last asked.",
            samples(|key| key.is_held && key.problem.is_none()),
        ),
    ]
}

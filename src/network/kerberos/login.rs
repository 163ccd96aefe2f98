//! The client's side: a node or a tool that logs in with a keytab or a ticket cache, and gets tickets for services.
//!
//! Tickets are fetched when a connection needs them, and again before they expire. The old ones stay in use meanwhile.

use std::collections::HashMap;
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;
use tracing::warn;

use super::credential::{self, Credential};
use super::crypto::Key;
use super::initiator::InitiatorExchange;
use super::kdc_messages::{Refusal, Request, TicketRequest};
use super::keytab::Keytab;
use super::krb5_conf::Krb5Conf;
use super::principal::Principal;
use super::{Lookup, Options, is_on, kdc, keytab_path, service_name};
use crate::dependency::{Attempt, Dependency, Fingerprint, LOCKING_PAUSE};
use vltava_protocol::types::Millis;
use vltava_runtime::logging::LogRateLimit;
use vltava_runtime::{blocking, host_name};

/// The requested ticket lifetime. The KDC shortens it to its own limit.
const LIFETIME_MS: Millis = 24 * 3_600_000;
/// The longest path through realms. Anything longer is taken for a cycle.
const REALMS_MAX: usize = 8;
/// The most services whose tickets are cached.
const SERVICES_MAX: usize = 1_000;
/// The default fraction of a ticket's lifetime after which a new one is fetched.
const RENEW_WINDOW: f64 = 0.8;
/// Limits the log to one failure a minute, since every connection may cause another.
static FAILURES: LogRateLimit = LogRateLimit::new();
/// The default backoff after a failed renewal.
const PAUSE_MS: Millis = 60_000;

/// How a client logs in.
pub struct Login {
    service: String,
    conf: Krb5Conf,
    source: Source,
    dependency: Arc<Dependency>,
    /// Asks the resolver for the full name of a host.
    pub(super) full_name: fn(&str) -> Option<String>,
    renew_window: f64,
    /// The backoff after a failed renewal, while the old ticket is still valid.
    pause_ms: Millis,
    /// The cached tickets. Locked during a request to a KDC.
    tickets: Arc<Mutex<Tickets>>,
    /// The latest ticket for the service on each host.
    latest: parking_lot::Mutex<HashMap<String, Credential>>,
}

/// Where the ticket-granting ticket comes from.
enum Source {
    Keytab(Principal, Keytab),
    Cache(Cache),
    /// A ticket cache and a keytab. As in Java, the keytab is used whenever the cache has no valid ticket.
    Both(Cache, Principal, Keytab),
}

/// The ticket cache of a user who runs `kinit`.
struct Cache {
    path: PathBuf,
    may_renew: bool,
    /// The only user whose ticket is accepted, if the options name one.
    user: Option<Principal>,
}

#[derive(Default)]
struct Tickets {
    granting: Option<Credential>,
    /// The tickets for the service, by its hosts.
    services: HashMap<String, Credential>,
    /// No renewal before this time.
    paused_until_ms: Millis,
}

impl Login {
    /// Reads the configuration of a client. `options` are those of `Krb5LoginModule`.
    pub(crate) fn load(options: &Options, settings: Lookup<'_>) -> Result<Self, String> {
        let conf = Krb5Conf::load(settings)?;
        let service = service_name(options, settings)?;
        let source = Source::load(options, &conf)?;

        let renew_window = settings("sasl.kerberos.ticket.renew.window.factor")
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(RENEW_WINDOW);
        let pause_ms = settings("sasl.kerberos.min.time.before.relogin")
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(PAUSE_MS);
        Ok(Self {
            service,
            conf,
            source,
            dependency: Dependency::on("kerberos"),
            full_name: host_name::full_name,
            renew_window,
            pause_ms,
            tickets: Arc::default(),
            latest: parking_lot::Mutex::default(),
        })
    }

    /// Begins an exchange with the service on `host`. Without a valid ticket it asks a KDC first. A
    /// valid ticket that ends soon is used, and is renewed in the background.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        host: &str,
        now_ms: Millis,
    ) -> Result<InitiatorExchange, String> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        // The cache `tickets` is locked for as long as a request to a KDC takes. `latest` has a
        // copy of each host's ticket, so that a connection with a valid ticket need not wait for
        // that lock.
        let cached = self.latest.lock().get(&host).cloned();
        if let Some(ticket) = cached.filter(|ticket| now_ms < ticket.ends_at_ms) {
            // If the lock is taken, a fetch is under way, and a later connection tries again.
            if !self.is_fresh(&ticket, now_ms)
                && let Ok(tickets) = self.tickets.clone().try_lock_owned()
            {
                self.spawn_fetch(tickets, host, now_ms);
            }
            return Ok(InitiatorExchange::new(ticket, now_ms));
        }

        // Concurrent callers wait here for the same tickets.
        let tickets = self.tickets.clone().lock_owned().await;
        let ticket = self
            .spawn_fetch(tickets, host, now_ms)
            .await
            .unwrap_or_else(|error| Err(error.to_string()))?;
        Ok(InitiatorExchange::new(ticket, now_ms))
    }

    /// Gets a ticket for the service on `host` in a separate task, and puts it into `latest`, where
    /// later connections find it without waiting. The task holds the lock on `tickets` until it
    /// ends.
    ///
    /// The task outlives its caller. Otherwise a connection could time out before a responsive KDC is
    /// found, and the next connection would start with the first KDC again.
    fn spawn_fetch(
        self: &Arc<Self>,
        mut tickets: OwnedMutexGuard<Tickets>,
        host: String,
        now_ms: Millis,
    ) -> JoinHandle<Result<Credential, String>> {
        let login = self.clone();
        tokio::spawn(async move {
            let ticket = login.ticket_for(&mut tickets, &host, now_ms).await;
            match &ticket {
                Ok(ticket) => {
                    let mut latest = login.latest.lock();
                    // Bounds the cache in the simplest way: the tickets can be fetched again.
                    if latest.len() >= SERVICES_MAX {
                        latest.clear();
                    }
                    latest.insert(host, ticket.clone());
                }
                // Logged here, because the connection that needs the ticket may have given up by now.
                Err(error) if FAILURES.passes() => warn!("{error}"),
                Err(_) => {}
            }
            ticket
        })
    }

    /// Returns a ticket for the service on `host`, from the cache if that is still good, and else from
    /// a KDC. If the KDC fails, a cached ticket stays in use until it expires.
    async fn ticket_for(
        &self,
        tickets: &mut Tickets,
        host: &str,
        now_ms: Millis,
    ) -> Result<Credential, String> {
        // Get or renew the ticket-granting ticket, with which service tickets are requested.
        self.refresh(tickets, now_ms).await?;
        let Some(granting) = &tickets.granting else { return Err("there is no ticket".to_owned()) };

        // Use the cached ticket if it is not due for renewal. Also use it if it lasts as long as
        // the ticket-granting ticket, because no new ticket can outlast that.
        let cached = tickets.services.get(host).filter(|ticket| now_ms < ticket.ends_at_ms);
        if let Some(ticket) = cached
            && (self.is_fresh(ticket, now_ms) || ticket.ends_at_ms >= granting.ends_at_ms)
        {
            return Ok(ticket.clone());
        }

        let ticket = match (self.host_ticket(granting, host, now_ms).await, cached) {
            (Ok(ticket), _) => ticket,
            (Err(error), Some(cached)) => {
                warn!("cannot renew a Kerberos ticket, which will end soon: {error}");
                cached.clone()
            }
            (Err(error), None) => return Err(error),
        };

        // Bounds the cache in the simplest way: the tickets can be fetched again.
        if tickets.services.len() >= SERVICES_MAX {
            tickets.services.clear();
        }
        tickets.services.insert(host.to_owned(), ticket.clone());
        Ok(ticket)
    }

    /// Whether `ticket` is still in the part of its lifetime in which it need not be renewed.
    fn is_fresh(&self, ticket: &Credential, now_ms: Millis) -> bool {
        let lifetime_ms = ticket.ends_at_ms.saturating_sub(ticket.starts_at_ms);
        let fresh_ms = (lifetime_ms as f64 * self.renew_window) as Millis;
        now_ms < ticket.starts_at_ms.saturating_add(fresh_ms)
    }

    /// Ensures that `tickets` has a ticket-granting ticket. Gets a new one from the keytab or from
    /// the ticket cache of `kinit` if the current one is missing, expired or due for renewal.
    ///
    /// A ticket that is due for renewal stays in use while no new one can be obtained. Attempts to
    /// renew it are at least `pause_ms` apart (`sasl.kerberos.min.time.before.relogin`).
    async fn refresh(&self, tickets: &mut Tickets, now_ms: Millis) -> Result<(), String> {
        let is_usable = tickets.granting.as_ref().is_some_and(|ticket| now_ms < ticket.ends_at_ms);
        let is_fresh =
            tickets.granting.as_ref().is_some_and(|ticket| self.is_fresh(ticket, now_ms));
        if is_fresh || (is_usable && now_ms < tickets.paused_until_ms) {
            return Ok(());
        }

        let outcome = match &self.source {
            Source::Keytab(user, keytab) => self.log_in(user, keytab, now_ms).await,
            Source::Cache(cache) => self.read_cache(cache, now_ms).await,
            Source::Both(cache, user, keytab) => match self.read_cache(cache, now_ms).await {
                Ok(ticket) => Ok(ticket),
                Err(_) => self.log_in(user, keytab, now_ms).await,
            },
        };

        tickets.paused_until_ms = now_ms + self.pause_ms;
        // Record the KDC's health, which the node reports to operators.
        match &outcome {
            Ok(_) => self.dependency.accepted(),
            // `log_in` has reported the refusal, which must not be shown as an outage.
            Err(_) if self.dependency.is_refusing() => {}
            Err(why) => self.dependency.unavailable(why),
        }

        match outcome {
            // The ticket cache still has the same ticket, so the service tickets stay.
            Ok(ticket) if tickets.granting.as_ref() == Some(&ticket) => {}
            Ok(ticket) => {
                tickets.granting = Some(ticket);
                tickets.services = HashMap::new();
            }
            Err(error) if is_usable => {
                warn!("cannot renew the Kerberos ticket, which will end soon: {error}")
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Gets a ticket-granting ticket for `user` with the keys of `keytab`.
    ///
    /// The first request has no pre-authentication. If the KDC demands that, a second request has
    /// it.
    ///
    /// Pre-authentication with a wrong key counts towards locking the account. So keys that the KDC
    /// has refused are not sent again for a while. Two records tell of such a refusal: `dependency`
    /// knows those of this process, and `Attempt` those that the nodes of the cluster have shared.
    async fn log_in(
        &self,
        user: &Principal,
        keytab: &Keytab,
        now_ms: Millis,
    ) -> Result<Credential, String> {
        // The administrator may have replaced the keytab. If it cannot be read, the old keys may still do.
        if let Err(error) = keytab.reload() {
            warn!("{error}");
        }
        let keys = keytab.keys(user);
        let mut encryptions: Vec<_> = keys.iter().map(Key::encryption).collect();
        encryptions.dedup();
        let granting = Principal::ticket_granting(&user.realm, &user.realm);
        let ends_at_ms = now_ms + LIFETIME_MS;
        let request = TicketRequest {
            client: user,
            server: &granting,
            encryptions: &encryptions,
            ends_at_ms,
            is_renewal: false,
            may_be_referred: false,
        };

        let login_error = |cause: String| format!("{user} cannot log in: {cause}");
        // `admit` fails if the KDC has refused these keys lately. It knows them by a hash.
        let fingerprint = Fingerprint::new(&keys.iter().map(Key::bytes).collect::<Vec<_>>());
        self.dependency.admit(fingerprint).map_err(login_error)?;

        let no_preauth_key = None;
        let without_preauth = request.login(no_preauth_key, now_ms);
        let kdc_encryptions =
            match self.ask(&user.realm, &without_preauth, &keys).await.map_err(login_error)? {
                Ok(ticket) => return Ok(ticket),
                Err(refusal) if refusal.code == Refusal::PROOF_REQUIRED => refusal.encryptions,
                Err(refusal) => return Err(login_error(refusal.to_string())),
            };

        // A keytab may have key types that the account lacks, and trying one after the other could
        // lock the account. So pick one key, of a type that the KDC has named in its refusal.
        let preferred_key = kdc_encryptions
            .iter()
            .find_map(|number| keys.iter().find(|key| key.encryption().number() == *number));
        let with_preauth = request.login(preferred_key.or(keys.first()), now_ms);

        // A node has several logins with one keytab. They pre-authenticate one after the other, and
        // each checks again whether the keys were refused while it waited for the lock.
        static PROVING: Mutex<()> = Mutex::const_new(());
        let _turn = PROVING.lock().await;
        self.dependency.admit(fingerprint).map_err(login_error)?;

        // Check whether any node has had these keys refused. An `Attempt` could also ask the
        // controller to let only one node try at a time. This one does not, because the connection
        // to the controller may need this very login.
        let secret = keys.iter().flat_map(Key::bytes).copied().collect::<Vec<_>>();
        let secret_version = "";
        let mut attempt = Attempt::new(&format!("kerberos {user}"), secret_version, &secret);
        if attempt.is_held_back() {
            return Err(login_error(
                self.dependency.note_held_back("the KDC has refused these keys".to_owned()),
            ));
        }

        let reply = self.ask(&user.realm, &with_preauth, &keys).await.map_err(login_error)?;
        match &reply {
            Ok(_) => attempt.accepted(),
            Err(refusal) if refusal.code == Refusal::WRONG_KEY => {
                // When `attempt` is dropped, this flag adds the refusal to the cluster's record.
                attempt.is_refused = true;
                self.dependency.refused(fingerprint, LOCKING_PAUSE, &refusal.to_string());
            }
            Err(_) => {}
        }
        reply.map_err(|refusal| login_error(refusal.to_string()))
    }

    /// Reads the ticket-granting ticket from `cache`, and has it renewed if it ends soon and that is
    /// allowed.
    async fn read_cache(&self, cache: &Cache, now_ms: Millis) -> Result<Credential, String> {
        let path = cache.path.display();
        let ticket = credential::read_cache(&cache.path)?;
        if let Some(user) = cache.user.as_ref().filter(|user| **user != ticket.client) {
            return Err(format!(
                "the ticket in {path} belongs to {}, not to {user}",
                ticket.client
            ));
        }
        if now_ms >= ticket.ends_at_ms {
            return Err(format!("the ticket in {path} has expired; run kinit"));
        }

        let can_renew = ticket.renewable_until_ms.is_some_and(|until_ms| now_ms < until_ms);
        if !cache.may_renew || !can_renew || self.is_fresh(&ticket, now_ms) {
            return Ok(ticket);
        }
        let renewed = self.ticket(&ticket, &ticket.server, true, now_ms).await;
        Ok(renewed.unwrap_or_else(|error| {
            warn!("cannot renew the ticket in {path}, which will end soon: {error}");
            ticket
        }))
    }

    /// Gets a ticket for the service on `host`, under the first of its names that a KDC knows.
    async fn host_ticket(
        &self,
        granting: &Credential,
        host: &str,
        now_ms: Millis,
    ) -> Result<Credential, String> {
        let mut errors = Vec::new();
        for service in self.names_of_service(host, &granting.client.realm).await {
            match self.service_ticket(granting, &service, now_ms).await {
                Ok(ticket) => return Ok(ticket),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.join("; "))
    }

    /// Returns the principals that the service on `host` may have, the most likely first.
    ///
    /// The first is the one that Java uses: it has the host's fully qualified name, and the realm
    /// to which `krb5.conf` maps that name, or else the default realm. The others are fallbacks,
    /// with the host name as it was given, or with the client's realm instead of the default realm.
    async fn names_of_service(&self, host: &str, client_realm: &str) -> Vec<Principal> {
        let mut hosts = vec![host.to_owned()];
        if self.conf.completes_hosts() {
            let resolve = self.full_name;
            let short = host.to_owned();
            let full = blocking::spawn_blocking(move || resolve(&short))
                .await
                .ok()
                .flatten()
                .map(|full| full.trim_end_matches('.').to_ascii_lowercase());
            // DNS responses are not authenticated, and a forged one could name an attacker's host.
            // So the full name is used only if it is the given name with a domain appended.
            if let Some(full) = full
                && full.starts_with(&format!("{host}."))
            {
                hosts.insert(0, full);
            }
        }

        let mut names = Vec::new();
        for host in &hosts {
            // Always two realms. `dedup` below drops the second if they are equal.
            let realms = match self.conf.realm_of(host) {
                Some(realm) => [realm, realm],
                None => [self.conf.default_realm().unwrap_or(client_realm), client_realm],
            };
            names.extend(realms.map(|realm| Principal::service(&self.service, host, realm)));
        }
        names.dedup();
        names
    }

    /// Gets a ticket for `service`. If it is in another realm, this first collects a ticket-granting
    /// ticket for each realm on the trust path there.
    async fn service_ticket(
        &self,
        granting: &Credential,
        service: &Principal,
        now_ms: Millis,
    ) -> Result<Credential, String> {
        let mut service = service.clone();
        let mut granting = granting.clone();
        let trust_path = self.conf.realms_between(&granting.client.realm, &service.realm);
        for _ in 0..REALMS_MAX {
            // Ask the KDC for which `granting` is valid: for the service's ticket if that KDC is
            // the service's, and else for a ticket-granting ticket of a realm nearer to the
            // service's.
            let is_in_service_realm = granting.granting_realm() == Some(service.realm.as_str());
            let ticket = if is_in_service_realm {
                let is_renewal = false;
                self.ticket(&granting, &service, is_renewal, now_ms).await?
            } else {
                self.ticket_towards(&granting, &service.realm, &trust_path, now_ms).await?
            };
            match ticket.granting_realm() {
                // A referral: the KDC says that the service belongs to another realm.
                Some(other) if is_in_service_realm => service.realm = other.to_owned(),
                // A ticket-granting ticket for the next realm on the way.
                Some(_) => {}
                // It grants no further tickets, so it is the ticket for the service.
                None => return Ok(ticket),
            }
            granting = ticket;
        }
        Err(format!("no trust path leads to the realm of {service}"))
    }

    /// Gets a ticket for the KDC of the realm `goal`, or else for that of a later realm on the
    /// `trust_path` there.
    async fn ticket_towards(
        &self,
        granting: &Credential,
        goal: &str,
        trust_path: &[String],
        now_ms: Millis,
    ) -> Result<Credential, String> {
        let here = granting.granting_realm().unwrap_or_default();
        let direct =
            self.ticket(granting, &Principal::ticket_granting(goal, here), false, now_ms).await;
        if direct.is_err() {
            let passed =
                trust_path.iter().position(|realm| realm == here).map_or(0, |index| index + 1);
            for realm in &trust_path[passed..] {
                let next = Principal::ticket_granting(realm, here);
                if let Ok(ticket) = self.ticket(granting, &next, false, now_ms).await {
                    return Ok(ticket);
                }
            }
        }
        direct
    }

    /// Uses the ticket-granting ticket `granting` to get a ticket for `server` from that ticket's KDC.
    /// Unless this `is_renewal`, the KDC may answer with a referral: a ticket for another realm's KDC.
    async fn ticket(
        &self,
        granting: &Credential,
        server: &Principal,
        is_renewal: bool,
        now_ms: Millis,
    ) -> Result<Credential, String> {
        let mut request = TicketRequest {
            client: &granting.client,
            server,
            encryptions: &self.conf.session_encryptions(),
            ends_at_ms: granting.ends_at_ms,
            is_renewal,
            may_be_referred: !is_renewal,
        };

        // A ticket-granting ticket is for `krbtgt/REALM`, which names the realm whose KDC accepts
        // it.
        let realm = granting.granting_realm().unwrap_or(&granting.server.realm);
        let failed = |cause: String| format!("no ticket for {server}: {cause}");
        let keys = std::slice::from_ref(&granting.key);
        loop {
            match self.ask(realm, &request.ticket(granting, now_ms), keys).await.map_err(failed)? {
                // An old KDC knows no referrals, and refuses a request that allows them.
                Err(refusal) if refusal.code == Refusal::BAD_OPTION && request.may_be_referred => {
                    request.may_be_referred = false;
                }
                reply => return reply.map_err(|refusal| failed(refusal.to_string())),
            }
        }
    }

    /// Sends a request to a realm's KDCs, and opens the reply with one of `keys`. The outer error
    /// means that there is no valid reply, and the inner one that the KDC has refused.
    async fn ask(
        &self,
        realm: &str,
        request: &Request,
        keys: &[Key],
    ) -> Result<Result<Credential, Refusal>, String> {
        let reply = kdc::ask(realm, &self.conf.kdcs(realm), &request.bytes).await?;
        match Refusal::read(&reply) {
            Some(refusal) => Ok(Err(refusal)),
            None => request.reply(&reply, keys).map(Ok),
        }
    }
}

impl Source {
    /// Loads what the options `useTicketCache` and `useKeyTab` ask for. If they ask for both, one of
    /// them may fail: the cache, or the keytab provided that the cache's file exists.
    fn load(options: &Options, conf: &Krb5Conf) -> Result<Self, String> {
        let cache = is_on(options, "useTicketCache").then(|| Cache::load(options, conf));
        let keytab = is_on(options, "useKeyTab").then(|| keytab(options, conf));
        match (cache, keytab) {
            (Some(Ok(cache)), Some(Ok((user, keytab)))) => Ok(Self::Both(cache, user, keytab)),
            (Some(Ok(cache)), Some(Err(_))) if cache.path.exists() => Ok(Self::Cache(cache)),
            (_, Some(keytab)) => keytab.map(|(user, keytab)| Self::Keytab(user, keytab)),
            (Some(cache), None) => cache.map(Self::Cache),
            (None, None) => {
                Err("Krb5LoginModule needs useKeyTab=true with keyTab and principal, or useTicketCache=true: \
                     prompting for a password is not supported"
                    .to_owned())
            }
        }
    }
}

impl Cache {
    fn load(options: &Options, conf: &Krb5Conf) -> Result<Self, String> {
        let user = options
            .get("principal")
            .map(|user| Principal::parse(user, conf.default_realm()))
            .transpose()?;
        Ok(Self { path: cache_path(options)?, may_renew: is_on(options, "renewTGT"), user })
    }
}

/// The user that the options name, with its keytab.
fn keytab(options: &Options, conf: &Krb5Conf) -> Result<(Principal, Keytab), String> {
    let principal = options.get("principal").ok_or("Krb5LoginModule needs the option principal")?;
    let principal = Principal::parse(principal, conf.default_realm())?;
    let path = keytab_path(options, conf);
    let keytab = Keytab::load(Path::new(&path))?;
    if keytab.keys(&principal).is_empty() {
        return Err(format!("the keytab {path} has no key of {principal} that can be used"));
    }
    Ok((principal, keytab))
}

/// The path of the ticket cache that the options, the environment or the system name.
fn cache_path(options: &Options) -> Result<PathBuf, String> {
    let named = options.get("ticketCache").cloned().or_else(|| env::var("KRB5CCNAME").ok());
    let Some(named) = named else {
        return Ok(PathBuf::from(format!("/tmp/krb5cc_{}", rustix::process::getuid().as_raw())));
    };
    match named.split_once(':') {
        Some((kind, path)) if kind.eq_ignore_ascii_case("FILE") => Ok(PathBuf::from(path)),
        Some((kind @ ("DIR" | "KEYRING" | "KCM" | "MEMORY" | "API" | "MSLSA"), _)) => {
            Err(format!("ticket caches of the type {kind} cannot be read: use kinit -c FILE:PATH"))
        }
        _ => Ok(PathBuf::from(named)),
    }
}

//! The calls of consumer instances: they become commands for the task of an instance.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::access::logins::Login;
use crate::access::{Access, rights_differ_by_host};
use crate::rest::body_limits::BoundedList;
use crate::rest::call::{Answer, Call, number};
use crate::rest::clients::CLIENT_ID;
use crate::rest::failure::Failure;
use crate::rest::instance_actor::{Command, Instance, Reply, no_records};
use crate::rest::payload::Embedded;
use crate::rest::time::Time;
use vltava_client::cluster::CoordinatorKind;
use vltava_client::consumer::{Reset, Settings, Start, Subject};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_config::Config;
use vltava_protocol::java::Pattern;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition, Uuid};
use vltava_runtime::task;
use vltava_schemas::catalog::escaped;

/// A user with this many consumer instances cannot use the last quarter of the broker's instance slots.
const FEW_INSTANCES: usize = 8;
/// How many commands may wait for an instance.
const COMMANDS_MAX: usize = 8;
/// The longest body of a call, and the longest name or pattern. An instance keeps them.
const BODY_BYTES_MAX: usize = 256 << 10;
const NAME_BYTES_MAX: usize = 1_000;
/// The usual and the longest wait for records, in ms, and the most bytes of an answer with more than one record.
const WAIT_MS: u64 = 1_000;
const WAIT_MS_MAX: u64 = 60_000;
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The size of a fetch, and that of the fetched records that an instance keeps before it stops fetching.
const FETCH_BYTES: i32 = 1 << 20;
/// How long a call waits for an instance that is busy, as while its group rebalances.
const BUSY_MAX: Duration = Duration::from_secs(10);
/// How long an instance outlives the token of its latest call: its client comes back with a new one.
const TOKEN_GRACE: Duration = Duration::from_secs(20);
/// The memory that a node needs besides its instances, and the memory reserved for each instance with its fetched
/// records.
const OTHER_BYTES: usize = 384 << 20;
const INSTANCE_BYTES: usize = 4 << 20;

/// The user, the group and the name of an instance.
type Key = (String, String, String);

/// The means to send commands to an instance's task.
#[derive(Clone)]
struct Handle {
    commands: mpsc::Sender<(Command, Reply)>,
    form: Embedded,
    /// How long a read waits for records, unless its call says otherwise.
    wait_ms: u64,
    /// The client address that created the instance. All its requests have the rights of that address.
    address: IpAddr,
    /// The login used by the latest call to this consumer instance.
    login: Rc<watch::Sender<Rc<Login>>>,
}

/// The instances of this broker.
pub(in crate::rest) struct Instances {
    open: RefCell<HashMap<Key, Handle>>,
    /// The slots for instances. An instance holds its slot until it has left its group.
    slots: Arc<Semaphore>,
    /// The slots that are reserved for users with few instances.
    reserve: usize,
    lifetime: Duration,
}

impl Instances {
    /// Creates the table of instances. `memory` is the node's memory in bytes, which limits the
    /// slots.
    pub(in crate::rest) fn new(config: &Config, memory: usize) -> Self {
        let allowed = usize::try_from(config.rest_consumer_instances_max()).unwrap_or(0);
        let slot_count =
            allowed.min(FEW_INSTANCES.max(memory.saturating_sub(OTHER_BYTES) / INSTANCE_BYTES));
        if slot_count < allowed {
            tracing::info!(
                places = slot_count,
                "the memory allows fewer instances than rest.consumer.instances.max"
            );
        }

        let lifetime = Duration::from_millis(
            u64::try_from(config.rest_consumer_instance_timeout_ms()).unwrap_or(0),
        );
        let reserve = slot_count / 4;
        let slots = Arc::new(Semaphore::new(slot_count));
        Self { open: RefCell::default(), slots, reserve, lifetime }
    }

    /// Takes a slot for a user who has `instance_count` instances already. Without logins all
    /// clients are one user, who may have all slots.
    fn take_slot(
        &self,
        user: &str,
        instance_count: usize,
    ) -> Result<OwnedSemaphorePermit, Failure> {
        let has_many = instance_count >= FEW_INSTANCES && user != Principal::anonymous().as_str();
        let why = if has_many && (1..=self.reserve).contains(&self.slots.available_permits()) {
            "The last quarter of rest.consumer.instances.max is kept for users with few instances."
        } else if let Ok(slot) = self.slots.clone().try_acquire_owned() {
            return Ok(slot);
        } else {
            "This broker has as many consumer instances as rest.consumer.instances.max and its memory allow."
        };
        Err(Failure::new(429, why))
    }
}

fn key(call: &Call<'_>, group: &str, name: &str) -> Key {
    (call.caller.principal.as_str().to_owned(), group.to_owned(), name.to_owned())
}

/// The settings of a new instance. Clients send numbers and booleans with quotes and without.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation<'a> {
    id: Option<String>,
    name: Option<String>,
    format: Option<String>,
    #[serde(rename = "auto.offset.reset")]
    reset: Option<String>,
    #[serde(rename = "isolation.level")]
    isolation: Option<String>,
    #[serde(borrow, rename = "auto.commit.enable", alias = "enable.auto.commit")]
    auto_commit: Option<&'a RawValue>,
    #[serde(borrow, rename = "fetch.min.bytes", alias = "responseMinBytes")]
    min_bytes: Option<&'a RawValue>,
    #[serde(borrow, rename = "consumer.request.timeout.ms", alias = "requestWaitMs")]
    wait_ms: Option<&'a RawValue>,
}

fn invalid(why: impl AsRef<str>) -> Failure {
    Failure::new(42204, why)
}

/// Parses the value of the setting `name`, with or without quotes.
fn setting<T: std::str::FromStr>(
    name: &str,
    json: Option<&RawValue>,
) -> Result<Option<T>, Failure> {
    let parsed = json.map(|json| json.get().trim_matches('"').to_ascii_lowercase().parse());
    parsed.transpose().map_err(|_| invalid(format!("The value of {name} is not valid.")))
}

impl Creation<'_> {
    /// Checks the settings in the request, and returns those of a consumer in `group` that has no
    /// subscription yet.
    fn settings(&self, group: &str) -> Result<Settings, Failure> {
        let reset = match self.reset.as_deref().map(str::to_ascii_lowercase).as_deref() {
            Some("earliest") => Some(Reset::Earliest),
            Some("latest") | None => Some(Reset::Latest),
            Some("none") => None,
            Some(_) => return Err(invalid("auto.offset.reset is earliest, latest or none.")),
        };
        let committed_only = match self.isolation.as_deref() {
            Some("read_committed") => true,
            Some("read_uncommitted") | None => false,
            Some(_) => {
                return Err(invalid("isolation.level is read_committed or read_uncommitted."));
            }
        };

        let auto_commit = setting("auto.commit.enable", self.auto_commit)?.unwrap_or(true);
        let min_bytes = setting::<i32>("fetch.min.bytes", self.min_bytes)?.unwrap_or(1);
        Ok(Settings {
            group: Some(group.to_owned()),
            reset,
            committed_only,
            auto_commit,
            min_bytes: min_bytes.clamp(1, FETCH_BYTES),
            // Short timeouts: an instance can always rejoin at once, and the group should not wait long for one whose
            // broker has died.
            heartbeat_interval: Duration::from_secs(1),
            session_timeout_ms: 20_000,
            rebalance_timeout_ms: 60_000,
            commit_timeout: BUSY_MAX,
            metadata_max_age: Duration::from_secs(30),
            fetch_bytes: FETCH_BYTES,
            buffered_bytes_max: FETCH_BYTES as usize,
            ..Settings::new(Subject::Topics(Vec::new()))
        })
    }
}

/// Creates a consumer instance in `group`, and starts its task. The instance joins the group only
/// when it gets a subscription.
pub(super) async fn create(call: &Call<'_>, group: &str) -> Result<Answer, Failure> {
    let asked: Creation<'_> = call.optional()?.unwrap_or_default();
    let form = asked
        .format
        .as_deref()
        .map_or(Ok(Embedded::Binary), Embedded::from_name)
        .map_err(|failure| invalid(failure.message))?;
    let settings = asked.settings(group)?;
    let wait_ms = setting::<i64>("consumer.request.timeout.ms", asked.wait_ms)?
        .and_then(|ms| u64::try_from(ms).ok())
        .unwrap_or(WAIT_MS);
    let name =
        asked.name.or(asked.id).unwrap_or_else(|| format!("rest-consumer-{}", Uuid::random()));
    if [group, &name].iter().any(|name| name.is_empty() || name.len() > NAME_BYTES_MAX) {
        return Err(invalid(format!(
            "The names of a group and an instance have 1 to {NAME_BYTES_MAX} bytes."
        )));
    }

    // Check the rights first, by FindCoordinator, so that a user who may not see the group takes no
    // slot.
    call.client().await?.cluster().coordinator(CoordinatorKind::Group, group).await?;

    // Forget the instances that have ended, and take a slot within the broker's and the user's
    // limits.
    let instances = &call.shared.instances;
    let mut open = instances.open.borrow_mut();
    open.retain(|_, handle| !handle.commands.is_closed());
    let key = key(call, group, &name);
    if open.contains_key(&key) {
        return Err(Failure::new(40902, "The group has an instance of this name already."));
    }
    let (user, ..) = &key;
    let instance_count = open.keys().filter(|(owner, ..)| owner == user).count();
    let slot = instances.take_slot(user, instance_count)?;

    // The instance starts a new consumer for each subscription, and `connect` makes its Kafka
    // client.
    let registry = call.shared.registry.clone();
    let caller = call.caller.clone();
    let connect = Box::new(move || registry.cluster(&caller, CLIENT_ID.to_owned()));
    let cluster = connect();
    let schemas = call.shared.schemas(call.caller);
    let instance = Instance {
        group: group.to_owned(),
        form,
        settings,
        schemas,
        connect,
        cluster,
        consumer: None,
    };

    // One task runs the instance, and another closes it when its user's login ends.
    let (commands, mailbox) = mpsc::channel(COMMANDS_MAX);
    task::spawn(Box::pin(instance.run(mailbox, instances.lifetime, slot)));
    let login = Rc::new(watch::Sender::new(call.login.clone()));
    let handle = Handle { commands, form, wait_ms, address: call.caller.address, login };
    task::spawn(handle.clone().close_with_login(call.shared.access.clone()));
    open.insert(key, handle);

    let address =
        format!("{}/consumers/{}/instances/{}", call.base_url, escaped(group), escaped(&name));
    Ok(json!({"instance_id": name, "base_uri": address}).into())
}

fn no_such_instance() -> Failure {
    Failure::new(
        40403,
        "There is no such consumer instance. It may have expired, or be on another broker.",
    )
}

/// Answers a call to the instance `name` of `group`. `path` has the segments after the instance's
/// name. Only the user who created an instance can find it.
pub(super) async fn route(
    call: &Call<'_>,
    group: &str,
    name: &str,
    path: &[&str],
) -> Result<Answer, Failure> {
    let instances = &call.shared.instances;
    let key = key(call, group, name);
    let handle = instances.open.borrow().get(&key).cloned().ok_or_else(no_such_instance)?;

    // The instance's connections act for the address that created it, and ACLs may name hosts.
    if handle.address != call.caller.address
        && rights_differ_by_host(&call.shared.registry, call.caller)
    {
        return Err(Failure::new(
            Failure::DENIED,
            "The rights of this user may depend on its host, so an instance serves only the address that created it.",
        ));
    }
    // The instance's connections have the groups of the login that created it.
    let is_closing = call.method() == "DELETE" && path.is_empty();
    if !is_closing && !handle.login.borrow().principal.is_same_login(&call.caller.principal) {
        return Err(Failure::new(
            Failure::DENIED,
            "The instance was created by a login with other groups. Delete it, and create it again.",
        ));
    }
    // The instance lives on with the newest login, such as a refreshed token.
    handle.login.send_replace(call.login.clone());

    if call.body.len() > BODY_BYTES_MAX {
        return Err(Failure::new(
            413,
            format!("This call may have at most {} KiB.", BODY_BYTES_MAX >> 10),
        ));
    }

    let command = match (call.method(), path) {
        ("GET", ["records"]) => return records(call, &handle).await,
        ("DELETE", []) => Command::Close,
        ("POST", ["subscription"]) => Command::Choose(subscription(call.read()?)?),
        ("GET", ["subscription"]) => Command::Subscription,
        ("DELETE", ["subscription"]) => Command::Choose(None),
        ("POST", ["assignments"]) => {
            let partitions = partitions_in_body(call)?;
            Command::Choose((!partitions.is_empty()).then_some(Subject::Partitions(partitions)))
        }
        ("GET", ["assignments"]) => Command::Assignment,
        ("POST", ["offsets"]) => Command::Commit(commits(call.optional()?.unwrap_or_default())?),
        ("GET", ["offsets"]) => Command::Committed(partitions_in_body(call)?),
        ("POST", ["positions"]) => Command::Seek(positions(call.read()?)?),
        ("POST", ["positions", edge @ ("beginning" | "end")]) => {
            let start = Start::Time(if *edge == "end" { LATEST } else { EARLIEST });
            let partitions = partitions_in_body(call)?;
            if partitions.is_empty() {
                Command::SeekAll(start)
            } else {
                Command::Seek(partitions.into_iter().map(|place| (place, start)).collect())
            }
        }
        _ => return Err(Failure::no_route()),
    };

    let closes = matches!(command, Command::Close);
    let runs_after_timeout = matches!(command, Command::Close | Command::Choose(_));
    let answer = handle.send(command)?;
    if closes {
        instances.open.borrow_mut().remove(&key);
    }
    // These commands run even if the wait for them times out, so a timeout counts as success.
    if runs_after_timeout {
        timeout(BUSY_MAX, answer).await.unwrap_or(Ok(Answer::done()))
    } else {
        answer.await
    }
}

impl Handle {
    /// Closes the instance when the login of its latest call is not valid any more, so that it keeps no partitions.
    async fn close_with_login(self, access: Rc<Access>) {
        let mut logins = self.login.subscribe();
        loop {
            let login = logins.borrow_and_update().clone();
            let ending = async {
                access.wait_until_invalid(&login, self.address).await;
                sleep(if login.is_by_token() { TOKEN_GRACE } else { Duration::ZERO }).await;
            };
            tokio::select! {
                biased;
                () = self.commands.closed() => return,
                _ = logins.changed() => {}
                () = ending => break,
            }
        }
        let _ = self.commands.send((Command::Close, oneshot::channel().0)).await;
    }

    /// Queues a command, and returns the future of its answer. Fails if the mailbox is full or
    /// closed.
    fn send(
        &self,
        command: Command,
    ) -> Result<impl Future<Output = Result<Answer, Failure>> + use<>, Failure> {
        let (reply, answer) = oneshot::channel();
        self.commands.try_send((command, reply)).map_err(|_| {
            if self.commands.is_closed() { no_such_instance() } else { Failure::busy() }
        })?;
        Ok(async { answer.await.map_err(|_| no_such_instance())? })
    }
}

/// Waits for the instance's next records. Answers with an empty list if none arrive in time.
async fn records(call: &Call<'_>, handle: &Handle) -> Result<Answer, Failure> {
    // `HEAD` is routed like `GET`, but would consume records without delivering them.
    if call.head.method != "GET" {
        return Err(Failure::no_route());
    }
    let accepted: Vec<_> = call.head.headers("Accept").flat_map(Embedded::mentioned_in).collect();
    if !accepted.is_empty() && !accepted.contains(&handle.form) {
        return Err(Failure::new(
            40601,
            format!("The records of this instance are {}.", handle.form.media_type()),
        ));
    }

    let parameter = |name| call.parameter(name).map(|text| number::<i64>(&text)).transpose();
    let wait_ms =
        parameter("timeout")?.and_then(|ms| u64::try_from(ms).ok()).unwrap_or(handle.wait_ms);
    let wait = Duration::from_millis(wait_ms.min(WAIT_MS_MAX));
    let bytes_max = parameter("max_bytes")?
        .and_then(|bytes| usize::try_from(bytes).ok())
        .filter(|bytes| *bytes > 0)
        .unwrap_or(usize::MAX)
        .min(ANSWER_BYTES_MAX);

    let answer = handle.send(Command::Read { end: Instant::now() + wait, bytes_max })?;
    // This call only waits from now on, so it stops counting among the user's concurrent calls. The
    // instance's mailbox already limits how many reads can wait.
    call.ticket.release_slot();
    let answer = tokio::select! {
        biased;
        () = call.ticket.peer.gone() => None,
        answer = timeout(wait + BUSY_MAX, answer) => answer.ok(),
    };

    // The login may have ended during the wait. If the answer is dropped, the instance keeps its records.
    let login_check = call.shared.access.check_login(&call.login, call.caller.address).await;
    match answer {
        Some(answer) if login_check.is_ok() => answer,
        _ => Ok(no_records(handle.form)),
    }
}

#[derive(Deserialize)]
struct Subscription {
    topics: Option<BTreeSet<String>>,
    topic_pattern: Option<String>,
}

/// Validates a subscription. An empty list of topics gives `None`, which unsubscribes.
fn subscription(asked: Subscription) -> Result<Option<Subject>, Failure> {
    match (asked.topics, asked.topic_pattern) {
        (Some(topics), None) if topics.is_empty() => Ok(None),
        (Some(topics), None) => Ok(Some(Subject::Topics(topics.into_iter().collect()))),
        (None, Some(pattern))
            if pattern.len() <= NAME_BYTES_MAX && Pattern::new(&pattern).is_some() =>
        {
            Ok(Some(Subject::Include(pattern)))
        }
        (None, Some(_)) => Err(Failure::wrong(format!(
            "topic_pattern is not a regular expression of at most {NAME_BYTES_MAX} bytes."
        ))),
        _ => Err(Failure::new(40903, "A subscription has either topics or a topic_pattern.")),
    }
}

/// A partition in a request body, with the optional fields that some calls need.
#[derive(Deserialize)]
struct Place {
    topic: String,
    partition: PartitionId,
    offset: Option<Offset>,
    timestamp: Option<Time>,
    metadata: Option<String>,
}

impl Place {
    fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }

    fn offset(&self, min: Offset) -> Result<Offset, Failure> {
        let offset = self.offset.filter(|offset| (min..Offset::MAX).contains(offset));
        offset.ok_or_else(|| {
            Failure::wrong(format!("The partition {} needs an offset.", self.topic_partition()))
        })
    }
}

#[derive(Deserialize)]
struct Partitions {
    partitions: BoundedList<Place>,
}

/// The partitions in the body, in order.
fn partitions_in_body(call: &Call<'_>) -> Result<Vec<TopicPartition>, Failure> {
    let places: BTreeSet<_> =
        call.read::<Partitions>()?.partitions.0.iter().map(Place::topic_partition).collect();
    Ok(places.into_iter().collect())
}

/// The body of a commit. Unknown fields are refused: a typo must not turn a commit of some records into one of all.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Offsets {
    offsets: Option<BoundedList<Place>>,
    timestamps: Option<BoundedList<Place>>,
}

/// A partition with the offset to keep, and its metadata.
type Commit = (TopicPartition, Offset, String);

/// Converts the offsets of a commit: the request names the last processed record, and Kafka stores the offset of the
/// next one.
fn commits(asked: Offsets) -> Result<Option<Vec<Commit>>, Failure> {
    if asked.timestamps.is_some() {
        return Err(Failure::wrong("A commit takes offsets, not timestamps."));
    }
    let Some(BoundedList(places)) = asked.offsets else { return Ok(None) };
    let mut commits = Vec::new();
    for place in places {
        commits.push((
            place.topic_partition(),
            place.offset(-1)? + 1,
            place.metadata.unwrap_or_default(),
        ));
    }
    Ok(Some(commits))
}

/// Converts the body of a seek: new positions by offset, and by timestamp.
fn positions(asked: Offsets) -> Result<Vec<(TopicPartition, Start)>, Failure> {
    let mut positions = Vec::new();
    for place in asked.offsets.iter().flat_map(|list| &list.0) {
        positions.push((place.topic_partition(), Start::At(place.offset(0)?)));
    }
    for place in asked.timestamps.iter().flat_map(|list| &list.0) {
        let Some(timestamp) = place.timestamp else {
            return Err(Failure::wrong(format!(
                "The partition {} needs a timestamp.",
                place.topic_partition()
            )));
        };
        positions.push((place.topic_partition(), Start::Time(timestamp.0)));
    }
    Ok(positions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_commit_nothing() {
        let asked = Offsets { offsets: None, timestamps: Some(BoundedList(Vec::new())) };
        assert_eq!(commits(asked).map_err(|failure| failure.code), Err(400));
    }

    #[test]
    fn one_user_leaves_slots_for_others() {
        let places = Arc::new(Semaphore::new(40));
        let instances = Instances {
            open: RefCell::default(),
            slots: places,
            reserve: 10,
            lifetime: Duration::ZERO,
        };
        let take_all = |user: &str| -> Vec<OwnedSemaphorePermit> {
            (0..100).map_while(|own| instances.take_slot(user, own).ok()).collect()
        };
        assert_eq!(take_all(Principal::anonymous().as_str()).len(), 40);
        let taken = ["User:a", "User:b", "User:c"].map(take_all);
        assert_eq!(taken.map(|places| places.len()), [30, 8, 2]);
    }
}

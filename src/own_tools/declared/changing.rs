//! Sends the steps of a plan to the cluster, many in a request.
//!
//! ACLs that deny are added first and removed last, and masks are set before access is granted. So an
//! interruption never leaves more access than there was before, or will be afterwards.
//!
//! `vltava apply` makes a cluster match YAML files. An [`Item`] is one thing that they can declare,
//! such as a topic, an ACL, or a *link*, over which topics are mirrored from another cluster.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use super::limits::Topics;
use super::model::{DEFAULT, Item, Topic};
use super::overrides::LATE;
use super::steps::{Action, Plan, Step};
use super::wanted::Wanted;
use super::{ALL_BROKERS, ITERATIONS, PAUSE, Settings};
use crate::captures::settings::exact_copy;
use crate::command::Failure;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::{TIMEOUT_MS, acls, settings, topics, users};
use vltava_client::mirrors::Start;
use vltava_client::mirrors::many::start as start_mirrors_of_link;
use vltava_client::{ClientError, Cluster, captures};
use vltava_network::sasl::Login;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl::Acl;
use vltava_protocol::captures::{Change, Goal};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::LINK;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::alter_client_quotas::EntityData;
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicResult};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_security::vocabulary::PermissionType;

/// The most topics that one request creates or changes.
const BATCH: usize = 100;
/// The most ACLs, quotas or limits in one request. Each is one record, and a controller takes 10,000 at once.
const ITEMS_MAX: usize = 2_000;
/// The most partitions that one request creates. A controller takes 10,000 records at once.
const PARTITIONS_MAX: i32 = 5_000;
const ERRORS_SHOWN: usize = 20;
/// How long the start of a mirror is retried while its link is not ready.
const LINK_WAIT_MAX: Duration = Duration::from_secs(30);

/// The error code and the message in a response.
type Verdict = (i16, Option<String>);

/// Sends the steps of a plan, and collects the errors of single items.
struct Sender<'a> {
    cluster: &'a mut Cluster,
    wanted: &'a Wanted,
    steps: &'a [Step],
    /// The findings so far, if the steps are only rehearsed.
    rehearsal: Option<Rehearsal>,
    errors: Vec<String>,
}

/// What the cluster has told in a rehearsal in which it has found no mistake.
#[derive(Default)]
pub(super) struct Rehearsal {
    /// An error for each change that was not checked, because the user may not make it.
    pub(super) denials: Vec<String>,
    /// The new topics as the controller would create them, with its defaults.
    pub(super) new_topics: Topics,
}

/// Has the cluster check the steps that it can check without making them.
pub(super) async fn rehearse(
    cluster: &mut Cluster,
    wanted: &Wanted,
    plan: &Plan,
) -> Result<Rehearsal, Failure> {
    let rehearsal = Some(Rehearsal::default());
    let mut sender = Sender { cluster, wanted, steps: &plan.steps, rehearsal, errors: Vec::new() };
    sender.send_limits().await?;
    sender.send_quotas().await?;
    sender.send_topics().await?;
    sender.send_links().await?;
    sender.send_captures().await;
    sender.check_errors()?;
    Ok(sender.rehearsal.unwrap_or_default())
}

/// Makes the steps.
pub(super) async fn carry_out(
    cluster: &mut Cluster,
    wanted: &Wanted,
    plan: &Plan,
) -> Result<(), Failure> {
    let mut sender =
        Sender { cluster, wanted, steps: &plan.steps, rehearsal: None, errors: Vec::new() };

    // First what restricts access: denials, and the masks among the settings of topics. If any of
    // that fails, nothing may be granted.
    sender.add_acls(PermissionType::Deny).await?;
    sender.check_errors()?;
    sender.send_limits().await?;
    sender.send_quotas().await?;
    sender.send_topics().await?;
    sender.check_errors()?;

    sender.add_acls(PermissionType::Allow).await?;
    sender.check_errors()?;
    // A user whose password the cluster has refused to remove keeps its permissions too.
    sender.send_passwords().await;
    sender.check_errors()?;

    // A denial may go only when the permissions that it overrides have gone.
    sender.remove_acls(PermissionType::Allow).await?;
    sender.check_errors()?;
    sender.remove_acls(PermissionType::Deny).await?;
    sender.check_errors()?;

    sender.send_links().await?;
    sender.check_errors()?;

    sender.send_captures().await;
    sender.start_mirrors().await;
    sender.check_errors()
}

/// Fails with the first of `errors`, if there are any.
pub(super) fn fail_if_any(errors: &[String]) -> Result<(), Failure> {
    let mut lines = Vec::from_iter(errors.iter().take(ERRORS_SHOWN).cloned());
    if errors.len() > ERRORS_SHOWN {
        lines.push(format!("and {} more", errors.len() - ERRORS_SHOWN));
    }
    if lines.is_empty() { Ok(()) } else { Err(Failure::new(lines.join("\n"))) }
}

/// The topic that the controller describes in its response to a rehearsed creation. `None` if it has
/// refused the topic, or the user may not see the description.
fn described_topic(result: &CreatableTopicResult) -> Option<Topic> {
    if result.error_code != 0 || result.num_partitions < 1 {
        return None;
    }
    let settings = result.configs.iter().flatten();
    Some(Topic {
        partitions: Some(result.num_partitions),
        replicas: Some(result.replication_factor),
        config: settings
            .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
            .collect(),
    })
}

/// The ACLs among the items of `steps` that have this `permission`.
fn acls_of<'a>(steps: impl Iterator<Item = &'a Step>, permission: PermissionType) -> Vec<Acl> {
    let mut acls = Vec::new();
    for step in steps {
        if let Item::Acl(acl) = &step.item
            && acl.permission_type == permission.code()
        {
            acls.push(acl.clone());
        }
    }
    acls
}

/// A step for a quota, with the entity and the key of its item.
type QuotaStep<'a> = (&'a Settings, &'a String, &'a Step);

/// Builds the change that carries out `steps`, which are all for one entity.
fn quota_change(steps: &[QuotaStep<'_>]) -> Quota<Option<f64>> {
    let (entity, ..) = steps[0];
    // The protocol has null for the default user, client or address.
    let entity = entity.iter().map(|(kind, name)| {
        (kind.clone(), if name == DEFAULT { None } else { Some(name.clone()) })
    });
    let values = steps.iter().map(|&(_, key, step)| {
        let parse = |text: &String| text.parse().expect("a declared quota was parsed as a number");
        (key.clone(), step.value().map(parse))
    });
    Quota { entity: entity.collect(), values: values.collect() }
}

/// The error for a response that says nothing about a part of its request.
fn unanswered() -> Verdict {
    (ErrorCode::UnknownServerError.code(), Some("the response has no result for it".to_owned()))
}

/// Whether the changes that have got this `verdict` together must be sent apart, to find out which
/// of them it is about. A denial is about all.
fn is_unclear((code, _): &Verdict, changes: usize) -> bool {
    changes > 1 && *code != 0 && *code != ErrorCode::ClusterAuthorizationFailed.code()
}

/// The marks with which controllers, those of 0.5.0 too, end the setting's name when they refuse a
/// topic for a rule or a tenant's limit. The response has no field for that name.
const LIMIT_NAME_ENDS: [char; 3] = [':', ',', '='];

/// Whether `error` refuses a topic for the rule or the tenant's limit in the setting `key`.
pub(super) fn violates_limit(error: &ClientError, key: &str) -> bool {
    error.code() == Some(ErrorCode::PolicyViolation)
        && error.to_string().split(key).skip(1).any(|rest| rest.starts_with(LIMIT_NAME_ENDS))
}

/// Builds the change that carries out `steps`, which are all those for the link `name` and its
/// settings. A link is changed like the settings of a config resource, together with an action.
fn link_change(wanted: &Wanted, name: &str, steps: &[&Step]) -> AlterConfigsResource {
    // Send all declared settings, and no value for those that have left the files.
    let mut values = BTreeMap::new();
    for (key, value) in wanted.link(name).settings {
        values.insert(key, Some(value));
    }

    let mut action = "alter";
    for step in steps {
        match (&step.item, &step.action) {
            (Item::Link(_), Action::Remove) => action = "delete",
            (Item::Link(_), _) => action = "create",
            (Item::LinkSetting(_, key), Action::Remove) => {
                values.insert(key.clone(), None);
            }
            _ => {}
        }
    }
    resource_with((LINK, name), action, values)
}

/// Builds the change that carries out `steps`, which are all those for the capture `name` and its settings.
fn capture_change(wanted: &Wanted, name: &str, steps: &[&Step]) -> Change {
    let settings = wanted.capture(name);
    let defaults = exact_copy(&settings);
    let mut values =
        BTreeMap::from_iter(settings.clone().into_iter().map(|(key, value)| (key, Some(value))));
    for step in steps {
        match (&step.item, &step.action) {
            (Item::Capture(_), Action::Remove) => return Change::Aim(Goal::Delete),
            (Item::Capture(_), _) => {
                let settings = defaults.into_iter().chain(settings).collect();
                return Change::Create { id: Uuid::random().to_string(), settings, takeover: None };
            }
            (Item::CaptureSetting(_, key), Action::Remove) => {
                values.insert(key.clone(), defaults.get(key).cloned());
            }
            _ => {}
        }
    }
    Change::Alter(values)
}

impl Sender<'_> {
    const fn is_rehearsal(&self) -> bool {
        self.rehearsal.is_some()
    }

    /// Fails if any step so far has failed.
    fn check_errors(&self) -> Result<(), Failure> {
        fail_if_any(&self.errors)
    }

    /// Keeps the error in the `result` of the request for `item`, if it has one that matters.
    fn note_result<T>(&mut self, item: &Item, result: Result<T, ClientError>) {
        let Err(error) = result else { return };
        // A request of a killed run may have arrived meanwhile. The next round compares the topic.
        if error.code() == Some(ErrorCode::TopicAlreadyExists) {
            return;
        }
        // A rehearsal judges topics by the old limits. `limits` checks them against the new ones.
        if self.is_rehearsal() && self.is_about_changing_limit(&error) {
            return;
        }

        let is_denial = matches!(
            error.code(),
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed)
        );
        let message = self.wanted.error_about(item, error);
        match &mut self.rehearsal {
            Some(rehearsal) if is_denial => rehearsal.denials.push(message),
            _ => self.errors.push(message),
        }
    }

    /// Whether `error` refuses a topic for a rule or a tenant's limit that the steps change or remove.
    fn is_about_changing_limit(&self, error: &ClientError) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(&step.item, Item::Limit(key) if violates_limit(error, key)))
    }

    /// Changes the settings of `resources`. The response names each resource, and `item_named` turns
    /// that name into the item that an error is reported for.
    async fn alter_settings(
        &mut self,
        resources: Vec<AlterConfigsResource>,
        item_named: impl Fn(String) -> Item,
    ) -> Result<(), Failure> {
        let mut request = settings::alter_request(resources);
        request.validate_only = self.is_rehearsal();
        for response in self.cluster.ask(&request).await?.responses {
            self.note_result(
                &item_named(response.resource_name),
                ClientError::check(response.error_code, response.error_message),
            );
        }
        Ok(())
    }

    /// Keeps the error in a `verdict` for each of `steps`.
    fn note_verdict<'s>(&mut self, steps: impl Iterator<Item = &'s Step>, verdict: &Verdict) {
        let (code, message) = verdict;
        for step in steps {
            self.note_result(&step.item, ClientError::check(*code, message.clone()));
        }
    }

    /// Sets and removes rules for topics and tenants' limits, which are settings of all brokers.
    /// Those of one request succeed or fail together, so a refused request is sent again in halves,
    /// until its error can name one setting.
    async fn send_limits(&mut self) -> Result<(), Failure> {
        let limits = Vec::from_iter(self.steps.iter().filter_map(|step| match &step.item {
            Item::Limit(key) => Some((key, step)),
            _ => None,
        }));

        // The batches still to send, the next one last.
        let mut waiting = Vec::from_iter(limits.chunks(ITEMS_MAX).rev());
        while let Some(batch) = waiting.pop() {
            let values = batch.iter().map(|&(key, step)| (key, step.value()));
            let change = settings::change(settings::BROKER, ALL_BROKERS, values);
            let mut request = settings::alter_request(vec![change]);
            request.validate_only = self.is_rehearsal();
            let response = self.cluster.ask(&request).await?.responses.pop();
            let verdict = response.map_or_else(unanswered, |it| (it.error_code, it.error_message));

            if is_unclear(&verdict, batch.len()) {
                let (first, second) = batch.split_at(batch.len() / 2);
                waiting.extend([second, first]);
            } else {
                self.note_verdict(batch.iter().map(|&(_, step)| step), &verdict);
            }
        }
        Ok(())
    }

    /// Sets and removes quotas. Those of one entity succeed or fail together, so they are sent again
    /// one by one if they are refused.
    async fn send_quotas(&mut self) -> Result<(), Failure> {
        let steps = Vec::from_iter(self.steps.iter().filter_map(|step| match &step.item {
            Item::Quota(entity, key) => Some((entity, key, step)),
            _ => None,
        }));
        // The steps are sorted, and a request may name an entity only once.
        let entities = Vec::from_iter(steps.chunk_by(|(a, ..), (b, ..)| a == b));

        for batch in entities.chunks(ITEMS_MAX) {
            for (steps, verdict) in batch.iter().zip(self.alter_quotas(batch).await?) {
                if !is_unclear(&verdict, steps.len()) {
                    self.note_verdict(steps.iter().map(|&(.., step)| step), &verdict);
                    continue;
                }
                for single in steps.chunks(1) {
                    let verdict = self.alter_quotas(&[single]).await?.remove(0);
                    self.note_verdict(single.iter().map(|&(.., step)| step), &verdict);
                }
            }
        }
        Ok(())
    }

    /// Sends the steps of `entities` in one request. Returns a verdict for each, in their order.
    async fn alter_quotas(
        &mut self,
        entities: &[&[QuotaStep<'_>]],
    ) -> Result<Vec<Verdict>, Failure> {
        let mut request = quotas::alter_request(entities.iter().map(|steps| quota_change(steps)));
        request.validate_only = self.is_rehearsal();

        // The response has the entities, and their parts, in any order.
        let sorted = |parts: Vec<EntityData>| {
            BTreeMap::from_iter(parts.into_iter().map(|part| (part.entity_type, part.entity_name)))
        };
        let mut verdicts = HashMap::new();
        for entry in self.cluster.ask(&request).await?.entries {
            verdicts.insert(sorted(entry.entity), (entry.error_code, entry.error_message));
        }
        let asked = request.entries.into_iter().map(|entry| sorted(entry.entity));
        Ok(asked.map(|entity| verdicts.remove(&entity).unwrap_or_else(unanswered)).collect())
    }

    /// Adds partitions, changes the settings of topics, and creates topics, in this order.
    async fn send_topics(&mut self) -> Result<(), Failure> {
        let mut grown = Vec::new();
        let mut new_topics = Vec::new();
        let mut changed = Vec::new();
        for Step { item, action, .. } in self.steps {
            let Item::Topic(name) = item else { continue };
            match action {
                Action::Create(topic) => {
                    // The settings that only an existing topic can get follow in the next round.
                    let mut config = topic.config.clone();
                    config.retain(|key, _| !LATE.contains(&key.as_str()));
                    // -1 asks for the brokers' default.
                    new_topics.push(topics::new(
                        name,
                        topic.partitions.unwrap_or(-1),
                        topic.replicas.unwrap_or(-1),
                        config,
                    ));
                }
                Action::Alter(changes) => {
                    let new_values = changes.iter().map(|(key, [_old, new])| (key, new.clone()));
                    changed.push(settings::change(settings::TOPIC, name, new_values));
                }
                &Action::Grow(count) => grown.push(CreatePartitionsTopic {
                    name: name.clone(),
                    count,
                    assignments: None,
                    ..Default::default()
                }),
                // These actions are only for other items than topics.
                Action::Set(..) | Action::Remove | Action::ChangePassword | Action::Resend => {}
            }
        }

        self.add_partitions(&grown).await?;
        for batch in changed.chunks(BATCH) {
            self.alter_settings(batch.to_vec(), Item::Topic).await?;
        }
        self.create_topics(&new_topics).await
    }

    /// Adds partitions to topics, many in a request.
    async fn add_partitions(&mut self, grown: &[CreatePartitionsTopic]) -> Result<(), Failure> {
        let most_partitions = grown.iter().map(|topic| topic.count).fold(1, i32::max);
        for batch in grown.chunks(((PARTITIONS_MAX / most_partitions) as usize).max(1)) {
            let request = CreatePartitionsRequest {
                topics: batch.to_vec(),
                timeout_ms: TIMEOUT_MS,
                validate_only: self.is_rehearsal(),
                ..Default::default()
            };
            let mut results = self.cluster.ask(&request).await?.results;
            results.sort_by(|a, b| a.name.cmp(&b.name));
            for result in results {
                self.note_result(
                    &Item::Topic(result.name),
                    ClientError::check(result.error_code, result.error_message),
                );
            }
        }
        Ok(())
    }

    /// Creates topics, many in a request.
    async fn create_topics(&mut self, new_topics: &[CreatableTopic]) -> Result<(), Failure> {
        // A controller takes only so many metadata records at once. So size the batches such that
        // none can have more than `PARTITIONS_MAX` partitions.
        let most_partitions = new_topics.iter().map(|topic| topic.num_partitions).fold(1, i32::max);
        let batch_size = ((PARTITIONS_MAX / most_partitions) as usize).clamp(1, BATCH);
        // A topic has dozens of settings, which are needed only to check rules that the steps set.
        let keeps_settings = self.steps.iter().any(|step| matches!(step.item, Item::Limit(_)));

        for batch in new_topics.chunks(batch_size) {
            let mut request = topics::create_request(batch.to_vec(), TIMEOUT_MS);
            request.validate_only = self.is_rehearsal();
            for mut result in self.cluster.ask(&request).await?.topics {
                if !keeps_settings {
                    result.configs = None;
                }
                if let Some(rehearsal) = &mut self.rehearsal
                    && let Some(topic) = described_topic(&result)
                {
                    rehearsal.new_topics.insert(result.name.clone(), topic);
                }
                self.note_result(
                    &Item::Topic(result.name),
                    ClientError::check(result.error_code, result.error_message),
                );
            }
        }
        Ok(())
    }

    /// Creates the new ACLs that have this `permission`.
    async fn add_acls(&mut self, permission: PermissionType) -> Result<(), Failure> {
        let additions = self.steps.iter().filter(|step| step.action != Action::Remove);
        for batch in acls_of(additions, permission).chunks(ITEMS_MAX) {
            let response = self.cluster.ask(&acls::create_request(batch.iter().cloned())).await?;
            for (acl, result) in batch.iter().zip(response.results) {
                self.note_result(
                    &Item::Acl(acl.clone()),
                    ClientError::check(result.error_code, result.error_message),
                );
            }
        }
        Ok(())
    }

    /// Deletes the ACLs that have this `permission`, and that the steps remove. The first error ends
    /// the run, because the client does not tell which ACL it concerns.
    async fn remove_acls(&mut self, permission: PermissionType) -> Result<(), Failure> {
        let removals = self.steps.iter().filter(|step| step.action == Action::Remove);
        for batch in acls_of(removals, permission).chunks(ITEMS_MAX) {
            let filters = batch.iter().cloned().map(acls::exactly).collect();
            for result in acls::delete(self.cluster, filters).await? {
                result?;
            }
        }
        Ok(())
    }

    /// Sets and removes SCRAM credentials.
    async fn send_passwords(&mut self) {
        for Step { item, .. } in self.steps {
            let Item::Password(user, name) = item else { continue };
            let Some(mechanism) = Mechanism::from_name(name) else { continue };
            let result = match self.wanted.secrets.get(item) {
                Some(password) => {
                    users::alter(self.cluster, user, &[], &[(mechanism, password, ITERATIONS)])
                        .await
                }
                None => users::alter(self.cluster, user, &[mechanism], &[]).await,
            };

            // The rest of the run opens further connections, which the old password would not do.
            if result.is_ok()
                && let Some(password) = self.wanted.secrets.get(item)
                && let Some((own_user, own_mechanism)) = self.cluster.password_user()
                && (&own_user, own_mechanism.scram()) == (user, Some(mechanism))
            {
                let login = Login::with_password(own_mechanism, own_user, password.clone());
                self.cluster.use_login(login);
            }
            self.note_result(item, result);
        }
    }

    /// Creates, changes and deletes links, with one request for each. A link has the settings by which
    /// this cluster mirrors topics from another.
    async fn send_links(&mut self) -> Result<(), Failure> {
        let mut steps_by_link = BTreeMap::<&String, Vec<&Step>>::new();
        for step in self.steps {
            // Sending a secret again is no difference, so it gives no cause for a rehearsal.
            if self.is_rehearsal() && step.action == Action::Resend {
                continue;
            }
            if let Item::Link(name) | Item::LinkSetting(name, _) = &step.item {
                steps_by_link.entry(name).or_default().push(step);
            }
        }

        for (name, steps) in steps_by_link {
            let request = link_change(self.wanted, name, &steps);
            self.alter_settings(vec![request], Item::Link).await?;
        }
        Ok(())
    }

    /// Creates, changes and deletes captures. A broker examines the database, also in a rehearsal.
    async fn send_captures(&mut self) {
        let mut steps_by_capture = BTreeMap::<&String, Vec<&Step>>::new();
        for step in self.steps {
            if let Item::Capture(name) | Item::CaptureSetting(name, _) = &step.item
                && !(self.is_rehearsal() && step.action == Action::Resend)
            {
                steps_by_capture.entry(name).or_default().push(step);
            }
        }

        for (name, steps) in steps_by_capture {
            // Without its password, a broker could not log in to examine the database.
            let is_own =
                |item: &Item| matches!(item, Item::CaptureSetting(capture, _) if capture == name);
            if self.wanted.unresolved.iter().any(is_own) {
                continue;
            }
            let change = capture_change(self.wanted, name, &steps);
            let result =
                captures::change(self.cluster, name, &change, self.rehearsal.is_some()).await;
            self.note_result(&Item::Capture(name.clone()), result);
        }
    }

    /// Starts mirroring each newly declared topic from the source cluster of its link. Retries for a
    /// while the topics whose link is not ready, and adds other failures to `errors`.
    async fn start_mirrors(&mut self) {
        let began = Instant::now();
        let mut topics_by_link = BTreeMap::<_, Vec<_>>::new();
        for step in self.steps {
            if let Item::Mirror(link, topic) = &step.item {
                topics_by_link.entry(link).or_default().push(topic.clone());
            }
        }

        for (link, mut pending) in topics_by_link {
            loop {
                let may_retry = began.elapsed() < LINK_WAIT_MAX;
                let results =
                    start_mirrors_of_link(self.cluster, link, &pending, Start::default()).await;
                pending.clear();
                for (topic, result) in results {
                    if may_retry && result.as_ref().is_err_and(is_link_not_ready) {
                        pending.push(topic);
                    } else {
                        self.note_result(&Item::Mirror(link.clone(), topic), result);
                    }
                }

                if pending.is_empty() {
                    break;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Whether `error` may mean that a broker does not know a new link yet, or that the link's source
/// does not accept it yet.
fn is_link_not_ready(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::ResourceNotFound | ErrorCode::InvalidRequest))
}

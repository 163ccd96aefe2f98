//! Sends the steps of a plan to the cluster, many in a request.
//!
//! ACLs that deny are added first and removed last, and masks are set before access is granted. So an
//! interruption never leaves more access than there was before, or will be afterwards.
//!
//! `vltava apply` makes a cluster match YAML files. An [`Item`] is one thing that they can declare,
//! such as a topic, an ACL, or a *link*, over which topics are mirrored from another cluster.

use std::collections::BTreeMap;
use std::time::Instant;

use super::limits::Topics;
use super::model::{DEFAULT, Item, Topic};
use super::overrides::LATE;
use super::steps::{Action, Plan, Step};
use super::wanted::Wanted;
use super::{ITERATIONS, PAUSE, SPREAD_MAX};
use crate::command::Failure;
use vltava_client::admin::quotas::{self, Quota};
use vltava_client::admin::{TIMEOUT_MS, acls, settings, topics, users};
use vltava_client::mirrors::{Start, many};
use vltava_client::{ClientError, Cluster};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::LINK;
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicResult};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The most topics or ACLs in one request.
const BATCH: usize = 100;
/// The most partitions that one request creates. A controller takes 10,000 records at once.
const PARTITIONS_MAX: i32 = 5_000;
const ERRORS_SHOWN: usize = 20;

type Sent = Result<(), Failure>;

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
    sender.send_topics().await?;
    sender.send_links().await?;
    sender.check_errors()?;
    Ok(sender.rehearsal.unwrap_or_default())
}

/// Makes the steps.
pub(super) async fn carry_out(cluster: &mut Cluster, wanted: &Wanted, plan: &Plan) -> Sent {
    let mut sender =
        Sender { cluster, wanted, steps: &plan.steps, rehearsal: None, errors: Vec::new() };
    sender.send_acls(|step| step.item.is_denial() && step.value().is_some()).await?;
    sender.send_limits().await?;
    sender.send_topics().await?;
    sender.check_errors()?;

    sender.send_acls(|step| !step.item.is_denial() && step.value().is_some()).await?;
    sender.send_passwords().await;
    sender.send_acls(|step| !step.item.is_denial() && step.value().is_none()).await?;
    sender.send_acls(|step| step.item.is_denial() && step.value().is_none()).await?;
    sender.send_links().await?;
    sender.check_errors()?;

    sender.start_mirrors().await;
    sender.check_errors()
}

/// Fails with the first of `errors`, if there are any.
pub(super) fn fail_if_any(errors: &[String]) -> Sent {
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

impl Sender<'_> {
    const fn is_rehearsal(&self) -> bool {
        self.rehearsal.is_some()
    }

    /// Fails if any step so far has failed.
    fn check_errors(&self) -> Sent {
        fail_if_any(&self.errors)
    }

    /// Notes the error of the request for `item`, if it has one that matters.
    fn note_error<T>(&mut self, item: &Item, result: Result<T, ClientError>) {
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
        let message = self.wanted.about(item, error);
        match &mut self.rehearsal {
            Some(rehearsal) if is_denial => rehearsal.denials.push(message),
            _ => self.errors.push(message),
        }
    }

    /// Whether `error` refuses a topic for a rule or a tenant's limit that the steps change or remove.
    fn is_about_changing_limit(&self, error: &ClientError) -> bool {
        if error.code() != Some(ErrorCode::PolicyViolation) {
            return false;
        }
        // The controller's message names the limit's setting.
        let message = error.to_string();
        self.steps
            .iter()
            .any(|step| matches!(&step.item, Item::Limit(key) if message.contains(key)))
    }

    /// Changes settings. `item` maps the name of a resource to the item to blame for its error.
    async fn alter(
        &mut self,
        resources: Vec<AlterConfigsResource>,
        item: impl Fn(String) -> Item,
    ) -> Sent {
        let mut request = settings::alter_request(resources);
        request.validate_only = self.is_rehearsal();
        for response in self.cluster.ask(&request).await?.responses {
            self.note_error(
                &item(response.resource_name),
                ClientError::check(response.error_code, response.error_message),
            );
        }
        Ok(())
    }

    /// Sends the steps for cluster-wide limits (rules for topics, and tenants' limits) and for quotas.
    /// The refusal of a single step is added to `errors`, and does not stop the others.
    async fn send_limits(&mut self) -> Sent {
        for step in self.steps {
            match &step.item {
                Item::Limit(key) => {
                    let change = settings::change(settings::BROKER, "", [(key, step.value())]);
                    self.alter(vec![change], |_| step.item.clone()).await?;
                }
                Item::Quota(names, key) => {
                    let entity = names.iter().map(|(kind, name)| {
                        // The protocol has null for the default user, client or address.
                        (kind.clone(), if name == DEFAULT { None } else { Some(name.clone()) })
                    });
                    // No value removes the quota.
                    let value = step.value().and_then(|text| text.parse::<f64>().ok());
                    let values = vec![(key.clone(), value)];
                    let mut request =
                        quotas::alter_request([Quota { entity: entity.collect(), values }]);
                    request.validate_only = self.is_rehearsal();
                    let result = self.cluster.call(&request).await;
                    self.note_error(&step.item, result);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds partitions, changes the settings of topics, and creates topics, in this order.
    async fn send_topics(&mut self) -> Sent {
        let validate_only = self.is_rehearsal();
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
                    let new_values = changes.iter().map(|(key, [_, new])| (key, new.clone()));
                    changed.push(settings::change(settings::TOPIC, name, new_values));
                }
                &Action::Grow(count) => {
                    let topics = vec![CreatePartitionsTopic {
                        name: name.clone(),
                        count,
                        assignments: None,
                        ..Default::default()
                    }];
                    let request = CreatePartitionsRequest {
                        topics,
                        timeout_ms: TIMEOUT_MS,
                        validate_only,
                        ..Default::default()
                    };
                    let result = self.cluster.call(&request).await;
                    self.note_error(item, result);
                }
                // These actions are only for other items than topics.
                Action::Set(..) | Action::Remove | Action::ChangePassword | Action::Resend => {}
            }
        }

        for batch in changed.chunks(BATCH) {
            self.alter(batch.to_vec(), Item::Topic).await?;
        }
        self.create_topics(&new_topics).await
    }

    /// Creates topics, many in a request.
    async fn create_topics(&mut self, new_topics: &[CreatableTopic]) -> Sent {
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
                self.note_error(
                    &Item::Topic(result.name),
                    ClientError::check(result.error_code, result.error_message),
                );
            }
        }
        Ok(())
    }

    /// Sends the ACL steps that `is_due` selects, which must all add, or all remove. Fails if any step
    /// so far has failed, because the steps after it might grant access that it was to restrict.
    async fn send_acls(&mut self, is_due: fn(&Step) -> bool) -> Sent {
        let mut due = Vec::new();
        for step in self.steps {
            if is_due(step)
                && let Item::Acl(acl) = &step.item
            {
                due.push((step, acl));
            }
        }

        for batch in due.chunks(BATCH) {
            let bindings = batch.iter().map(|(_, acl)| (*acl).clone());
            let (first_step, _) = batch[0];
            // A step's value is that of its item afterwards, so a removal has none.
            let is_removal = first_step.value().is_none();
            if is_removal {
                let filters = bindings.map(acls::exactly).collect();
                for result in acls::delete(self.cluster, filters).await? {
                    result?;
                }
                continue;
            }

            let results = self.cluster.ask(&acls::create_request(bindings)).await?.results;
            for ((step, _), result) in batch.iter().zip(results) {
                self.note_error(
                    &step.item,
                    ClientError::check(result.error_code, result.error_message),
                );
            }
        }
        self.check_errors()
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
            self.note_error(item, result);
        }
    }

    /// Creates, changes and deletes links, with one request for each. A link has the settings by which
    /// this cluster mirrors topics from another.
    async fn send_links(&mut self) -> Sent {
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
            self.alter(vec![request], Item::Link).await?;
        }
        Ok(())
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
            while !pending.is_empty() {
                let topics = std::mem::take(&mut pending);
                let results = many::start(self.cluster, link, &topics, Start::default()).await;
                for (topic, result) in results {
                    // A broker may not know a new link yet, or the source may not accept the link
                    // yet. Retry for half of the time that a change is given to reach all brokers.
                    match result.as_ref().err().and_then(ClientError::code) {
                        Some(ErrorCode::ResourceNotFound | ErrorCode::InvalidRequest)
                            if began.elapsed() < SPREAD_MAX / 2 =>
                        {
                            pending.push(topic)
                        }
                        _ => self.note_error(&Item::Mirror(link.clone(), topic), result),
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

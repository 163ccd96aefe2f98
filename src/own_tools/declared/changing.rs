//! Sends the steps of a plan to the cluster, many in a request.
//!
//! Denials come first and go last, and masks come before grants. So an interruption never leaves more access than
//! there was before, or will be afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::model::{DEFAULT, Item};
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
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

/// The most topics or ACLs in one request.
const BATCH: usize = 100;
/// The most partitions that one request creates. A controller takes 10,000 records at once.
const PARTITIONS_MAX: i32 = 5_000;
const ERRORS_SHOWN: usize = 20;

type Sent = Result<(), Failure>;

struct Sender<'a> {
    cluster: &'a mut Cluster,
    wanted: &'a Wanted,
    steps: &'a [Step],
    validate_only: bool,
    errors: Vec<String>,
}

/// Has the cluster check the steps that it can check without making them.
pub(super) async fn rehearse(cluster: &mut Cluster, wanted: &Wanted, plan: &Plan) -> Sent {
    let mut sender =
        Sender { cluster, wanted, steps: &plan.steps, validate_only: true, errors: Vec::new() };
    sender.limits().await?;
    sender.topics().await?;
    sender.links(false).await?;
    sender.verdict()
}

/// Makes the steps. No cluster shows a secret, so `with_secrets` sends them all again.
pub(super) async fn carry_out(
    cluster: &mut Cluster,
    wanted: &Wanted,
    plan: &Plan,
    with_secrets: bool,
) -> Sent {
    let mut sender =
        Sender { cluster, wanted, steps: &plan.steps, validate_only: false, errors: Vec::new() };
    sender.acls(|step| step.item.is_denial() && step.value().is_some()).await?;
    sender.limits().await?;
    sender.topics().await?;
    sender.verdict()?;
    sender.acls(|step| !step.item.is_denial() && step.value().is_some()).await?;
    sender.passwords(with_secrets).await;
    sender.acls(|step| !step.item.is_denial() && step.value().is_none()).await?;
    sender.acls(|step| step.item.is_denial() && step.value().is_none()).await?;
    sender.links(with_secrets).await?;
    sender.verdict()?;
    sender.mirrors().await;
    sender.verdict()
}

impl Sender<'_> {
    fn verdict(&self) -> Sent {
        let mut lines = Vec::from_iter(self.errors.iter().take(ERRORS_SHOWN).cloned());
        lines.extend(
            (self.errors.len() > ERRORS_SHOWN)
                .then(|| format!("and {} more", self.errors.len() - ERRORS_SHOWN)),
        );
        if lines.is_empty() { Ok(()) } else { Err(Failure::new(lines.join("\n"))) }
    }

    fn note<T>(&mut self, item: &Item, result: Result<T, ClientError>) {
        let Err(error) = result else { return };
        // The rules that the plan changes come before its topics, and `steps` has checked these against them.
        let is_outdated = || {
            self.validate_only && self.steps.iter().any(|step| matches!(step.item, Item::Limit(_)))
        };
        match (item, error.code()) {
            (Item::Topic(_), Some(ErrorCode::PolicyViolation)) if is_outdated() => {}
            // A request of a killed run may have arrived meanwhile. The next round compares the topic.
            (_, Some(ErrorCode::TopicAlreadyExists)) => {}
            _ => self.errors.push(self.wanted.about(item, error)),
        }
    }

    async fn alter(
        &mut self,
        resources: Vec<AlterConfigsResource>,
        item: impl Fn(String) -> Item,
    ) -> Sent {
        let mut request = settings::alter_request(resources);
        request.validate_only = self.validate_only;
        for one in self.cluster.ask(&request).await?.responses {
            self.note(
                &item(one.resource_name),
                ClientError::check(one.error_code, one.error_message),
            );
        }
        Ok(())
    }

    async fn limits(&mut self) -> Sent {
        for step in self.steps {
            match &step.item {
                Item::Limit(key) => {
                    let change = settings::change(settings::BROKER, "", [(key, step.value())]);
                    self.alter(vec![change], |_| step.item.clone()).await?;
                }
                Item::Quota(of, key) => {
                    let entity = of.iter().map(|(kind, name)| {
                        (kind.clone(), (name != DEFAULT).then(|| name.clone()))
                    });
                    let values =
                        vec![(key.clone(), step.value().and_then(|it| it.parse::<f64>().ok()))];
                    let mut request =
                        quotas::alter_request([Quota { entity: entity.collect(), values }]);
                    request.validate_only = self.validate_only;
                    let result = self.cluster.call(&request).await;
                    self.note(&step.item, result);
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn topics(&mut self) -> Sent {
        let (mut new, mut changed, validate_only) = (Vec::new(), Vec::new(), self.validate_only);
        for Step { item, action, .. } in self.steps {
            let Item::Topic(name) = item else { continue };
            match action {
                Action::Create(it) => {
                    new.push(topics::new(
                        name,
                        it.partitions.unwrap_or(-1),
                        it.replicas.unwrap_or(-1),
                        it.config.clone(),
                    ));
                }
                Action::Alter(all) => {
                    changed.push(settings::change(
                        settings::TOPIC,
                        name,
                        all.iter().map(|(key, [_, new])| (key, new.clone())),
                    ));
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
                    self.note(item, result);
                }
                Action::Set(..) | Action::Remove => {}
            }
        }
        for some in changed.chunks(BATCH) {
            self.alter(some.to_vec(), Item::Topic).await?;
        }
        let widest = new.iter().map(|topic| topic.num_partitions).fold(1, i32::max);
        for some in new.chunks(((PARTITIONS_MAX / widest) as usize).clamp(1, BATCH)) {
            let mut request = topics::create_request(some.to_vec(), TIMEOUT_MS);
            request.validate_only = validate_only;
            for one in self.cluster.ask(&request).await?.topics {
                self.note(
                    &Item::Topic(one.name),
                    ClientError::check(one.error_code, one.error_message),
                );
            }
        }
        Ok(())
    }

    /// Makes the steps of ACLs that `is_due` picks. They must all add, or all remove.
    async fn acls(&mut self, is_due: fn(&Step) -> bool) -> Sent {
        let due =
            Vec::from_iter(self.steps.iter().filter(|step| is_due(step)).filter_map(|step| {
                match &step.item {
                    Item::Acl(acl) => Some((step, acl)),
                    _ => None,
                }
            }));
        for some in due.chunks(BATCH) {
            let each = some.iter().map(|(_, acl)| (*acl).clone());
            if some[0].0.value().is_none() {
                acls::delete(self.cluster, each.map(acls::exactly).collect())
                    .await?
                    .into_iter()
                    .try_for_each(|it| it.map(drop))?;
                continue;
            }
            for ((step, _), one) in
                some.iter().zip(self.cluster.ask(&acls::create_request(each)).await?.results)
            {
                self.note(&step.item, ClientError::check(one.error_code, one.error_message));
            }
        }
        self.verdict()
    }

    async fn passwords(&mut self, with_secrets: bool) {
        let again = self.wanted.secrets.keys().filter(|_| with_secrets);
        for item in BTreeSet::from_iter(self.steps.iter().map(|step| &step.item).chain(again)) {
            let Item::Password(user, name) = item else { continue };
            let Some(mechanism) = Mechanism::from_name(name) else { continue };
            let result = match self.wanted.secrets.get(item) {
                Some(password) => {
                    users::alter(self.cluster, user, &[], &[(mechanism, password, ITERATIONS)])
                        .await
                }
                None => users::alter(self.cluster, user, &[mechanism], &[]).await,
            };
            self.note(item, result);
        }
    }

    async fn links(&mut self, with_secrets: bool) -> Sent {
        let mut all = BTreeMap::<&String, (&str, BTreeMap<String, Option<String>>)>::new();
        let again = self
            .wanted
            .secrets
            .iter()
            .filter(|_| with_secrets)
            .map(|(item, value)| (item, Some(value)));
        for (item, value) in self.steps.iter().map(|step| (&step.item, step.value())).chain(again) {
            let (Item::Link(name) | Item::LinkSetting(name, _)) = item else { continue };
            let (action, changes) = all.entry(name).or_insert(("alter", BTreeMap::new()));
            match (item, value) {
                (Item::LinkSetting(_, key), _) => drop(changes.insert(key.clone(), None)),
                (_, Some(_)) => *action = "create",
                (_, None) => *action = "delete",
            }
        }
        for (name, (action, mut changes)) in all {
            changes.extend(
                self.wanted.link(name).settings.into_iter().map(|(key, value)| (key, Some(value))),
            );
            self.alter(vec![resource_with((LINK, name), action, changes)], Item::Link).await?;
        }
        Ok(())
    }

    async fn mirrors(&mut self) {
        let began = Instant::now();
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for step in self.steps {
            if let Item::Mirror(link, topic) = &step.item {
                all.entry(link).or_default().push(topic.clone());
            }
        }
        for (link, mut left) in all {
            while !left.is_empty() {
                let results =
                    many::start(self.cluster, link, &std::mem::take(&mut left), Start::default())
                        .await;
                for (topic, result) in results {
                    // A broker may not know a new link yet, or its source may not have opened it.
                    match result.as_ref().err().and_then(ClientError::code) {
                        Some(ErrorCode::ResourceNotFound | ErrorCode::InvalidRequest)
                            if began.elapsed() < SPREAD_MAX / 2 =>
                        {
                            left.push(topic)
                        }
                        _ => self.note(&Item::Mirror(link.clone(), topic), result),
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

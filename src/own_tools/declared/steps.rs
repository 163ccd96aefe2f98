//! The steps from what a cluster has to what the files declare, and the consent that each needs. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Settings;
use super::model::{Item, Topic};
use super::overrides::{LATE, Overrides, is_harmless, spelled};
use super::present::Present;
use super::record::{Notes, Record};
use super::wanted::Wanted;
use vltava_config::topic_rules::{self, TopicRules};
use vltava_config::{Config, Overlay, master_key};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::{masks, tables};
use vltava_protocol::mirrors::link::{
    ACCEPT_MASKED, FOLLOW_LOSSES, Link, REPLACE_MASKED, TOPIC_CONFIG,
};
use vltava_protocol::mirrors::state::Handover;
use vltava_protocol::tenants;

const LOSS: &str = "allow-loss";
const UNMASK: &str = "allow-unmask";
const PRUNE: &str = "prune";
/// The settings of topics that decide which records are kept.
const RETAINING: [&str; 5] = [
    "retention.ms",
    "retention.bytes",
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// Gives an item a value, in the place of its former one if it exists.
    Set(Option<String>, String),
    Remove,
    Create(Topic),
    Grow(i32),
    /// The old and the new value of settings of a topic.
    Alter(BTreeMap<String, [Option<String>; 2]>),
}

pub(super) struct Step {
    pub(super) item: Item,
    pub(super) action: Action,
    /// The options that must allow it.
    pub(super) needs: BTreeSet<&'static str>,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// What the files ask for, and no step can do.
    pub(super) unmet: Vec<String>,
    /// What a declared topic, user or link has beyond the files. It stays.
    pub(super) extra: Vec<String>,
    /// The record for the time of the steps, and for after them.
    pub(super) during: Notes,
    pub(super) after: Notes,
}

impl Plan {
    /// The error names a part of the files that the cluster cannot have.
    pub(super) fn new(wanted: &Wanted, present: &Present, record: &Record) -> Result<Self, String> {
        let mut plan = Self { during: record.own.clone(), ..Self::default() };
        plan.add_items(wanted, present)?;
        plan.remove_items(wanted, present, record)?;
        let limits = plan.limits(present);
        let config = present.defaults.as_ref().map(|defaults| {
            Config::combined([]).with_overlay(Overlay::new(Some(&limits), Some(defaults)))
        });
        let links = wanted.items.keys().filter_map(|item| match item {
            Item::Link(name) => Some(wanted.link(name)),
            _ => None,
        });
        let links = Vec::from_iter(links.map(|link| (link.filter("topics"), link)));
        let is_awaited = |name: &str| {
            links.iter().any(|(filter, link)| {
                name.strip_prefix(link.prefix().unwrap_or_default())
                    .is_some_and(|it| link.prefix().is_some() && filter.matches(it))
                    || wanted.items.contains_key(&Item::Mirror(link.name.clone(), name.to_owned()))
            })
        };
        for (name, topic) in &wanted.topics {
            let item = Item::Topic(name.clone());
            match present.topics.get(name) {
                Some(now) => plan.change_topic(
                    (name, topic, now),
                    present,
                    record.own.get(&item),
                    config.as_ref(),
                ),
                None if is_awaited(name) => {
                    plan.unmet.push(format!("{item} gets its settings when its mirror has begun"))
                }
                None => plan.create_topic(item, topic),
            }
        }
        config.iter().try_for_each(|config| plan.check_limits(wanted, present, config, &limits))?;
        plan.steps.sort_by(|one, other| one.item.cmp(&other.item));
        Ok(plan)
    }

    fn push(&mut self, item: &Item, action: Action, needs: impl IntoIterator<Item = &'static str>) {
        self.steps.push(Step { item: item.clone(), action, needs: needs.into_iter().collect() });
    }

    fn add_items(&mut self, wanted: &Wanted, present: &Present) -> Result<(), String> {
        let copied = BTreeSet::from_iter(
            present.mirrors.iter().map(|(name, it)| (&it.link, it.name_at_source(name))),
        );
        for (item, value) in &wanted.items {
            let now = present.items.get(item);
            let mut needs = Vec::new();
            self.during.entry(item.clone()).or_default();
            self.after.entry(item.clone()).or_default();
            match item {
                _ if now == Some(value) => continue,
                Item::Limit(_) | Item::Link(_) if !present.is_vltava => {
                    return Err(wanted.about(item, "only Vltava has rules, tenants and links"));
                }
                Item::Acl(_) if !present.has_acls => {
                    return Err(wanted.about(item, "the cluster has no ACLs"));
                }
                Item::Password(..) if !wanted.secrets.contains_key(item) => {
                    return Err(
                        wanted.about(item, "the user is new, and needs password: ${env:NAME}")
                    );
                }
                // A mirror that somebody has stopped stays so.
                Item::Mirror(link, _) if copied.contains(&(link, value.as_str())) => continue,
                Item::Mirror(_, topic) if present.topics.contains_key(topic) => {
                    self.unmet.push(format!(
                        "{item}: the topic exists, so only `cluster-mirrors --start` starts it"
                    ));
                    continue;
                }
                Item::Acl(acl) if acl.is_of_tags() && !item.is_denial() => needs.push(UNMASK),
                Item::LinkSetting(link, key) => needs = link_needs(present, link, key, Some(value)),
                _ => {}
            }
            self.push(item, Action::Set(now.cloned(), value.clone()), needs);
        }
        Ok(())
    }

    fn remove_items(
        &mut self,
        wanted: &Wanted,
        present: &Present,
        record: &Record,
    ) -> Result<(), String> {
        for item in present
            .items
            .keys()
            .filter(|it| !wanted.items.contains_key(it) && !record.others.contains(it))
        {
            let is_named = wanted.entries.contains(&item.entry());
            let mut needs =
                Vec::from_iter((!is_named || matches!(item, Item::Password(..))).then_some(PRUNE));
            match item {
                _ if !record.own.contains_key(item) => {
                    let is_told = is_named && !matches!(item, Item::Password(..));
                    self.extra.extend(is_told.then(|| format!("{item} is not in the files")));
                    continue;
                }
                Item::Link(link) => {
                    let mut topics =
                        present.mirrors.iter().filter(|(_, mirror)| mirror.link == *link);
                    let is_busy = |name| present.running(name).is_some();
                    if let Some((name, _)) = topics
                        .find(|(name, it)| is_busy(name) || it.handover == Some(Handover::FenceDue))
                    {
                        return Err(format!(
                            "{item} has left the files, but still mirrors {name}, or has to fence it"
                        ));
                    }
                }
                Item::LinkSetting(..) if !is_named => continue,
                Item::LinkSetting(link, key) => needs = link_needs(present, link, key, None),
                Item::Acl(acl) if acl.is_of_tags() && item.is_denial() => needs.push(UNMASK),
                _ => {}
            }
            self.push(item, Action::Remove, needs);
        }
        for item in record.own.keys().filter(|item| !wanted.items.contains_key(item)) {
            if matches!(item, Item::Mirror(_, topic) if present.running(topic).is_some()) {
                self.extra.push(format!(
                    "{item} has left the files, and goes on until `cluster-mirrors --stop`"
                ));
                self.after.entry(item.clone()).or_default();
            }
        }
        Ok(())
    }

    /// The rules and the tenants' limits after the steps.
    fn limits(&self, present: &Present) -> Settings {
        let mut all = Settings::new();
        let changes = self.steps.iter().map(|step| (&step.item, step.value()));
        for (item, value) in
            present.items.iter().map(|(item, value)| (item, Some(value))).chain(changes)
        {
            match (item, value) {
                (Item::Limit(key), Some(value)) => all.insert(key.clone(), value.clone()),
                (Item::Limit(key), None) => all.remove(key),
                _ => None,
            };
        }
        all
    }

    fn create_topic(&mut self, item: Item, topic: &Topic) {
        let given = Overrides::default().change(&Settings::new(), Some(&topic.config), None);
        let mut first = topic.clone();
        first.config.retain(|key, _| !LATE.contains(&key.as_str()));
        self.push(&item, Action::Create(first), tables::unmasked_in(&topic.config).map(|_| UNMASK));
        self.during.insert(item, given.during);
    }

    fn change_topic(
        &mut self,
        (name, topic, now): (&str, &Topic, &Topic),
        present: &Present,
        recorded: Option<&Overrides>,
        defaults: Option<&Config>,
    ) {
        let item = Item::Topic(name.to_owned());
        let overrides =
            recorded.cloned().unwrap_or_else(|| Overrides::of_existing(&now.config, &topic.config));
        let mut change = overrides.change(&now.config, Some(&topic.config), defaults);
        change.values.retain(|key, value| {
            let differs = value.as_ref().map(|it| spelled(key, it))
                != now.config.get(key).map(|it| spelled(key, it));
            let is_automatic = present.is_automatic(name, key);
            if differs && is_automatic && topic.config.contains_key(key) {
                self.unmet
                    .push(format!("{item}: {key} is set by its mirror, or by moves of replicas"));
            }
            differs && !is_automatic
        });
        let is_mirror = present.mirrors.contains_key(name);
        for (key, value) in &now.config {
            if change.kept.contains(key) {
                self.extra.push(format!("{item} keeps {key}, which protects its records: give another value to change it"));
            } else if !(topic.config.contains_key(key)
                || change.values.contains_key(key)
                || is_mirror
                || present.is_automatic(name, key))
            {
                self.extra.push(format!("{item}: {key}={value} is not in the files"));
            }
        }
        if !change.values.is_empty() {
            let needs = topic_needs(&now.config, &change.applied_to(&now.config), defaults);
            let both = change
                .values
                .into_iter()
                .map(|(key, new)| (key.clone(), [now.config.get(&key).cloned(), new]));
            self.push(&item, Action::Alter(both.collect()), needs);
        }
        match topic.partitions.zip(now.partitions).filter(|(wanted, count)| wanted != count) {
            Some((wanted, count)) if wanted > count && present.running(name).is_none() => {
                self.push(&item, Action::Grow(wanted), [])
            }
            Some((wanted, count)) => {
                self.unmet.push(format!("{item} has {count} partitions, and cannot get {wanted}"))
            }
            None => {}
        }
        if let Some((wanted, count)) =
            topic.replicas.zip(now.replicas).filter(|(wanted, count)| wanted != count)
        {
            self.unmet.push(format!(
                "{item} has {count} replicas, not {wanted}: `reassign-partitions` changes that"
            ));
        }
        self.during.insert(item.clone(), change.during);
        self.after.insert(item, change.after);
    }

    /// Holds the topics to the rules and limits that will be in force. A rehearsal knows only the present ones.
    fn check_limits(
        &self,
        wanted: &Wanted,
        present: &Present,
        config: &Config,
        limits: &Settings,
    ) -> Result<(), String> {
        let (rules, mut after) = (TopicRules::of(config), present.topics.clone());
        let number = |given: Option<i32>, key| {
            given.or(present.defaults.as_ref()?.get(key)?.parse().ok())?.try_into().ok()
        };
        let sizes = |it: &Topic| {
            [
                number(it.partitions, "num.partitions"),
                number(it.replicas.map(i32::from), "default.replication.factor"),
            ]
            .map(|it| it.unwrap_or(1))
        };
        for Step { item, action, .. } in &self.steps {
            let Item::Topic(name) = item else { continue };
            let topic = after.entry(name.clone()).or_default();
            match action {
                Action::Create(new) => topic.clone_from(new),
                Action::Grow(count) => topic.partitions = Some(*count),
                Action::Alter(changes) => {
                    topic.config.retain(|key, _| !changes.contains_key(key));
                    topic.config.extend(
                        changes
                            .iter()
                            .filter_map(|(key, [_, new])| Some((key.clone(), new.clone()?))),
                    );
                }
                Action::Set(..) | Action::Remove => {}
            }
            let view = |settings, [partitions, replicas]: [usize; 2]| topic_rules::Topic {
                name,
                partitions,
                replicas,
                settings,
            };
            let new = view(&topic.config, sizes(topic));
            let broken = rules.as_ref().and_then(|rules| match present.topics.get(name) {
                Some(old) => rules.newly_broken(rules, view(&old.config, sizes(old)), new),
                None => rules.broken_by(new),
            });
            broken.map_or(Ok(()), |rule| {
                Err(wanted.about(item, format!("it would break the rule {rule}")))
            })?;
        }
        for (key, limit) in limits {
            let Some(prefix) = key.strip_prefix(tenants::PARTITIONS) else { continue };
            let sum: usize =
                after.iter().filter(|it| it.0.starts_with(prefix)).map(|it| sizes(it.1)[0]).sum();
            let grows = |it: &&Step| {
                matches!(&it.item, Item::Topic(name) if name.starts_with(prefix))
                    && matches!(it.action, Action::Create(_) | Action::Grow(_))
            };
            if let Some(step) = self.steps.iter().rfind(grows)
                && limit.parse().is_ok_and(|it: usize| sum > it)
            {
                return Err(wanted
                    .about(&step.item, format!("{sum} partitions would exceed {key}={limit}")));
            }
        }
        Ok(())
    }

    pub(super) fn text(&self) -> String {
        let remarks = self.unmet.iter().chain(&self.extra).map(|line| format!("! {line}\n"));
        self.steps.iter().map(|step| format!("{step}\n")).chain(remarks).collect()
    }
}

/// The consent that a topic's way from the settings `now` to `after` needs.
fn topic_needs(now: &Settings, after: &Settings, defaults: Option<&Config>) -> Vec<&'static str> {
    let is = |settings: &Settings, key: &str, value: &str| {
        settings.get(key).is_some_and(|it| it.trim().eq_ignore_ascii_case(value))
    };
    let loses = |key: &&str| {
        // The brokers' defaults do not count for a limit that the topic has before and after.
        let is_own = defaults.is_none()
            && key.starts_with("retention.")
            && now.contains_key(*key)
            && after.contains_key(*key);
        let usual = is_own.then(|| Config::combined([]));
        now.get(*key) != after.get(*key)
            && !is_harmless(key, now, after, defaults.or(usual.as_ref()))
    };
    let is_loss = RETAINING.iter().any(loses)
        || (is(now, "remote.storage.enable", "true")
            && !is(after, "remote.storage.enable", "true"))
        || ["remote.log.delete.on.disable", "unclean.leader.election.enable"]
            .iter()
            .any(|key| is(after, key, "true") && !is(now, key, "true"));
    let is_unmasked = !masks::lifted(now, after).is_empty()
        || (now.contains_key(masks::SECRET) && masks::changes_pseudonyms(now, after))
        || masks::listed(after, masks::PSEUDONYM_TAGS).iter().any(|tag| {
            masks::listed(now, masks::MASKED_TAGS).contains(tag)
                && !masks::listed(now, masks::PSEUDONYM_TAGS).contains(tag)
        })
        || tables::unmasked_in(after).any(|tag| tables::unmasked_in(now).all(|it| it != tag))
        || (now.get(ENCRYPTION_KEY) != after.get(ENCRYPTION_KEY)
            && after.get(ENCRYPTION_KEY).and_then(|it| master_key(it)).is_none());
    [(is_loss, LOSS), (is_unmasked, UNMASK)]
        .into_iter()
        .filter_map(|(is, flag)| is.then_some(flag))
        .collect()
}

/// The consent that a new value for a setting of an existing link needs.
fn link_needs(
    present: &Present,
    name: &str,
    key: &str,
    value: Option<&String>,
) -> Vec<&'static str> {
    let Some((before, synced)) = present.links.get(name) else { return Vec::new() };
    let mut after = Link::clone(before);
    after.settings.remove(key);
    after.settings.extend(value.map(|value| (key.to_owned(), value.clone())));
    let will_sync = after.filter("topic.properties");
    let is_loss = ([FOLLOW_LOSSES, REPLACE_MASKED, ACCEPT_MASKED].contains(&key)
        && after.is_on(key))
        || (value.is_none()
            && key.starts_with(TOPIC_CONFIG)
            && (key.contains(".retention.") || key.contains(".remote.")))
        || RETAINING.iter().any(|key| will_sync.matches(key) && !synced.matches(key));
    let is_unmasked = synced.matches(masks::MASKED_TAGS) && !will_sync.matches(masks::MASKED_TAGS);
    [(is_loss, LOSS), (is_unmasked, UNMASK)]
        .into_iter()
        .filter_map(|(is, flag)| is.then_some(flag))
        .collect()
}

impl Step {
    /// The item's value after the step.
    pub(super) const fn value(&self) -> Option<&String> {
        match &self.action {
            Action::Set(_, value) => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let item = &self.item;
        match &self.action {
            Action::Set(None, value) if value.is_empty() || matches!(item, Item::Mirror(..)) => {
                write!(f, "+ {item}")
            }
            Action::Set(None, value) => write!(f, "+ {item}={value}"),
            Action::Set(Some(old), new) => write!(f, "~ {item}: {old} -> {new}"),
            Action::Remove => write!(f, "- {item}"),
            Action::Create(_) => write!(f, "+ {item}"),
            Action::Grow(count) => write!(f, "~ {item}: {count} partitions"),
            Action::Alter(changes) => {
                let each = changes.iter().map(|(key, both)| {
                    let [old, new] =
                        both.each_ref().map(|it| it.as_deref().unwrap_or("(inherited)"));
                    format!("{key}: {old} -> {new}")
                });
                write!(f, "~ {item}: {}", Vec::from_iter(each).join("; "))
            }
        }?;
        self.needs.iter().try_for_each(|flag| write!(f, " (needs --{flag})"))
    }
}

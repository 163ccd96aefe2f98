//! The steps from what a cluster has to what the files of `vltava apply` declare. Pure.
//!
//! An [`Item`] is one declared thing, and the *record* lists the items that earlier runs have created.
//! A step may *need* an option as consent: `--prune` to remove, `--allow-loss` if records may be
//! deleted, and `--allow-unmask` if fields that are hidden (*masked*) may become visible. A *link*
//! connects to another cluster, and a *mirror* is a topic that is copied over it. *Limits* are the
//! rules that new topics must keep, and the quotas of *tenants*, which are prefixes of topic names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Settings;
use super::model::{Item, Topic};
use super::overrides::{Overrides, is_harmless, normalized};
use super::present::Present;
use super::record::{Notes, Record};
use super::wanted::Wanted;
use vltava_config::topic_rules::{self, TopicRules};
use vltava_config::{Config, Overlay, master_key};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::{masks, tables};
use vltava_protocol::mirrors::link::{
    ACCEPT_MASKED, FOLLOW_LOSSES, Filter, Link, REPLACE_MASKED, TOPIC_CONFIG,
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
    /// Gives an item a new value. Has the former value, if the item exists, and the new one.
    Set(Option<String>, String),
    Remove,
    Create(Topic),
    /// Raises a topic's number of partitions to this count.
    Grow(i32),
    /// The old and the new value of settings of a topic.
    Alter(BTreeMap<String, [Option<String>; 2]>),
}

pub(super) struct Step {
    pub(super) item: Item,
    pub(super) action: Action,
    /// The options of `apply`, without dashes, that must be given to allow the step.
    pub(super) needs: BTreeSet<&'static str>,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// What the files ask for, and no step can do.
    pub(super) unmet: Vec<String>,
    /// What a declared topic, user or link has beyond the files. It stays.
    pub(super) extra: Vec<String>,
    /// The record to write before the steps, and the one to write after them.
    pub(super) during: Notes,
    pub(super) after: Notes,
}

impl Plan {
    /// Plans the steps from what the cluster has (`present`) to what the files declare (`wanted`).
    /// Only what `record` lists may be removed. The error names a part of the files that the cluster
    /// cannot have.
    ///
    /// Topics are planned last, because they depend on the limits and links that the other steps
    /// bring about.
    pub(super) fn new(wanted: &Wanted, present: &Present, record: &Record) -> Result<Self, String> {
        // The record to store before the steps begins as the old one, so that it still lists the
        // items that are about to be removed.
        let mut plan = Self { during: record.own.clone(), ..Self::default() };
        plan.add_items(wanted, present)?;
        plan.remove_items(wanted, present, record)?;

        // The brokers' configuration as it will be after these steps, if the user may see it.
        let limits = plan.limits(present);
        let config = present.defaults.as_ref().map(|defaults| {
            Config::combined([]).with_overlay(Overlay::new(Some(&limits), Some(defaults)))
        });

        // The declared links, each with its filter of topics to mirror.
        let mut links = Vec::new();
        for item in wanted.items.keys() {
            if let Item::Link(name) = item {
                let link = wanted.link(name);
                links.push((link.filter("topics"), link));
            }
        }

        for (name, topic) in &wanted.topics {
            let item = Item::Topic(name.clone());
            match present.topics.get(name) {
                Some(current) => plan.change_topic(
                    name,
                    topic,
                    current,
                    present,
                    record.own.get(&item),
                    config.as_ref(),
                ),
                // A link will create this topic, as a mirror. `unmet` tells the user what the
                // files ask for, but no step can do.
                None if will_be_mirrored(name, &links, wanted) => {
                    plan.unmet.push(format!("{item} gets its settings when its mirror has begun"))
                }
                None => plan.create_topic(item, topic),
            }
        }

        if let Some(config) = &config {
            plan.check_limits(wanted, present, config, &limits)?;
        }
        plan.steps.sort_by(|a, b| a.item.cmp(&b.item));
        Ok(plan)
    }

    fn push(&mut self, item: &Item, action: Action, needs: impl IntoIterator<Item = &'static str>) {
        self.steps.push(Step { item: item.clone(), action, needs: needs.into_iter().collect() });
    }

    /// Adds a step for each declared item, other than topics, that the cluster lacks or has with
    /// another value.
    fn add_items(&mut self, wanted: &Wanted, present: &Present) -> Result<(), String> {
        // Each topic that is or was mirrored, as its link and its name at the source.
        let mut mirrored = BTreeSet::new();
        for (name, mirror) in &present.mirrors {
            mirrored.insert((&mirror.link, mirror.name_at_source(name)));
        }

        for (item, value) in &wanted.items {
            let current = present.items.get(item);
            let mut needs = Vec::new();
            // Record every declared item, even one that needs no step. `during` is the record that
            // is stored before the steps, and `after` the one that is stored after them.
            self.during.entry(item.clone()).or_default();
            self.after.entry(item.clone()).or_default();

            // Skip an item that needs no step, refuse one that the cluster cannot have, and find
            // out which options must consent to the step for any other.
            match item {
                _ if current == Some(value) => continue,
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
                // This topic is or was mirrored already. A mirror that somebody has stopped stays so.
                Item::Mirror(link, _) if mirrored.contains(&(link, value.as_str())) => continue,
                Item::Mirror(_, topic) if present.topics.contains_key(topic) => {
                    self.unmet.push(format!(
                        "{item}: the topic exists, so only `cluster-mirrors --start` starts it"
                    ));
                    continue;
                }
                // Allowing access to a tag reveals the fields that are masked by it.
                Item::Acl(acl) if acl.is_about_masked_fields() && !item.is_denial() => {
                    needs.push(UNMASK)
                }
                Item::LinkSetting(link, key) => needs = link_needs(present, link, key, Some(value)),
                _ => {}
            }
            self.push(item, Action::Set(current.cloned(), value.clone()), needs);
        }
        Ok(())
    }

    /// Adds a step for each item that an earlier run has created, and that no file of any owner
    /// declares any more. Items that somebody else has created stay, and are at most remarked on.
    fn remove_items(
        &mut self,
        wanted: &Wanted,
        present: &Present,
        record: &Record,
    ) -> Result<(), String> {
        for item in present.items.keys() {
            if wanted.items.contains_key(item) || record.others.contains(item) {
                continue;
            }

            // Whether the files still have the user, link or other entry that the item belongs to.
            let has_entry = wanted.entries.contains(&item.entry());
            let is_password = matches!(item, Item::Password(..));
            // Removing a password, or a part of an entry that has left the files, needs `--prune`.
            let mut needs = if !has_entry || is_password { vec![PRUNE] } else { Vec::new() };
            match item {
                // No run of `apply` has created the item, so it stays. If it belongs to a declared
                // entry, it gets a remark in `extra`.
                _ if !record.own.contains_key(item) => {
                    if has_entry && !is_password {
                        self.extra.push(format!("{item} is not in the files"));
                    }
                    continue;
                }
                Item::Link(link) => {
                    // The link is in use while it copies a topic, or has yet to stop the writes to that
                    // topic at the source after a failover.
                    let busy = present.mirrors.iter().find(|(name, mirror)| {
                        mirror.link == *link
                            && (present.running(name).is_some()
                                || mirror.handover == Some(Handover::FenceDue))
                    });
                    if let Some((name, _)) = busy {
                        return Err(format!(
                            "{item} has left the files, but still mirrors {name}, or has to fence it"
                        ));
                    }
                }
                // The setting goes with its link.
                Item::LinkSetting(..) if !has_entry => continue,
                Item::LinkSetting(link, key) => needs = link_needs(present, link, key, None),
                // Removing a denial of a tag may reveal the fields that are masked by it.
                Item::Acl(acl) if acl.is_about_masked_fields() && item.is_denial() => {
                    needs.push(UNMASK)
                }
                _ => {}
            }
            self.push(item, Action::Remove, needs);
        }

        // No step stops a mirror, so one that has left the files stays in the record.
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
        let mut limits = Settings::new();
        let changes = self.steps.iter().map(|step| (&step.item, step.value()));
        for (item, value) in
            present.items.iter().map(|(item, value)| (item, Some(value))).chain(changes)
        {
            match (item, value) {
                (Item::Limit(key), Some(value)) => limits.insert(key.clone(), value.clone()),
                (Item::Limit(key), None) => limits.remove(key),
                _ => None,
            };
        }
        limits
    }

    /// Adds the step that creates a topic.
    fn create_topic(&mut self, item: Item, topic: &Topic) {
        let given = Overrides::default().change(&Settings::new(), Some(&topic.config), None);
        let needs =
            if tables::unmasked_in(&topic.config).next().is_some() { Some(UNMASK) } else { None };
        self.push(&item, Action::Create(topic.clone()), needs);
        self.during.insert(item, given.during);
    }

    /// Adds the steps that turn the existing topic `current` into the declared `topic`, and remarks on
    /// the differences that no step can remove. `recorded` is what earlier runs have set.
    fn change_topic(
        &mut self,
        name: &str,
        topic: &Topic,
        current: &Topic,
        present: &Present,
        recorded: Option<&Overrides>,
        defaults: Option<&Config>,
    ) {
        let item = Item::Topic(name.to_owned());
        // Work out which settings to set, and which to take back because an earlier run has set
        // them and they have left the files. A topic that is new in the files has no record yet.
        let overrides = recorded
            .cloned()
            .unwrap_or_else(|| Overrides::for_existing(&current.config, &topic.config));
        let mut change = overrides.change(&current.config, Some(&topic.config), defaults);

        // Keep only real changes, and none of a setting that the cluster manages by itself.
        change.values.retain(|key, value| {
            let differs = value.as_ref().map(|text| normalized(key, text))
                != current.config.get(key).map(|text| normalized(key, text));
            let is_automatic = present.is_automatic(name, key);
            if differs && is_automatic && topic.config.contains_key(key) {
                self.unmet
                    .push(format!("{item}: {key} is set by its mirror, or by moves of replicas"));
            }
            differs && !is_automatic
        });

        // Remark on the topic's settings that stay although the files do not declare them.
        let is_mirror = present.mirrors.contains_key(name);
        for (key, value) in &current.config {
            let is_accounted_for = topic.config.contains_key(key)
                || change.values.contains_key(key)
                || is_mirror
                || present.is_automatic(name, key);
            if change.kept.contains(key) {
                self.extra.push(format!("{item} keeps {key}, which protects its records: give another value to change it"));
            } else if !is_accounted_for {
                self.extra.push(format!("{item}: {key}={value} is not in the files"));
            }
        }

        if !change.values.is_empty() {
            // The change needs consent if it may delete records or reveal masked fields.
            let needs = topic_needs(&current.config, &change.applied_to(&current.config), defaults);
            let old_and_new = change
                .values
                .into_iter()
                .map(|(key, new)| (key.clone(), [current.config.get(&key).cloned(), new]));
            self.push(&item, Action::Alter(old_and_new.collect()), needs);
        }

        self.resize_topic(name, topic, current, present);

        // The topic's entries in the records that are stored before and after the steps.
        self.during.insert(item.clone(), change.during);
        self.after.insert(item, change.after);
    }

    /// Adds the step that gives the topic `current` the partitions of the declared `topic`. Remarks on
    /// any other difference in size: no step removes partitions, grows a mirror, or changes replicas.
    fn resize_topic(&mut self, name: &str, topic: &Topic, current: &Topic, present: &Present) {
        let item = Item::Topic(name.to_owned());
        if let (Some(wanted), Some(count)) = (topic.partitions, current.partitions)
            && wanted != count
        {
            if wanted > count && present.running(name).is_none() {
                self.push(&item, Action::Grow(wanted), []);
            } else {
                self.unmet.push(format!("{item} has {count} partitions, and cannot get {wanted}"));
            }
        }

        if let (Some(wanted), Some(count)) = (topic.replicas, current.replicas)
            && wanted != count
        {
            self.unmet.push(format!(
                "{item} has {count} replicas, not {wanted}: `reassign-partitions` changes that"
            ));
        }
    }

    /// Checks the topics against the rules and the tenants' limits that will be in force after the
    /// steps. The cluster cannot validate that in advance, since it knows only the present ones.
    fn check_limits(
        &self,
        wanted: &Wanted,
        present: &Present,
        config: &Config,
        limits: &Settings,
    ) -> Result<(), String> {
        let rules = TopicRules::from_config(config);

        // Apply each step to a copy of the topics, and check the result.
        let mut after = present.topics.clone();
        for Step { item, action, .. } in &self.steps {
            let Item::Topic(name) = item else { continue };
            let topic = after.entry(name.clone()).or_default();
            match action {
                Action::Create(new) => topic.clone_from(new),
                Action::Grow(count) => topic.partitions = Some(*count),
                Action::Alter(changes) => {
                    for (key, [_, new]) in changes {
                        match new {
                            Some(value) => topic.config.insert(key.clone(), value.clone()),
                            None => topic.config.remove(key),
                        };
                    }
                }
                Action::Set(..) | Action::Remove => {}
            }

            // An existing topic may go on breaking a rule that it breaks already. So judge it by
            // the same rules before and after the step, and object only to a newly broken one.
            let broken = rules.as_ref().and_then(|rules| {
                let new = for_rules(name, topic, present);
                match present.topics.get(name) {
                    Some(old) => rules.newly_broken(rules, for_rules(name, old, present), new),
                    None => rules.broken_by(new),
                }
            });
            if let Some(rule) = broken {
                return Err(wanted.about(item, format!("it would break the rule {rule}")));
            }
        }

        // Check each tenant's limit on partitions. The error points at the last step that adds
        // partitions to the tenant. If no step does, an exceeded limit is no error.
        for (key, limit) in limits {
            let Some(prefix) = key.strip_prefix(tenants::PARTITIONS) else { continue };
            let sum: usize = after
                .iter()
                .filter(|(name, _)| name.starts_with(prefix))
                .map(|(name, topic)| for_rules(name, topic, present).partitions)
                .sum();
            let last_growing = self.steps.iter().rfind(|step| {
                matches!(&step.item, Item::Topic(name) if name.starts_with(prefix))
                    && matches!(step.action, Action::Create(_) | Action::Grow(_))
            });
            if let Some(step) = last_growing
                && limit.parse().is_ok_and(|limit: usize| sum > limit)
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

/// Whether one of `links` will create the topic `name` as a mirror, so that `apply` must not.
fn will_be_mirrored(name: &str, links: &[(Filter, Link)], wanted: &Wanted) -> bool {
    links.iter().any(|(filter, link)| {
        let matches_filter = link
            .prefix()
            .and_then(|prefix| name.strip_prefix(prefix))
            .is_some_and(|source_name| filter.matches(source_name));
        matches_filter
            || wanted.items.contains_key(&Item::Mirror(link.name.clone(), name.to_owned()))
    })
}

/// Describes a topic as the rules see it. A size that the files leave out is the brokers' default.
fn for_rules<'a>(name: &'a str, topic: &'a Topic, present: &Present) -> topic_rules::Topic<'a> {
    let size = |given: Option<i32>, key: &str| -> Option<usize> {
        given.or(present.defaults.as_ref()?.get(key)?.parse().ok())?.try_into().ok()
    };
    topic_rules::Topic {
        name,
        partitions: size(topic.partitions, "num.partitions").unwrap_or(1),
        replicas: size(topic.replicas.map(i32::from), "default.replication.factor").unwrap_or(1),
        settings: &topic.config,
    }
}

/// Returns the options that must allow a change of a topic's settings from `before` to `after`:
/// `--allow-loss` if it may delete records, and `--allow-unmask` if it may reveal data.
fn topic_needs(
    before: &Settings,
    after: &Settings,
    defaults: Option<&Config>,
) -> Vec<&'static str> {
    consent_options(may_lose_records(before, after, defaults), may_reveal_data(before, after))
}

fn consent_options(is_loss: bool, is_unmasked: bool) -> Vec<&'static str> {
    let mut options = Vec::new();
    if is_loss {
        options.push(LOSS);
    }
    if is_unmasked {
        options.push(UNMASK);
    }
    options
}

/// Whether a topic may lose records if its settings change from `before` to `after`.
fn may_lose_records(before: &Settings, after: &Settings, defaults: Option<&Config>) -> bool {
    let retains_less = RETAINING.iter().any(|&key| {
        // The brokers' defaults do not matter for a limit that the topic sets before and after.
        let is_own =
            key.starts_with("retention.") && before.contains_key(key) && after.contains_key(key);
        let stand_in = if defaults.is_none() && is_own { Some(Config::combined([])) } else { None };
        before.get(key) != after.get(key)
            && !is_harmless(key, before, after, defaults.or(stand_in.as_ref()))
    });

    let ends_tiering =
        is_on(before, "remote.storage.enable") && !is_on(after, "remote.storage.enable");
    let enables_loss = ["remote.log.delete.on.disable", "unclean.leader.election.enable"]
        .iter()
        .any(|key| is_on(after, key) && !is_on(before, key));
    retains_less || ends_tiering || enables_loss
}

fn is_on(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether a topic protects its data less if its settings change from `before` to `after`.
fn may_reveal_data(before: &Settings, after: &Settings) -> bool {
    let lifts_masks = !masks::uncovered_tags(before, after).is_empty();
    let changes_pseudonyms =
        before.contains_key(masks::SECRET) && masks::changes_pseudonyms(before, after);
    let turns_mask_into_pseudonym = masks::listed(after, masks::PSEUDONYM_TAGS).iter().any(|tag| {
        masks::listed(before, masks::MASKED_TAGS).contains(tag)
            && !masks::listed(before, masks::PSEUDONYM_TAGS).contains(tag)
    });

    let unmasks_table =
        tables::unmasked_in(after).any(|tag| tables::unmasked_in(before).all(|old| old != tag));
    let ends_encryption = before.get(ENCRYPTION_KEY) != after.get(ENCRYPTION_KEY)
        && after.get(ENCRYPTION_KEY).and_then(|name| master_key(name)).is_none();
    lifts_masks
        || changes_pseudonyms
        || turns_mask_into_pseudonym
        || unmasks_table
        || ends_encryption
}

/// Returns the options that the user must give to set `key` of the link `name` to `value`, or to
/// remove it if `value` is `None`. A link that does not exist yet needs none.
fn link_needs(
    present: &Present,
    name: &str,
    key: &str,
    value: Option<&String>,
) -> Vec<&'static str> {
    // `synced` and `will_sync` match the topic settings that the link copies from the source to its
    // mirrors, before and after the change.
    let Some((before, synced)) = present.links.get(name) else { return Vec::new() };
    let mut after = Link::clone(before);
    after.settings.remove(key);
    if let Some(value) = value {
        after.settings.insert(key.to_owned(), value.clone());
    }
    let will_sync = after.filter("topic.properties");

    // Records can be lost in three ways. The change may switch on a setting that lets mirrors give
    // up records or fields. It may remove a retention that the link gives its topics in place of
    // the source's. Or the link may begin to copy the source's retention.
    let accepts_losses =
        [FOLLOW_LOSSES, REPLACE_MASKED, ACCEPT_MASKED].contains(&key) && after.is_on(key);
    let drops_retention_override = value.is_none()
        && key.starts_with(TOPIC_CONFIG)
        && (key.contains(".retention.") || key.contains(".remote."));
    let starts_syncing_retention =
        RETAINING.iter().any(|key| will_sync.matches(key) && !synced.matches(key));
    let is_loss = accepts_losses || drops_retention_override || starts_syncing_retention;
    // Masked fields may become visible if the link stops copying the source's masked tags.
    let is_unmasked = synced.matches(masks::MASKED_TAGS) && !will_sync.matches(masks::MASKED_TAGS);
    consent_options(is_loss, is_unmasked)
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
            Action::Create(topic) => write!(f, "+ {item}: {topic}"),
            Action::Grow(count) => write!(f, "~ {item}: {count} partitions"),
            Action::Alter(changes) => {
                let lines = changes.iter().map(|(key, both)| {
                    let [old, new] =
                        both.each_ref().map(|value| value.as_deref().unwrap_or("(inherited)"));
                    format!("{key}: {old} -> {new}")
                });
                write!(f, "~ {item}: {}", Vec::from_iter(lines).join("; "))
            }
        }?;
        self.needs.iter().try_for_each(|flag| write!(f, " (needs --{flag})"))
    }
}

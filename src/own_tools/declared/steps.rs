//! The steps from what a cluster has to what the files of `vltava apply` declare. Pure.
//!
//! An [`Item`] is one declared thing, and the *record* lists the items that earlier runs have
//! declared, each under the *owner* that their files name.
//! A step may *need* an option as consent: `--prune` to remove, `--allow-loss` if records may be
//! deleted, and `--allow-unmask` if fields that are hidden (*masked*) may become visible. A *link*
//! connects to another cluster, and a *mirror* is a topic that is copied over it. *Limits* are the
//! rules that new topics must keep, and the quotas of *tenants*, which are prefixes of topic names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::interruptions::stopped_writes;
use super::mistyped::why_mistyped;
use super::model::{Item, Topic};
use super::overrides::{Change, Overrides, is_harmless, normalized};
use super::passwords::{Comparison, Comparisons};
use super::present::{Present, PresentLink};
use super::record::{Note, Notes, Owners, Record};
use super::wanted::Wanted;
use super::{Settings, lockout};
use crate::captures::settings::is_of_exact_copy;
use crate::command::list;
use vltava_config::{Config, master_key};
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::{masks, tables};
use vltava_protocol::advice::Command;
use vltava_protocol::mirrors::link::{
    ACCEPT_MASKED, FOLLOW_LOSSES, Filter, Link, REPLACE_MASKED, TOPIC_CONFIG,
};
use vltava_protocol::mirrors::state::Handover;
use vltava_protocol::text::OnOneLine;
use vltava_security::void::why_void;

const LOSS: &str = "allow-loss";
const UNMASK: &str = "allow-unmask";
const PRUNE: &str = "prune";
const LOCKOUT: &str = "since this run's own user would be locked out: run it as another user";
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
    /// Replaces a password that is known to differ from the one in the files.
    ChangePassword,
    /// Sends a secret that could not be compared, and so may or may not change it.
    Resend,
}

pub(super) struct Step {
    pub(super) item: Item,
    pub(super) action: Action,
    /// The options of `apply`, without dashes, that must be given to allow the step.
    pub(super) needs: BTreeSet<&'static str>,
    /// The other owners whose declarations the step would overwrite. It is refused while there are
    /// any, and `--take-from` removes them.
    rivals: Owners,
    /// The settings that are shown as the files have them, because their values come from references.
    written: Settings,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// What the files ask for, and no step can do.
    pub(super) unmet: Vec<String>,
    /// What has left the files, and stays because another owner declares it too.
    pub(super) left_to_others: Vec<String>,
    /// What a topic, user or link of the files has beyond the files of all owners. It stays.
    extra: Vec<String>,
    /// The declared ACLs that the cluster has, and that can never match. They are no difference.
    void: Vec<String>,
    /// The writes that the steps stop.
    interruptions: Vec<String>,
    /// What this run takes over from other owners.
    takeovers: Vec<String>,
    /// What other owners declare about the topics, users and links of the files. It is no difference.
    overlaps: Vec<String>,
    /// The owner's notes for the time of the steps. They are written before the first step.
    pub(super) during: Notes,
    /// The owner's notes once all steps are done.
    pub(super) after: Notes,
}

/// Makes a plan from what the files declare, what the cluster has, and what earlier runs have noted.
struct Planner<'a> {
    wanted: &'a Wanted,
    present: &'a Present,
    secrets: &'a Comparisons,
    record: &'a Record,
    plan: Plan,
}

impl Plan {
    /// Plans the steps from what the cluster has (`present`) to what the files declare (`wanted`).
    /// `secrets` says which secrets are known to be the same in both, or to differ. Only what
    /// `record` lists may be removed. The error names a part of the files that the cluster cannot have.
    pub(super) fn new(
        wanted: &Wanted,
        present: &Present,
        secrets: &Comparisons,
        record: &Record,
    ) -> Result<Self, String> {
        // While the steps run, the owner keeps its old notes. If the run is killed, the next one
        // then still knows the items that are to be removed.
        let plan = Self { during: record.own.clone(), ..Self::default() };
        let mut planner = Planner { wanted, present, secrets, record, plan };
        planner.plan_declared_items()?;
        planner.plan_undeclared_items()?;
        planner.keep_running_mirrors();
        planner.plan_topics();
        planner.remark_on_owners();

        let mut plan = planner.plan;
        plan.steps.sort_by(|a, b| a.item.cmp(&b.item));
        // The readers of the state topic get no value of a reference.
        for (item, note) in plan.during.iter_mut().chain(&mut plan.after) {
            if let Some(written) = wanted.written.get(&item.entry()) {
                note.settings.withhold(written.keys());
            }
        }
        Ok(plan)
    }

    /// Whether the cluster is known to differ from the files, or `apply` would be refused.
    pub(super) fn has_differences(&self) -> bool {
        let is_difference = |step: &Step| step.action != Action::Resend || !step.rivals.is_empty();
        let remarks = [&self.unmet, &self.left_to_others, &self.extra, &self.takeovers];
        self.steps.iter().any(is_difference) || remarks.iter().any(|lines| !lines.is_empty())
    }

    /// The options that the steps need, and that the command line lacks. `is_given` looks up an option
    /// by its name without dashes.
    pub(super) fn lacking_options(&self, is_given: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let mut options = BTreeSet::new();
        for step in &self.steps {
            let flags = step.needs.iter().filter(|flag| !is_given(flag));
            options.extend(flags.map(|flag| format!("--{flag}")));
            options.extend(step.rivals.iter().map(|owner| take_from(owner)));
        }
        options
    }

    /// The lines that `plan` and `apply` print. No name in a file can forge a further line.
    pub(super) fn text(&self) -> String {
        let mut lines = Vec::from_iter(self.steps.iter().map(Step::to_string));
        for (mark, remarks) in [
            ('~', &self.takeovers),
            ('!', &self.interruptions),
            ('!', &self.unmet),
            ('!', &self.left_to_others),
            ('!', &self.extra),
            ('!', &self.void),
            ('=', &self.overlaps),
        ] {
            lines.extend(remarks.iter().map(|remark| format!("{mark} {remark}")));
        }
        lines.iter().map(|line| format!("{}\n", OnOneLine(line))).collect()
    }
}

/// The option by which a run may overwrite what `owner` declares.
fn take_from(owner: &str) -> String {
    Command::new("").option("--take-from", owner).into()
}

impl Planner<'_> {
    fn push(&mut self, item: &Item, action: Action, needs: Vec<&'static str>) {
        let rivals = self.rivals(item, &action);
        let needs = needs.into_iter().collect();
        let written = self.wanted.written.get(&item.entry()).cloned().unwrap_or_default();
        self.plan.steps.push(Step { item: item.clone(), action, needs, rivals, written });
    }

    /// The other owners whose declarations `action` on `item` would overwrite.
    fn rivals(&self, item: &Item, action: &Action) -> Owners {
        match (item, action) {
            // What another owner declares is never removed.
            (_, Action::Remove) => Owners::new(),
            (Item::Password(user, _), _) => self.rivals_for_user(user),
            (_, Action::Set(Some(_), _) | Action::Resend) => self.record.other_owners(item),
            (_, Action::Alter(changes)) => self.record.other_owners_where(item, |note| {
                changes.keys().any(|key| note.settings.has_given(key))
            }),
            _ => Owners::new(),
        }
    }

    /// The other owners that a new password for `user` concerns. Any mechanism counts, since a
    /// password of each gives all of the user's permissions.
    ///
    /// Owners that only name the user's mechanisms leave the password to the owner that sets it. So
    /// they are rivals only of an owner that has not set it before.
    fn rivals_for_user(&self, user: &str) -> Owners {
        let passwords = Item::passwords_of(user);
        let mut own_notes = passwords.iter().filter_map(|item| self.record.own.get(item));
        let has_set_before = own_notes.any(|note| !note.is_only_named);

        let is_rival = |note: &Note| !note.is_only_named || !has_set_before;
        passwords.iter().flat_map(|item| self.record.other_owners_where(item, is_rival)).collect()
    }

    /// Notes each declared item other than topics, and adds a step for it if the cluster lacks it, or
    /// may have it with another value.
    fn plan_declared_items(&mut self) -> Result<(), String> {
        let Self { wanted, present, .. } = *self;
        // Each topic that is or was mirrored, as its link and its name at the source.
        let mut mirrored = BTreeSet::new();
        for (name, mirror) in &present.mirrors {
            mirrored.insert((&mirror.link, mirror.name_at_source(name)));
        }

        for (item, value) in &wanted.items {
            let is_only_named =
                matches!(item, Item::Password(..)) && !wanted.secrets.contains_key(item);
            let note = Note { is_only_named, ..Note::default() };
            self.plan.during.insert(item.clone(), note.clone());
            self.plan.after.insert(item.clone(), note);

            // A mirror's `value` is its name at the source. One that somebody has stopped stays so.
            let was_started =
                matches!(item, Item::Mirror(link, _) if mirrored.contains(&(link, value.as_str())));
            if present.items.get(item) == Some(value) {
                self.plan_secret(item);
                if let Item::Acl(acl) = item {
                    let why = why_void(acl);
                    self.plan.void.extend(why.map(|why| format!("{item} can never match: {why}")));
                }
            } else if !was_started {
                self.set_item(item, value)?;
            }
        }
        Ok(())
    }

    /// Adds a step if `item`, which the cluster has, is a secret whose value there may be another.
    fn plan_secret(&mut self, item: &Item) {
        if !self.wanted.secrets.contains_key(item) {
            return;
        }
        match self.secrets.get(item) {
            Some(Comparison::Same) => {}
            Some(Comparison::Different) => self.push(item, Action::ChangePassword, Vec::new()),
            None => self.push(item, Action::Resend, Vec::new()),
        }
    }

    /// Adds the step that gives `item` the declared `value`. Fails if the cluster cannot have it.
    fn set_item(&mut self, item: &Item, value: &String) -> Result<(), String> {
        let Self { wanted, present, .. } = *self;
        if !present.items.contains_key(item)
            && let Some(why) = why_mistyped(item)
        {
            return Err(wanted.error_about(item, why));
        }

        let needs = match item {
            Item::Limit(_) | Item::Link(_) | Item::Capture(_) if !present.is_vltava => {
                let why = "only Vltava has rules, tenants, links and captures";
                return Err(wanted.error_about(item, why));
            }
            Item::Acl(_) if !present.has_authorizer => {
                return Err(wanted.error_about(item, "the cluster has no ACLs"));
            }
            Item::Acl(_) if lockout::is_obstacle(present, item) => {
                self.plan.unmet.push(format!("{item} is not added, {LOCKOUT}"));
                return Ok(());
            }
            // The cluster lacks the password, and the files name only its mechanism.
            Item::Password(..) if !wanted.secrets.contains_key(item) => {
                return Err(
                    wanted.error_about(item, "the user is new, and needs password: ${env:NAME}")
                );
            }
            Item::Mirror(_, topic) if present.topics.contains_key(topic) => {
                let remark = "the topic exists, so only `cluster-mirrors --start` starts it";
                self.plan.unmet.push(format!("{item}: {remark}"));
                return Ok(());
            }
            // Allowing access to a tag reveals the fields that are masked by it.
            Item::Acl(acl) if acl.is_about_masked_fields() && !item.is_denial() => vec![UNMASK],
            Item::LinkSetting(link, key) => {
                consent_for_link_setting(present, link, key, Some(value))
            }
            Item::CaptureSetting(name, key) => consent_for_capture_setting(present, name, key),
            _ => Vec::new(),
        };
        self.push(item, Action::Set(present.items.get(item).cloned(), value.clone()), needs);
        Ok(())
    }

    /// Plans for the items that the cluster has, and the files do not declare. Such an item is removed
    /// only if this owner has declared it before, and no other owner declares it.
    fn plan_undeclared_items(&mut self) -> Result<(), String> {
        let Self { wanted, present, record, .. } = *self;
        // An item's *entry* is the user, link or other part of a file that it belongs to.
        let former_entries = BTreeSet::from_iter(record.own.keys().map(Item::entry));

        for item in present.items.keys().filter(|item| !wanted.items.contains_key(item)) {
            let entry = item.entry();
            let has_entry = wanted.entries.contains(&entry);
            let concerns_files = has_entry || former_entries.contains(&entry);
            let is_setting = matches!(item, Item::LinkSetting(..) | Item::CaptureSetting(..));
            let goes_with_entry = is_setting && !has_entry;
            // A new capture gets such values although the files lack them.
            let is_default = matches!(item, Item::CaptureSetting(_, key)
                if is_of_exact_copy(key, &present.items[item]));
            if !concerns_files || goes_with_entry || is_default {
                continue;
            }

            let others = record.other_owners(item);
            let was_declared = record.own.contains_key(item);
            if was_declared && others.is_empty() && lockout::is_needed(present, item) {
                self.plan.unmet.push(format!("{item} has left the files, but stays, {LOCKOUT}"));
                // The note stays too, so that another user's run removes the item.
                self.plan.after.insert(item.clone(), record.own[item].clone());
            } else if was_declared && others.is_empty() {
                self.remove_item(item)?;
            } else if was_declared {
                self.plan.left_to_others.push(format!(
                    "{item} has left the files, but stays until it has also left those of {}",
                    owners_in_words(&others)
                ));
            } else if !others.is_empty() {
                self.plan.overlaps.push(format!("{item} comes from {}", owners_in_words(&others)));
            } else if !self.leaves_passwords_alone(item) {
                self.plan.extra.push(format!("{item} is not in the files"));
            }
        }
        Ok(())
    }

    /// Whether `item` is a password of a user that the files declare without any. The user's passwords
    /// are then managed in another way, and are no difference.
    fn leaves_passwords_alone(&self, item: &Item) -> bool {
        let Item::Password(user, _) = item else { return false };
        let declares_any = Item::passwords_of(user)
            .iter()
            .any(|password| self.wanted.items.contains_key(password));
        self.wanted.entries.contains(&item.entry()) && !declares_any
    }

    /// Adds the step that removes `item`, which has left the files. Fails for a link that is in use.
    fn remove_item(&mut self, item: &Item) -> Result<(), String> {
        if let Item::Link(link) = item
            && let Some(topic) = topic_using_link(self.present, link)
        {
            return Err(format!(
                "{item} has left the files, but still mirrors {topic}, or has to fence it"
            ));
        }

        let mut needs = match item {
            Item::LinkSetting(link, key) => consent_for_link_setting(self.present, link, key, None),
            Item::CaptureSetting(name, key) => consent_for_capture_setting(self.present, name, key),
            // The slot is dropped, with the changes that are not written yet.
            Item::Capture(_) => vec![LOSS],
            // Removing a denial of a tag may reveal the fields that are masked by it.
            Item::Acl(acl) if acl.is_about_masked_fields() && item.is_denial() => vec![UNMASK],
            _ => Vec::new(),
        };
        // A whole user or link may be missing because the command was given the wrong files.
        let has_entry = self.wanted.entries.contains(&item.entry());
        // So may a denial, whose removal opens access. That of a tag has its own option.
        let opens_access = item.is_denial() && needs.is_empty();
        if !has_entry || opens_access || matches!(item, Item::Password(..)) {
            needs.push(PRUNE);
        }
        self.push(item, Action::Remove, needs);
        Ok(())
    }

    /// Keeps the notes on the running mirrors that have left the files, since no step stops a mirror.
    fn keep_running_mirrors(&mut self) {
        for item in self.record.own.keys().filter(|item| !self.wanted.items.contains_key(item)) {
            if matches!(item, Item::Mirror(_, topic) if self.present.running_mirror(topic).is_some())
            {
                self.plan.extra.push(format!(
                    "{item} has left the files, and goes on until `cluster-mirrors --stop`"
                ));
                self.plan.after.entry(item.clone()).or_default();
            }
        }
    }

    /// Names the declared items that have other owners too, or had them until this run.
    fn remark_on_owners(&mut self) {
        for (item, owners) in &self.record.taken {
            self.plan.takeovers.push(format!("{item} is taken from {}", owners_in_words(owners)));
        }
        for item in self.wanted.places.keys() {
            let others = self.record.other_owners(item);
            if !others.is_empty() {
                let owners = owners_in_words(&others);
                self.plan.overlaps.push(format!("{item} is also declared by {owners}"));
            }
        }
    }

    /// Adds the steps that create or change the declared topics.
    fn plan_topics(&mut self) {
        let Self { wanted, present, .. } = *self;
        let defaults = present.broker_config();
        let links = wanted.links_with_topic_filters();
        for (name, topic) in &wanted.topics {
            if let Some(current) = present.topics.get(name) {
                self.change_settings(name, &topic.config, &current.config, defaults.as_ref());
                self.resize_topic(name, topic, current);
            } else if will_be_mirrored(name, &links, wanted) {
                self.plan
                    .unmet
                    .push(format!("topic {name} gets its settings when its mirror has begun"));
            } else {
                self.create_topic(name, topic);
            }
        }
    }

    /// Adds the step that creates a topic.
    fn create_topic(&mut self, name: &str, topic: &Topic) {
        let item = Item::Topic(name.to_owned());
        let unmasks_table = tables::unmasked_in(&topic.config).next().is_some();
        let needs = if unmasks_table { vec![UNMASK] } else { Vec::new() };
        self.push(&item, Action::Create(topic.clone()), needs);

        let change = Overrides::default().change(&Settings::new(), Some(&topic.config), None);
        self.plan.during.insert(item, change.during.into());
    }

    /// Adds the step that turns the `current` settings of the topic `name` into the `declared` ones.
    /// `defaults` is the brokers' configuration, if it is known.
    fn change_settings(
        &mut self,
        name: &str,
        declared: &Settings,
        current: &Settings,
        defaults: Option<&Config>,
    ) {
        let item = Item::Topic(name.to_owned());
        // Work out which settings to set, and which to take back because an earlier run has set
        // them and they have left the files.
        let mut change = match self.record.own.get(&item) {
            Some(note) => note.settings.change(current, Some(declared), defaults),
            None => {
                Overrides::for_existing(current, declared).change(current, Some(declared), defaults)
            }
        };
        change.values.retain(|key, value| self.should_change(name, key, value.as_deref(), current));
        self.remark_on_settings(name, declared, current, &change);

        if !change.values.is_empty() {
            let changed = change.applied_to(current);
            if let Some(partitions) = self.present.under_replicated.get(name) {
                let stopped = stopped_writes(name, partitions, [current, &changed], defaults);
                self.plan.interruptions.extend(stopped);
            }

            // The change needs consent if it may delete records or reveal masked fields.
            let needs = consent_for_topic_settings(current, &changed, defaults);
            let mut old_and_new = BTreeMap::new();
            for (key, new) in change.values {
                let old = current.get(&key).cloned();
                old_and_new.insert(key, [old, new]);
            }
            self.push(&item, Action::Alter(old_and_new), needs);
        }

        self.plan.during.insert(item.clone(), change.during.into());
        self.plan.after.insert(item, change.after.into());
    }

    /// Whether a step should give the setting `key` of the topic `name` the value `new`, or delete it
    /// if that is `None`. `current` has the topic's settings.
    fn should_change(&self, name: &str, key: &str, new: Option<&str>, current: &Settings) -> bool {
        let is_declared =
            self.wanted.topics.get(name).is_some_and(|topic| topic.config.contains_key(key));
        let is_left_to_others = !is_declared && !self.other_owners_of_setting(name, key).is_empty();
        differs(key, new, current) && !self.present.is_automatic(name, key) && !is_left_to_others
    }

    fn other_owners_of_setting(&self, topic: &str, key: &str) -> Owners {
        let item = Item::Topic(topic.to_owned());
        self.record.other_owners_where(&item, |note| note.settings.has_given(key))
    }

    /// Remarks on the settings of the topic `name` that differ from the `declared` ones even after
    /// `change`.
    fn remark_on_settings(
        &mut self,
        name: &str,
        declared: &Settings,
        current: &Settings,
        change: &Change,
    ) {
        for (key, value) in declared {
            if self.present.is_automatic(name, key) && differs(key, Some(value), current) {
                let remark = "is set by its mirror, or by moves of replicas";
                self.plan.unmet.push(format!("topic {name}: {key} {remark}"));
            }
        }

        let is_mirror = self.present.mirrors.contains_key(name);
        for (key, value) in current {
            if declared.contains_key(key) || change.values.contains_key(key) {
                continue;
            }
            let others = self.other_owners_of_setting(name, key);
            if !others.is_empty() {
                let owners = owners_in_words(&others);
                self.plan.overlaps.push(format!("topic {name}: {key}={value} comes from {owners}"));
            } else if change.kept.contains(key) {
                let remark = "which protects its records: give another value to change it";
                self.plan.extra.push(format!("topic {name} keeps {key}, {remark}"));
            } else if !is_mirror && !self.present.is_automatic(name, key) {
                self.plan.extra.push(format!("topic {name}: {key}={value} is not in the files"));
            }
        }
    }

    /// Adds the step that gives the topic `current` the partitions of the declared `topic`. Remarks on
    /// any other difference in size: no step removes partitions, grows a mirror, or changes replicas.
    fn resize_topic(&mut self, name: &str, topic: &Topic, current: &Topic) {
        let item = Item::Topic(name.to_owned());
        if let (Some(wanted), Some(count)) = (topic.partitions, current.partitions)
            && wanted != count
        {
            if wanted > count && self.present.running_mirror(name).is_none() {
                self.push(&item, Action::Grow(wanted), Vec::new());
            } else {
                self.plan
                    .unmet
                    .push(format!("{item} has {count} partitions, and cannot get {wanted}"));
            }
        }

        if let (Some(wanted), Some(count)) = (topic.replicas, current.replicas)
            && wanted != count
        {
            self.plan.unmet.push(format!(
                "{item} has {count} replicas, not {wanted}: `reassign-partitions` changes that"
            ));
        }
    }
}

/// `the owner pay`, or `the owners pay, shop`.
fn owners_in_words(owners: &Owners) -> String {
    let noun = if owners.len() == 1 { "owner" } else { "owners" };
    format!("the {noun} {}", list(owners))
}

/// Whether `value` is another value of the topic setting `key` than the one in `current`.
fn differs(key: &str, value: Option<&str>, current: &Settings) -> bool {
    value.map(|text| normalized(key, text)) != current.get(key).map(|text| normalized(key, text))
}

/// A topic for which `link` is in use: the link copies it, or has yet to stop the writes to it at the
/// source after a failover.
fn topic_using_link<'a>(present: &'a Present, link: &str) -> Option<&'a String> {
    for (topic, mirror) in present.mirrors.iter().filter(|(_, mirror)| mirror.link == link) {
        if present.running_mirror(topic).is_some() || mirror.handover == Some(Handover::FenceDue) {
            return Some(topic);
        }
    }
    None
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

/// Returns the options that must allow a change of a topic's settings from `before` to `after`:
/// `--allow-loss` if it may delete records, and `--allow-unmask` if it may reveal data.
fn consent_for_topic_settings(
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

/// Returns the options of `apply` that must allow setting `key` of the link `name` to `value`, or
/// removing it if `value` is `None`. A link that does not exist yet needs none.
fn consent_for_link_setting(
    present: &Present,
    name: &str,
    key: &str,
    value: Option<&String>,
) -> Vec<&'static str> {
    let Some(before) = present.links.get(name) else { return Vec::new() };
    let mut changed = before.link.clone();
    match value {
        Some(value) => changed.settings.insert(key.to_owned(), value.clone()),
        None => changed.settings.remove(key),
    };
    let after = PresentLink::from(changed);
    let copies_before = |setting: &str| before.copied_settings.matches(setting);
    let copies_after = |setting: &str| after.copied_settings.matches(setting);

    // Records can be lost in three ways. First, mirrors may be allowed to give up records or fields.
    let accepts_losses =
        [FOLLOW_LOSSES, REPLACE_MASKED, ACCEPT_MASKED].contains(&key) && after.link.is_on(key);
    // Second, the link may stop giving its topics a retention, or tiered storage, of their own.
    let drops_retention_override = value.is_none()
        && key.starts_with(TOPIC_CONFIG)
        && (key.contains(".retention.") || key.contains(".remote."));
    // Third, the link may begin to copy the source's retention.
    let starts_copying_retention =
        RETAINING.into_iter().any(|setting| copies_after(setting) && !copies_before(setting));
    let is_loss = accepts_losses || drops_retention_override || starts_copying_retention;

    // Masked fields may become visible if the link stops copying the source's masked tags.
    let is_unmasked = copies_before(masks::MASKED_TAGS) && !copies_after(masks::MASKED_TAGS);
    consent_options(is_loss, is_unmasked)
}

/// Returns the option that must allow a change of the setting `key` of the capture `name`. Any setting
/// that chooses, masks or tags columns may reveal one. A capture that does not exist yet needs none.
fn consent_for_capture_setting(present: &Present, name: &str, key: &str) -> Vec<&'static str> {
    let exists = present.items.contains_key(&Item::Capture(name.to_owned()));
    let is_about_columns = key.starts_with("column.") || key.ends_with(masks::MASKED_TAGS);
    if exists && is_about_columns { vec![UNMASK] } else { Vec::new() }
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

/// Shows the change of a value. If the new one is `written` with a reference, the old one probably
/// came from that reference too, so neither is shown.
fn change_text(old: &str, new: &str, written: Option<&String>) -> String {
    match written {
        Some(written) => format!("(another value) -> {written}"),
        None => format!("{old} -> {new}"),
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let item = &self.item;
        let written = match item {
            Item::LinkSetting(_, key) | Item::CaptureSetting(_, key) => self.written.get(key),
            _ => None,
        };
        match &self.action {
            Action::Set(None, value) if value.is_empty() || matches!(item, Item::Mirror(..)) => {
                write!(f, "+ {item}")
            }
            Action::Set(None, value) => write!(f, "+ {item}={}", written.unwrap_or(value)),
            Action::Set(Some(old), new) => {
                write!(f, "~ {item}: {}", change_text(old, new, written))
            }
            Action::ChangePassword => write!(f, "~ {item} changes"),
            Action::Resend => write!(f, "? {item} is set again, since it cannot be compared"),
            Action::Remove => write!(f, "- {item}"),
            Action::Create(topic) => {
                let mut shown = topic.clone();
                shown.config.extend(self.written.clone());
                write!(f, "+ {item}: {shown}")
            }
            Action::Grow(count) => write!(f, "~ {item}: {count} partitions"),
            Action::Alter(changes) => {
                let lines = changes.iter().map(|(key, both)| {
                    let [old, new] =
                        both.each_ref().map(|value| value.as_deref().unwrap_or("(inherited)"));
                    format!("{key}: {}", change_text(old, new, self.written.get(key)))
                });
                write!(f, "~ {item}: {}", Vec::from_iter(lines).join("; "))
            }
        }?;
        self.needs.iter().try_for_each(|flag| write!(f, " (needs --{flag})"))?;
        self.rivals.iter().try_for_each(|owner| write!(f, " (needs {})", take_from(owner)))
    }
}

//! Dynamic configuration by resource, as text. Defaults and checks of values are in `config`.
//!
//! Kinds of resources are numbers, and unknown ones are kept: a record of a later Kafka must survive a snapshot.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use vltava_protocol::tenants::prefix_in;

/// A kind of resource with a configuration, as the number in records and requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ResourceType(pub i8);

impl ResourceType {
    /// A topic, by name.
    pub const TOPIC: Self = Self(2);
    /// A broker, by id; the empty name is the default of all brokers.
    pub const BROKER: Self = Self(4);
    /// The loggers of a broker. They are never in the metadata log.
    pub const BROKER_LOGGER: Self = Self(8);
    /// A subscription to client metrics, by name.
    pub const CLIENT_METRICS: Self = Self(16);
    /// A group, by id.
    pub const GROUP: Self = Self(32);

    /// The resource type's name, as it appears in the protocol's messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::TOPIC => "TOPIC",
            Self::BROKER => "BROKER",
            Self::BROKER_LOGGER => "BROKER_LOGGER",
            Self::CLIENT_METRICS => "CLIENT_METRICS",
            Self::GROUP => "GROUP",
            _ => "UNKNOWN",
        }
    }
}

/// A resource with a configuration.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConfigResource {
    pub kind: ResourceType,
    pub name: String,
}

impl ConfigResource {
    /// The resource `name` of the kind `kind`.
    pub(crate) fn new(kind: ResourceType, name: impl Into<String>) -> Self {
        Self { kind, name: name.into() }
    }
}

/// The settings of one resource, by key.
pub type ConfigMap = BTreeMap<String, String>;

/// The settings of all resources that have any.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfigsImage {
    kinds: OrdMap<ResourceType, OrdMap<Arc<str>, Arc<ConfigMap>>>,
    /// See [`ConfigsImage::copies`].
    copies: OrdMap<String, String>,
    /// See [`ConfigsImage::tenants`]. While there are any, `kinds` has an entry for all brokers.
    tenants: OrdMap<String, String>,
}

fn is_all_brokers(kind: ResourceType, name: &str) -> bool {
    kind == ResourceType::BROKER && name.is_empty()
}

fn is_tenant_limit(kind: ResourceType, name: &str, key: &str) -> bool {
    is_all_brokers(kind, name) && prefix_in(key).is_some()
}

impl ConfigsImage {
    /// Whether this image and `other` are the same, apart from copies and tenants. May return false for equal images,
    /// if a setting was changed and changed back.
    pub fn is_same(&self, other: &Self) -> bool {
        self.kinds.ptr_eq(&other.kinds)
    }

    /// The settings of the resource `name` of the kind `kind`, without the limits of
    /// [tenants](Self::tenants); none if it has none.
    pub fn get(&self, kind: ResourceType, name: &str) -> Option<&Arc<ConfigMap>> {
        self.kinds.get(&kind)?.get(name)
    }

    /// Like [`ConfigsImage::get`], with the limits of tenants.
    pub fn whole(&self, kind: ResourceType, name: &str) -> Option<Cow<'_, ConfigMap>> {
        Some(self.with_tenants(kind, name, self.get(kind, name)?))
    }

    fn with_tenants<'a>(
        &self,
        kind: ResourceType,
        name: &str,
        settings: &'a ConfigMap,
    ) -> Cow<'a, ConfigMap> {
        let mut settings = Cow::Borrowed(settings);
        if is_all_brokers(kind, name) && !self.tenants.is_empty() {
            settings.to_mut().extend(self.tenants.clone());
        }
        settings
    }

    /// The limits of tenants, by the names of their settings. They are settings of all brokers. There
    /// may be thousands, so they are kept apart: a change of one then copies none of the others, and
    /// rebuilds no node's configuration.
    pub const fn tenants(&self) -> &OrdMap<String, String> {
        &self.tenants
    }

    /// The value of the setting `key` of one resource.
    pub fn value(&self, kind: ResourceType, name: &str, key: &str) -> Option<&str> {
        if is_tenant_limit(kind, name, key) {
            return self.tenants.get(key).map(String::as_str);
        }
        self.get(kind, name)?.get(key).map(String::as_str)
    }

    /// The settings of the topic `name`; none if it has none.
    pub fn topic(&self, name: &str) -> Option<&Arc<ConfigMap>> {
        self.get(ResourceType::TOPIC, name)
    }

    /// The topics whose settings differ from those in `other`. If one image follows from the other, this costs only as
    /// much as has changed between them.
    pub fn differing_topics(&self, other: &Self) -> Vec<Arc<str>> {
        let topics = self.kinds.get(&ResourceType::TOPIC).cloned().unwrap_or_default();
        let other_topics = other.kinds.get(&ResourceType::TOPIC).cloned().unwrap_or_default();
        topics
            .diff(&other_topics)
            .map(|item| match item {
                DiffItem::Add(name, _) | DiffItem::Update { new: (name, _), .. } => name.clone(),
                DiffItem::Remove(name, _) => name.clone(),
            })
            .collect()
    }

    /// The resources of the kind `kind` that have settings, in the order of names.
    pub fn resources(
        &self,
        kind: ResourceType,
    ) -> impl Iterator<Item = (&Arc<str>, &Arc<ConfigMap>)> {
        self.kinds.get(&kind).into_iter().flat_map(OrdMap::iter)
    }

    /// Every resource that has settings, by kind and name, with [all of them](Self::whole).
    pub fn iter(&self) -> impl Iterator<Item = (ResourceType, &Arc<str>, Cow<'_, ConfigMap>)> {
        self.kinds.iter().flat_map(move |(&kind, names)| {
            names.iter().map(move |(name, map)| (kind, name, self.with_tenants(kind, name, map)))
        })
    }

    /// The duplicates of settings that Kafka would drop, by name: see [`crate::own_settings`].
    pub const fn copies(&self) -> &OrdMap<String, String> {
        &self.copies
    }

    /// The names of the duplicates that differ from those in `other`.
    pub fn differing_copies<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        self.copies.diff(&other.copies).map(|item| match item {
            DiffItem::Add(name, _) | DiffItem::Update { new: (name, _), .. } => name,
            DiffItem::Remove(name, _) => name,
        })
    }

    /// Sets the duplicate called `name`, or removes it if there is no value.
    pub(super) fn set_copy(&mut self, name: &str, value: Option<&str>) {
        match value {
            Some(value) => self.copies.insert(name.to_owned(), value.to_owned()),
            None => self.copies.remove(name),
        };
    }

    /// Sets `key`, or removes it if there is no value.
    pub fn set(&mut self, kind: ResourceType, name: &str, key: &str, value: Option<&str>) {
        let Some(value) = value else {
            self.unset(kind, name, key);
            return;
        };

        if is_tenant_limit(kind, name, key) {
            self.tenants.insert(key.to_owned(), value.to_owned());
            if self.get(kind, name).is_none() {
                self.kinds.entry(kind).or_default().insert(name.into(), Arc::default());
            }
            return;
        }

        let resources = self.kinds.entry(kind).or_default();
        match resources.get_mut(name) {
            Some(map) => {
                Arc::make_mut(map).insert(key.to_owned(), value.to_owned());
            }
            None => {
                let map = ConfigMap::from([(key.to_owned(), value.to_owned())]);
                resources.insert(name.into(), Arc::new(map));
            }
        }
    }

    /// Removes `key`, and the resource with its last setting.
    fn unset(&mut self, kind: ResourceType, name: &str, key: &str) {
        if is_tenant_limit(kind, name, key) {
            self.tenants.remove(key);
        } else if let Some(map) = self.kinds.get_mut(&kind).and_then(|names| names.get_mut(name)) {
            Arc::make_mut(map).remove(key);
        }

        let has_tenants = is_all_brokers(kind, name) && !self.tenants.is_empty();
        if !has_tenants && self.get(kind, name).is_some_and(|map| map.is_empty()) {
            self.remove(kind, name);
        }
    }

    /// Removes all settings of a resource. Returns whether it had any.
    pub(crate) fn remove(&mut self, kind: ResourceType, name: &str) -> bool {
        let Some(names) = self.kinds.get_mut(&kind) else { return false };
        let removed = names.remove(name).is_some();
        if names.is_empty() {
            self.kinds.remove(&kind);
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_are_settings_of_all_brokers_that_leave_the_others_untouched() {
        let set = |configs: &mut ConfigsImage, key, value| {
            configs.set(ResourceType::BROKER, "", key, value)
        };
        let mut configs = ConfigsImage::default();
        set(&mut configs, "num.io.threads", Some("4"));
        let before = configs.clone();
        set(&mut configs, "quota.disk.shop.", Some("9"));
        assert!(configs.is_same(&before) && configs != before);
        assert_eq!(configs.value(ResourceType::BROKER, "", "quota.disk.shop."), Some("9"));
        assert_eq!(configs.whole(ResourceType::BROKER, "").map(|all| all.len()), Some(2));

        set(&mut configs, "num.io.threads", None);
        let listed = Vec::from_iter(configs.iter().flat_map(|(.., all)| all.into_owned()));
        assert_eq!(listed, [("quota.disk.shop.".to_owned(), "9".to_owned())]);
        set(&mut configs, "quota.disk.shop.", None);
        assert_eq!(configs, ConfigsImage::default());
    }
}

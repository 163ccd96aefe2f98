//! Lists everything that a registry has, and never returns a part as if it were the whole.
//!
//! `GET /schemas` returns many versions at once, but registries differ: some lack that route, and
//! some take the prefix `:*:`, which stands for all contexts, as the beginning of a name. So its
//! answer is only a shortcut. The lists of subjects and of their versions decide what exists.
//! Vltava's registry gives all these lists at once, as its *outline*.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use super::{Run, plain};
use vltava_schemas::catalog::{Refusal, escaped};

/// The query parameter with the prefix `:*:`.
const ALL_CONTEXTS: &str = "subjectPrefix=%3A%2A%3A";
/// The HTTP statuses by which a registry says that it lacks a route.
const NO_SUCH_ROUTE: [u16; 3] = [404, 405, 501];

/// A subject, and the number of one of its versions.
pub(super) type VersionKey = (String, i64);

/// The answer to `GET /outline`: everything that Vltava's registry has, apart from the schemas.
#[derive(Deserialize)]
pub(super) struct Outline {
    /// The numbers of each subject's versions. Those of soft-deleted ones are negative.
    versions: BTreeMap<String, Vec<i64>>,
    aliases: BTreeSet<String>,
    /// The settings and the modes that subjects have of their own.
    pub(super) configs: BTreeMap<String, Value>,
    pub(super) modes: BTreeMap<String, String>,
}

/// Everything that a registry has, apart from its settings.
#[derive(Default)]
pub(super) struct Inventory {
    /// All versions of all subjects as the registry describes them, the soft-deleted ones too.
    pub(super) versions: BTreeMap<VersionKey, Value>,
    /// The versions that are not soft-deleted.
    pub(super) live: BTreeSet<VersionKey>,
    /// The names that are aliases of subjects.
    pub(super) aliases: BTreeSet<String>,
}

impl Inventory {
    /// Whether any version of `subject` is known.
    fn has(&self, subject: &str) -> bool {
        let mut from_subject = self.versions.range((subject.to_owned(), i64::MIN)..);
        from_subject.next().is_some_and(|((name, _), _)| name == subject)
    }
}

/// Whether a list has the soft-deleted entries too.
#[derive(Clone, Copy)]
pub(super) enum Deleted {
    Included,
    Omitted,
}

impl Deleted {
    const fn parameter(self) -> &'static str {
        match self {
            Self::Included => "deleted=true",
            Self::Omitted => "deleted=false",
        }
    }
}

/// The subject and the number of a version that a registry has described.
fn key_of(described: &Value) -> VersionKey {
    (plain(&described["subject"]), described["version"].as_i64().unwrap_or_default())
}

impl Run<'_> {
    /// The answer to `GET /schemas` with this `query`; empty if the registry lacks that route.
    pub(super) async fn bulk_list(&self, query: &str) -> Result<Vec<Value>, Refusal> {
        match self.get_all(&format!("/schemas?{query}")).await {
            Err(refusal) if NO_SUCH_ROUTE.contains(&refusal.status) => Ok(Vec::new()),
            answer => answer,
        }
    }

    /// The names of the subjects of all contexts.
    async fn subjects(&self, deleted: Deleted) -> Result<BTreeSet<String>, Refusal> {
        // A registry without contexts lists its subjects only without the prefix.
        let target = format!("/subjects?{}", deleted.parameter());
        let mut names = self.get_all(&target).await?;
        names.extend(self.get_all(&format!("{target}&{ALL_CONTEXTS}")).await?);
        Ok(names.iter().map(plain).collect())
    }

    /// The numbers of the versions of a subject that the registry has listed.
    async fn version_numbers(&self, subject: &str, deleted: Deleted) -> Result<Vec<i64>, Refusal> {
        let target = format!("/subjects/{}/versions?{}", escaped(subject), deleted.parameter());
        let numbers = self.get_all(&target).await.map_err(|refusal| Refusal {
            message: format!("the versions of {subject} cannot be listed: {refusal}"),
            ..refusal
        })?;
        Ok(numbers.iter().filter_map(Value::as_i64).collect())
    }

    /// The registry's outline. Other registries and older releases have none, and a gateway before a
    /// registry may refuse a route that it does not know in any way.
    pub(super) async fn outline(&self) -> Result<Option<Outline>, Refusal> {
        match self.get("/outline").await {
            Ok(outline) => Ok(serde_json::from_value(outline).ok()),
            Err(refusal) if refusal.status == 0 => Err(refusal),
            Err(_) => Ok(None),
        }
    }

    /// Reads everything that the registry has. `outline` is its [outline](Self::outline).
    pub(super) async fn inventory(&self, outline: Option<&Outline>) -> Result<Inventory, Refusal> {
        match outline {
            Some(outline) => self.inventory_by_outline(outline).await,
            None => self.inventory_by_subjects().await,
        }
    }

    /// Reads the versions that `outline` names.
    async fn inventory_by_outline(&self, outline: &Outline) -> Result<Inventory, Refusal> {
        let listed = self.bulk_list(&format!("{ALL_CONTEXTS}&deleted=true")).await?;
        let mut listed = BTreeMap::from_iter(
            listed.into_iter().map(|described| (key_of(&described), described)),
        );

        let mut inventory = Inventory { aliases: outline.aliases.clone(), ..Inventory::default() };
        for (subject, numbers) in &outline.versions {
            for number in numbers {
                let key = (subject.clone(), number.saturating_abs());
                let described = match listed.remove(&key) {
                    Some(described) => described,
                    None => self.catalog.version(subject, key.1).await?,
                };
                if *number > 0 {
                    inventory.live.insert(key.clone());
                }
                inventory.versions.insert(key, described);
            }
        }
        Ok(inventory)
    }

    /// Asks for the versions of each subject.
    async fn inventory_by_subjects(&self) -> Result<Inventory, Refusal> {
        // A version is soft-deleted if it is among all versions, but not among the live ones. List
        // all versions first, so that one that is registered in between is not taken for deleted.
        let listed = self.bulk_list(&format!("{ALL_CONTEXTS}&deleted=true")).await?;
        let live = self.bulk_list(&format!("{ALL_CONTEXTS}&aliases=true")).await?;

        let mut inventory = Inventory::default();
        for described in listed {
            inventory.versions.insert(key_of(&described), described);
        }
        for described in &live {
            inventory.live.insert(key_of(described));
            inventory
                .aliases
                .extend(described["aliases"].as_array().into_iter().flatten().map(plain));
        }

        for subject in self.subjects(Deleted::Included).await? {
            // A request for an alias would return the versions of another subject.
            if !inventory.aliases.contains(&subject) {
                self.complete_subject(&subject, &mut inventory).await?;
            }
        }
        Ok(inventory)
    }

    /// Adds to `inventory` what it lacks of a `subject` that the registry has listed.
    async fn complete_subject(
        &self,
        subject: &str,
        inventory: &mut Inventory,
    ) -> Result<(), Refusal> {
        let numbers = match self.version_numbers(subject, Deleted::Included).await {
            // The subject has just been deleted, or has become an alias of one that does not exist.
            Err(refusal) if refusal.is_missing() && inventory.has(subject) => return Ok(()),
            numbers => numbers?,
        };

        let mut are_all_live = true;
        for number in numbers {
            let key = (subject.to_owned(), number);
            are_all_live &= inventory.live.contains(&key);
            if let Entry::Vacant(missing) = inventory.versions.entry(key) {
                missing.insert(self.catalog.version(subject, number).await?);
            }
        }
        if are_all_live {
            return Ok(());
        }

        let live = match self.version_numbers(subject, Deleted::Omitted).await {
            // All versions of the subject are soft-deleted.
            Err(refusal) if refusal.is_missing() => Vec::new(),
            live => live?,
        };
        inventory.live.extend(live.into_iter().map(|number| (subject.to_owned(), number)));
        Ok(())
    }

    /// The latest version of each subject whose name begins with `prefix`, asked for one by one.
    pub(super) async fn latest_versions(
        &self,
        prefix: &str,
        deleted: Deleted,
    ) -> Result<Vec<Value>, Refusal> {
        let mut latest = Vec::new();
        for subject in self.subjects(deleted).await? {
            if !subject.starts_with(prefix) {
                continue;
            }
            if let Some(number) = self.version_numbers(&subject, deleted).await?.into_iter().max() {
                latest.push(self.catalog.version(&subject, number).await?);
            }
        }
        Ok(latest)
    }
}

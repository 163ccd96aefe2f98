//! Client quotas, as data. Whether a client exceeds one is decided in `quota`.
//!
//! An entity is a map, so the order of its parts makes no difference: `user=a, client-id=b` equals `client-id=b,
//! user=a`.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// The clients that a quota applies to: the type of each part (`user`, `client-id`, `ip`) with its name, or none for
/// the default.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The limits of one entity, by key (`producer_byte_rate` …).
pub type QuotaMap = BTreeMap<String, f64>;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClientQuotasImage {
    entities: OrdMap<QuotaEntity, Arc<QuotaMap>>,
}

impl ClientQuotasImage {
    /// The limits of exactly `entity`.
    pub fn get(&self, entity: &QuotaEntity) -> Option<&Arc<QuotaMap>> {
        self.entities.get(entity)
    }

    /// Every entity with its limits.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &Arc<QuotaMap>)> {
        self.entities.iter()
    }

    /// The entities whose limits may differ from those in `other`. If one image follows from the
    /// other, this costs only as much as has changed between them.
    pub fn differing<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a QuotaEntity> {
        self.entities.diff(&other.entities).map(|item| match item {
            DiffItem::Add(entity, _) | DiffItem::Update { new: (entity, _), .. } => entity,
            DiffItem::Remove(entity, _) => entity,
        })
    }

    /// Sets one limit, or removes it if there is no value.
    pub fn set(&mut self, entity: &QuotaEntity, key: &str, value: Option<f64>) {
        match (self.entities.get_mut(entity), value) {
            (Some(map), Some(value)) => {
                Arc::make_mut(map).insert(key.to_owned(), value);
            }
            (None, Some(value)) => {
                self.entities
                    .insert(entity.clone(), Arc::new(QuotaMap::from([(key.to_owned(), value)])));
            }
            (Some(map), None) => {
                Arc::make_mut(map).remove(key);
                if map.is_empty() {
                    self.entities.remove(entity);
                }
            }
            (None, None) => {}
        }
    }
}

//! Caches the permissions that one login has used, so that each further produce or fetch needs no
//! search through the ACLs.
//!
//! It belongs to a [`Membership`](crate::groups::Membership), and so ends with any change of the ACLs or the groups.
//! Entries are never replaced, so reading takes no lock. An action that finds no room is searched for each time.

use std::sync::OnceLock;

use crate::authorizer::Action;
use crate::vocabulary::{Operation, ResourceType};
use vltava_protocol::acl::Acl;

const SLOTS: usize = 64;
/// How many slots an action may use.
const PROBES: usize = 4;
/// Every topic's name fits, also behind a tag.
const NAME_BYTES_MAX: usize = 320;

struct Entry {
    kind: (Operation, ResourceType),
    name: Box<str>,
    acl: Acl,
}

type Slot = OnceLock<Box<Entry>>;

/// The ACLs that have allowed frequent actions.
#[derive(Default)]
pub(crate) struct Granted(OnceLock<Box<[Slot]>>);

/// The slots in which an action may be cached. `None` for a rare action: a list of all topics would
/// otherwise take all slots.
fn slot_indexes(action: Action<'_>) -> Option<impl Iterator<Item = usize> + use<>> {
    use Operation::{ClusterAction, Read, Write};
    let is_frequent = matches!(action.operation, Read | Write | ClusterAction);
    if !is_frequent || action.name.len() > NAME_BYTES_MAX {
        return None;
    }

    let hash = action
        .name
        .bytes()
        .fold(0, |hash: usize, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    let first = hash % SLOTS;
    Some((first..first + PROBES).map(|index| index % SLOTS))
}

impl Granted {
    pub(crate) fn get(&self, action: Action<'_>) -> Option<&Acl> {
        let slots = self.0.get()?;
        let kind = (action.operation, action.resource_type);
        slot_indexes(action)?
            .map_while(|index| slots[index].get())
            .find(|entry| entry.kind == kind && &*entry.name == action.name)
            .map(|entry| &entry.acl)
    }

    pub(crate) fn add(&self, action: Action<'_>, acl: &Acl) {
        let Some(indexes) = slot_indexes(action) else { return };
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| Slot::new()).collect());
        let free = indexes.map(|index| &slots[index]).find(|slot| slot.get().is_none());
        let Some(free) = free else { return };

        // If another thread has filled the slot meanwhile, this action simply stays uncached.
        let kind = (action.operation, action.resource_type);
        free.get_or_init(|| Box::new(Entry { kind, name: action.name.into(), acl: acl.clone() }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_answers_only_for_its_own_action() {
        let granted = Granted::default();
        let names = Vec::from_iter((0..500).map(|n| format!("t{n}")));
        let mut found = 0;
        for name in &names {
            let read =
                Action { operation: Operation::Read, resource_type: ResourceType::Topic, name };
            assert_eq!(granted.get(read), None);
            granted.add(read, &Acl { resource_name: name.clone(), ..Acl::default() });
            found += usize::from(granted.get(read).is_some_and(|acl| acl.resource_name == *name));
            assert_eq!(granted.get(Action { operation: Operation::Write, ..read }), None);
            assert_eq!(granted.get(Action { resource_type: ResourceType::Group, ..read }), None);
        }
        assert!((SLOTS / 2..=SLOTS).contains(&found), "{found}");
    }
}

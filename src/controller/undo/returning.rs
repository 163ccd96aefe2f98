//! Checks the return of a topic: its records go to nobody who could not read them, and its namesake loses nothing.

use super::Stamp;
use crate::machine::Machine;
use vltava_metadata::acls::PREFIXED;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::topics::{TopicImage, is_reserved};
use vltava_metadata::{Image, masks, support, tables, undo};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::json::decode;
use vltava_protocol::types::{Millis, NodeId, OFFSETS_TOPIC, PartitionId, Uuid};
use vltava_protocol::undo::{Account, Act, Change, Source, Topic};
use vltava_security::vocabulary::{self, Operation};

/// ACLs that were removed so shortly before a topic count as removed with it. Tools remove them in either order.
const TOGETHER_MS: Millis = 10 * 60 * 1_000;
/// The settings of a restored topic that keep its records from being deleted again.
const UNLIMITED: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

fn refuse(text: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// The surroundings of a topic that is about to be deleted.
pub(super) fn account(image: &Image, topic: &str) -> Account {
    let mut coordinators: Vec<(NodeId, Uuid, Vec<PartitionId>)> = Vec::new();
    let offsets = image.topics.by_name(OFFSETS_TOPIC);
    for (number, partition) in offsets.into_iter().flat_map(|topic| topic.partitions.iter()) {
        let Some(leader) = partition.leader() else { continue };
        let dir = partition.directory(leader).unwrap_or_default();
        match coordinators.iter_mut().find(|known| (known.0, known.1) == (leader, dir)) {
            Some((.., numbers)) => numbers.push(number),
            None => coordinators.push((leader, dir, vec![number])),
        }
    }
    Account { acls: acls_of(image, topic), coordinators }
}

impl Machine {
    /// If the settings of the new topic `name` ask for kept records, replaces them by those of the records' topic.
    pub(crate) fn take_source(
        &self,
        name: &str,
        settings: &mut ConfigMap,
        stamp: &Stamp,
    ) -> Result<Option<Source>, ApiError> {
        let Some(text) = settings.get(UNDO_SOURCE) else { return Ok(None) };
        let mut source = decode::<Source>(text)
            .ok()
            .filter(|it| (1..i32::MAX / 2).contains(&it.epoch))
            .filter(|_| text.len() <= Source::BYTES_MAX)
            .ok_or_else(|| refuse(format!("{UNDO_SOURCE} cannot be read.")))?;
        let image = self.image();
        let (former, deletion) = match source.since {
            None => undo::deleted(image, source.topic_id).unzip(),
            Some(_) => {
                (image.topics.by_id(source.topic_id).map(|it| undo::describe(image, it)), None)
            }
        };
        let former = former
            .filter(|former| former.name == source.topic)
            .ok_or_else(|| refuse("The topic of the records is unknown.".to_owned()))?;
        let is_same = |other: &Source| (other.topic_id, other.since) == (former.id, source.since);
        // A sender whose broker lags may take the restored topic for a namesake.
        let present = image.topics.id(name).and_then(|id| undo::source(image, id));
        let is_back = source.namesake_as.is_some() && present.is_some_and(|it| is_same(&it));
        if is_back
            || source
                .times_restored
                .is_some_and(|it| it < undo::sources(image).filter(is_same).count())
        {
            let text = "Another command has restored these records meanwhile.";
            return Err(ApiError::new(ErrorCode::TopicAlreadyExists, text));
        }
        if let Some(why) = self.obstacle(&former, name) {
            return Err(refuse(why));
        }
        source.namesake = None;
        if let Some((namesake, new)) = self.topic(name).zip(source.namesake_as.as_deref()) {
            self.check_giving_way(namesake, new)?;
            source.namesake = Some(namesake.id);
        }
        let warnings = deletion
            .filter(|_| source.asks_warnings)
            .map(|act| self.warnings(&act, &former, name, stamp));
        if let Some(lines) = warnings.filter(|lines| !lines.is_empty()) {
            return Err(ApiError::new(ErrorCode::PolicyViolation, lines.join("\n")));
        }
        *settings = former.settings;
        // Under another name the records would get a second table.
        settings.retain(|key, _| key != tables::MODE || name == former.name);
        if source.since.is_some() {
            settings.extend(UNLIMITED.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        Ok(Some(source))
    }

    /// Refuses unless all records of `namesake` can return under the name `new`.
    fn check_giving_way(&self, namesake: &TopicImage, new: &str) -> Result<(), ApiError> {
        let mut brokers = namesake.partitions.iter().flat_map(|(_, it)| &it.replicas);
        let unable = brokers.find(|id| !support::UNDO.is_on_broker(self.image(), **id));
        let why = if self.config.undo_window_ms() == 0 {
            Some("undo.window.ms is 0.".to_owned())
        } else if let Some(id) = unable {
            Some(format!("Broker {id} runs Kafka or an earlier release."))
        } else {
            let taken = self.check_name(new).err().map(|error| error.text().to_owned());
            taken.or_else(|| self.obstacle(&undo::describe(self.image(), namesake), new))
        };
        why.map_or(Ok(()), |why| {
            let name = &namesake.name;
            Err(refuse(format!(
                "A topic {name} exists, and its records cannot move to {new}. {why}"
            )))
        })
    }

    /// The reason why the records of `former` must not return under the name `new`.
    fn obstacle(&self, former: &Topic, new: &str) -> Option<String> {
        let old = former.name.as_str();
        if let Some(kind) = &former.obstacle {
            return Some(format!("{old} is {kind}, and such a topic cannot be restored."));
        }
        if old != new && masks::tags_in(&former.settings).next().is_some() {
            return Some(format!(
                "{old} has masked fields, which would be in clear under another name."
            ));
        }
        let reader = self.new_reader(&acls_of(self.image(), old), new)?;
        Some(format!(
            "{reader} could read {new}, but not {old}: choose another name, or change the ACLs."
        ))
    }

    /// The differences between the account of the `deletion` of `old`, and what it would get back as `new`.
    fn warnings(&self, deletion: &Act, former: &Topic, new: &str, stamp: &Stamp) -> Vec<String> {
        let image = self.image();
        let old = former.name.as_str();
        let account = deletion.account.as_ref();
        let mut then = account.map_or_else(|| acls_of(image, old), |account| account.acls.clone());
        for (_, act) in undo::acts(image, "acls") {
            if let Change::Acls(removed) = act.change
                && act.time >= deletion.time.saturating_sub(TOGETHER_MS)
            {
                then.extend(removed.into_iter().filter(|acl| applies(acl, old)));
            }
        }
        let mut lines = Vec::from_iter(self.new_reader(&then, new).map(|reader| {
            format!("{reader} could not read {old} before its deletion, and can read {new}: restore its ACLs first")
        }));
        let is_late = stamp.time.saturating_sub(deletion.time) > self.config.undo_window_ms();
        if is_late && masks::tags_in(&former.settings).next().is_some() {
            lines.push(format!("the window has ended, so the tags of {old} may have left the registry: check its schemas"));
        }
        for (broker, dir, numbers) in account.iter().flat_map(|account| &account.coordinators) {
            let is_there = |number: &&PartitionId| {
                let now = image
                    .topics
                    .partition(OFFSETS_TOPIC, **number)
                    .filter(|it| it.is_replica(*broker) && image.cluster.broker(*broker).is_some());
                now.is_some_and(|it| is_reserved(dir) || it.directory(*broker) == Some(*dir))
            };
            let moved = numbers.iter().filter(|number| !is_there(number)).count();
            if moved > 0 {
                lines.push(format!(
                    "groups may lack their offsets: broker {broker} kept them, and {moved} partitions of {OFFSETS_TOPIC} have left its disk since"
                ));
            }
        }
        lines
    }

    fn new_reader(&self, old: &[Acl], new: &str) -> Option<String> {
        let is_open = self.config.allow_everyone_if_no_acl_found();
        new_reader(old, &acls_of(self.image(), new), is_open).map(str::to_owned)
    }
}

fn applies(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == vocabulary::ResourceType::Topic.code()
        && match acl.pattern_type {
            PREFIXED => topic.starts_with(&acl.resource_name),
            _ => [topic, "*"].contains(&acl.resource_name.as_str()),
        }
}

fn acls_of(image: &Image, topic: &str) -> Vec<Acl> {
    let all = image.acls.by_id().values();
    all.filter(|acl| applies(acl, topic)).map(|acl| Acl::clone(acl)).collect()
}

/// A principal that may read a topic with the ACLs `new`, but not one with the ACLs `old`.
fn new_reader<'a>(old: &'a [Acl], new: &'a [Acl], is_open: bool) -> Option<&'a str> {
    if is_open && (old.is_empty() || new.is_empty()) {
        return (!old.is_empty()).then_some("Everybody");
    }
    let reads =
        |acl: &Acl| [Operation::Read.code(), Operation::All.code()].contains(&acl.operation);
    let covers = |wide: &Acl, acl: &Acl| {
        reads(wide)
            && wide.permission_type == acl.permission_type
            && [acl.principal.as_str(), "User:*"].contains(&wide.principal.as_str())
            && [acl.host.as_str(), "*"].contains(&wide.host.as_str())
    };
    let unmatched = |these: &'a [Acl], permission: i8, others: &[Acl]| {
        let mut these = these.iter().filter(|acl| reads(acl) && acl.permission_type == permission);
        these.find(|acl| !others.iter().any(|wide| covers(wide, acl)))
    };
    let allow = 3;
    let deny = 2;
    let has_readers = unmatched(new, allow, &[]).is_some();
    let denied = || unmatched(old, deny, new).filter(|_| has_readers);
    unmatched(new, allow, old).or_else(denied).map(|acl| acl.principal.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_name_must_have_no_new_reader() {
        let acl = |pattern, name: &str, user: &str, permission| {
            Acl::new([2, pattern, 3, permission], [name, user, "*"].map(str::to_owned))
        };
        let shop = acl(3, "pay", "User:shop", 3);
        let all = acl(4, "pay", "User:*", 3);
        let wider = acl(4, "pay-", "User:eve", 3);
        let denial = acl(3, "pay", "User:eve", 2);
        let cases: [(&[&Acl], bool, Option<&str>); 8] = [
            (&[], true, None),
            (&[&shop], false, None),
            (&[&shop], true, Some("Everybody")),
            (&[&shop, &wider], false, Some("User:eve")),
            (&[&wider], true, None),
            (&[&all, &wider], false, None),
            (&[&all, &denial], false, Some("User:eve")),
            (&[&shop, &denial], false, None),
        ];
        for (acls, is_open, reader) in cases {
            let of = |topic| {
                Vec::from_iter(acls.iter().copied().filter(|it| applies(it, topic)).cloned())
            };
            assert_eq!(new_reader(&of("pay"), &of("pay-restored"), is_open), reader, "{acls:?}");
            assert_eq!(new_reader(&of("pay"), &of("pay"), is_open), None);
        }
    }
}

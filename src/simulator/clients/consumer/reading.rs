//! How a simulated member of a consumer group gets its offsets, consumes and commits. It reports
//! two violations: skipped records, and accepted commits of a *fenced* member, which is one whose
//! partition another member has provably taken over.
//!
//! Besides [`TOPIC`], members may read a topic that the `undoer` client deletes and restores.
//! Meanwhile a *namesake* may exist: a new topic with the same name.

use tokio::time::Instant;

use super::{Member, Part, Position};
use crate::clients::{TIME_LIMIT_MS, records};
use crate::counts::Event;
use crate::groups::{Membership, Protocol, TOPIC};
use vltava_client::{ClientError, fetch, partition, requests};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// The last version of OffsetCommit that names topics.
const OFFSETS_BY_NAME: i16 = 9;
/// The first version of OffsetCommit and of OffsetFetch with topic ids, and that of Fetch.
const OFFSETS_BY_ID: i16 = 10;
const FETCH_BY_ID: i16 = 13;
/// The metadata of a commit that must be refused.
const FENCED: &str = "fenced";

impl Member {
    /// Consumes the next records of a partition. Only a failure of the coordinator is an error.
    pub(super) async fn consume(&mut self, part: Part) -> Result<(), ClientError> {
        let position = match self.owned.get(&part).cloned().flatten() {
            Some(position) => Some(position),
            None => self.committed(part).await?,
        };
        let Some(mut position) = position else { return Ok(()) };
        if self.read(&mut position).await.is_none() {
            self.client.cluster.forget_leader(&position.tp);
        }
        self.owned.insert(part, Some(position));
        Ok(())
    }

    /// Fetches the group's committed offset for `part`, and returns it as the member's position.
    /// `None` while the member or the coordinator does not know the topic.
    async fn committed(&mut self, part: Part) -> Result<Option<Position>, ClientError> {
        let (topic_id, partition) = part;
        let name =
            self.topics.iter().find(|name| self.client.cluster.topic_id(name) == Some(topic_id));
        let Some(name) = name else { return Ok(None) };
        let tp = TopicPartition::new(name, partition);

        // The topic is named by its id below, so its name stays empty.
        let mut request = requests::committed(self.protocol.group(), "");
        let group = &mut request.groups[0];
        if self.protocol == Protocol::Consumer {
            group.member_id = Some(self.membership.id.clone());
            group.member_epoch = self.membership.epoch;
        }
        for topic in group.topics.iter_mut().flatten() {
            topic.topic_id = topic_id;
            topic.partition_indexes = vec![partition];
        }

        let answer = self.ask(&request, OFFSETS_BY_ID, TIME_LIMIT_MS).await?;
        ClientError::check(answer.groups[0].error_code, None)?;
        let mut partitions = answer.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        let Some(stored) = partitions.find(|partition| partition.error_code == 0) else {
            return Ok(None);
        };
        // A member that is known to be fenced puts `FENCED` into the metadata of its commits. The
        // coordinator must refuse those, so it must never return one.
        if stored.metadata.as_deref() == Some(FENCED) {
            self.report_violation(&format!("has stored a fenced commit for {tp}"));
        }

        self.client.shared.event_log.count(Event::AssignedPartition, 1);
        let offset = stored.committed_offset.max(0);
        let name = self.client.name;
        self.client.shared.event_log.note(format!("{name} takes {tp} over at {offset}"));
        Ok(Some(Position { tp, topic_id, offset, is_committed: false }))
    }

    /// Fetches once, and consumes the records from `position` on. If the position is ahead of what
    /// the group has consumed, the fetch begins earlier, to find the records that were skipped.
    /// `None` if the fetch fails, or the partition is not the one that the `undoer` now works on.
    async fn read(&mut self, position: &mut Position) -> Option<()> {
        let shared = self.client.shared.clone();
        let tp = position.tp.clone();
        // For the topic that is deleted and restored, only its original records must be consumed,
        // not those of a namesake. `None` stands for `TOPIC`, all of whose records must be.
        let originals = if tp.topic == TOPIC {
            None
        } else {
            let undone = shared.groups.borrow().undone.clone();
            Some(undone.filter(|undone| undone.tp == tp)?.records)
        };
        let is_ordinary_topic = originals.is_none();
        let start =
            originals.as_ref().and_then(|records| records.keys().next().copied()).unwrap_or(0);
        let first_unconsumed = shared.groups.borrow_mut().progress(self.protocol, &tp).next();
        let fetch_from = position.offset.min(first_unconsumed).max(start);
        let fetched = self.fetch(position, fetch_from).await?;

        let mut groups = shared.groups.borrow_mut();
        let consumed = &mut groups.progress(self.protocol, &tp).consumed;
        for (offset, value) in fetched {
            let is_required =
                originals.as_ref().is_none_or(|records| records.get(&offset) == Some(&value));
            // A record before the position was skipped, unless some member has consumed it.
            if offset < position.offset {
                if is_required && !consumed.contains(&offset) {
                    self.report_violation(&format!(
                        "skips {tp}@{offset}, and goes on at {}",
                        position.offset
                    ));
                    break;
                }
                continue;
            }

            position.offset = offset + 1;
            position.is_committed = false;
            if is_required {
                consumed.insert(offset);
            }
            if is_ordinary_topic {
                shared.known.borrow_mut().learn(&tp, offset, &value, "consumed in a group");
                shared.event_log.count(Event::GroupRecord, 1);
            } else if is_required {
                // Consume only one record in a round. Then some are still unread when the topic is
                // deleted, and a wrongly kept position in the namesake would skip them.
                break;
            }
        }
        Some(())
    }

    async fn fetch(&mut self, position: &Position, from: Offset) -> Option<Vec<(Offset, String)>> {
        let tp = &position.tp;
        let target = partition::Target::from(tp).with_id(position.topic_id);
        let request = fetch::request([target.read_from(from, 1 << 20)]);
        let answer = self.client.ask_leader(tp, &request, FETCH_BY_ID).await.ok()?;
        let data = fetch::partitions(answer).ok()?.pop().filter(|data| data.error_code == 0)?;
        match records::read(&data, from) {
            Ok((records, _)) => Some(records),
            Err(error) => {
                self.report_violation(&format!("cannot read {tp}@{from}: {error}"));
                None
            }
        }
    }

    /// Commits the positions that are new, until a response is missing.
    pub(super) async fn commit_positions(&mut self) {
        let membership = self.membership.clone();
        for (part, position) in self.owned.clone() {
            let Some(position) = position.filter(|position| !position.is_committed) else {
                continue;
            };
            if position.tp.topic == TOPIC {
                self.last_commits.insert(part.1, (membership.clone(), position.clone()));
            }
            let Ok(is_committed) = self.commit(&membership, &position).await else { return };
            self.owned.insert(part, Some(Position { is_committed, ..position }));
        }
    }

    /// Repeats commits of earlier epochs for partitions that others have taken over, as a slow thread would.
    pub(super) async fn repeat_old_commits(&mut self) {
        for (partition, (former, position)) in self.last_commits.clone() {
            // In its present epoch a member may commit for any partition, as in Kafka.
            if former.epoch < self.membership.epoch && self.is_fenced(&former, &position.tp) {
                self.last_commits.remove(&partition);
                drop(self.commit(&former, &position).await);
            }
        }
    }

    fn is_fenced(&self, membership: &Membership, tp: &TopicPartition) -> bool {
        let mut groups = self.client.shared.groups.borrow_mut();
        tp.topic == TOPIC && groups.progress(self.protocol, tp).is_fenced(membership)
    }

    /// Commits `position` once, under the member id and epoch of `membership`. Returns whether the
    /// commit is accepted. Reports a violation if it is accepted although the member is fenced.
    async fn commit(
        &mut self,
        membership: &Membership,
        position: &Position,
    ) -> Result<bool, ClientError> {
        let Position { tp, offset, .. } = position;
        let is_fenced = self.is_fenced(membership, tp);
        let mut request = requests::commit(self.protocol.group(), &tp.topic, *offset);
        request.member_id.clone_from(&membership.id);
        request.generation_id_or_member_epoch = membership.epoch;
        let topic = &mut request.topics[0];
        topic.topic_id = position.topic_id;
        topic.partitions[0].partition_index = tp.partition;
        // Mark a fenced member's commit, so that `committed` notices if it was stored after all.
        topic.partitions[0].committed_metadata = is_fenced.then(|| FENCED.to_owned());
        // A namesake has the name of the restored topic, but another id, and a commit for it must
        // not count for the restored topic. A classic member rules that out by sending the topic
        // id. In the consumer protocol the coordinator must rule it out, from the member's
        // assignment. To test the coordinator, such a member sends only the topic's name.
        let version = match self.protocol {
            Protocol::Classic => OFFSETS_BY_ID,
            Protocol::Consumer => OFFSETS_BY_NAME,
        };

        let sent = Instant::now();
        let answer = self.ask(&request, version, TIME_LIMIT_MS).await?;
        let code = answer.topics[0].partitions[0].error_code;

        let shared = &self.client.shared;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) if is_fenced => {
                self.report_violation(&format!(
                    "has accepted a fenced commit for {tp} in epoch {}",
                    membership.epoch
                ));
            }
            Some(ErrorCode::None) => {
                shared
                    .groups
                    .borrow_mut()
                    .progress(self.protocol, tp)
                    .confirm(membership, sent, *offset);
                shared.event_log.count(Event::MemberCommit, 1);
            }
            Some(
                ErrorCode::UnknownMemberId
                | ErrorCode::IllegalGeneration
                | ErrorCode::StaleMemberEpoch,
            ) if is_fenced => {
                let event = match self.protocol {
                    Protocol::Classic => Event::FencedClassicCommit,
                    Protocol::Consumer => Event::FencedConsumerCommit,
                };
                shared.event_log.count(event, 1);
            }
            // Other errors are normal during faults, and prove nothing.
            _ => {}
        }
        Ok(code == 0)
    }

    fn report_violation(&self, what: &str) {
        let group = self.protocol.group();
        self.client
            .shared
            .event_log
            .report_violation(format!("{}: {group} {what}", self.client.name));
    }
}

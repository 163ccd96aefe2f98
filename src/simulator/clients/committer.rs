//! A consumer without partitions of its own, which commits growing offsets and reads them back.
//!
//! A request without a response may take effect at any later time, so the client then continues with another group.
//! That often happens when a coordinator dies, so at the end all groups are read once more.

use super::{Client, member};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::requests::{COMMIT, commit};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Offset;

/// The pause between two commits, in milliseconds.
const PAUSE_MS: usize = 1_000;

/// A group, and what is known of its offset.
struct Group {
    name: String,
    /// The last committed offset that was acknowledged or read back. The group's offset must never fall below it.
    acknowledged_offset: Offset,
    /// The last offset that was sent.
    attempted_offset: Offset,
    /// Whether a member may have joined the group. While one is in it, only that member may commit.
    had_member: bool,
}

/// Commits offsets until the run is over.
pub(super) async fn run(mut client: Client) {
    let mut groups = Vec::new();
    while !client.is_over() {
        let name = format!("group-{}", groups.len());
        let mut group =
            Group { name, acknowledged_offset: 0, attempted_offset: 0, had_member: false };
        group.commit(&mut client).await;
        groups.push(group);
    }
    for group in &mut groups {
        while !group.read(&mut client).await {
            client.pause_up_to(PAUSE_MS).await;
        }
    }
}

impl Group {
    /// Commits ever higher offsets, and reads the last one back before each commit. Returns when a
    /// commit has no response, or the run is over.
    async fn commit(&mut self, client: &mut Client) {
        while !client.is_over() {
            client.rest(PAUSE_MS).await;
            if self.read(client).await {
                client.succeeded();
            }
            // A single node has no other clients with group members, so now and then this one
            // joins.
            if client.shared.site.features.single_node && client.random.below(12) == 0 {
                self.had_member = true;
                member::join_once(client, &self.name).await;
            }

            self.attempted_offset += 1;
            let request = commit(&self.name, "apples", self.attempted_offset);
            let answer =
                client.ask_coordinator(CoordinatorKind::Group, &self.name, &request, COMMIT).await;
            let Ok(answer) = answer else { return };
            match ErrorCode::from_code(answer.topics[0].partitions[0].error_code) {
                Some(ErrorCode::None) => self.acknowledged_offset = self.attempted_offset,
                // A member that has not left keeps clients outside the group from committing.
                Some(ErrorCode::UnknownMemberId) if self.had_member => {}
                Some(code) if code.is_retriable() => {}
                code => client
                    .shared
                    .event_log
                    .report_violation(format!("{} got the error {code:?}", self.name)),
            }
        }
    }

    /// Reads the group's committed offset back, and checks that it lies between the last
    /// acknowledged and the last tried one. Returns `false` if it cannot be read.
    async fn read(&mut self, client: &mut Client) -> bool {
        let Ok(answer) = client.committed(&self.name, "apples").await else { return false };
        if answer.error_code != 0 {
            client.expect_retriable(&self.name, answer.error_code);
            return false;
        }

        let offset = answer.topics[0].partitions[0].committed_offset.max(0);
        if !(self.acknowledged_offset..=self.attempted_offset).contains(&offset) {
            client.shared.event_log.report_violation(format!(
                "{} reads the committed offset {offset}; {} was acknowledged, and {} was tried",
                self.name, self.acknowledged_offset, self.attempted_offset
            ));
        }
        self.acknowledged_offset = offset;
        true
    }
}

//! The conditions of a node as values: THE ONE LIST for the status, `roll`, `drain`, the console, the log and the
//! alerts. Verdicts depend on the code and the severity; the text is only for people. `node::conditions` looks for
//! them, and docs/run/conditions.md has a row for each.
//!
//! A tool asks with the empty field [`tag::REPORT`], and gets the problems there as JSON.

use serde::{Deserialize, Serialize};

use crate::extensions::tag;
use crate::json::{decode, encode};
use crate::text::OnOneLine;
use crate::types::NodeId;
use crate::wire::codec::UnknownTags;

/// Something that an operator should know about a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The node that has the problem. The receiver fills it in.
    #[serde(skip)]
    pub node: NodeId,
    /// The kind of problem.
    pub code: Code,
    /// How serious it is. It is sent, so that a tool can judge a code that it does not know.
    pub severity: Severity,
    /// A description with the remedy. It does not name the node. See [`Problem::headline`].
    pub text: String,
    /// The nodes that could not return after a stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strands: Option<AffectedNodes>,
    /// The group that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The topic that it is about, and the text without the names of group and topic.
    #[serde(skip)]
    pub topic: Option<(String, String)>,
}

/// The nodes that a problem would keep from returning after a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AffectedNodes {
    /// The node that has the problem.
    Itself,
    /// Any node.
    #[serde(other)]
    All,
}

/// The kinds of problems. `cluster status --json` prints them, so their names must stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    /// A log directory is full.
    DiskFull,
    /// A log directory has failed.
    DiskFailed,
    /// The disk of a log directory hangs, or has only just recovered.
    DiskHangs,
    /// A master key is missing, or Vault has not given it.
    MasterKeyMissing,
    /// Vault no longer gives a master key that the node still has.
    MasterKeyUnconfirmed,
    /// Records from before their topic's master key cannot be encrypted.
    RecordsUnencrypted,
    /// Two nodes have different histories of the metadata.
    OtherHistory,
    /// The cluster has two quorums of controllers.
    SecondQuorum,
    /// The node reaches no active controller.
    NoController,
    /// A registered controller is not among the voters of the quorum.
    ControllerWithoutVote,
    /// Logs are offline, and stay so until somebody acts.
    LogsOffline,
    /// A coordinator cannot load its partitions.
    CoordinatorFailed,
    /// Tiered storage or diskless topics do not work as they should.
    ObjectStore,
    /// Records that may have been acknowledged were cut from a log, and are kept beside it.
    RecordsSetAside,
    /// Logs lack their oldest records, and neither retention nor a command has deleted them.
    RecordsMissing,
    /// The journal could not be replayed completely.
    JournalIncomplete,
    /// A note or an entry of the metadata is damaged, or was written by a later release.
    Unreadable,
    /// Replicas in sync give readers different records.
    ReplicasDiffer,
    /// Readers of masked records wait for a schema that the registry lacks.
    SchemaAwaited,
    /// The dead letters of a share group cannot be written, so its records stay in flight.
    DeadLettersWait,
    /// Producers try to write to topics that are fenced, because another cluster takes their writes.
    WritesFenced,
    /// Events have found no room in the queue of the audit log.
    AuditEventsDropped,
    /// The writer of a table fails, or has not caught up for long.
    TableBehind,
    /// A table lacks records of its topic, or has some that the topic has lost.
    TableDiffers,
    /// A table has fields in clear that were masked later.
    TableUnmasked,
    /// Records have fit no columns of their table.
    TableRejects,
    /// A capture keeps failing, or waits for a repair.
    CaptureStopped,
    /// A capture is far behind its database, or its snapshot is held up.
    CaptureBehind,
    /// The slot of a capture makes its database keep much of its log.
    CaptureKeepsLog,
    /// The topics of a capture may differ from their tables.
    CaptureDiffers,
    /// A capture leaves out columns or messages, or its scheduled check has left out tables.
    CaptureOmits,
    /// Stray logs, or the records behind a damaged batch, take up room.
    LogsKept,
    /// Replicas have handed over their leadership.
    NotLeading,
    /// Compaction waits for a replica.
    CompactionWaits,
    /// A wrong clock, a setting without effect, or paused deletions.
    Safeguard,
    /// The state of another service that the node needs. A restart would not change it.
    Service,
    /// A certificate or an authority expires soon, or an authority that may be unused has expired.
    CertificateExpires,
    /// A certificate that the node shows has expired, or is not valid yet.
    CertificateInvalid,
    /// The node has not taken changed certificates or security settings.
    RenewalRefused,
    /// A revocation list should have been replaced.
    RevocationListOutdated,
    /// A new connection between two nodes fails in TLS or at the login.
    ConnectionRefused,
    /// A disk is nearly full, or will be at its present growth.
    DiskFills,
    /// Open files or connections are near their limit.
    LimitNear,
    /// One thread uses a whole core, while the node has other cores to spare.
    ThreadSaturated,
    /// A tenant has used nearly all of its disk space, or all.
    TenantFills,
    /// A group has members and unread records, but its offset stands still.
    GroupStuck,
    /// Retention is about to delete records that a group has not read.
    GroupNearRetention,
    /// A transaction is open beyond every timeout.
    TransactionHangs,
    /// The healer cannot repair something.
    HealerStuck,
    /// Leaders cannot be in their chosen rack until an operator acts.
    LeaderRacks,
    /// Parts of the node keep failing.
    ActorsFail,
    /// The node does not keep up with the metadata.
    MetadataLags,
    /// The broker has not answered the tool. It may be healthy, but out of its reach.
    Unanswered,
    /// A problem of an earlier or a later release.
    #[serde(other)]
    Other,
}

/// The weight of a problem for the verdict on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Nothing is wrong.
    Fine,
    /// The node works, and the verdict stays.
    Notice,
    /// A person must act, but no restart has to wait for that.
    Attention,
    /// There is less redundancy than configured.
    Degraded,
    /// Something does not work.
    Failing,
    /// The tool cannot tell.
    #[serde(other)]
    Unknown,
}

impl Code {
    /// All codes that this release knows, except [`Code::Other`].
    pub const ALL: [Self; Self::Other as usize] = [
        Self::DiskFull,
        Self::DiskFailed,
        Self::DiskHangs,
        Self::MasterKeyMissing,
        Self::MasterKeyUnconfirmed,
        Self::RecordsUnencrypted,
        Self::OtherHistory,
        Self::SecondQuorum,
        Self::NoController,
        Self::ControllerWithoutVote,
        Self::LogsOffline,
        Self::CoordinatorFailed,
        Self::ObjectStore,
        Self::RecordsSetAside,
        Self::RecordsMissing,
        Self::JournalIncomplete,
        Self::Unreadable,
        Self::ReplicasDiffer,
        Self::SchemaAwaited,
        Self::DeadLettersWait,
        Self::WritesFenced,
        Self::AuditEventsDropped,
        Self::TableBehind,
        Self::TableDiffers,
        Self::TableUnmasked,
        Self::TableRejects,
        Self::CaptureStopped,
        Self::CaptureBehind,
        Self::CaptureKeepsLog,
        Self::CaptureDiffers,
        Self::CaptureOmits,
        Self::LogsKept,
        Self::NotLeading,
        Self::CompactionWaits,
        Self::Safeguard,
        Self::Service,
        Self::CertificateExpires,
        Self::CertificateInvalid,
        Self::RenewalRefused,
        Self::RevocationListOutdated,
        Self::ConnectionRefused,
        Self::DiskFills,
        Self::LimitNear,
        Self::ThreadSaturated,
        Self::TenantFills,
        Self::GroupStuck,
        Self::GroupNearRetention,
        Self::TransactionHangs,
        Self::HealerStuck,
        Self::LeaderRacks,
        Self::ActorsFail,
        Self::MetadataLags,
        Self::Unanswered,
    ];

    /// Its name in JSON, in logs and in metrics.
    pub fn name(self) -> String {
        encode(&self).trim_matches('"').to_owned()
    }

    /// Creates a problem with this code and the code's usual severity. The severities are:
    ///
    /// - `Failing`: something does not work.
    /// - `Degraded`: there is less redundancy than configured.
    /// - `Attention`: a person must act, but no restart has to wait for that.
    /// - `Notice`: the node works, and the verdict on the cluster stays the same.
    /// - `Unknown`: the tool cannot tell.
    pub fn problem(self, text: impl Into<String>) -> Problem {
        let severity = match self {
            Self::DiskFull
            | Self::DiskHangs
            | Self::MasterKeyMissing
            | Self::OtherHistory
            | Self::SecondQuorum
            | Self::LogsOffline
            | Self::CoordinatorFailed
            | Self::ObjectStore
            | Self::CertificateInvalid
            | Self::Other => Severity::Failing,
            Self::DiskFailed | Self::MasterKeyUnconfirmed | Self::MetadataLags => {
                Severity::Degraded
            }
            Self::RecordsSetAside
            | Self::RecordsMissing
            | Self::RecordsUnencrypted
            | Self::JournalIncomplete
            | Self::Unreadable
            | Self::ReplicasDiffer
            | Self::SchemaAwaited
            | Self::DeadLettersWait
            | Self::WritesFenced
            | Self::AuditEventsDropped
            | Self::TableBehind
            | Self::TableDiffers
            | Self::TableUnmasked
            | Self::CaptureStopped
            | Self::CaptureBehind
            | Self::CaptureKeepsLog
            | Self::CaptureDiffers
            | Self::ConnectionRefused
            | Self::NoController
            | Self::ControllerWithoutVote
            | Self::Service => Severity::Attention,
            Self::LogsKept
            | Self::TableRejects
            | Self::CaptureOmits
            | Self::NotLeading
            | Self::CompactionWaits
            | Self::CertificateExpires
            | Self::RenewalRefused
            | Self::RevocationListOutdated
            | Self::DiskFills
            | Self::LimitNear
            | Self::ThreadSaturated
            | Self::TenantFills
            | Self::GroupStuck
            | Self::GroupNearRetention
            | Self::TransactionHangs
            | Self::HealerStuck
            | Self::LeaderRacks
            | Self::ActorsFail
            | Self::Safeguard => Severity::Notice,
            Self::Unanswered => Severity::Unknown,
        };

        Problem {
            // The node's id is not sent. The receiver of the problem fills it in.
            node: NodeId::default(),
            code: self,
            severity,
            text: text.into(),
            strands: None,
            group: None,
            topic: None,
        }
    }
}

impl Problem {
    /// Sets the node that has the problem.
    pub fn on(self, node: NodeId) -> Self {
        Self { node, ..self }
    }

    /// Sets the topic that the problem is about. `nameless` is its text without the topic's name.
    pub fn with_topic(self, topic: &str, nameless: impl Into<String>) -> Self {
        Self { topic: Some((topic.to_owned(), nameless.into())), ..self }
    }

    /// Sets the group and the topic that the problem is about, and puts their names before the
    /// text. So the text must continue a sentence whose subject is the group.
    pub fn with_group(self, group: &str, topic: &str) -> Self {
        let nameless = format!("a group {}", self.text);
        let text = format!("the group {}, which reads {topic}, {}", OnOneLine(group), self.text);
        Self { text, group: Some(group.to_owned()), ..self }.with_topic(topic, nameless)
    }

    /// The text without the names of its group and topic.
    pub fn nameless(&self) -> &str {
        self.topic.as_ref().map_or(&self.text, |(_, text)| text)
    }

    /// The [`Problem::nameless`] text up to its first colon. Apart from whole numbers, it stays the
    /// same while the condition lasts.
    pub fn headline(&self) -> &str {
        self.nameless().split(": ").next().unwrap_or_default()
    }

    /// Whether `node` could not return after a stop.
    pub fn would_strand(&self, node: NodeId) -> bool {
        match self.strands {
            Some(AffectedNodes::All) => true,
            Some(_) => self.node == node,
            None => false,
        }
    }

    /// The problem of a full log directory.
    pub fn no_room(path: &str) -> Self {
        Code::DiskFull.problem(format!("the directory {path} has no room"))
    }

    /// The problem of a failed log directory.
    pub fn has_failed(path: &str) -> Self {
        Code::DiskFailed.problem(format!("the directory {path} has failed"))
    }

    /// The problem of a log directory whose disk hangs.
    pub fn hangs(path: &str) -> Self {
        Code::DiskHangs.problem(format!("the disk of the directory {path} does not answer"))
    }
}

/// The tagged fields of a request that asks for a node's problems.
pub fn question() -> UnknownTags {
    let mut tags = UnknownTags::default();
    tags.push(tag::REPORT, &[]);
    tags
}

/// Adds a node's problems to the tagged fields of a response, if the request has `asked` for them.
pub fn attach(asked: &UnknownTags, answer: &mut UnknownTags, problems: &[Problem]) {
    if asked.get(tag::REPORT).is_some() {
        answer.push(tag::REPORT, encode(&problems).as_bytes());
    }
}

/// The problems in the tagged fields of a response of `node`.
pub fn attached(node: NodeId, tags: &UnknownTags) -> Vec<Problem> {
    let Some(json) = tags.get(tag::REPORT) else { return Vec::new() };
    let problems: Vec<Problem> = decode(json).unwrap_or_else(|_| {
        vec![Code::Unanswered.problem("sends a report that this tool cannot read")]
    });
    problems.into_iter().map(|problem| problem.on(node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(asked: &UnknownTags, problems: &[Problem]) -> Vec<Problem> {
        let mut answer = UnknownTags::default();
        attach(asked, &mut answer, problems);
        attached(0, &answer)
    }

    #[test]
    fn a_verdict_does_not_depend_on_the_words_of_a_problem() {
        let problems = [Code::MasterKeyUnconfirmed.problem("other words"), Problem::hangs("/a")];
        assert_eq!(sent(&question(), &problems), problems);
    }

    #[test]
    fn a_client_that_does_not_ask_gets_no_problems() {
        assert_eq!(sent(&UnknownTags::default(), &[Problem::hangs("/a")]), []);
    }

    #[test]
    fn a_later_release_may_have_other_codes_and_severities() {
        let read = |json: &str| {
            let mut tags = UnknownTags::default();
            tags.push(tag::REPORT, json.as_bytes());
            attached(1, &tags).pop().map(|problem| (problem.code, problem.severity))
        };
        let later = r#"[{"code": "new", "severity": "notice", "text": ""}]"#;
        assert_eq!(read(later), Some((Code::Other, Severity::Notice)));
        assert_eq!(read(&later.replace("notice", "new")), Some((Code::Other, Severity::Unknown)));
        assert_eq!(read("nonsense"), Some((Code::Unanswered, Severity::Unknown)));
    }
}

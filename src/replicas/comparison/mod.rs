//! Compares the replicas of a partition with each other: slowly in the background, and at once for
//! `vltava replica-verification --compare`.
//!
//! One broker, usually the leader, asks all replicas in sync for digests of the same offsets ([`vltava_log::digest`]).
//! If they differ, it asks for narrower ranges until it has the first and the last offset. No record is sent.
//!
//! 1. `machine` decides which digests to ask for, and what the answers mean. `comparing` asks.
//! 2. `answering` is a replica's side.
//! 3. `rounds` is the work in the background, and `findings` keeps the results.
//!
//! # What must stay true
//!
//! * A difference changes no log. Only a batch with a wrong checksum is reported for repair, as by any reader.
//! * A difference counts only if it was seen twice, and the partition's leader and in-sync set have not changed.
//!   If they have, the comparison is repeated. Only another comparison clears a finding.
//! * An answer that is missing never makes the result equal, and hides no difference between the other replicas.

mod answering;
mod comparing;
mod findings;
mod machine;
mod rounds;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

pub use findings::Finding;

use crate::coordinator_runtime::peers::Peers;
use crate::partition::table::PartitionTable;
use vltava_log::manager::LogManager;
use vltava_protocol::comparison::{Answer, Question, Subject};
use vltava_protocol::types::{NodeId, TopicIdPartition};
use vltava_runtime::task;

/// The most questions that a broker works on. Those of tools and of brokers count separately.
const JOBS_MAX: usize = 16;
/// How many urgent digests are computed at a time.
const URGENT_MAX: usize = 2;
/// How long a question waits for its answer, before that is [`Answer::Pending`].
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Work is given up if its question is not repeated within this time.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// The work on one question.
struct Job {
    answer: watch::Receiver<Answer>,
    asked_at: Instant,
}

/// One broker's part in the comparison of replicas.
pub struct Comparer {
    node_id: NodeId,
    table: Arc<PartitionTable>,
    logs: Arc<LogManager>,
    peers: Peers,
    jobs: Mutex<HashMap<Question, Job>>,
    /// A single permit for digests in the background, so that their pace limits the whole node.
    background: Semaphore,
    urgent: Semaphore,
    findings: Mutex<BTreeMap<TopicIdPartition, findings::StoredFinding>>,
    /// The number of comparisons that have ended as equal, different and unknown.
    counts: Mutex<[u64; 3]>,
}

impl Comparer {
    /// The comparer of the broker `node_id`, which reaches the others through `peers`.
    pub fn new(
        node_id: NodeId,
        table: Arc<PartitionTable>,
        logs: Arc<LogManager>,
        peers: Peers,
    ) -> Arc<Self> {
        Arc::new(Self {
            node_id,
            table,
            logs,
            peers,
            jobs: Mutex::default(),
            background: Semaphore::new(1),
            urgent: Semaphore::new(URGENT_MAX),
            findings: Mutex::default(),
            counts: Mutex::default(),
        })
    }

    /// The number of this broker's comparisons with each result.
    pub fn counts(&self) -> [(&'static str, u64); 3] {
        let [equal, different, unknown] = *self.counts.lock();
        [("equal", equal), ("different", different), ("unknown", unknown)]
    }

    /// Answers a question, and starts the work for it if it is new. Returns [`Answer::Pending`] if
    /// the work takes longer than `ANSWER_WITHIN`; the caller then repeats the question.
    pub async fn answer(self: &Arc<Self>, question: Question) -> Answer {
        let Some(mut answer) = self.job_for(question) else {
            return Answer::Unknown("it has too many comparisons under way".into());
        };
        let ended = timeout(ANSWER_WITHIN, answer.changed()).await;
        let Ok(ended) = ended else { return Answer::Pending };
        self.jobs.lock().remove(&question);
        match ended {
            Ok(()) => answer.borrow().clone(),
            Err(_) => Answer::Unknown("its work has ended early".into()),
        }
    }

    /// Returns the receiver of the answer to `question`, and starts a job for it unless one is
    /// running. Returns `None` if there are too many jobs.
    fn job_for(self: &Arc<Self>, question: Question) -> Option<watch::Receiver<Answer>> {
        let mut jobs = self.jobs.lock();
        // Whoever waits for an answer repeats the question. Drop the jobs that nobody asks for.
        jobs.retain(|_, job| job.asked_at.elapsed() < FORGOTTEN_AFTER);
        if let Some(job) = jobs.get_mut(&question) {
            job.asked_at = Instant::now();
            return Some(job.answer.clone());
        }

        // A tool asks for the verdict of a whole comparison, and a broker for one step of it. They
        // have separate limits, since each verdict needs further jobs for its steps.
        let is_from_tool = |question: &Question| question.subject == Subject::Verdict;
        let similar_jobs =
            jobs.keys().filter(|other| is_from_tool(other) == is_from_tool(&question)).count();
        if similar_jobs >= JOBS_MAX {
            return None;
        }

        let (sender, answer) = watch::channel(Answer::Pending);
        jobs.insert(question, Job { answer: answer.clone(), asked_at: Instant::now() });
        let comparer = self.clone();
        task::spawn(async move {
            tokio::select! {
                biased;
                result = comparer.work(question) => drop(sender.send(result)),
                () = comparer.until_forgotten(question) => {}
            }
        });
        Some(answer)
    }

    /// Completes when nobody has repeated `question` for [`FORGOTTEN_AFTER`].
    async fn until_forgotten(&self, question: Question) {
        let is_asked = |job: &Job| job.asked_at.elapsed() < FORGOTTEN_AFTER;
        while self.jobs.lock().get(&question).is_some_and(is_asked) {
            tokio::time::sleep(FORGOTTEN_AFTER).await;
        }
    }

    /// Computes the answer to `question`, however long that takes.
    async fn work(self: &Arc<Self>, question: Question) -> Answer {
        let id = TopicIdPartition { topic_id: question.topic_id, partition: question.partition };
        let Some(replica) = self.table.get(&id) else {
            return Answer::Unknown("it has no replica of the partition".into());
        };
        let answer = match question.subject {
            Subject::Verdict => Ok(Box::pin(self.compare(&replica, true)).await),
            Subject::Extent => self.extent(&replica).await,
            Subject::Digest(scope) => self.digest(&replica, scope).await,
        };
        answer.unwrap_or_else(|error| Answer::Unknown(format!("its log cannot be read: {error}")))
    }
}

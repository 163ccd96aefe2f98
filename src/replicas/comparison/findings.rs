//! The differences that a broker has found. Each stays until a later comparison clears it, or its partition is gone.
//!
//! A file in a log directory, `.difference.PARTITION.TOPIC_ID`, keeps it across a restart.

use std::io;
use std::path::Path;

use super::Comparer;
use vltava_log::files::{Durability, Files, remove_if_there, replace};
use vltava_protocol::comparison::{Answer, Difference};
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{NONE, TopicIdPartition, TopicPartition};

const PREFIX: &str = ".difference.";

/// A difference that this broker has found.
#[derive(Clone, Debug)]
pub struct Finding {
    pub name: TopicPartition,
    pub difference: Difference,
}

/// A difference, and the partition's epoch at the last comparison. A repair changes the epoch.
pub(super) type StoredFinding = (Difference, i32);

impl Comparer {
    /// The differences that this broker has found, and that no later comparison has cleared.
    pub fn findings(&self) -> Vec<Finding> {
        let image = self.peers.image.load();
        self.findings
            .lock()
            .iter()
            .filter_map(|(id, (difference, _))| {
                let name =
                    TopicPartition::new(&*image.topics.by_id(id.topic_id)?.name, id.partition);
                Some(Finding { name, difference: difference.clone() })
            })
            .collect()
    }

    /// Sets or clears the finding of a partition, also on the disks.
    pub(super) async fn set_finding(&self, id: TopicIdPartition, finding: Option<StoredFinding>) {
        let difference = finding.as_ref().map(|(difference, _)| difference.clone());
        let before = match finding {
            Some(finding) => self.findings.lock().insert(id, finding),
            None => self.findings.lock().remove(&id),
        };
        if before.map(|(difference, _)| difference) == difference {
            return;
        }

        let name = format!("{PREFIX}{}.{}", id.partition, id.topic_id);
        let json = difference.map(|difference| encode(&Answer::Different(difference)));
        let store = move |files: &dyn Files, dir: &Path| match json {
            Some(json) => replace(files, &dir.join(name), json.as_bytes(), Durability::All),
            None => remove_if_there(files, &dir.join(name)),
        };
        self.in_each_directory(store).await;
    }

    /// Reads the findings of earlier processes.
    pub(super) async fn load_findings(&self) {
        for (id, difference) in self.in_each_directory(read).await.into_iter().flatten() {
            self.findings.lock().entry(id).or_insert((difference, NONE));
        }
    }

    /// Runs `work` in each working log directory, and returns the results of those where it
    /// succeeded.
    async fn in_each_directory<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Files, &Path) -> io::Result<T> + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut results = Vec::new();
        for log_dir in (0..self.logs.dirs().len()).filter(|log_dir| self.logs.is_working(*log_dir))
        {
            let logs = self.logs.clone();
            let work = work.clone();
            let run = move || work(&**logs.files(), logs.dirs()[log_dir].path());
            match self.logs.devices()[log_dir].run(run).await {
                Ok(Ok(result)) => results.push(result),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot read or store the differences between replicas")
                }
                // The disk hangs, which is reported elsewhere.
                Err(_) => {}
            }
        }
        results
    }
}

/// Returns the partition that the file `name` holds a finding for, if it is such a file.
fn parse_file_name(name: &str) -> Option<TopicIdPartition> {
    let (partition, topic_id) = name.strip_prefix(PREFIX)?.split_once('.')?;
    Some(TopicIdPartition { topic_id: topic_id.parse().ok()?, partition: partition.parse().ok()? })
}

/// Reads the findings that are stored in the log directory `dir`.
fn read(files: &dyn Files, dir: &Path) -> io::Result<Vec<(TopicIdPartition, Difference)>> {
    let mut findings = Vec::new();
    for entry in files.list(dir)? {
        let Some(id) = parse_file_name(&entry.name) else { continue };
        let path = dir.join(&entry.name);
        match decode(files.read(&path)?) {
            Ok(Answer::Different(difference)) => findings.push((id, difference)),
            _ => tracing::error!(path = %path.display(),
                "a stored difference between replicas cannot be read: run `vltava replica-verification --compare`, and remove the file"),
        }
    }
    Ok(findings)
}

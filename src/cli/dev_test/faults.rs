//! The command `fail`: keeps the rules that inject errors, and remembers those that never applied.

use std::path::Path;

use serde_json::{Value, json};

use vltava_protocol::error::Error;
use vltava_requests::api::injected::{Rule, Rules};

/// The most unused rules that are remembered after their removal.
const REMOVED_MAX: usize = 256;

/// The rules of a test cluster.
pub(super) struct Faults {
    rules: Rules,
    /// The id of the newest rule.
    newest: u64,
    /// The id of the newest rule that was listed. A test that looks at the hits judges them itself.
    listed: u64,
    /// The rules that were unused at their removal.
    removed: Vec<String>,
}

impl Faults {
    pub(super) fn new(dir: &Path) -> Self {
        Self { rules: Rules::new(dir), newest: 0, listed: 0, removed: Vec::new() }
    }

    pub(super) fn add(&mut self, rule: &Rule) -> Result<Value, Error> {
        self.newest += 1;
        self.rules.add(self.newest, rule)?;
        Ok(json!({ "id": self.newest }))
    }

    pub(super) fn list(&mut self) -> Result<Value, Error> {
        self.listed = self.newest;
        let rules: Vec<_> = self
            .rules
            .list()?
            .into_iter()
            .map(|rule| json!({ "id": rule.id, "rule": rule.text, "hits": rule.hits }))
            .collect();
        Ok(json!({ "rules": rules }))
    }

    pub(super) fn clear(&mut self) -> Result<(), Error> {
        self.removed = self.unused()?;
        self.removed.truncate(REMOVED_MAX);
        Ok(self.rules.clear()?)
    }

    /// Returns the text of each rule, present or removed, that has no hit and was never listed.
    pub(super) fn unused(&self) -> Result<Vec<String>, Error> {
        let unused =
            self.rules.list()?.into_iter().filter(|rule| rule.hits == 0 && rule.id > self.listed);
        Ok(self.removed.iter().cloned().chain(unused.map(|rule| rule.text)).collect())
    }
}

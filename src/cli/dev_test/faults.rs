//! The command `fail`: keeps the rules, and remembers those that a test has asked for in vain.

use std::path::Path;

use serde_json::{Value, json};

use vltava_protocol::error::Error;
use vltava_requests::api::injected::{Rule, Rules};

/// The most unused rules that are remembered after their removal.
const REMOVED_MAX: usize = 256;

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
        let rules = self
            .rules
            .list()?
            .into_iter()
            .map(|it| json!({ "id": it.id, "rule": it.text, "hits": it.hits }));
        Ok(json!({ "rules": rules.collect::<Vec<_>>() }))
    }

    pub(super) fn clear(&mut self) -> Result<(), Error> {
        self.removed = self.unused()?;
        self.removed.truncate(REMOVED_MAX);
        Ok(self.rules.clear()?)
    }

    /// The rules that have no hit, and were never listed.
    pub(super) fn unused(&self) -> Result<Vec<String>, Error> {
        let unused =
            self.rules.list()?.into_iter().filter(|it| it.hits == 0 && it.id > self.listed);
        Ok(self.removed.iter().cloned().chain(unused.map(|it| it.text)).collect())
    }
}

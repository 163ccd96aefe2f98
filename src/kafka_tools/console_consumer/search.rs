//! Runs the search of `vltava_operations::search` on the records that the consumer gets.

use std::cell::RefCell;

use super::formatter::Message;
use super::schemas::Decoding;
use vltava_operations::search::{self, Conditions, Findings, Means, Verdict};
use vltava_schemas::catalog::Part;
use vltava_tools::clients::registry;
use vltava_tools::complain;
use vltava_tools::options::Stop;
use vltava_tools::output::note_failure;
use vltava_tools::tool::Properties;

/// A search, and what it has learnt so far.
pub(super) struct Search {
    search: search::Search,
    /// The schemas of the searched keys and values, if a registry is named.
    pub(super) decoding: Option<Decoding>,
    findings: RefCell<Findings>,
}

impl Search {
    /// `formatting` has the formatter's properties, which may name a schema registry.
    pub(super) fn new(conditions: &Conditions, formatting: &Properties) -> Result<Self, Stop> {
        let has_registry = registry::is_named(formatting);
        let means = Means { has_registry, bytes_max: usize::MAX };
        let search = search::Search::new(conditions, means).map_err(Stop::Usage)?;

        let mut parts = vec![Part::Key, Part::Value];
        parts.retain(|part| has_registry && search.looks_into(*part));
        let decoding = Decoding::of_parts(parts, formatting)?;
        Ok(Self { search, decoding, findings: RefCell::default() })
    }

    /// Whether the record meets all conditions.
    pub(super) fn wants(&self, message: &Message<'_>) -> bool {
        let findings = &mut self.findings.borrow_mut();
        match self.search.screen(message.topic, &message.record, findings) {
            Verdict::Match => true,
            Verdict::Miss => false,
            Verdict::Open(record) => {
                let readers = self.decoding.as_ref().map(Decoding::readers);
                self.search.decide(message.topic, &record, readers.as_deref(), findings)
            }
        }
    }

    /// Tells the user why records may be missing.
    pub(super) fn report(&self) {
        let findings = self.findings.borrow();
        for note in findings.notes() {
            complain(&format!("{note}\n"));
        }
        if findings.is_incomplete() {
            note_failure();
        }
    }
}

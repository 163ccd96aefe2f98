//! Lists the properties that a plan hides, for people.

use std::collections::{BTreeSet, HashMap};

use super::mask::JsonPlan;
use crate::SchemaError;
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::Work;
use crate::masking::paths::Paths;

/// A definition is listed at no more of the places that use it.
const PLACES_MAX: usize = 64;

/// A state of the plan, and one of the paths.
type Key = (usize, Vec<u64>);

struct Walk<'a> {
    plan: &'a JsonPlan,
    paths: &'a Paths,
    counts_tags: bool,
    guesses: &'a BTreeSet<&'a str>,
    open: Vec<Key>,
    visits: HashMap<Key, usize>,
    found: BTreeSet<String>,
    work: &'a mut Work,
}

impl JsonPlan {
    /// The paths of all hidden properties, or of those that `only` matches. The names in `guesses` are tried where the
    /// schema allows any name.
    pub(crate) fn hidden(
        &self,
        only: Option<&Paths>,
        guesses: &BTreeSet<&str>,
        work: &mut Work,
    ) -> Result<BTreeSet<String>, SchemaError> {
        let (paths, counts_tags) = (only.unwrap_or(&self.matchers.paths), only.is_none());
        let (open, visits, found) = Default::default();
        let mut walk = Walk { plan: self, paths, counts_tags, guesses, open, visits, found, work };
        let mut matched = paths.start().to_vec();
        paths.advance(&mut matched, b"$");
        walk.value(&(self.root, matched), "$")?;
        Ok(walk.found)
    }
}

impl Walk<'_> {
    fn value(&mut self, key: &Key, path: &str) -> Result<(), SchemaError> {
        let state = &self.plan.states[key.0];
        if state.is_hidden {
            self.found.extend(self.counts_tags.then(|| path.to_owned()));
            return Ok(());
        }
        let visits = self.visits.entry(key.clone()).or_default();
        if *visits == PLACES_MAX || self.open.len() > VALUE_DEPTH_MAX || self.open.contains(key) {
            return Ok(());
        }
        *visits += 1;
        self.open.push(key.clone());
        if self.counts_tags && !state.hiding.is_empty() {
            self.found.insert(format!("{path}.(names that match a pattern)"));
        }
        self.value(&(state.items, key.1.clone()), &format!("{path}[]"))?;
        let named = state
            .properties
            .iter()
            .filter_map(|it| Some((str::from_utf8(&it.name).ok()?, it.state?)));
        let is_open = state.names_all || !state.naming.is_empty();
        let others = self.guesses.iter().copied().chain(["*"]).take_while(|_| is_open);
        for (name, inner) in named.chain(others.map(|name| (name, state.rest))) {
            let (mut matched, longer) = (key.1.clone(), format!("{path}.{name}"));
            self.work.spend(16 + longer.len() + 8 * matched.len())?;
            match self.paths.advance(&mut matched, &longer.as_bytes()[path.len()..]) {
                true => drop(self.found.insert(longer)),
                false => self.value(&(inner, matched), &longer)?,
            }
        }
        self.open.pop();
        Ok(())
    }
}

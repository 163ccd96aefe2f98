//! Lists the properties that a plan hides, for people.

use std::collections::{BTreeSet, HashMap};

use super::mask::{JsonPlan, OBJECT, UNDESCRIBED};
use crate::SchemaError;
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::paths::Paths;
use crate::masking::{Listing, Work};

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
    found: Listing,
    work: &'a mut Work,
}

impl JsonPlan {
    /// Lists the properties. Those count as tagged that are hidden, or else that `only` matches. The names in `guesses`
    /// are tried where the schema allows any name.
    pub(crate) fn list(
        &self,
        only: Option<&Paths>,
        guesses: &BTreeSet<&str>,
        work: &mut Work,
    ) -> Result<Listing, SchemaError> {
        let paths = only.unwrap_or(&self.matchers.paths);
        let counts_tags = only.is_none();
        let (open, visits, found) = Default::default();
        let mut walk = Walk { plan: self, paths, counts_tags, guesses, open, visits, found, work };
        let mut matched = paths.start().to_vec();
        paths.advance(&mut matched, b"$");
        walk.value(&(self.root, matched), "$", true)?;
        Ok(walk.found)
    }
}

impl Walk<'_> {
    fn hide(&mut self, state: usize, path: &str, is_required: bool) {
        self.found.tagged.insert(path.to_owned());
        if is_required && !self.plan.states[state].is_blank_valid {
            self.found.invalid.insert(path.to_owned());
        }
    }

    fn value(&mut self, key: &Key, path: &str, is_required: bool) -> Result<(), SchemaError> {
        let state = &self.plan.states[key.0];
        if state.is_hidden {
            if self.counts_tags {
                self.hide(key.0, path, is_required);
            }
            return Ok(());
        }
        let is_open = state.names_all || !state.naming.is_empty();
        if key.0 != UNDESCRIBED
            && state.kinds & OBJECT != 0
            && state.properties.is_empty()
            && !is_open
        {
            self.found.emptied.insert(path.to_owned());
        }
        if state.needs_items && self.plan.states[state.items].is_hidden {
            self.found.invalid.insert(path.to_owned());
        }
        let visits = self.visits.entry(key.clone()).or_default();
        if *visits == PLACES_MAX || self.open.len() > VALUE_DEPTH_MAX || self.open.contains(key) {
            return Ok(());
        }
        *visits += 1;
        self.open.push(key.clone());
        if self.counts_tags && !state.hiding.is_empty() {
            self.found.tagged.insert(format!("{path}.(names that match a pattern)"));
        }
        self.value(&(state.items, key.1.clone()), &format!("{path}[]"), false)?;
        let named = state.properties.iter().filter_map(|it| {
            Some((str::from_utf8(&it.name).ok()?, it.state?, Some(it.is_required)))
        });
        let others = self.guesses.iter().copied().chain(["*"]).take_while(|_| is_open);
        for (name, inner, is_required) in named.chain(others.map(|name| (name, state.rest, None))) {
            let mut matched = key.1.clone();
            let longer = format!("{path}.{name}");
            self.work.spend(16 + longer.len() + 8 * matched.len())?;
            if self.paths.advance(&mut matched, &longer.as_bytes()[path.len()..]) {
                self.hide(inner, &longer, is_required == Some(true))
            } else {
                self.value(&(inner, matched), &longer, is_required == Some(true))?
            }
            if is_required.is_some() && !self.found.tagged.contains(&longer) {
                self.found.clear.insert(longer);
            }
        }
        self.open.pop();
        Ok(())
    }
}

//! Lists the properties that a plan hides, for people.

use std::collections::{BTreeSet, HashMap};

use super::mask::{JsonPlan, OBJECT, UNDESCRIBED};
use crate::SchemaError;
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::paths::Paths;
use crate::masking::{Listing, Work};

/// A definition is listed at no more of the places that use it.
const PLACES_MAX: usize = 64;

/// The index of a state of the plan, and the state of the path matcher at that place.
type Key = (usize, Vec<u64>);

struct Walk<'a> {
    plan: &'a JsonPlan,
    paths: &'a Paths,
    /// Whether the properties that tags hide are listed, and not only those that `paths` matches.
    counts_tags: bool,
    guesses: &'a BTreeSet<&'a str>,
    /// The places from the root down to the current one, to detect recursion.
    open: Vec<Key>,
    visits: HashMap<Key, usize>,
    listing: Listing,
    work: &'a mut Work,
}

impl JsonPlan {
    /// Lists the properties of this plan. All hidden properties count as tagged, or with `only`
    /// just those that these paths match. The names in `guesses` are tried where the schema allows
    /// any name.
    pub(crate) fn list(
        &self,
        only: Option<&Paths>,
        guesses: &BTreeSet<&str>,
        work: &mut Work,
    ) -> Result<Listing, SchemaError> {
        let paths = only.unwrap_or(&self.matchers.paths);
        let counts_tags = only.is_none();
        let mut walk = Walk {
            plan: self,
            paths,
            counts_tags,
            guesses,
            open: Vec::new(),
            visits: HashMap::new(),
            listing: Listing::default(),
            work,
        };
        let mut matched = paths.start().to_vec();
        paths.advance(&mut matched, b"$");
        walk.value(&(self.root, matched), "$", true)?;
        Ok(walk.listing)
    }
}

impl Walk<'_> {
    fn hide(&mut self, state: usize, path: &str, is_required: bool) {
        self.listing.tagged.insert(path.to_owned());
        if is_required && !self.plan.states[state].is_blank_valid {
            self.listing.invalid.insert(path.to_owned());
        }
    }

    /// Lists the value at `path`, and all its items and properties.
    fn value(&mut self, key: &Key, path: &str, is_required: bool) -> Result<(), SchemaError> {
        let state = &self.plan.states[key.0];
        if state.is_hidden {
            if self.counts_tags {
                self.hide(key.0, path, is_required);
            }
            return Ok(());
        }

        // An object whose schema names no property loses all of them.
        let is_open = state.names_all || !state.naming.is_empty();
        let may_be_object = key.0 != UNDESCRIBED && state.kinds & OBJECT != 0;
        if may_be_object && state.properties.is_empty() && !is_open {
            self.listing.emptied.insert(path.to_owned());
        }
        if state.needs_items && self.plan.states[state.items].is_hidden {
            self.listing.invalid.insert(path.to_owned());
        }

        let visits = self.visits.entry(key.clone()).or_default();
        if *visits == PLACES_MAX || self.open.len() > VALUE_DEPTH_MAX || self.open.contains(key) {
            return Ok(());
        }
        *visits += 1;
        self.open.push(key.clone());

        if self.counts_tags && !state.hiding.is_empty() {
            self.listing.tagged.insert(format!("{path}.(names that match a pattern)"));
        }
        self.value(&(state.items, key.1.clone()), &format!("{path}[]"), false)?;

        // `is_required` is `None` for a guessed name, which is listed only if it turns out to be
        // hidden.
        let named = state.properties.iter().filter_map(|property| {
            Some((
                str::from_utf8(&property.name).ok()?,
                property.state?,
                Some(property.is_required),
            ))
        });
        let others = self.guesses.iter().copied().chain(["*"]).take_while(|_| is_open);
        for (name, inner, is_required) in named.chain(others.map(|name| (name, state.rest, None))) {
            let mut matched = key.1.clone();
            let inner_path = format!("{path}.{name}");
            self.work.spend(16 + inner_path.len() + 8 * matched.len())?;
            if self.paths.advance(&mut matched, &inner_path.as_bytes()[path.len()..]) {
                self.hide(inner, &inner_path, is_required == Some(true))
            } else {
                self.value(&(inner, matched), &inner_path, is_required == Some(true))?
            }
            if is_required.is_some() && !self.listing.tagged.contains(&inner_path) {
                self.listing.clear.insert(inner_path);
            }
        }
        self.open.pop();
        Ok(())
    }
}

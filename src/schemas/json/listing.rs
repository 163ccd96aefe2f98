//! Reports which JSON properties masking hides from a reader and which it shows. It walks through
//! the states of a compiled plan as a record with every property would.

use std::collections::{BTreeSet, HashMap};

use super::mask::{JsonPlan, OBJECT, UNDESCRIBED};
use crate::SchemaError;
use crate::limits::VALUE_DEPTH_MAX;
use crate::masking::paths::Paths;
use crate::masking::{Listing, Work};

/// A definition is listed at no more of the places that use it.
const PLACES_MAX: usize = 64;

/// The index of a state of the plan, and the state of the path matcher at that place.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    state: usize,
    matcher: Vec<u64>,
}

struct Walk<'a> {
    plan: &'a JsonPlan,
    paths: &'a Paths,
    /// Whether the properties that tags hide are listed, and not only those that `paths` matches.
    lists_tagged_fields: bool,
    guesses: &'a BTreeSet<&'a str>,
    /// The places from the root down to the current one, to detect recursion.
    ancestors: Vec<Key>,
    visits: HashMap<Key, usize>,
    listing: Listing,
    work: &'a mut Work,
}

impl JsonPlan {
    /// Lists the hidden and the shown properties of this plan. With `only`, the tags in the schemas
    /// are ignored, and just the properties that these paths match are listed as hidden. Where an
    /// object allows properties of any name, the names in `guesses` are tried.
    pub(crate) fn list(
        &self,
        only: Option<&Paths>,
        guesses: &BTreeSet<&str>,
        work: &mut Work,
    ) -> Result<Listing, SchemaError> {
        let paths = only.unwrap_or(&self.matchers.paths);
        let lists_tagged_fields = only.is_none();
        let mut walk = Walk {
            plan: self,
            paths,
            lists_tagged_fields,
            guesses,
            ancestors: Vec::new(),
            visits: HashMap::new(),
            listing: Listing::default(),
            work,
        };
        let mut matcher = paths.start().to_vec();
        paths.advance(&mut matcher, b"$");
        let is_required = true;
        walk.value(&Key { state: self.root, matcher }, "$", is_required)?;
        Ok(walk.listing)
    }
}

impl Walk<'_> {
    /// Lists `path` as hidden, and also as invalid if it needs a blank that its schema refuses.
    fn list_as_hidden(&mut self, state: usize, path: &str, is_required: bool) {
        self.listing.tagged.insert(path.to_owned());
        if is_required && !self.plan.states[state].is_blank_valid {
            self.listing.invalid.insert(path.to_owned());
        }
    }

    /// Adds the value at `path`, and all its items and properties, to the sets of the listing:
    ///
    /// * `tagged`: the hidden properties.
    /// * `clear`: the shown properties.
    /// * `emptied`: the objects that arrive empty.
    /// * `invalid`: the values that break their schema once they are masked.
    ///
    /// `key` has the plan's state for this position, which says what to do with a value there, and
    /// how far the configured paths have matched. Unless `lists_tagged_fields` is set, only what
    /// these paths hide is listed as hidden, and not what the tags in the schemas hide.
    fn value(&mut self, key: &Key, path: &str, is_required: bool) -> Result<(), SchemaError> {
        let state = &self.plan.states[key.state];
        if state.is_hidden {
            if self.lists_tagged_fields {
                self.list_as_hidden(key.state, path, is_required);
            }
            return Ok(());
        }

        // Masking leaves out the properties that the schema does not describe by name, by pattern
        // or all at once. If the schema describes none, the object arrives empty.
        let allows_other_names = state.describes_all_names || !state.describing_patterns.is_empty();
        let may_be_object = key.state != UNDESCRIBED && state.kinds & OBJECT != 0;
        if may_be_object && state.properties.is_empty() && !allows_other_names {
            self.listing.emptied.insert(path.to_owned());
        }
        // Hidden items are left out, so the array arrives empty, which this schema refuses.
        if state.needs_items && self.plan.states[state.items].is_hidden {
            self.listing.invalid.insert(path.to_owned());
        }

        // Stop at a recursive schema, and at a definition that is used very often.
        let visits = self.visits.entry(key.clone()).or_default();
        if *visits == PLACES_MAX
            || self.ancestors.len() > VALUE_DEPTH_MAX
            || self.ancestors.contains(key)
        {
            return Ok(());
        }
        *visits += 1;
        self.ancestors.push(key.clone());

        // A pattern of `patternProperties` whose schema has a hidden tag hides the names it
        // matches.
        if self.lists_tagged_fields && !state.hiding_patterns.is_empty() {
            self.listing.tagged.insert(format!("{path}.(names that match a pattern)"));
        }
        let items = Key { state: state.items, matcher: key.matcher.clone() };
        self.value(&items, &format!("{path}[]"), false)?;

        for property in &state.properties {
            let Ok(name) = str::from_utf8(&property.name) else { continue };
            // A property without a state is named only by other versions of the schema.
            let Some(inner) = property.state else { continue };
            let inner_path = self.property(key, path, name, inner, property.is_required)?;
            if !self.listing.tagged.contains(&inner_path) {
                self.listing.clear.insert(inner_path);
            }
        }
        // The names that the schema allows without listing them cannot be enumerated, so try the
        // caller's guesses, and `*` for any name. A guess is listed only if it turns out to be
        // hidden.
        if allows_other_names {
            for name in self.guesses.iter().copied().chain(["*"]) {
                self.property(key, path, name, state.rest, false)?;
            }
        }

        self.ancestors.pop();
        Ok(())
    }

    /// Lists the property `name`, which has the state `state`, of the object `owner` at `path`.
    /// Returns the path of the property.
    fn property(
        &mut self,
        owner: &Key,
        path: &str,
        name: &str,
        state: usize,
        is_required: bool,
    ) -> Result<String, SchemaError> {
        let mut matcher = owner.matcher.clone();
        let inner_path = format!("{path}.{name}");
        self.work.spend(16 + inner_path.len() + 8 * matcher.len())?;

        let is_on_path = self.paths.advance(&mut matcher, &inner_path.as_bytes()[path.len()..]);
        if is_on_path {
            self.list_as_hidden(state, &inner_path, is_required);
        } else {
            self.value(&Key { state, matcher }, &inner_path, is_required)?;
        }
        Ok(inner_path)
    }
}

//! Tells which fields of a topic's schemas a mask hides, and which it shows. Pure.

use std::collections::BTreeSet;

use crate::masker::MaskedTopic;
use crate::masks::Masks;
use crate::readings::Side;
use crate::state::State;

/// The fields of all versions. Each name begins with `key` or `value`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MaskedFields {
    /// Those that have a hidden tag.
    pub tagged: BTreeSet<String>,
    /// All others.
    pub clear: BTreeSet<String>,
}

impl MaskedFields {
    /// Lists the fields of `topic`. That parses its schemas, and so can take long. A version that
    /// cannot be masked is left out, since readers get none of its records.
    pub fn of(state: &State, topic: MaskedTopic<'_>) -> Self {
        let masks = Masks::default();
        let mut fields = Self::default();
        for is_key in [false, true] {
            let side = Side { masks: &masks, state, topic, is_key, origin: None };
            let with_side = |name: &String| format!("{} {name}", side.name());
            for subject in side.subjects() {
                for version in state.versions(&subject) {
                    let family = side.family(&side.meanings(version));
                    let Ok(listing) = family.list(state, version) else { continue };
                    fields.tagged.extend(listing.tagged.iter().map(with_side));
                    fields.clear.extend(listing.clear.iter().map(with_side));
                }
            }
        }
        fields.clear = &fields.clear - &fields.tagged;
        fields
    }
}

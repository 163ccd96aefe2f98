//! The parts of a key or a value that a topic lists as fit to be shown, such as `amount` and `address.*`.

use std::collections::BTreeSet;

/// What may be shown of one value in a record. A walk down the record starts with the topic's whole
/// list, and narrows it at each field: within `address`, the path `address.city` becomes `city`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Approval {
    /// Everything, also the fields of later versions.
    #[default]
    All,
    /// The remainders of the listed paths that lead through this place. An empty one ends here.
    Paths(BTreeSet<String>),
}

impl Approval {
    /// The approval of the field `name` of the data at this place.
    pub fn for_field(&self, name: &str) -> Self {
        let Self::Paths(paths) = self else { return Self::All };
        let remainders = paths.iter().filter_map(|path| match path.strip_prefix(name)? {
            "" if !name.is_empty() => Some(""),
            rest => rest.strip_prefix('.'),
        });
        let remainders = BTreeSet::from_iter(remainders.map(str::to_owned));
        if remainders.contains("*") { Self::All } else { Self::Paths(remainders) }
    }

    /// Whether this place itself is listed, so that a text or a number here is shown.
    pub fn is_listed(&self) -> bool {
        match self {
            Self::All => true,
            Self::Paths(paths) => paths.contains(""),
        }
    }

    /// Whether neither this place nor anything within it is listed.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Paths(paths) if paths.is_empty())
    }

    /// The steps that a search of its paths takes.
    pub(crate) fn cost(&self) -> usize {
        match self {
            Self::All => 0,
            Self::Paths(paths) => paths.iter().map(|path| 8 + path.len()).sum(),
        }
    }
}

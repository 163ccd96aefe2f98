//! The assignors of consumer groups, by name.

use crate::modern::assign::{Spec, Target};

/// An assignor of the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// The uniform assignor: balanced and sticky.
    Uniform,
    /// The range assignor: each member gets a contiguous range of each topic.
    Range,
}

impl Assignor {
    /// The assignor's name in requests.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Finds an assignor by its name or by Kafka's class name.
    pub(crate) fn find(name: &str) -> Option<Self> {
        let short = name.strip_prefix("org.apache.kafka.coordinator.group.assignor.");
        match (name, short) {
            ("uniform", _) | (_, Some("UniformAssignor")) => Some(Self::Uniform),
            ("range", _) | (_, Some("RangeAssignor")) => Some(Self::Range),
            _ => None,
        }
    }

    /// Returns one target for each member of `spec`, in their order.
    pub(crate) fn assign(self, spec: &Spec<'_>) -> Vec<Target> {
        if spec.members.is_empty() {
            return Vec::new();
        }
        match self {
            Self::Uniform if spec.is_homogeneous => super::uniform::assign(spec),
            Self::Uniform => super::uniform_mixed::assign(spec),
            Self::Range => super::range::assign(spec),
        }
    }
}

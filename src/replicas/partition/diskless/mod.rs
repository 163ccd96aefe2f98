//! What the replica of a diskless topic does differently. [`crate::diskless`] has its objects.

mod appending;
mod inlining;
mod retention;

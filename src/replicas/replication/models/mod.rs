//! Models around the real rules for log starts, tombstones and sequence numbers, each with a search of all its states.
//! They take elections and the high watermark as right: the controller's tests search those. See
//! docs/model-checking.md.

mod sequences;
mod starts;
mod tombstones;

/// A replica's role, in a printed history.
const fn role(leads: bool, is_out: bool) -> &'static str {
    match (leads, is_out) {
        (true, _) => "leads",
        (false, true) => "out",
        (false, false) => "isr",
    }
}

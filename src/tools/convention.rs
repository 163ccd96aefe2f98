//! Whether this process follows Kafka's conventions for scripts, or ours.
//!
//! Kafka's tools end with 0 after many failures, and scripts rely on that. So a tool that is called by Kafka's name has
//! Kafka's exit codes and streams, while `vltava …` ends with 1 after a failure. Each place that differs asks here, so
//! a new kind of failure ends with 1 under both names.

use std::sync::atomic::{AtomicBool, Ordering};

/// The variable that overrides the program's name. `scripts/kafka-*.sh` set it, because `sh` cannot pass a name on.
const VARIABLE: &str = "VLTAVA_TOOLS_LIKE";

static IS_KAFKAS: AtomicBool = AtomicBool::new(false);

/// Chooses the conventions of this process.
///
/// # Errors
/// The variable has an unknown value.
pub fn choose(has_kafkas_name: bool) -> Result<(), String> {
    let is_kafkas = match crate::profiles::variable(VARIABLE).as_deref() {
        None => has_kafkas_name,
        Some("kafka") => true,
        Some("vltava") => false,
        Some(other) => return Err(format!("{VARIABLE} takes kafka or vltava, not '{other}'")),
    };
    IS_KAFKAS.store(is_kafkas, Ordering::Relaxed);
    Ok(())
}

/// Switches to our conventions. It is for a command line that Kafka's tool would refuse, and that
/// therefore cannot come from a script written for Kafka.
pub fn choose_ours() {
    IS_KAFKAS.store(false, Ordering::Relaxed);
}

/// Whether Kafka's conventions hold.
pub fn is_kafkas() -> bool {
    IS_KAFKAS.load(Ordering::Relaxed)
}

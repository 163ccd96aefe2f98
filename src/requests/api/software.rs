//! The name and version of a client's library, as its ApiVersions requests give them.

use std::sync::OnceLock;

/// What a connection's client has said about its software.
///
/// A Java client that logs in with SASL sends ApiVersions twice: before the login in version 0,
/// which has no name, and afterwards with its name. So the first name counts, and not the first
/// request.
#[derive(Clone, Debug, Default)]
pub struct Software {
    named: OnceLock<(String, String)>,
    /// Two empty texts, once there has been a request without a name.
    unnamed: OnceLock<(String, String)>,
    /// Set if the client is a tool or a console that only looks at records.
    only_looks: OnceLock<()>,
}

impl Software {
    /// The name and the version, which are empty if the client gives none. `None` before its first
    /// ApiVersions request.
    pub(crate) fn get(&self) -> Option<&(String, String)> {
        self.named.get().or(self.unnamed.get())
    }

    /// Whether the client has said that its fetches are no use of a topic.
    pub(crate) fn only_looks(&self) -> bool {
        self.only_looks.get().is_some()
    }

    /// Makes [`Self::only_looks`] true.
    pub(crate) fn note_only_looks(&self) {
        self.only_looks.get_or_init(|| ());
    }

    /// Notes what a request says. Returns whether that changes the result of [`Self::get`].
    pub(crate) fn note(&self, name: String, version: String) -> bool {
        if self.named.get().is_some() {
            return false;
        }
        let place = if name.is_empty() { &self.unnamed } else { &self.named };
        place.set((name, version)).is_ok()
    }
}

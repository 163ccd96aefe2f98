//! How long a client may take for the rest of a request that has begun. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// How long a client may stall in the middle of a request whose memory others may need, or while its last responses are
/// unread.
pub(super) const STALL_MAX: Duration = Duration::from_secs(30);

/// A partly received request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unfinished {
    /// When the request's first byte arrived, unless it came together with an earlier request.
    pub(super) began: Option<Instant>,
    /// When something was last received or sent.
    pub(super) last_active: Instant,
    /// The number of received bytes.
    pub(super) bytes: usize,
    /// Whether the request uses memory that the connections share.
    pub(super) is_large: bool,
    /// Whether other connections wait for request memory.
    pub(super) is_wanted: bool,
    /// Whether the connection is unauthenticated. Such a client could open any number of connections, each with a small
    /// buffer.
    pub(super) is_unauthenticated: bool,
}

impl Unfinished {
    /// The time at which the connection is closed unless the client sends more. `None` if only
    /// `connections.max.idle.ms` applies.
    ///
    /// A silence always counts. If others wait for memory, or the client has not logged in, it must
    /// also keep up a megabyte per second.
    pub(super) fn stalls_at(&self) -> Option<Instant> {
        if !self.is_large && !self.is_unauthenticated {
            return None;
        }
        let silence_end = self.last_active + STALL_MAX;
        if let Some(began) = self.began
            && (self.is_wanted || self.is_unauthenticated)
        {
            // Each byte earns a microsecond.
            let earned = Duration::from_micros(u64::try_from(self.bytes).unwrap_or(u64::MAX));
            return Some(silence_end.min(began + STALL_MAX + earned));
        }
        Some(silence_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthenticated_connections_get_less_time() {
        let began = Instant::now();
        let after = |seconds| began + Duration::from_secs(seconds);
        let member = Unfinished {
            began: Some(began),
            last_active: after(20),
            bytes: 1_000_000,
            is_large: false,
            is_wanted: false,
            is_unauthenticated: false,
        };
        assert_eq!(member.stalls_at(), None);
        let large = Unfinished { is_large: true, ..member };
        assert_eq!(large.stalls_at(), Some(after(50)));
        assert_eq!(Unfinished { is_wanted: true, ..large }.stalls_at(), Some(after(31)));
        let unauthenticated = Unfinished { is_unauthenticated: true, ..member };
        assert_eq!(
            unauthenticated.stalls_at(),
            Some(after(31)),
            "it cannot go on with a byte at a time"
        );
        assert_eq!(Unfinished { began: None, ..unauthenticated }.stalls_at(), Some(after(50)));
    }
}

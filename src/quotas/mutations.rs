//! The quota on partitions that one request may create or delete (KIP-599).
//!
//! The controller checks the quota before each topic, so that a request can succeed in part: a client that deletes a
//! thousand topics gets as far as its quota, and learns which are left. In versions before strict quotas everything is
//! done, and the client is throttled afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use crate::rate::Shape;
use crate::sensors::Sensor;
use vltava_protocol::bucket::Fill;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::Millis;

/// The quota of the client behind one request.
#[derive(Debug)]
pub struct Mutations {
    sensor: Arc<Sensor>,
    fill: Fill,
    /// Whether requests over the quota are refused.
    strict: bool,
    shape: Shape,
    /// The client's throttle time, and when it began.
    throttle_ms: AtomicI64,
    throttled_at: AtomicI64,
}

impl Mutations {
    pub(super) fn new(sensor: Arc<Sensor>, limit: f64, strict: bool, shape: Shape) -> Self {
        let throttle_ms = AtomicI64::new(0);
        let throttled_at = AtomicI64::new(0);
        let fill = Fill::new(limit, shape.num * shape.window_ms);
        Self { sensor, fill, strict, shape, throttle_ms, throttled_at }
    }

    /// Charges `count` partitions. A strict quota refuses everything while there is a debt. Without `strict` everything
    /// is allowed, and the client is throttled.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED`.
    fn charge(&self, count: usize, now: Millis) -> Result<(), ApiError> {
        let count = count as f64;
        let throttle_ms = if self.strict {
            match self.sensor.admit(count, 0.0, self.fill, self.shape, now) {
                Ok(()) => return Ok(()),
                Err(wait_ms) => wait_ms,
            }
        } else {
            self.sensor.record(count, Some(self.fill), self.shape, now)
        };
        self.throttle(throttle_ms, now);

        if self.strict {
            let code = ErrorCode::ThrottlingQuotaExceeded;
            return Err(ApiError::new(code, code.message()));
        }
        Ok(())
    }

    /// Remembers a throttle time that begins at `now`, unless it is 0.
    fn throttle(&self, throttle_ms: Millis, now: Millis) {
        if throttle_ms > 0 {
            self.throttle_ms.store(throttle_ms, Ordering::Relaxed);
            self.throttled_at.store(now, Ordering::Relaxed);
        }
    }

    /// The client's throttle time at `now`, in ms.
    pub fn throttle_ms(&self, now: Millis) -> Millis {
        let passed = now - self.throttled_at.load(Ordering::Relaxed);
        (self.throttle_ms.load(Ordering::Relaxed) - passed).max(0)
    }
}

/// A request's partition mutation quota at a fixed time. Without a quota everything is allowed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permits<'a> {
    mutations: Option<&'a Mutations>,
    now: Millis,
}

impl<'a> Permits<'a> {
    /// The quota at `now`.
    pub fn new(mutations: Option<&'a Mutations>, now: Millis) -> Self {
        Self { mutations, now }
    }

    /// Charges `count` partitions to the quota.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED`.
    pub fn charge(&self, count: usize) -> Result<(), ApiError> {
        self.mutations.map_or(Ok(()), |mutations| mutations.charge(count, self.now))
    }
}

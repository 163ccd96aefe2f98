//! The result of a permission check: known at once, or after a policy server has answered.
//!
//! It borrows nothing and is only a few words large, so awaiting it hardly enlarges a handler's future.

use std::pin::Pin;
use std::task::{Context, Poll};

/// The result of a permission check. Await it.
#[must_use = "a permission check has no effect unless its result is used"]
pub enum Decision<T> {
    /// Decided from memory.
    Known(T),
    /// A policy server is being asked.
    Asked(Pin<Box<dyn Future<Output = T>>>),
}

impl<T: 'static> Decision<T> {
    /// The result, if it needs no waiting.
    pub(crate) fn known(self) -> Option<T> {
        match self {
            Self::Known(result) => Some(result),
            Self::Asked(_) => None,
        }
    }

    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U + 'static) -> Decision<U> {
        match self {
            Self::Known(result) => Decision::Known(change(result)),
            Self::Asked(answer) => Decision::Asked(Box::pin(async move { change(answer.await) })),
        }
    }
}

impl<T: Clone + Unpin> Future for Decision<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match self.get_mut() {
            Self::Known(result) => Poll::Ready(result.clone()),
            Self::Asked(answer) => answer.as_mut().poll(cx),
        }
    }
}

//! An actor that runs one future, and takes no messages but [`Stop`].

use std::pin::Pin;

use actix::fut::wrap_future;
use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context};

use super::DeathWatch;

/// Runs a future under a supervisor. [`Stop`](super::Stop) drops the future. If it ends or panics, the actor dies.
pub struct Task {
    work: Option<Pin<Box<dyn Future<Output = ()>>>>,
    _watch: DeathWatch,
}

impl Task {
    /// One incarnation, which runs `work`.
    pub fn new(work: impl Future<Output = ()> + 'static, watch: DeathWatch) -> Self {
        Self { work: Some(Box::pin(work)), _watch: watch }
    }
}

impl Actor for Task {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(work) = self.work.take() {
            ctx.spawn(wrap_future::<_, Self>(work).map(|(), _, ctx| ctx.stop()));
        }
    }
}

crate::stops_at_once!(Task);

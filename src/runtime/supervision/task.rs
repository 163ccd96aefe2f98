//! An actor that runs one future, and takes no messages but [`Stop`].

use std::pin::Pin;

use actix::fut::wrap_future;
use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler};

use super::{DeathWatch, Stop};

/// Runs a future under a supervisor. [`Stop`] drops the future. If it ends or panics, the actor dies.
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

impl Handler<Stop> for Task {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

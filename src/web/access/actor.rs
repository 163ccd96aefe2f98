//! Runs an HTTP listener on a thread of its own.

use std::io;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context};
use actix_rt::Arbiter;
use tokio::sync::oneshot;

use super::HttpListenerSpec;
use vltava_runtime::supervision::DeathWatch;
use vltava_runtime::task;

/// The actor that supervises the thread of an HTTP listener.
pub struct HttpListenerActor {
    /// Starts the listener on its thread, and reports when it ends.
    start: Option<Box<dyn FnOnce(Ended) + Send>>,
    thread: Option<Arbiter>,
    watch: DeathWatch,
}

/// Carries the listener's outcome from its thread back to the actor.
type Ended = oneshot::Sender<io::Result<()>>;

impl HttpListenerActor {
    /// Creates the actor for the HTTP listener that `serve` runs.
    pub fn new<F: Future<Output = io::Result<()>> + 'static>(
        spec: HttpListenerSpec,
        serve: impl FnOnce(HttpListenerSpec) -> F + Send + 'static,
        watch: DeathWatch,
    ) -> Self {
        if let Ok(address) = spec.socket.local_addr() {
            watch.detail(address.to_string());
        }
        let start = |outcome_sender: Ended| {
            task::spawn(async move { drop(outcome_sender.send(serve(spec).await)) });
        };
        Self { start: Some(Box::new(start)), thread: None, watch }
    }
}

impl Drop for HttpListenerActor {
    fn drop(&mut self) {
        if let Some(thread) = &self.thread {
            thread.stop();
        }
    }
}

impl Actor for HttpListenerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let start = self.start.take().expect("an actor is started once");
        let thread = Arbiter::new();
        let (outcome_sender, outcome_receiver) = oneshot::channel();
        thread.spawn_fn(move || start(outcome_sender));
        self.thread = Some(thread);

        ctx.spawn(wrap_future::<_, Self>(outcome_receiver).map(|outcome, actor, ctx| {
            if let Ok(Err(error)) = outcome {
                tracing::error!(%error, "an HTTP listener has failed");
            }
            actor.watch.fail();
            ctx.stop();
        }));
    }
}

vltava_runtime::stops_at_once!(HttpListenerActor);

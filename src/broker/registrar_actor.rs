//! Runs the registrar: sends a controller's registration when it is due, and passes the outcome back.

use std::time::Duration;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, SpawnHandle, WrapFuture};

use crate::publisher_actor::Published;
use crate::registrar::{Effect, Event, Registrar};
use vltava_controller::client::ControllerClient;
use vltava_protocol::clock::Clock;
use vltava_protocol::wire::messages::controller_registration::ControllerRegistrationRequest;
use vltava_runtime::supervision::DeathWatch;

/// After so many registrations without an answer the operator is warned. A few are usual during an election.
const UNANSWERED_MAX: u64 = 8;

/// The actor's configuration and its links to other parts.
#[derive(Clone)]
pub struct RegistrarSpec {
    pub registration: ControllerRegistrationRequest,
    /// The active controller.
    pub controller: ControllerClient,
    pub clock: Clock,
}

impl std::fmt::Debug for RegistrarSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RegistrarSpec({:?})", self.registration)
    }
}

/// The actor that sends a controller's registration.
pub struct RegistrarActor {
    spec: RegistrarSpec,
    registrar: Registrar,
    wake: Option<SpawnHandle>,
    /// The registrations in a row that got no answer.
    unanswered: u64,
    watch: DeathWatch,
}

impl RegistrarActor {
    /// An actor that has received no metadata yet.
    pub fn new(spec: RegistrarSpec, watch: DeathWatch) -> Self {
        Self { spec, registrar: Registrar::default(), wake: None, unanswered: 0, watch }
    }

    fn step(&mut self, event: Event, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        if let Some(handle) = self.wake.take() {
            ctx.cancel_future(handle);
        }
        match self.registrar.step(event, now) {
            None => {}
            Some(Effect::Register) => self.register(ctx),
            Some(Effect::WakeAt(time)) => {
                let wait = Duration::from_millis(u64::try_from(time - now).unwrap_or(0));
                self.wake = Some(ctx.run_later(wait, |actor, ctx| actor.step(Event::Tick, ctx)));
            }
        }
    }

    /// Sends the registration, and passes the outcome to the state machine.
    fn register(&self, ctx: &mut Context<Self>) {
        let answer = self.spec.controller.send(self.spec.registration.clone());
        ctx.spawn(answer.into_actor(self).map(|answer, actor: &mut Self, ctx| {
            actor.unanswered = if answer.is_ok() { 0 } else { actor.unanswered + 1 };
            let event = match answer {
                Ok(response) if response.error_code == 0 => Event::Accepted,
                Ok(response) => {
                    let code = response.error_code;
                    tracing::warn!(code, "the controller's registration is refused");
                    Event::Failed
                }
                // Warn only once: a few unanswered requests are usual during an election.
                Err(error) if actor.unanswered == UNANSWERED_MAX => {
                    tracing::warn!(%error, "the controller's registration gets no answer; trying again");
                    Event::Failed
                }
                Err(error) => {
                    tracing::debug!(%error, "no answer to the controller's registration");
                    Event::Failed
                }
            };

            let is_registered = matches!(event, Event::Accepted);
            actor.watch.detail(if is_registered { "registered" } else { "not registered" });
            actor.step(event, ctx);
        }));
    }
}

impl Actor for RegistrarActor {
    type Context = Context<Self>;
}

impl Handler<Published> for RegistrarActor {
    type Result = ();

    fn handle(&mut self, published: Published, ctx: &mut Self::Context) {
        let registration = &self.spec.registration;
        let id = registration.controller_id;
        let incarnation_id = registration.incarnation_id;
        self.step(Event::published(&published.image, id, incarnation_id), ctx);
    }
}

vltava_runtime::stops_at_once!(RegistrarActor);

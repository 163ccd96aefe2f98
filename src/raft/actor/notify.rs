//! The quorum's actor delivers the committed log to its subscribers.

use std::time::Duration;

use actix::{AsyncContext, Context};

use crate::actor::QuorumActor;
use crate::subscriber::{DeliveryOutcome, Subscriber};

/// The retry delay for a subscriber whose mailbox was full.
const TELL_AGAIN: Duration = Duration::from_millis(5);

impl QuorumActor {
    /// Picks up new and restarted subscriptions.
    pub(crate) fn resubscribe(&mut self) {
        let wanted = self.quorum.0.subscriptions.lock().clone();
        self.subscribers.retain(|name, _| wanted.contains_key(name));
        for (name, subscription) in wanted {
            let known = self.subscribers.get(&name).map(|subscriber| subscriber.incarnation);
            if known != Some(subscription.incarnation) {
                self.subscribers
                    .insert(name, Subscriber::new(subscription.port, subscription.incarnation));
            }
        }
    }

    /// Restarts every subscriber from a loaded image.
    pub(crate) fn restart_subscribers(&mut self) {
        self.subscribers.values_mut().for_each(Subscriber::restart);
    }

    pub(crate) fn tell(&mut self, ctx: &mut Context<Self>) {
        let Some(core) = self.core.as_mut() else { return };
        let mut again = false;
        for subscriber in self.subscribers.values_mut() {
            match subscriber.tell(core) {
                Ok(told) => again |= told == DeliveryOutcome::Again,
                Err(error) => return self.fail(&error, ctx),
            }
        }
        core.forget_told(self.subscribers.values());
        if again && !self.tell_due {
            self.tell_due = true;
            ctx.run_later(TELL_AGAIN, |actor, ctx| {
                actor.tell_due = false;
                actor.tell(ctx);
            });
        }
    }
}

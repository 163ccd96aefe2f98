//! The quorum's actor delivers the committed log to its subscribers.

use std::time::Duration;

use actix::{AsyncContext, Context};

use crate::actor::QuorumActor;
use crate::subscriber::{DeliveryOutcome, Subscriber};

/// The retry delay for a subscriber whose mailbox was full.
const DELIVERY_RETRY: Duration = Duration::from_millis(5);

impl QuorumActor {
    /// Picks up new and restarted subscriptions.
    pub(crate) fn resubscribe(&mut self) {
        let wanted = self.quorum.0.subscriptions.lock().clone();
        self.subscribers.retain(|name, _| wanted.contains_key(name));
        for (name, subscription) in wanted {
            let incarnation = self.subscribers.get(&name).map(|subscriber| subscriber.incarnation);
            if incarnation != Some(subscription.incarnation) {
                self.subscribers
                    .insert(name, Subscriber::new(subscription.port, subscription.incarnation));
            }
        }
    }

    /// Restarts every subscriber from a loaded image.
    pub(crate) fn restart_subscribers(&mut self) {
        self.subscribers.values_mut().for_each(Subscriber::restart);
    }

    /// Delivers the outstanding events to all subscribers, and schedules a retry if one of them
    /// could not take everything.
    pub(crate) fn deliver_events(&mut self, ctx: &mut Context<Self>) {
        let Some(core) = self.core.as_mut() else { return };
        let mut needs_retry = false;
        for subscriber in self.subscribers.values_mut() {
            match subscriber.deliver_events(core) {
                Ok(outcome) => needs_retry |= outcome == DeliveryOutcome::Again,
                Err(error) => return self.fail(&error, ctx),
            }
        }
        core.trim_caches(self.subscribers.values());

        if needs_retry && !self.is_delivery_scheduled {
            self.is_delivery_scheduled = true;
            ctx.run_later(DELIVERY_RETRY, |actor, ctx| {
                actor.is_delivery_scheduled = false;
                actor.deliver_events(ctx);
            });
        }
    }
}

//! Panics and long waits planted by tests, at named points of the actors.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

struct Planted {
    point: &'static str,
    name: String,
    left: usize,
}

static PLANTED: Mutex<Vec<Planted>> = Mutex::new(Vec::new());

/// The next `times` passes of `point` by who is called `name` panic.
pub fn plant(point: &'static str, name: impl Into<String>, times: usize) {
    PLANTED.lock().push(Planted { point, name: name.into(), left: times });
}

/// A point that nobody passes while this lives.
pub struct Held {
    point: &'static str,
    name: &'static str,
}

/// The held actors, and whether each has reached its hold point.
static HELD: Mutex<Vec<(&str, &str, bool)>> = Mutex::new(Vec::new());
static RELEASED: Condvar = Condvar::new();

/// Has `name` wait when it comes to `point`, with its whole thread: for work that is done aside.
pub fn hold(point: &'static str, name: &'static str) -> Held {
    HELD.lock().push((point, name, false));
    Held { point, name }
}

impl Held {
    /// Waits until it is there.
    pub async fn reached(&self) {
        while !HELD.lock().contains(&(self.point, self.name, true)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        HELD.lock().retain(|(point, name, _)| (*point, *name) != (self.point, self.name));
        RELEASED.notify_all();
    }
}

/// A point where a panic may be planted, or a wait.
pub fn pass(point: &str, name: &str) {
    let mut held = HELD.lock();
    while let Some(one) = held.iter_mut().find(|one| (one.0, one.1) == (point, name)) {
        one.2 = true;
        RELEASED.wait(&mut held);
    }
    drop(held);
    let found = PLANTED
        .lock()
        .iter_mut()
        .find(|planted| planted.point == point && planted.name == name && planted.left > 0)
        .map(|planted| planted.left -= 1);
    assert!(found.is_none(), "planted at {point} of {name}");
}

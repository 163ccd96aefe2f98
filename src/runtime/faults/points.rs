//! Panics and long waits planted by tests, at named points of the actors.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A panic that waits for the actor `name` at `point`.
struct Planted {
    point: &'static str,
    name: String,
    /// How many more times the actor panics there.
    left: usize,
}

static PLANTED: Mutex<Vec<Planted>> = Mutex::new(Vec::new());

/// Makes the actor `name` panic the next `times` times that it passes `point`.
pub fn plant(point: &'static str, name: impl Into<String>, times: usize) {
    PLANTED.lock().push(Planted { point, name: name.into(), left: times });
}

/// Blocks an actor at a point until this is dropped.
pub struct HoldGuard {
    point: &'static str,
    name: &'static str,
}

/// The held actors, and whether each has reached its hold point.
static HELD: Mutex<Vec<(&str, &str, bool)>> = Mutex::new(Vec::new());
static RELEASED: Condvar = Condvar::new();

/// Blocks the whole thread of `name` when it reaches `point`. Meant for work on background threads.
pub fn hold(point: &'static str, name: &'static str) -> HoldGuard {
    HELD.lock().push((point, name, false));
    HoldGuard { point, name }
}

impl HoldGuard {
    /// Waits until the held actor has reached its hold point.
    pub async fn reached(&self) {
        while !HELD.lock().contains(&(self.point, self.name, true)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        HELD.lock().retain(|(point, name, _)| (*point, *name) != (self.point, self.name));
        RELEASED.notify_all();
    }
}

/// A fault injection point: panics or blocks if a test has planted that for `point` and the actor `name`.
pub fn pass(point: &str, name: &str) {
    let mut held = HELD.lock();
    while let Some((_, _, is_reached)) = held
        .iter_mut()
        .find(|(held_point, held_name, _)| *held_point == point && *held_name == name)
    {
        *is_reached = true;
        RELEASED.wait(&mut held);
    }
    drop(held);

    let mut panics = false;
    if let Some(planted) = PLANTED
        .lock()
        .iter_mut()
        .find(|planted| planted.point == point && planted.name == name && planted.left > 0)
    {
        planted.left -= 1;
        panics = true;
    }
    assert!(!panics, "panic planted at {point} of {name}");
}

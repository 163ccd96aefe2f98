//! Tests of the share partition's state machine: golden scripts, and random histories with failures.

mod cost;
mod driver;
mod model;
mod scripts;

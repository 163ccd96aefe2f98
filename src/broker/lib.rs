//! The broker's part in the cluster: its registration, its heartbeats, and the publishing of new metadata.
//!
//! # Reading order
//!
//! 1. [`lifecycle`], which is pure, and [`lifecycle_actor`], which runs it: from the first registration to the last
//!    heartbeat.
//! 2. [`publisher_actor`]: turns the committed log into the image that all parts of the node use. [`settings`] applies
//!    dynamic settings, and [`snapshots`] decides when a snapshot is due.
//! 3. [`in_sync_actor`] proposes in-sync sets for the partitions that this broker leads. [`assignments_actor`] reports
//!    the log directories of its replicas.
//! 4. [`registrar`], which is pure, and [`registrar_actor`]: the registration of a controller.
//!
//! Requests to the controller go through [`ControllerClient`](vltava_controller::client::ControllerClient).
//!
//! # How a broker starts and stops
//!
//! ```text
//! NotRunning
//!     ▼
//! Starting                    registers, and reads the log up to its own registration
//!     ▼
//! Recovery                    caught up: its partitions are started
//!     ▼
//! Running                     unfenced: listeners serve
//!     ▼
//! PendingControlledShutdown   its leaderships move away
//!     ▼
//! ShuttingDown                it may stop
//! ```
//!
//! The lifecycle follows Kafka's `BrokerLifecycleManager`. Clients rely on the order: a broker that accepts connections
//! has all its partitions, and no client is sent to a broker that is stopping.
//!
//! # Invariants
//!
//! * Settings take effect before the image that contains them is published.
//! * The partitions apply an image before it is published. The coordinators learn of it afterwards, and the lifecycle
//!   last, because it reports that the broker is ready. So a client that reads of a new leader can use it at once.
//! * All subscribers see images in order. A slow subscriber gets one image for all that it missed, and never the same
//!   one twice.

pub mod assignments_actor;
pub mod healer_reports;
pub mod in_sync_actor;
mod in_sync_changes;
pub mod lifecycle;
pub mod lifecycle_actor;
pub mod publisher_actor;
mod registrar;
pub mod registrar_actor;
mod report;
pub mod settings;
mod snapshots;

#[cfg(test)]
mod tests;

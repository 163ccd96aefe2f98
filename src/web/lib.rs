//! The servers of HTTP: the console, and the listener of the schema registry.

use vltava_cluster::security;
use vltava_network::{client, http, sasl, tls, transport};
use vltava_protocol::{clock, error, principal, random, types, wire};
use vltava_registry::registry;
use vltava_requests::{api, audit, net};
use vltava_runtime::{blocking, config, metrics, supervision};

// The cluster in a browser.
pub mod console;

// The listener of the schema registry, and its logins.
pub mod gateway;

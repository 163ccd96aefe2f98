//! The servers of HTTP: the console, and the listener of the schema registry, which also serves records.

// The futures of the consumer are nested deeply.
#![recursion_limit = "256"]

use vltava_cluster::{metadata, security};
use vltava_formats::{catalog, schema};
use vltava_network::{client, http, sasl, tls, transport};
use vltava_protocol::{clock, der, error, java, principal, random, types, wire};
use vltava_registry::registry;
use vltava_requests::api;
use vltava_runtime::{config, metrics, supervision, together};

// The way into the node over HTTP: logins, and each user's share.
pub mod door;

// Groups with their members, and the schemas of a user: for the console and for `rest`.
mod local_registry;
mod members;

// The cluster in a browser.
pub mod console;

// Records and administration over HTTP.
pub mod rest;

// The listener of the schema registry.
pub mod gateway;

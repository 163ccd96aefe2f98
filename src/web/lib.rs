//! The console: the cluster in a browser.

use vltava_cluster::security;
use vltava_network::{client, http, sasl, tls, transport};
use vltava_protocol::{clock, error, random, types, wire};
use vltava_requests::net;
use vltava_runtime::{blocking, config, supervision};

// The cluster in a browser.
pub mod console;

//! The options with which tools reach a cluster.

use crate::help::{Opt, Section, opt};

pub(super) const SERVER: Opt =
    opt("--bootstrap-server -b HOST:PORT", "The brokers to connect to, separated by commas.");
pub(super) const CONTROLLER: Opt =
    opt("--bootstrap-controller HOST:PORT", "The controllers to connect to, instead of brokers.");
pub(super) const CLIENT_FILE: Opt = opt(
    "--command-config FILE",
    "A file of client properties, such as the settings for TLS and SASL.",
);
pub(super) const CLIENT_FILE_C: Opt = CLIENT_FILE.written("--command-config -c FILE");
pub(super) const JSON: Opt =
    opt("--json", "Print the list or the description as one JSON array, for programs.");

pub(super) const CONNECTION: Section = ("Connection", &[SERVER.required(), CLIENT_FILE]);

/// For the tools that Kafka does not have.
pub(super) const OWN_CONNECTION: Section = ("Connection", &[SERVER.required(), CLIENT_FILE_C]);

/// For the tools that controllers answer too.
pub(super) const ANY_CONNECTION: Section =
    ("Connection", &[SERVER.one_of("address"), CONTROLLER.one_of("address"), CLIENT_FILE]);

/// For producers and consumers.
pub(super) const CLIENT_CONNECTION: Section = (
    "Connection",
    &[
        SERVER.required(),
        CLIENT_FILE,
        opt(
            "--command-property K=V",
            "A client property, which overrides the file of --command-config. May be repeated.",
        ),
    ],
);

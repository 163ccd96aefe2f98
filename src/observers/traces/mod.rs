//! Traces: a span for each request, sent to a collector by OpenTelemetry's protocol (OTLP) over HTTP.
//!
//! The program has this module if it is built with the feature `otel`, and it does nothing until the environment names
//! a collector ([`settings`]). A request never waits for it: spans are dropped, and counted, if the collector is too
//! slow. Where requests are not sampled, each costs one atomic addition.

mod encode;
mod exporter;
mod protobuf;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;

use exporter::Exporter;
use settings::Settings;
use vltava_metrics::RequestTimings;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;

/// One exporter for the whole process, because it is configured by the process's environment.
static EXPORTER: OnceLock<Exporter> = OnceLock::new();

/// The attributes of a traced request.
#[derive(Clone, Debug)]
pub struct Asked {
    /// Kafka's name of the API.
    pub api: &'static str,
    /// The version of the request.
    pub version: i16,
    /// The client id in its header.
    pub client_id: Option<Arc<str>>,
    /// The identity of the peer.
    pub principal: Principal,
    /// The address of the peer.
    pub peer: IpAddr,
}

/// An answered request.
#[derive(Clone, Debug)]
struct Span {
    asked: Box<Asked>,
    began: Instant,
    took: RequestTimings,
    /// The first error in the response.
    error: Option<ErrorCode>,
}

/// Starts the exporter if the environment variables ask for traces, and returns the collector's
/// address in that case.
///
/// # Errors
/// The error names the invalid variable.
pub fn start(variables: &BTreeMap<String, String>) -> Result<Option<String>, String> {
    let Some(settings) = Settings::read(variables)? else { return Ok(None) };
    let address = settings.url.to_string();
    // A second start in one process (in tests) keeps the first exporter.
    let _ = EXPORTER.set(Exporter::start(settings)?);
    Ok(Some(address))
}

/// Fails if [`start`] would refuse these environment variables.
pub fn check(variables: &BTreeMap<String, String>) -> Result<(), String> {
    Settings::read(variables).map(drop)
}

/// Starts tracing a request. Returns `None` if it is not sampled, without calling `asked`.
pub fn begin(asked: impl FnOnce() -> Asked) -> Option<Box<Asked>> {
    EXPORTER.get()?.samples().then(|| Box::new(asked()))
}

/// Sends the span of an answered request. `errors` are the error codes in the response, with their counts.
pub fn end(asked: Box<Asked>, began: Instant, took: RequestTimings, errors: &[(i16, u32)]) {
    let error = errors
        .iter()
        .filter_map(|(code, _)| ErrorCode::from_code(*code))
        .find(|code| code.is_error());
    if let Some(exporter) = EXPORTER.get() {
        exporter.send(Span { asked, began, took, error });
    }
}

/// Sends the last spans, and waits for that a few seconds at most.
pub fn stop() {
    if let Some(exporter) = EXPORTER.get() {
        exporter.flush();
    }
}

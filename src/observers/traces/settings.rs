//! The usual variables of OpenTelemetry (`OTEL_…`), as far as they concern traces over HTTP. Pure.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use vltava_network::http::{Url, unescaped};
use vltava_protocol::types::list_items;

type Map = BTreeMap<String, String>;

/// Where the spans go, and how.
#[derive(Debug, PartialEq)]
pub(super) struct Settings {
    pub(super) url: Url,
    /// The `ssl.…` settings for the collector.
    pub(super) tls: Map,
    pub(super) headers: Vec<(String, String)>,
    /// Whether exports are in protobuf, and not in JSON.
    pub(super) is_protobuf: bool,
    /// How long an export may take.
    pub(super) timeout: Duration,
    /// How long a span may wait for others to fill a batch.
    pub(super) delay: Duration,
    /// The most spans in one export, and in the queue.
    pub(super) batch_max: usize,
    pub(super) queue_max: usize,
    /// The share of the requests that are traced, from 0 to 1.
    pub(super) share: f64,
    /// The OpenTelemetry resource attributes that describe this process.
    pub(super) resource: Vec<(String, String)>,
}

/// The variables of the environment.
struct Variables<'a>(&'a Map);

impl<'a> Variables<'a> {
    /// The trimmed value of a variable. An empty one counts as not set.
    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
    }

    /// The exporter's setting `name`. The variable that is specific to traces takes precedence.
    fn otlp(&self, name: &str) -> Option<&'a str> {
        self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
            .or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{name}")))
    }

    fn number(&self, name: &str, default: u64) -> Result<u64, String> {
        number(self.get(name), name, default)
    }

    /// A number of spans, which is at least 1.
    fn size(&self, name: &str, default: u64) -> Result<usize, String> {
        Ok(usize::try_from(self.number(name, default)?.max(1)).unwrap_or(usize::MAX))
    }

    /// Whether traces are asked for: by the choice of the exporter, or else by an endpoint.
    fn is_tracing_enabled(&self) -> Result<bool, String> {
        if self.get("OTEL_SDK_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true")) {
            return Ok(false);
        }
        match self.get("OTEL_TRACES_EXPORTER") {
            None => Ok(self.otlp("ENDPOINT").is_some()),
            Some("none") => Ok(false),
            Some(exporters) if list_items(exporters).any(|exporter| exporter == "otlp") => Ok(true),
            Some(other) => {
                Err(format!("OTEL_TRACES_EXPORTER={other}: only otlp and none are known"))
            }
        }
    }

    /// The collector's address. The general endpoint lacks the path for traces, which is added.
    fn collector_url(&self) -> Result<Url, String> {
        let address = match self.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            Some(whole) => whole.to_owned(),
            None => {
                let base =
                    self.get("OTEL_EXPORTER_OTLP_ENDPOINT").unwrap_or("http://localhost:4318");
                format!("{}/v1/traces", base.trim_end_matches('/'))
            }
        };
        Url::parse(&address).ok_or_else(|| {
            if address.contains('@') {
                // The URL may contain a password, which the log must not show.
                "OTEL_EXPORTER_OTLP_ENDPOINT cannot have a user: credentials go into \
                 OTEL_EXPORTER_OTLP_HEADERS"
                    .to_owned()
            } else {
                format!(
                    "OTEL_EXPORTER_OTLP_ENDPOINT: {address} is not an HTTP address: use \
                     http(s)://HOST[:PORT]"
                )
            }
        })
    }
}

impl Settings {
    /// Reads the settings from the environment variables. Returns `None` if tracing is disabled or
    /// not configured.
    pub(super) fn read(variables: &Map) -> Result<Option<Self>, String> {
        let variables = Variables(variables);
        if !variables.is_tracing_enabled()? {
            return Ok(None);
        }
        if variables.otlp("PROTOCOL") == Some("grpc") {
            return Err(
                "OTEL_EXPORTER_OTLP_PROTOCOL=grpc is not supported: traces are sent over HTTP, usually to port 4318"
                    .to_owned(),
            );
        }
        let url = variables.collector_url()?;
        let headers = pairs(variables.otlp("HEADERS").unwrap_or_default());
        let allows_plaintext =
            variables.otlp("INSECURE").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        if !headers.is_empty() && url.is_exposed() && !allows_plaintext {
            return Err(format!(
                "OTEL_EXPORTER_OTLP_HEADERS would go to {} in clear text. Use https://, or set \
                 OTEL_EXPORTER_OTLP_INSECURE=true to allow it",
                url.host_name()
            ));
        }

        // The collector's certificate authority, in the form of Kafka's TLS settings.
        let mut tls = Map::new();
        if let Some(file) = variables.otlp("CERTIFICATE") {
            tls.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
            tls.insert("ssl.truststore.location".to_owned(), file.to_owned());
        }

        let timeout_ms = number(variables.otlp("TIMEOUT"), "OTEL_EXPORTER_OTLP_TIMEOUT", 10_000)?;
        // BSP stands for OpenTelemetry's batch span processor. The numbers are the defaults.
        let delay_ms = variables.number("OTEL_BSP_SCHEDULE_DELAY", 5_000)?;
        let batch_max = variables.size("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512)?;
        let queue_max = variables.size("OTEL_BSP_MAX_QUEUE_SIZE", 2_048)?.min(QUEUE_MAX);
        // The fraction of the requests that is traced.
        let share =
            share(variables.get("OTEL_TRACES_SAMPLER"), variables.get("OTEL_TRACES_SAMPLER_ARG"))?;

        Ok(Some(Self {
            url,
            tls,
            headers,
            is_protobuf: variables.otlp("PROTOCOL") == Some("http/protobuf"),
            timeout: Duration::from_millis(timeout_ms),
            delay: Duration::from_millis(delay_ms),
            batch_max,
            queue_max,
            share,
            resource: resource(&variables),
        }))
    }
}

/// The limit for the span queue. A longer queue would only delay the loss of spans.
const QUEUE_MAX: usize = 1 << 16;

fn number<T: FromStr>(text: Option<&str>, name: &str, default: T) -> Result<T, String> {
    let Some(text) = text else { return Ok(default) };
    text.parse().map_err(|_| format!("{name}={text} is not a number"))
}

/// The sampling ratio. Requests have no parent span, so parent-based samplers decide as for a root span.
fn share(sampler: Option<&str>, argument: Option<&str>) -> Result<f64, String> {
    let sampler = sampler.unwrap_or("always_on");
    match sampler.trim_start_matches("parentbased_") {
        "always_on" => Ok(1.0),
        "always_off" => Ok(0.0),
        "traceidratio" => {
            let share: f64 = number(argument, "OTEL_TRACES_SAMPLER_ARG", 1.0)?;
            if (0.0..=1.0).contains(&share) {
                Ok(share)
            } else {
                Err(format!("OTEL_TRACES_SAMPLER_ARG={share} is not from 0 to 1"))
            }
        }
        _ => Err(format!("OTEL_TRACES_SAMPLER={sampler} is not known")),
    }
}

/// Returns the resource attributes. `OTEL_SERVICE_NAME` overrides a `service.name` among them, and
/// the default name is `vltava`.
fn resource(variables: &Variables<'_>) -> Vec<(String, String)> {
    let mut resource = pairs(variables.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default());
    let name = variables.get("OTEL_SERVICE_NAME").map(str::to_owned);
    if name.is_some() || !resource.iter().any(|(key, _)| key == "service.name") {
        resource.retain(|(key, _)| key != "service.name");
        resource.push(("service.name".to_owned(), name.unwrap_or_else(|| "vltava".to_owned())));
    }
    resource
}

/// Parses `a=b,c=d%20e`. Anything that could end an HTTP header line is left out.
fn pairs(text: &str) -> Vec<(String, String)> {
    let plain = |text: &str| unescaped(text.trim()).replace(|letter: char| letter.is_control(), "");
    list_items(text)
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (plain(key), plain(value)))
        .filter(|(key, _)| !key.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>, String> {
        let variables =
            variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Settings::read(&variables.collect())
    }

    const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318/");

    #[test]
    fn traces_are_off_until_somebody_asks_for_them() {
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[ENDPOINT, ("OTEL_SDK_DISABLED", "true")]), Ok(None));
        assert_eq!(read(&[ENDPOINT, ("OTEL_TRACES_EXPORTER", "none")]), Ok(None));
        let settings = read(&[ENDPOINT]).expect("it is valid").expect("it is asked for");
        assert_eq!(settings.url.to_string(), "http://collector:4318/v1/traces");
        assert_eq!((settings.share, settings.batch_max, settings.queue_max), (1.0, 512, 2_048));
        assert_eq!(settings.resource, [("service.name".to_owned(), "vltava".to_owned())]);
    }

    #[test]
    fn variables_have_their_meaning_in_opentelemetry() {
        let settings = read(&[
            ENDPOINT,
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://other/x"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b%0d%0aHost: x, empty="),
            ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=old,zone=a"),
            ("OTEL_SERVICE_NAME", "orders"),
        ])
        .expect("it is valid")
        .expect("it is asked for");
        assert_eq!(
            (settings.url.to_string(), settings.share),
            ("https://other:443/x".to_owned(), 0.25)
        );
        assert_eq!(settings.headers[0], ("api-key".to_owned(), "a bHost: x".to_owned()));
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(settings.resource, [pair("zone", "a"), pair("service.name", "orders")]);
        for wrong in [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_TRACES_EXPORTER", "zipkin"),
            ("OTEL_TRACES_SAMPLER", "jaeger_remote"),
            ("OTEL_BSP_SCHEDULE_DELAY", "soon"),
        ] {
            let error = read(&[ENDPOINT, wrong]).expect_err(wrong.0);
            assert!(error.contains(wrong.0), "{error}");
        }
    }

    #[test]
    fn no_error_shows_a_password() {
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://ann:secret@collector:4318");
        let error = read(&[endpoint]).expect_err("it has a user");
        assert!(error.contains("OTEL_EXPORTER_OTLP_HEADERS") && !error.contains("secret"));
    }

    #[test]
    fn headers_reach_another_machine_in_clear_only_with_consent() {
        let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret");
        let error = read(&[ENDPOINT, headers]).expect_err("it has no TLS");
        assert!(error.contains("OTEL_EXPORTER_OTLP_INSECURE=true") && !error.contains("secret"));
        assert!(read(&[ENDPOINT, headers, ("OTEL_EXPORTER_OTLP_INSECURE", "true")]).is_ok());
        assert!(read(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://localhost:4318"), headers]).is_ok());
    }
}

//! The tools' producer: [`vltava_client::producer`] with Kafka's properties and Java's exceptions.
//! The properties are checked against each other as Kafka's client does.

use std::time::Duration;

use vltava_client::producer::{self, Partitioning, Producer};
use vltava_protocol::wire::compression::{Codec, Compression};
use vltava_tools::clients::client_config::{Client, ClientConfig, config_exception, invalid};
use vltava_tools::options::Exception;
use vltava_tools::tool::Properties;

/// Brokers detect duplicates only among a producer's last five batches of a partition.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;
const ROUND_ROBIN: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";

/// The checked settings of a tool's producer.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The client configuration, for connections.
    config: ClientConfig,
    /// The settings for the producer itself.
    pub(crate) writing: producer::Settings,
}

impl Settings {
    /// Reads and checks the producer's settings in `properties`. Missing settings get the defaults.
    ///
    /// The result has two forms: `config` with all of Kafka's settings, and `writing` with those
    /// for the producer of the client library.
    pub(crate) fn new(properties: &Properties) -> Result<Self, Exception> {
        let config = ClientConfig::new(Client::Producer, properties)?;
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
        let acks = match config.acks() {
            Some("0") => 0,
            Some("1") => 1,
            // `all` and `-1`.
            _ => -1,
        };
        let retries = u64::try_from(config.retries()).unwrap_or(0);
        let in_flight_max = size(config.max_in_flight_requests_per_connection());
        let idempotent = is_idempotent(&config, acks, retries, in_flight_max)?;
        let transactional_id = config.transactional_id().map(str::to_owned);
        if transactional_id.is_some() && !idempotent {
            let why = "transactional.id needs enable.idempotence=true.";
            return Err(config_exception(why.to_owned()));
        }

        let writing = producer::Settings {
            connection: config.connection("producer-1"),
            acks,
            idempotent,
            compression: compression(&config),
            retries,
            linger: config.linger(),
            batch_bytes: size(config.batch_size()),
            buffer_bytes: usize::try_from(config.buffer_memory()).unwrap_or(0),
            request_bytes_max: size(config.max_request_size()),
            in_flight_max,
            max_block: config.max_block(),
            delivery_timeout: delivery_timeout(&config)?,
            timeout_ms: i32::try_from(config.request_timeout().as_millis()).unwrap_or(i32::MAX),
            partitioning: partitioning(&config)?,
            transactional_id,
            transaction_timeout_ms: config.transaction_timeout_ms(),
            metadata_max_age: config.metadata_max_age(),
            send_now: false,
        };
        Ok(Self { config, writing })
    }

    /// Creates a producer for `topic`, without connecting yet.
    pub(crate) fn producer<T: Send + 'static>(self, topic: &str) -> Producer<T> {
        Producer::new(self.writing, topic, |connection, deadline| {
            self.config.cluster(connection, deadline)
        })
    }
}

/// Whether the producer is idempotent, which it is by default.
///
/// `retries=0`, or `acks` other than all, silently turns idempotence off, unless the user has
/// enabled it explicitly: then that is an error. Too many requests in flight are an error in either
/// case.
fn is_idempotent(
    config: &ClientConfig,
    acks: i16,
    retries: u64,
    in_flight_max: usize,
) -> Result<bool, Exception> {
    if !config.enable_idempotence() {
        return Ok(false);
    }
    if in_flight_max > IDEMPOTENT_IN_FLIGHT_MAX {
        return Err(config_exception(format!(
            "enable.idempotence allows {IDEMPOTENT_IN_FLIGHT_MAX} for max.in.flight.requests.per.connection, not \
             {in_flight_max}."
        )));
    }

    let is_explicit = config.is_given("enable.idempotence");
    let contradiction = if retries == 0 {
        Some("enable.idempotence needs retries above 0.")
    } else if acks != -1 {
        Some("enable.idempotence needs acks=all.")
    } else {
        None
    };
    match contradiction {
        Some(why) if is_explicit => Err(config_exception(why.to_owned())),
        Some(_) => Ok(false),
        None => Ok(true),
    }
}

/// Returns `delivery.timeout.ms`, which must leave time for one attempt. The default is raised if
/// necessary, but an explicit value that is too short is an error.
fn delivery_timeout(config: &ClientConfig) -> Result<Duration, Exception> {
    let attempt = config.linger().saturating_add(config.request_timeout());
    if config.delivery_timeout() < attempt && config.is_given("delivery.timeout.ms") {
        let why = "delivery.timeout.ms must cover linger.ms and request.timeout.ms together";
        return Err(config_exception(why.to_owned()));
    }
    Ok(config.delivery_timeout().max(attempt))
}

fn compression(config: &ClientConfig) -> Compression {
    let codec = config.compression_type().and_then(Codec::from_name).unwrap_or_default();
    let level = match codec {
        Codec::Gzip => Some(config.compression_gzip_level()).filter(|level| *level != -1),
        Codec::Zstd => Some(config.compression_zstd_level()),
        Codec::None | Codec::Snappy | Codec::Lz4 => None,
    };
    Compression { codec, level }
}

fn partitioning(config: &ClientConfig) -> Result<Partitioning, Exception> {
    match config.partitioner_class().unwrap_or_default() {
        "" if config.partitioner_ignore_keys() => Ok(Partitioning::Sticky),
        "" => Ok(Partitioning::ByKey),
        ROUND_ROBIN => Ok(Partitioning::RoundRobin),
        class => {
            let why = format!("Class {class} could not be found.");
            Err(invalid("partitioner.class", class, &why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Result<Settings, Exception> {
        let pairs = text
            .split_whitespace()
            .chain(["bootstrap.servers=127.0.0.1:1"])
            .filter_map(|pair| pair.split_once('='));
        Settings::new(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn values_and_defaults() {
        let settings =
            settings("acks=1 linger.ms=0 compression.type=zstd compression.zstd.level=7");
        let settings = settings.expect("it makes sense").writing;
        assert_eq!((settings.acks, settings.idempotent), (1, false));
        assert_eq!(settings.compression, Compression { codec: Codec::Zstd, level: Some(7) });
        assert_eq!((settings.linger, settings.batch_bytes), (Duration::ZERO, 16_384));
    }

    #[test]
    fn idempotence_is_the_default_and_conflicting_settings_are_refused() {
        let is_idempotent = |text| settings(text).map(|settings| settings.writing.idempotent);
        for text in ["", "enable.idempotence=TRUE", "transactional.id=t"] {
            assert_eq!(is_idempotent(text), Ok(true), "{text}");
        }
        for text in ["enable.idempotence=False", "retries=0", "acks=0"] {
            assert_eq!(is_idempotent(text), Ok(false), "{text}");
        }
        let many = "max.in.flight.requests.per.connection=6";
        for (text, why) in [
            ("enable.idempotence=true acks=1", "enable.idempotence needs acks=all"),
            ("enable.idempotence=true retries=0", "enable.idempotence needs retries"),
            ("transactional.id=t retries=0", "transactional.id needs"),
            (many, "enable.idempotence allows 5"),
        ] {
            let says = is_idempotent(text).expect_err("it is refused").message;
            assert!(says.starts_with(why), "{text}: {says}");
        }
        assert_eq!(is_idempotent(&format!("{many} enable.idempotence=false")), Ok(false));
    }

    #[test]
    fn the_delivery_timeout_covers_one_attempt() {
        let timeout =
            |text| settings(text).map(|settings| settings.writing.delivery_timeout.as_secs());
        assert_eq!(timeout("linger.ms=200000"), Ok(230));
        let thrown = timeout("delivery.timeout.ms=100").expect_err("it is too short");
        assert!(thrown.message.starts_with("delivery.timeout.ms must cover linger.ms and"));
    }

    #[test]
    fn partitioners() {
        let partitioning = |text| settings(text).map(|settings| settings.writing.partitioning);
        assert_eq!(partitioning("partitioner.ignore.keys=true"), Ok(Partitioning::Sticky));
        let round_robin = format!("partitioner.class={ROUND_ROBIN}");
        assert_eq!(partitioning(&round_robin), Ok(Partitioning::RoundRobin));
        assert!(partitioning("partitioner.class=my.Own").is_err());
    }
}

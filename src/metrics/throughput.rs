//! The bytes per second that go in and out, averaged over fifteen minutes as by Kafka's meters.
//!
//! Prometheus computes rates from the counters. These series are for programs that read a node
//! directly and keep no history, such as Kafbat UI. They are computed when a node is scraped, so
//! they cost nothing on the path of a record.

use std::fmt::Display;

use parking_lot::Mutex;

use crate::{Column, Table};
use vltava_protocol::types::Millis;

/// The time in which the weight of a past rate falls to 1/e.
const WINDOW_MS: f64 = 15.0 * 60_000.0;
/// Kafka's names of the two meters, which are the values of the label `name`.
const NAMES: [&str; 2] = ["BytesInPerSec", "BytesOutPerSec"];

pub(super) const COLUMNS: &[Column] = &[(
    "kafka_server_brokertopicmetrics_fifteenminuterate",
    "Bytes per second from producers or to consumers, averaged over fifteen minutes.",
)];

/// What the last scrape has left for the next. Each pair is for bytes in and bytes out.
#[derive(Debug)]
struct Scraped {
    first_at: Millis,
    last_at: Millis,
    bytes: [u64; 2],
    rates: [f64; 2],
}

/// The average rates of one topic, or of all topics.
#[derive(Debug, Default)]
pub(super) struct Throughput(Mutex<Option<Scraped>>);

impl Throughput {
    /// Takes the counts of `bytes` in and out at a scrape, and returns their rates per second. The
    /// rates are 0 at the first scrape.
    fn update(&self, bytes: [u64; 2], now: Millis) -> [f64; 2] {
        let mut scraped = self.0.lock();
        let scraped =
            scraped.get_or_insert(Scraped { first_at: now, last_at: now, bytes, rates: [0.0; 2] });
        if now <= scraped.last_at {
            return scraped.rates;
        }

        // In the first minutes, take the plain average, so that a rate need not creep up from 0.
        let passed_ms = (now - scraped.last_at) as f64;
        let share_of_all_time = passed_ms / (now - scraped.first_at) as f64;
        let weight = share_of_all_time.max(1.0 - (-passed_ms / WINDOW_MS).exp());

        for (direction, rate) in scraped.rates.iter_mut().enumerate() {
            let added = bytes[direction].saturating_sub(scraped.bytes[direction]);
            *rate += weight * (added as f64 * 1e3 / passed_ms - *rate);
        }
        scraped.last_at = now;
        scraped.bytes = bytes;
        scraped.rates
    }

    /// Adds the rows of `topic`, or of all topics, to `table`. A topic gets no row for a direction
    /// in which it has had no traffic, so that idle topics do not make scrapes larger.
    pub(super) fn add_rows(
        &self,
        table: &mut Table,
        topic: Option<&str>,
        bytes: [u64; 2],
        now: Millis,
    ) {
        for (direction, rate) in self.update(bytes, now).into_iter().enumerate() {
            let name: (&str, &dyn Display) = ("name", &NAMES[direction]);
            match topic {
                None => table.add(&[name], [Some(rate)]),
                Some(_) if bytes[direction] == 0 => {}
                Some(topic) => table.add(&[name, ("topic", &topic)], [Some(rate)]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_right_from_the_second_scrape_and_fades_in_silence() {
        let throughput = Throughput::default();
        assert_eq!(throughput.update([5_000, 0], 0), [0.0, 0.0]);
        assert_eq!(throughput.update([8_000, 300], 30_000), [100.0, 10.0]);
        assert_eq!(throughput.update([8_000, 300], 30_000), [100.0, 10.0]);
        assert_eq!(throughput.update([365_000, 36_000], 3_600_000), [100.0, 10.0]);
        assert_eq!(throughput.update([365_000, 36_000], 4_500_000).map(f64::round), [37.0, 4.0]);
    }
}

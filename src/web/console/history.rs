//! The counters of the last hour, for the plots of a page that has just been opened. Pure.
//!
//! The history has all topics and groups. A user gets only sums of those that are in the user's own counters now.

use std::collections::{BTreeMap, VecDeque};

use serde::Deserialize;
use serde_json::{Value, json};

use super::counters::Counters;
use vltava_protocol::types::{Millis, Offset};

/// How long a sample is kept.
const KEPT_MS: Millis = 60 * 60 * 1000;
/// Beyond this size the oldest samples are dropped, so that the plots get shorter but stay right.
const BYTES_MAX: usize = 16 << 20;
/// The memory of a series besides its names and its changes.
const SERIES_BYTES: usize = 200;

/// Names a series: `(None, topic)` for a topic's records, `(Some(group), topic)` for a group's lag.
type Name = (Option<String>, String);
/// The time from which a counter has a value; none while it is unknown. A counter that stays the same takes no room.
type Change = (Millis, Option<Offset>);

#[derive(Default)]
pub(super) struct History {
    /// The time of each sample, and whether the coordinators have answered for it.
    samples: VecDeque<(Millis, bool)>,
    series: BTreeMap<Name, Vec<Change>>,
}

#[derive(Deserialize)]
pub(super) struct Asked {
    /// `records`, `lag`, `topic:NAME` or `lag:GROUP`.
    series: String,
}

impl History {
    /// Adds a sample, and drops those that are too old. `has_lags` is false if the coordinators did
    /// not answer, so that `counters` lacks the groups.
    pub(super) fn add(&mut self, now_ms: Millis, counters: Counters, has_lags: bool) {
        // A series is named by its group and its topic. Without a group it counts the topic's
        // records, and with one it is the group's lag there.
        let records = counters.topics.into_iter().map(|(topic, sum)| ((None, topic), sum));
        let lags = counters.groups.into_iter().flat_map(|(group, lags)| {
            lags.into_iter()
                .map(move |(topic, lag)| ((Some(group.clone()), topic), lag.map(|lag| lag.records)))
        });

        // A series stores only the changes of its value. One that the sample lacks belongs to a
        // deleted topic or group, and is dropped.
        let mut old = std::mem::take(&mut self.series);
        for (name, value) in records.chain(lags) {
            let mut changes = old.remove(&name).unwrap_or_default();
            if changes.last().is_none_or(|(_, last)| *last != value) {
                // Grow by just one entry and not by doubling, since the history's memory is
                // limited.
                changes.reserve_exact(1);
                changes.push((now_ms, value));
            }
            self.series.insert(name, changes);
        }

        // If the lags are merely unknown this time, the series of the groups stay.
        if !has_lags {
            self.series.extend(old.into_iter().filter(|((group, _), _)| group.is_some()));
        }

        self.samples.push_back((now_ms, has_lags));
        while self.samples.front().is_some_and(|(time_ms, _)| now_ms - time_ms > KEPT_MS)
            || self.bytes() > BYTES_MAX
        {
            self.drop_oldest();
        }
    }

    fn bytes(&self) -> usize {
        self.series
            .iter()
            .map(|((group, topic), changes)| {
                let names = group.as_ref().map_or(0, String::len) + topic.len();
                SERIES_BYTES + names + changes.capacity() * size_of::<Change>()
            })
            .sum()
    }

    /// Drops the oldest sample. Each series keeps the change that is in effect at the next sample.
    fn drop_oldest(&mut self) {
        self.samples.pop_front();
        let Some((oldest, _)) = self.samples.front() else { return self.series.clear() };
        for changes in self.series.values_mut() {
            changes
                .drain(..changes.partition_point(|(since, _)| since <= oldest).saturating_sub(1));
            changes.shrink_to_fit();
        }
    }

    /// Returns the points of a plot, each as its age in ms and its value, which is the sum of the
    /// series asked for. `visible` is the user's own response to `counters`: series that it lacks
    /// are left out, because the user may not see them.
    pub(super) fn points(&self, asked: &Asked, visible: &Value, now_ms: Millis) -> Value {
        // The page asks for `lag` or for records, of everything, or after a colon of one group or
        // topic.
        let (kind, only) = match asked.series.split_once(':') {
            Some((kind, name)) => (kind, Some(name)),
            None => (&*asked.series, None),
        };
        let is_lag = kind == "lag";
        let summed_series: Vec<_> = self
            .series
            .iter()
            .filter(|((group, topic), _)| {
                let visible_topics =
                    group.as_ref().map_or(&visible["topics"], |group| &visible["groups"][group]);
                group.is_some() == is_lag
                    && only.is_none_or(|only| only == group.as_ref().unwrap_or(topic))
                    && visible_topics.get(topic).is_some()
            })
            .collect();

        let point = |(time_ms, has_lags): &(Millis, bool)| {
            // The value of a series at that time is its last change until then.
            let mut values = summed_series
                .iter()
                .filter_map(|(_, changes)| {
                    changes[..changes.partition_point(|(since, _)| since <= time_ms)].last()
                })
                .map(|(_, value)| *value)
                .peekable();
            // The plot of one topic or group begins when that does.
            if only.is_some() && values.peek().is_none() {
                return None;
            }
            // One unknown value makes the sum unknown.
            let sum = values.try_fold(0, |sum: Offset, value| Some(sum.saturating_add(value?)));
            let sum = if is_lag && !has_lags { None } else { sum };
            Some(json!([now_ms - time_ms, sum]))
        };
        json!({"points": self.samples.iter().filter_map(point).collect::<Value>()})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::lag::Lag;

    const MINUTE: Millis = 60_000;

    /// Topics with their records, each of which the group `g` has still to read.
    fn counters(topics: &[(&str, Option<Offset>)]) -> Counters {
        let topics: BTreeMap<_, _> =
            topics.iter().map(|(name, sum)| ((*name).into(), *sum)).collect();
        let lag = |sum: Option<Offset>| sum.map(|records| Lag { records, ..Lag::default() });
        let lags = topics.iter().map(|(name, sum)| (String::clone(name), lag(*sum))).collect();
        Counters { topics, groups: [("g".to_owned(), lags)].into() }
    }

    fn values(history: &History, series: &str, visible: &[&str]) -> Value {
        let visible: Vec<_> = visible.iter().map(|name| (*name, None)).collect();
        let asked = Asked { series: series.to_owned() };
        let points = history.points(&asked, &counters(&visible).to_json(), 0);
        points["points"].as_array().into_iter().flatten().map(|point| point[1].clone()).collect()
    }

    #[test]
    fn a_plot_has_only_the_topics_that_its_user_sees() {
        let mut history = History::default();
        history.add(0, counters(&[("a", Some(1))]), true);
        history.add(1, counters(&[("a", Some(1)), ("secret", Some(50))]), true);
        history.add(2, counters(&[("a", Some(3)), ("secret", None)]), true);
        for series in ["records", "lag", "lag:g"] {
            assert_eq!(values(&history, series, &["a", "secret"]), json!([1, 51, null]));
            assert_eq!(values(&history, series, &["a"]), json!([1, 1, 3]));
        }
        assert_eq!(values(&history, "topic:secret", &["secret"]), json!([50, null]));
        assert_eq!(values(&history, "topic:secret", &["a"]), json!([]));
    }

    #[test]
    fn silent_coordinators_leave_a_gap_in_the_lag() {
        let mut history = History::default();
        let whole = || counters(&[("a", Some(4))]);
        history.add(0, whole(), true);
        history.add(1, Counters { groups: BTreeMap::new(), ..whole() }, false);
        history.add(2, whole(), true);
        assert_eq!(values(&history, "lag", &["a"]), json!([4, null, 4]));
        assert_eq!(values(&history, "records", &["a"]), json!([4, 4, 4]));
    }

    #[test]
    fn an_hour_is_kept_and_an_idle_topic_takes_no_room_for_it() {
        let mut history = History::default();
        for minute in 0..200 {
            let sample = counters(&[("busy", Some(minute)), ("idle", Some(7))]);
            history.add(minute * MINUTE, sample, true);
        }
        assert_eq!(values(&history, "topic:busy", &["busy"]), Value::from_iter(139..200));
        assert_eq!(values(&history, "topic:idle", &["idle"]), json!(vec![7; 61]));
        assert_eq!(history.series.values().map(Vec::len).collect::<Vec<_>>(), [61, 1, 61, 1]);
    }

    #[test]
    fn too_many_series_shorten_the_plots() {
        // The topic's name is in two series, and leaves room for ten changes in each.
        let name = "t".repeat(BYTES_MAX / 2 - SERIES_BYTES - 10 * size_of::<Change>() - 1);
        let mut history = History::default();
        (0..12).for_each(|at| history.add(at, counters(&[(&name, Some(at))]), true));
        assert_eq!(values(&history, "records", &[&name]), Value::from_iter(2..12));
        history.add(12, counters(&[(&name, Some(12)), ("more", None), ("most", None)]), true);
        assert_eq!((history.bytes(), history.samples.len()), (0, 0));
    }
}

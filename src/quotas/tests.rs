//! Quotas with a manual clock: the levels, and the accuracy.

use std::collections::BTreeMap;

use crate::sensors::Sensors;
use crate::*;
use vltava_metadata::quotas::QuotaEntity;
use vltava_protocol::error::ErrorCode;

fn entity(text: &str) -> QuotaEntity {
    let parts = text.split(' ').map(|part| {
        let (kind, name) = part.split_once('=').expect("type=name");
        (kind.to_owned(), (name != "*").then(|| name.to_owned()))
    });
    parts.collect::<BTreeMap<_, _>>()
}

fn quotas(limits: &[(&str, &str, f64)]) -> Arc<Quotas> {
    let mut image = ClientQuotasImage::default();
    for (client, key, value) in limits {
        image.set(&entity(client), key, Some(*value));
    }
    let quotas = Quotas::new(QuotaSettings::default());
    quotas.update(&image);
    quotas
}

fn named(user: &'static str, client_id: &'static str) -> Client<'static> {
    Client { user, client_id }
}

#[test]
fn shared_limits_replace_those_of_users() {
    let quotas = Quotas::new(QuotaSettings::default());
    quotas.share(SharedLimits { limits: [Some(1_000.0), None, None], excluded: vec!["x".into()] });
    let mut image = ClientQuotasImage::default();
    image.set(&entity("user=a"), "consumer_byte_rate", Some(1.0));
    quotas.update(&image);
    let produce = |user| quotas.record(Kind::Produce, named(user, user), 1_000.0, 0);
    assert_eq!(["a", "x", "b", "c"].map(produce), [0, 0, 1_000, 2_000]);
    assert!(!quotas.enabled(Kind::Fetch) && !quotas.is_stopped(named("a", "")));
    quotas.stop_producers(true);
    assert!(quotas.is_stopped(named("a", "")) && !quotas.is_stopped(named("x", "")));
}

#[test]
fn the_narrowest_of_eight_levels_holds() {
    let all = [
        ("user=u client-id=c", 1.0),
        ("user=u client-id=*", 2.0),
        ("user=u", 3.0),
        ("user=* client-id=c", 4.0),
        ("user=* client-id=*", 5.0),
        ("user=*", 6.0),
        ("client-id=c", 7.0),
        ("client-id=*", 8.0),
    ];
    for first in 0..all.len() {
        let limits: Vec<_> = all[first..]
            .iter()
            .map(|(client, limit)| (*client, "producer_byte_rate", *limit))
            .collect();
        let limits = quotas(&limits);
        let found = limits.limits.load().find(Kind::Produce, named("u", "c"));
        assert_eq!(found.limit, Some(all[first].1), "{}", all[first].0);
        let whole = ["u/c", "u/c", "u/", "u/c", "u/c", "u/", "/c", "/c"][first];
        assert_eq!(format!("{}/{}", found.user, found.client_id), whole, "{}", all[first].0);
        assert!(!limits.enabled(Kind::Fetch) && limits.enabled(Kind::Produce));
    }
}

#[test]
fn without_a_quota_nothing_is_kept() {
    let none = quotas(&[("client-id=*", "producer_byte_rate", 1.0)]);
    assert_eq!(none.record(Kind::Fetch, named("u", "c"), 1e9, 0), 0);
    assert_eq!(none.sensors[Kind::Fetch as usize].len(), 0);
    none.update(&ClientQuotasImage::default());
    assert_eq!(none.record(Kind::Produce, named("u", "c"), 1e9, 0), 0);
    assert_eq!(none.burst(Kind::Produce, named("u", "c")), None);
}

#[test]
fn quotas_that_change_one_by_one_are_those_of_a_fresh_start() {
    let names =
        ["user=u", "user=u client-id=c", "user=u client-id=*", "user=*", "user=* client-id=c"];
    let names = [&names[..], &["client-id=c", "client-id=*", "user=v"]].concat();
    let addresses = ["ip=10.0.0.1", "ip=::ffff:10.0.0.1", "ip=*"];
    let mut keyed = Vec::from_iter(names.iter().map(|name| (*name, keys::PRODUCER_BYTE_RATE)));
    keyed.extend(addresses.map(|name| (name, keys::CONNECTION_CREATION_RATE)));

    let mut random = vltava_protocol::random::Random::new(1);
    let mut image = ClientQuotasImage::default();
    let mut changed = Limits::default();
    for step in 1..2_000 {
        let (name, key) = *random.choose(&keyed);
        image.set(&entity(name), key, (random.below(3) == 0).then_some(f64::from(step)));
        changed.update(&image);

        let mut fresh = Limits::default();
        fresh.update(&image);
        for client in [named("u", "c"), named("u", "d"), named("w", "c"), named("w", "")] {
            assert_eq!(changed.find(Kind::Produce, client), fresh.find(Kind::Produce, client));
        }
        let limit = |limits: &Limits| limits.find_address([10, 0, 0, 1].into()).limit;
        assert_eq!(limit(&changed), limit(&fresh));
        assert_eq!(changed.has(Kind::Produce), fresh.has(Kind::Produce));
        assert_eq!(changed.has_addresses(), fresh.has_addresses());
    }
}

#[test]
fn a_nan_quota_applies_to_nobody() {
    let quotas = quotas(&[("client-id=*", "producer_byte_rate", f64::NAN)]);
    assert!(!quotas.enabled(Kind::Produce));
}

/// Four clients that use `size` bytes at a time, as often as they may. Returns their bytes per second in the first
/// minute.
fn four_clients(quotas: &Quotas, kind: Kind, ids: [&'static str; 4], size: f64) -> f64 {
    let end = 60_000;
    let mut silent_until = [0; 4];
    let mut done = 0.0;
    for now in 0..end {
        for (client, id) in ids.iter().enumerate() {
            // Each client alone sends at most 400 MB/s.
            let mut room = 400_000.0_f64;
            while silent_until[client] <= now && room > 0.0 {
                let owed =
                    if kind == Kind::Fetch { quotas.owed(kind, named("u", id), now) } else { 0 };
                if owed > 0 {
                    silent_until[client] = now + owed;
                    continue;
                }
                silent_until[client] = now + quotas.record(kind, named("u", id), size, now);
                done += size;
                room -= size;
            }
        }
    }
    done * 1_000.0 / end as f64
}

#[test]
fn quotas_hold_within_five_percent() {
    for rate in [1e6, 10e6, 100e6] {
        for (kind, key) in
            [(Kind::Produce, "producer_byte_rate"), (Kind::Fetch, "consumer_byte_rate")]
        {
            for size in [rate / 100.0, rate / 10.0] {
                let shared = quotas(&[("user=u", key, rate)]);
                let got = four_clients(&shared, kind, ["a", "b", "c", "d"], size);
                assert!((got / rate - 1.0).abs() < 0.05, "{key} {rate}, {size} at once: {got}");
                let own = quotas(&[("client-id=*", key, rate / 4.0)]);
                let got = four_clients(&own, kind, ["a", "b", "c", "d"], size);
                assert!((got / rate - 1.0).abs() < 0.05, "{key} {rate}/4, {size} at once: {got}");
            }
        }
    }
}

#[test]
fn a_request_quota_throttles_for_one_window_at_most() {
    let quotas = quotas(&[("user=*", "request_percentage", 1.0)]);
    assert_eq!(quotas.record(Kind::Request, named("u", "c"), 1.0, 0), 0);
    assert_eq!(quotas.record(Kind::Request, named("u", "c"), 0.5, 0), 500);
    assert_eq!(quotas.record(Kind::Request, named("u", "c"), 500.0, 0), 1_000);
    // A debt older than all windows is cancelled.
    assert_eq!(quotas.owed(Kind::Request, named("u", "c"), 10_500), 500);
}

#[test]
fn partition_mutations_are_limited_by_a_token_bucket() {
    let quotas = quotas(&[("user=u", "controller_mutation_rate", 1.0)]);
    let strict = quotas.mutations(named("u", "c"), true, 0).expect("a quota");
    let permits = |now| Permits::new(Some(&strict), now);
    // The token bucket holds 11 partitions. One request may overdraw it.
    assert!(permits(0).charge(20).is_ok());
    assert_eq!(strict.throttle_ms(0), 0);
    let refused = permits(0).charge(1).expect_err("nothing is left");
    assert_eq!(refused.code, ErrorCode::ThrottlingQuotaExceeded);
    assert_eq!((strict.throttle_ms(0), strict.throttle_ms(1_000)), (9_000, 8_000));
    let lenient = quotas.mutations(named("u", "c"), false, 0).expect("a quota");
    assert!(Permits::new(Some(&lenient), 0).charge(1).is_ok());
    assert_eq!(lenient.throttle_ms(0), 10_000);
    assert!(permits(10_000).charge(1).is_ok());
    assert!(quotas.mutations(named("other", "c"), true, 0).is_none());
}

#[test]
fn addresses_are_held_to_their_rate() {
    let limits = [
        ("ip=10.0.0.1", "connection_creation_rate", 2.0),
        ("ip=*", "connection_creation_rate", 100.0),
    ];
    let quotas = quotas(&limits);
    let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
    let admitted = (0..100).filter(|_| quotas.connect(ip("10.0.0.1"), 5_000).is_none()).count();
    assert_eq!(admitted, 20);
    assert!(quotas.connect(ip("::ffff:10.0.0.1"), 5_000).is_some_and(|ms| ms <= 1_000));
    assert!(quotas.connect(ip("10.0.0.2"), 5_000).is_none());
}

#[test]
fn names_that_are_made_up_share_one_sensor_beyond_the_bound() {
    let sensors = Sensors::default();
    let names: Vec<String> = (0..22_000).map(|n| format!("client-{n}")).collect();
    let found = |n: usize| limits::Quota {
        user: "",
        client_id: &names[n],
        limit: Some(5.0),
        is_explicit: false,
    };
    for n in 0..names.len() {
        assert!(sensors.get(&found(n), 1).is_some());
    }
    assert_eq!(sensors.len(), 20_001);
    let one = sensors.get(&found(21_000), 2);
    let other = sensors.get(&found(21_001), 2);
    assert!(one.zip(other).is_some_and(|(one, other)| Arc::ptr_eq(&one, &other)));
    let unlimited = limits::Quota { limit: None, ..found(21_002) };
    assert!(sensors.get(&unlimited, 2).is_none());
    // The other sensors have been unused for an hour, so their removal makes room.
    assert!(sensors.get(&unlimited, 3_700_000).is_some());
    assert_eq!(sensors.len(), 1);
}

#[test]
fn explicit_quotas_are_never_shared() {
    let rate = |entity| (entity, "producer_byte_rate", 100.0);
    let quotas = quotas(&[rate("client-id=shop"), rate("client-id=billing"), rate("client-id=*")]);
    for job in 0..21_000 {
        quotas.record(
            Kind::Produce,
            Client { user: "u", client_id: &format!("job-{job}") },
            1.0,
            0,
        );
    }
    assert!(quotas.record(Kind::Produce, named("u", "shop"), 100_000.0, 0) > 0);
    assert_eq!(quotas.record(Kind::Produce, named("u", "billing"), 3.0, 0), 0);
}

#[test]
fn a_scrape_shows_the_rate_and_throttle_time_of_clients() {
    let quotas = quotas(&[("client-id=*", "producer_byte_rate", 1.0)]);
    assert!(quotas.record(Kind::Produce, named("u", "c"), 1_000.0, 0) > 0);
    quotas.throttled(Kind::Produce, named("u", "c"), 50, 0);
    let families = quotas.families(0);
    let names: Vec<_> = families.iter().map(|family| family.name.as_str()).collect();
    assert_eq!(names, ["kafka_server_produce_byte_rate", "kafka_server_produce_throttle_time"]);
    let values: Vec<_> = families.iter().map(|family| family.samples[0].value).collect();
    assert_eq!(values, [100.0, 50.0]);
}

//! The decisions of the chart's Jobs and pods.

use serde_json::{Value, json};

use super::factors::Factors;
use super::plan::{Identity, Plan, Pool, Settings, Topic};
use super::record::Record;
use super::{configs, disks, node, pods, scaling};
use crate::declared::overrides::Overrides;
use vltava_config::Config;
use vltava_planner::layout::Layout;

fn pool(name: &str, first_id: i32, replicas: i32) -> Pool {
    let broker = name != "controller";
    let controller = name != "broker";
    let identity = Identity { first_id, broker, controller, protocol: "PLAINTEXT".to_owned() };
    Pool {
        name: format!("t-{name}"),
        replicas,
        size: "1Gi".to_owned(),
        identity,
        ..Pool::default()
    }
}

fn plan(pools: impl Into<Vec<Pool>>) -> Plan {
    let name = "t".to_owned();
    let domain = ".ns.svc".to_owned();
    Plan { name, domain, controllers: "t:9090".to_owned(), pools: pools.into(), ..Plan::default() }
}

fn leaving(from: &Plan, to: &Plan) -> Result<Vec<i32>, String> {
    Ok(pods::leaving(to, &from.members())?.values().map(|member| member.id).collect())
}

#[test]
fn nodes_beyond_the_replicas_leave() {
    let five = plan([pool("node", 0, 5), pool("broker", 200, 1)]);
    assert_eq!(leaving(&five, &plan([pool("node", 0, 3)])), Ok(vec![200, 3, 4]));
    assert_eq!(leaving(&five, &five), Ok(vec![]));
    assert_eq!(leaving(&Plan::default(), &five), Ok(vec![]));
}

#[test]
fn changes_that_would_break_the_cluster_are_refused() {
    let mut secured = pool("node", 0, 3);
    let mut brokers = pool("node", 0, 3);
    secured.identity.protocol = "SSL".to_owned();
    brokers.identity.controller = false;
    for (to, why) in [
        (plan([secured]), "tls.enabled"),
        (plan([brokers, pool("controller", 100, 3)]), "roles"),
        (plan([pool("node", 1, 3)]), "firstId"),
        (plan([pool("other", 0, 3)]), "would get the id 0"),
        (plan([pool("controller", 100, 3), pool("broker", 200, 3)]), "all controllers"),
    ] {
        let error = leaving(&plan([pool("node", 0, 3)]), &to).expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

fn settings(text: &str) -> Settings {
    text.split(' ')
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

#[test]
fn a_wrong_setting_is_named() {
    let check = |text: &str| {
        let properties = "process.roles=broker,controller\nlisteners=CLIENTS://node:9092,CONTROLLER://node:9090\n\
             listener.security.protocol.map=CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT\nlog.dirs=/data\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=CLIENTS\n"
            .to_owned()
            + &text.replace(' ', "\n");
        let pools = [Pool { properties, ..pool("node", 0, 3) }];
        configs::check(&Plan { settings: Vec::from_iter(settings(text)), ..plan(pools) })
    };
    assert_eq!([check("num.partitions=3"), check("num.partitions=${env:COUNT}")], [Ok(()), Ok(())]);
    assert!(check("num.partitions=many").is_err_and(|why| why.contains("num.partitions")));
    assert!(
        check("replica.fetch.wait.max.ms=60000")
            .is_err_and(|why| why.contains("replica.socket.timeout.ms"))
    );
    assert_eq!(
        check("replica.fetch.wait.max.ms=60000 replica.socket.timeout.ms=${env:MS}"),
        Ok(())
    );
    assert!(check("replica.fetch.wait.max.ms=60000 ssl.key.password=${env:KEY}").is_err());
    assert!(check("replica.fetch.wait.max.ms=60000 broker.rack=${env:RACK}").is_err());
    assert_eq!(check("controller.listener.names=${env:NAME}"), Ok(()));
    assert_eq!(check("topic.rule.safe=${env:RULE}"), Ok(()));

    for (service, exposed) in [
        ("ldap", "ldap.java.naming.provider.url=ldap://a.test"),
        ("vault", "vault.address=http://a.test ssl.key.password=${vault:kafka:key}"),
        ("console.oidc", "console.oidc.issuer.url=http://a.test"),
        ("iceberg.catalog", "iceberg.catalog.uri=http://a.test iceberg.catalog.token=${env:T}"),
    ] {
        let consent = format!("{service}.plaintext.passwords=true");
        assert!(check(exposed).is_err_and(|why| why.contains(&consent)), "{service}");
        let consented = check(&format!("{exposed} {consent}"));
        assert!(!consented.is_err_and(|why| why.contains("clear text")), "{service}");
    }
}

#[test]
fn a_setting_is_taken_back_unless_records_depend_on_it() {
    let config = Config::combined([]);
    for (before, given, by_hand, left) in [
        ("", "retention.ms=1000 min.cleanable.dirty.ratio=0.10", "", ""),
        ("retention.ms=-1", "retention.ms=1000", "", "retention.ms=-1"),
        ("", "segment.ms=1000", "segment.ms=2000", "segment.ms=2000"),
        ("", "retention.ms=-1 retention.bytes=5", "", "retention.ms=-1"),
        (
            "",
            "cleanup.policy=compact masked.tags=PII",
            "",
            "cleanup.policy=compact masked.tags=PII",
        ),
        ("", "cleanup.policy=compact,delete", "", ""),
    ] {
        let first =
            Overrides::default().change(&settings(before), Some(&settings(given)), Some(&config));
        let now = settings(&format!("{} {by_hand}", given.replace("0.10", "0.1")));
        for record in [first.during, first.after] {
            assert_eq!(
                record.change(&now, Some(&settings("")), Some(&config)).applied_to(&now),
                settings(left)
            );
            assert!(record.change(&now, None, Some(&config)).values.is_empty());
        }
    }
}

#[test]
fn replicas_are_added_in_other_racks_and_removed_only_with_a_reason() {
    let factors = |brokers, replicas, record: &Record| {
        let topics = vec![Topic {
            name: "t".to_owned(),
            partitions: None,
            replicas,
            config: Settings::new(),
        }];
        Factors::new(&Plan { topics, ..plan([pool("node", 1, brokers)]) }, record)
    };
    let none = Record::default();
    let mut layout = Layout::for_tests(&["a", "a", "b"], &[&[1], &[2, 3, 1]]);
    let raised = factors(3, Some(2), &none).plan_raising(&layout).expect("there is room");
    assert_eq!(Vec::from_iter(raised.into_values()), [[1, 3]]);
    assert!(factors(1, None, &none).plan_lowering(&layout).is_empty());
    let own = factors(1, None, &Record { raised: [("t".to_owned(), (1, 3))].into(), ..none });
    assert_eq!(Vec::from_iter(own.plan_lowering(&layout).into_values()), [[1]]);
    layout.partitions.values_mut().for_each(|partition| partition.in_sync = vec![2]);
    assert_eq!(Vec::from_iter(own.plan_lowering(&layout).into_values()), [[2]]);
}

#[test]
fn another_cluster_of_the_release_is_no_new_name() {
    let pod = |name: &str, chart: Option<&str>| {
        let labels = json!({"vltava/pool": "node"});
        json!({"metadata": {"name": name, "labels": labels, "annotations": {"vltava/chart": chart}}})
    };
    let plan = Plan { chart: "east".to_owned(), ..plan([]) };
    let passes = |pods: &[Value]| pods::check_name(&plan, &[], pods).is_ok();
    assert!(passes(&[pod("t-two-node-0", Some("west"))]));
    assert!(passes(&[pod("t-two-node-0", None), pod("t-node-0", None)]));
    assert!(!passes(&[pod("t-two-node-0", Some("east"))]) && !passes(&[pod("u-node-0", None)]));
}

#[test]
fn pods_count_without_their_set_and_sets_without_their_pods() {
    let identity = r#"{"firstId":10,"broker":true,"controller":true,"protocol":"SSL"}"#;
    let pod = |name: &str| json!({"metadata": {"name": name, "annotations": {"vltava/identity": identity}}});
    let set = json!({"metadata": {"name": "t-a"}, "spec": {"replicas": 2, "template": pod("")}});
    let members = pods::members(&[set], &[pod("t-a-0"), pod("t-a-4")]).expect("they are annotated");
    assert_eq!(members.values().map(|member| member.id).collect::<Vec<_>>(), [10, 11, 14]);
    assert!(pods::members(&[], &[json!({"metadata": {"name": "t-a-0"}})]).is_err());
}

#[test]
fn only_the_charts_own_nodes_are_dropped() {
    let plan = plan([pool("node", 0, 3)]);
    assert!(plan.has_dropped(3, "t-node-3.ns.svc"));
    for (id, host) in [(2, "t-node-2.ns.svc"), (3, "t-node-3.other.svc"), (3, "two-node-3.ns.svc")]
    {
        assert!(!plan.has_dropped(id, host), "{host}");
    }
}

#[test]
fn voters_leave_only_while_all_others_follow() {
    let layout = Layout { voters: [(0, true), (1, true), (2, false)].into(), ..Layout::default() };
    let allows =
        |ids: &[i32]| scaling::check_voters(&layout, &ids.iter().copied().collect()).is_ok();
    assert!(allows(&[]) && allows(&[2]) && allows(&[1, 2]));
    assert!(!allows(&[1]) && !allows(&[0, 1, 2]));
}

#[test]
fn a_broker_is_new_although_it_has_got_a_replica() {
    let mut replicas = vec![[1, 2].as_slice(); 10];
    replicas.push(&[1, 3]);
    let brokers = [1, 2, 3, 4].into();
    assert_eq!(
        scaling::nearly_empty(&Layout::for_tests(&[""; 4], &replicas), &brokers),
        [3, 4].into()
    );
    assert!(scaling::nearly_empty(&Layout::for_tests(&[""; 4], &[]), &brokers).is_empty());
}

#[test]
fn sizes_are_compared_in_bytes() {
    let bytes = |quantity| disks::bytes(quantity).ok();
    assert_eq!(bytes("1.5Gi"), Some(3 << 29));
    assert_eq!(bytes("1536Mi"), Some(3 << 29));
    assert_eq!(bytes("2G"), bytes("2000000000"));
    assert_eq!([bytes(""), bytes("Gi"), bytes("1GB"), bytes("-1Gi"), bytes("1é")], [None; 5]);
}

#[test]
fn external_addresses_come_from_the_service() {
    let service = |kind: &str, ingress: Value| {
        let spec = json!({"type": kind, "ports": [{"port": 9094, "nodePort": 31000}]});
        json!({"spec": spec, "status": {"loadBalancer": {"ingress": ingress}}})
    };
    for (pattern, service, expected) in [
        ("{address}", service("NodePort", Value::Null), Some("[fd00::1]:31000")),
        ("a.test:{port}", service("NodePort", Value::Null), Some("a.test:31000")),
        ("{address}", service("LoadBalancer", json!([{"ip": "10.0.0.1"}])), Some("10.0.0.1:9094")),
        (
            "{address}",
            service("LoadBalancer", json!([{"hostname": "b.test"}])),
            Some("b.test:9094"),
        ),
        ("{address}", service("LoadBalancer", Value::Null), None),
        ("{address}", Value::Null, None),
    ] {
        assert_eq!(node::with_service(pattern, &service, "fd00::1").as_deref(), expected);
    }
}

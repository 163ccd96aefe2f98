//! The decisions of the chart's Jobs and pods.

use serde_json::{Value, json};

use super::plan::{Identity, Plan, Pool};
use super::{disks, node, pods, scaling};
use vltava_planner::layout::Layout;

fn pool(name: &str, first_id: i32, replicas: i32) -> Pool {
    let (broker, controller) = (name != "controller", name != "broker");
    let identity = Identity { first_id, broker, controller, protocol: "PLAINTEXT".to_owned() };
    Pool { name: format!("t-{name}"), replicas, size: "1Gi".to_owned(), identity }
}

fn plan(pools: impl Into<Vec<Pool>>) -> Plan {
    let (name, domain) = ("t".to_owned(), ".ns.svc".to_owned());
    Plan { name, domain, pools: pools.into(), ..Plan::default() }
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
    let (mut secured, mut brokers) = (pool("node", 0, 3), pool("node", 0, 3));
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

#[test]
fn a_wrong_setting_is_named() {
    let check = |text: &str| {
        let settings = vec![("num.partitions".to_owned(), text.to_owned())];
        Plan { settings, ..Plan::default() }.check_settings()
    };
    assert_eq!([check("3"), check("${env:COUNT}")], [Ok(()), Ok(())]);
    assert!(check("many").is_err_and(|why| why.contains("num.partitions")));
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
    assert_eq!(scaling::nearly_empty(&Layout::of(&[""; 4], &replicas), &brokers), [3, 4].into());
    assert!(scaling::nearly_empty(&Layout::of(&[""; 4], &[]), &brokers).is_empty());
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

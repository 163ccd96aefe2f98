//! Listeners that are taken away and added while the node serves.

use std::net::TcpStream;

use super::harness::{Node, with_node};
use crate::binding::bound_port;
use vltava_testing::until;

const LISTENERS: &str = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
const MAP: (&str, &str) =
    ("listener.security.protocol.map", "B:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");

#[test]
fn a_listener_that_is_taken_away_gives_its_port_back() {
    actix_rt::System::new().block_on(async {
        let both = format!("B://127.0.0.1:0,{LISTENERS}");
        let advertised = ("advertised.listeners", "PLAINTEXT://127.0.0.1:1");
        let node = Node::fresh(&[("listeners", &both), advertised, MAP]).await;
        let port = bound_port(&node.parts.bound, "B").expect("it is bound");
        let connects = || TcpStream::connect(("127.0.0.1", port)).is_ok();
        assert!(connects());
        for _ in 0..2 {
            assert_eq!(node.configure("listeners", LISTENERS).await, None);
            until(|| !connects()).await;
            let both = format!("B://127.0.0.1:{port},{LISTENERS}");
            assert_eq!(node.configure("listeners", &both).await, None);
            until(connects).await;
        }
        node.stop().await;
    });
}

#[test]
fn an_added_listener_is_advertised() {
    with_node(&[MAP], async |node| {
        // The listener that is open already keeps its port.
        let both = "B://127.0.0.1:0,PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:0";
        assert_eq!(node.configure("listeners", both).await, None);
        let port = |name: &str| bound_port(&node.parts.bound, name);
        until(|| port("B").is_some()).await;
        let told = |name: &str| {
            let image = node.parts.context.image();
            let me = image.cluster.brokers.get(&1).expect("it is registered");
            me.listeners.iter().find(|one| one.name == name).map(|one| one.port)
        };
        until(|| told("B").is_some() && told("B") == port("B")).await;
        assert_eq!(told("PLAINTEXT"), port("PLAINTEXT"));
        let why = node.configure("listeners", LISTENERS).await.expect("clients were told of it");
        assert!(why.contains("The listeners 'Set(ListenerName(PLAINTEXT), "), "{why}");
    });
}

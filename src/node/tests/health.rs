//! The health and readiness endpoints.

use std::sync::Arc;

use super::harness::Node;
use super::peer::Peer;
use crate::health::{lagging, stuck, unready};
use vltava_metadata::Image;

#[test]
fn a_node_is_ready_while_it_serves() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        node.create_topic("topic", 2).await;
        let parts = node.parts.clone();
        assert_eq!(unready(&parts), [""; 0]);
        assert_eq!(stuck(parts.threads.clone()).await, [""; 0]);
        let image: Arc<Image> = parts.image.load_full();
        assert_eq!(
            (lagging(&image, 1, |_| false), lagging(&Image::default(), 1, |_| false)),
            (None, None)
        );
        node.stop().await;
        assert_eq!(unready(&parts), ["the broker is stopping"]);
    });
}

//! The places where a diskless topic cannot be created.

use super::harness::{Node, session};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_requests::api::context::ListenerKind;

#[test]
fn a_controller_and_a_broker_without_a_store_refuse_a_diskless_topic() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[]).await;
        let configs = vec![CreatableTopicConfig {
            name: "diskless.enable".to_owned(),
            value: Some("true".to_owned()),
            ..Default::default()
        }];
        let topic = CreatableTopic { name: "events".to_owned(), configs, ..Default::default() };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, ..Default::default() };
        for (kind, why) in [
            (ListenerKind::Controller, "send the request to one"),
            (ListenerKind::Broker, "lacks remote.log.storage.system.enable=true"),
        ] {
            let session = session(kind, "User:ANONYMOUS");
            let answer = node.ask_as(&session, &request, 7).await.expect("answered");
            let result = answer.topics.first().expect("the topic has a result");
            assert_eq!(result.error_code, ErrorCode::InvalidConfig.code(), "{result:?}");
            assert!(
                result.error_message.as_deref().is_some_and(|text| text.contains(why)),
                "{result:?}"
            );
        }
        node.stop().await;
    });
}

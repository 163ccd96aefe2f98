//! Tests the cases in which creating a diskless topic is refused.

use super::harness::{session, with_node};
use super::requests::create;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ListenerKind;

#[test]
fn a_controller_and_a_broker_without_a_store_refuse_a_diskless_topic() {
    with_node(&[], async |node| {
        let request = create("events", 1, &[("diskless.enable", "true")]);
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
    });
}

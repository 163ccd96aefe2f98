//! Tests of the admin calls, against mock nodes with scripted responses.

use std::time::Duration;

use super::settings::{self, BROKER, TOPIC};
use super::{Checked, acls};
use crate::{Cluster, Settings, testing};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::create_acls::{AclCreationResult, CreateAclsResponse};
use vltava_protocol::wire::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use vltava_protocol::wire::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use vltava_protocol::wire::messages::metadata::MetadataRequest;

#[test]
fn a_response_fails_with_the_first_error_of_its_parts() {
    let codes = [ErrorCode::None, ErrorCode::InvalidRequest, ErrorCode::NotController];
    let results =
        codes.map(|code| AclCreationResult { error_code: code.code(), ..Default::default() });
    let response = CreateAclsResponse { results: results.into(), ..Default::default() };
    assert_eq!(response.checked().err().and_then(|it| it.code()), Some(ErrorCode::InvalidRequest));
}

#[tokio::test]
async fn only_a_broker_itself_is_asked_to_change_its_settings() {
    let versions = [(ApiKey::Metadata, 12), (ApiKey::IncrementalAlterConfigs, 1)];
    let address = testing::serve(&versions, |asked| match asked.key {
        ApiKey::Metadata => asked.answer::<MetadataRequest>(&Default::default()),
        _ => asked.answer::<IncrementalAlterConfigsRequest>(&Default::default()),
    });
    let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
    let missing = Some(ErrorCode::BrokerNotAvailable);
    for (kind, name, code) in [(TOPIC, "7", None), (BROKER, "", None), (BROKER, "7", missing)] {
        let change = settings::change(kind, name, [("set", Some("")), ("deleted", None)]);
        assert_eq!(Vec::from_iter(change.configs.iter().map(|it| it.config_operation)), [0, 1]);
        assert_eq!(
            settings::alter(&mut cluster, change).await.err().and_then(|it| it.code()),
            code
        );
    }
}

#[tokio::test]
async fn a_cluster_without_an_authorizer_differs_from_one_that_refuses() {
    let mut codes = vec![ErrorCode::ClusterAuthorizationFailed, ErrorCode::SecurityDisabled];
    let address = testing::serve(&[(ApiKey::DescribeAcls, 3)], move |asked| {
        let response =
            DescribeAclsResponse { error_code: codes.pop()?.code(), ..Default::default() };
        asked.answer::<DescribeAclsRequest>(&response)
    });
    let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
    assert!(matches!(acls::all(&mut cluster).await, Ok(None)));
    assert!(acls::all(&mut cluster).await.is_err());
}

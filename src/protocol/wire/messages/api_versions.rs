//! ApiVersions (API 18), versions 0-5. The APIs and versions of a broker (KIP-35). The response's header is
//! always version 0, so that every client can read it.
//!
//! - 3: compact and tagged (KIP-482); the client's software (KIP-511), features (KIP-584).
//! - 4: features may begin at level 0 (KIP-1022).
//! - 5: the node that the client means to reach (KIP-1242).

use crate::wire::message::{message, request};

message! {
    /// The ApiVersions request.
    ApiVersionsRequest (0..=5, flexible 3) {
        [3.., ignorable] client_software_name: String;
        [3.., ignorable] client_software_version: String;
        [5.., ignorable] cluster_id: Option<String>;
        [5.., ignorable] node_id: i32 = -1;
    }

    /// The ApiVersions response.
    ApiVersionsResponse (0..=5, flexible 3) {
        error_code: i16;
        api_keys: Vec<ApiVersion>;
        [1.., ignorable] throttle_time_ms: i32;
        @0 [3.., ignorable] supported_features: Vec<SupportedFeatureKey>;
        @1 [3.., ignorable] finalized_features_epoch: i64 = -1;
        @2 [3.., ignorable] finalized_features: Vec<FinalizedFeatureKey>;
        @3 [3.., ignorable] zk_migration_ready: bool;
    }

    /// One of the `api_keys` of [`ApiVersionsResponse`].
    ApiVersion {
        api_key: i16;
        min_version: i16;
        max_version: i16;
    }

    /// One of the `supported_features` of [`ApiVersionsResponse`].
    SupportedFeatureKey {
        name: String;
        min_version: i16;
        max_version: i16;
    }

    /// One of the `finalized_features` of [`ApiVersionsResponse`].
    FinalizedFeatureKey {
        name: String;
        max_version_level: i16;
        min_version_level: i16;
    }
}

request!(ApiVersions: ApiVersionsRequest => ApiVersionsResponse);

//! StreamsGroupTopologyDescriptionUpdate (API 93), version 0. A member describes the topology of its streams group
//! (KIP-1331).

use crate::wire::message::{message, request};

message! {
    /// The StreamsGroupTopologyDescriptionUpdate request.
    StreamsGroupTopologyDescriptionUpdateRequest (0..=0, flexible 0) {
        group_id: String;
        member_id: String;
        topology_epoch: i32;
        topology_description: TopologyDescription;
    }

    /// The `topology_description` of [`StreamsGroupTopologyDescriptionUpdateRequest`].
    TopologyDescription {
        subtopologies: Vec<TopologyDescriptionSubtopology>;
        global_stores: Vec<TopologyDescriptionGlobalStore>;
    }

    /// One of the `subtopologies` of [`TopologyDescription`].
    TopologyDescriptionSubtopology {
        subtopology_id: String;
        nodes: Vec<TopologyDescriptionNode>;
    }

    /// One of the `nodes` of [`TopologyDescriptionSubtopology`].
    TopologyDescriptionNode {
        name: String;
        node_type: i8;
        source_topics: Vec<String>;
        sink_topic: Option<String>;
        stores: Vec<String>;
        successors: Vec<String>;
    }

    /// One of the `global_stores` of [`TopologyDescription`].
    TopologyDescriptionGlobalStore {
        source: TopologyDescriptionNode;
        processor: TopologyDescriptionNode;
    }

    /// The StreamsGroupTopologyDescriptionUpdate response.
    StreamsGroupTopologyDescriptionUpdateResponse (0..=0, flexible 0) {
        throttle_time_ms: i32;
        error_code: i16;
        error_message: Option<String>;
    }
}

request!(
    StreamsGroupTopologyDescriptionUpdate: StreamsGroupTopologyDescriptionUpdateRequest
        => StreamsGroupTopologyDescriptionUpdateResponse
);

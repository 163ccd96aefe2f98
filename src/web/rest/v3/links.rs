//! The envelope of resources and lists: their kinds, their URLs and their names.

use std::fmt::Display;

use serde_json::{Value, json};

use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use vltava_network::http::{Reservation, Share};
use vltava_protocol::types::{NodeId, PartitionId};
use vltava_schemas::catalog::escaped;

/// The size limit of a list response, in bytes, unless the user's memory share is smaller.
const LIST_BYTES_MAX: usize = 64 << 20;

/// The URL path and the resource name of a resource, relative to its cluster.
#[derive(Clone, Default)]
pub(super) struct Place {
    /// The URL path, such as `/topics/orders`.
    pub(super) path: String,
    /// The resource name, such as `/topic=orders`.
    name: String,
}

impl Place {
    pub(super) fn broker(id: NodeId) -> Self {
        Self::default().child("broker", id)
    }

    pub(super) fn topic(topic: &str) -> Self {
        Self::default().child("topic", topic)
    }

    pub(super) fn partition(topic: &str, partition: PartitionId) -> Self {
        Self::topic(topic).child("partition", partition)
    }

    /// The location of a child resource with this kind and id. The URL path has the kind in the plural.
    pub(super) fn child(&self, kind: &str, id: impl Display) -> Self {
        let id = escaped(&id.to_string());
        Self {
            path: format!("{}/{kind}s/{id}", self.path),
            name: format!("{}/{kind}={id}", self.name),
        }
    }

    /// The location of the only child resource of this kind.
    pub(super) fn only(&self, kind: &str) -> Self {
        Self { path: format!("{}/{kind}", self.path), name: format!("{}/{kind}", self.name) }
    }
}

/// Builds the URLs of one cluster's resources, as the caller reaches it.
pub(super) struct Links {
    clusters: String,
    id: String,
    share: Share,
}

impl Links {
    pub(super) fn new(call: &Call<'_>) -> Self {
        let prefix = if call.head.path.starts_with("/kafka/") { "/kafka" } else { "" };
        let clusters = format!("{}{prefix}/v3/clusters", call.base_url);
        let id = call.shared.registry.cluster_id().to_owned();
        Self { clusters, id, share: call.ticket.share.clone() }
    }

    fn url(&self, path: &str) -> String {
        format!("{}/{}{path}", self.clusters, self.id)
    }

    pub(super) fn related(&self, path: &str) -> Value {
        json!({"related": self.url(path)})
    }

    pub(super) fn below(&self, place: &Place, path: &str) -> Value {
        self.related(&format!("{}/{path}", place.path))
    }

    pub(super) fn resource(&self, kind: &str, place: &Place, fields: Value) -> Value {
        let name = format!("crn:///kafka={}{}", self.id, place.name);
        self.envelope(kind, json!({"self": self.url(&place.path), "resource_name": name}), fields)
    }

    /// A resource that is found by a query, and has no name.
    pub(super) fn unnamed(&self, kind: &str, path: &str, fields: Value) -> Value {
        self.envelope(kind, json!({"self": self.url(path)}), fields)
    }

    fn envelope(&self, kind: &str, metadata: Value, fields: Value) -> Value {
        let mut resource = json!({"kind": kind, "metadata": metadata, "cluster_id": self.id});
        if let (Some(object), Value::Object(fields)) = (resource.as_object_mut(), fields) {
            object.extend(fields);
        }
        resource
    }

    /// An empty list of resources of a kind.
    pub(super) fn list(&self, kind: &str, path: &str) -> List {
        List::new(kind, &self.url(path), self.share.answers())
    }

    pub(super) fn cluster_list(&self) -> List {
        List::new("KafkaCluster", &self.clusters, self.share.answers())
    }
}

/// A list that is written as it grows: as a tree of values it would take ten times the memory.
pub(super) struct List {
    /// The response so far, without its closing brackets.
    json: Vec<u8>,
    /// The memory reserved for `json`.
    room: Reservation,
}

impl List {
    fn new(kind: &str, url: &str, room: Reservation) -> Self {
        let metadata = json!({"self": url, "next": null});
        let json = format!(r#"{{"kind":"{kind}List","metadata":{metadata},"data":["#).into_bytes();
        Self { json, room }
    }

    /// Appends resources. Fails if the list gets too long, or the user's memory runs out.
    pub(super) fn extend(
        &mut self,
        resources: impl IntoIterator<Item = Value>,
    ) -> Result<(), Failure> {
        for resource in resources {
            let comma = if self.json.ends_with(b"[") { "" } else { "," };
            let text = format!("{comma}{resource}");
            let bytes = self.json.len() + text.len() + "]}".len();
            if bytes > LIST_BYTES_MAX.min(self.room.amount_max()) {
                return Err(Failure::wrong(
                    "The list is too long for one answer. Ask for its parts.",
                ));
            }
            if !self.room.try_grow_to(bytes) {
                return Err(Failure::busy());
            }
            self.json.extend(text.bytes());
        }
        Ok(())
    }

    /// Appends these last resources, and finishes the list as a response.
    pub(super) fn finish_with(
        mut self,
        resources: impl IntoIterator<Item = Value>,
    ) -> Result<Answer, Failure> {
        self.extend(resources)?;
        self.json.extend(b"]}");
        Ok(Answer::new(200, self.json))
    }
}

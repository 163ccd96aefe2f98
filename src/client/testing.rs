//! A node whose responses a test chooses, for the tests of clients.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::header::{RequestHeader, ResponseHeader};
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse,
};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use vltava_protocol::wire::messages::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

/// A received request.
pub struct Asked {
    /// The request's API key.
    pub key: ApiKey,
    /// The port of the mock node that received the request.
    pub port: i32,
    version: i16,
    body: Reader,
}

impl Asked {
    /// Decodes the request body.
    pub fn read<R: Request>(&self) -> R {
        assert_eq!(R::KEY, self.key);
        R::decode(&mut self.body.clone(), self.version).expect("a request")
    }

    /// Encodes `answer` as the response to this request.
    pub fn answer<R: Request>(&self, answer: &R::Response) -> Option<Bytes> {
        assert_eq!(R::KEY, self.key);
        let mut writer = Writer::new();
        answer.encode(&mut writer, self.version).expect("it fits");
        Some(writer.freeze())
    }

    /// The response to ListOffsets, with the result of `offset` for each partition and time.
    pub fn answer_offsets(
        &self,
        mut offset: impl FnMut(PartitionId, Millis) -> Result<Offset, ErrorCode>,
    ) -> Option<Bytes> {
        let mut partition = |asked: ListOffsetsPartition| {
            let found = offset(asked.partition_index, asked.timestamp);
            ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                error_code: found.err().map_or(0, ErrorCode::code),
                offset: found.unwrap_or(-1),
                ..Default::default()
            }
        };
        let topic = |ListOffsetsTopic { name, partitions, .. }| {
            let partitions = partitions.into_iter().map(&mut partition).collect();
            ListOffsetsTopicResponse { name, partitions, ..Default::default() }
        };
        let topics = self.read::<ListOffsetsRequest>().topics.into_iter().map(topic).collect();
        self.answer::<ListOffsetsRequest>(&ListOffsetsResponse { topics, ..Default::default() })
    }
}

/// The metadata of brokers with these ids and ports, and of one topic whose partitions have these leaders.
pub fn metadata(brokers: &[(NodeId, i32)], topic: &str, leaders: &[NodeId]) -> MetadataResponse {
    let brokers = brokers.iter().map(|&(node_id, port)| {
        let host = "127.0.0.1".to_owned();
        MetadataResponseBroker { node_id, host, port, ..Default::default() }
    });
    let partitions = leaders.iter().zip(0..).map(|(&leader_id, partition_index)| {
        MetadataResponsePartition { partition_index, leader_id, ..Default::default() }
    });
    let name = Some(topic.to_owned());
    let partitions = partitions.collect();
    let topics = vec![MetadataResponseTopic { name, partitions, ..Default::default() }];
    MetadataResponse { brokers: brokers.collect(), topics, ..Default::default() }
}

pub fn port(address: &str) -> i32 {
    address.rsplit(':').next().and_then(|text| text.parse().ok()).expect("a port")
}

/// Starts a mock node that supports these API versions, and returns its address. `answer` returns the response, none
/// for no response, or empty bytes to close the connection. The node ends with the runtime.
pub async fn serve(
    versions: &[(ApiKey, i16)],
    answer: impl FnMut(&Asked) -> Option<Bytes> + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let versions = versions.iter().map(|(key, version)| ApiVersion {
        api_key: key.code(),
        min_version: *version,
        max_version: *version,
        ..Default::default()
    });
    let versions = ApiVersionsResponse { api_keys: versions.collect(), ..Default::default() };
    let answer = Arc::new(Mutex::new(answer));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let versions = versions.clone();
            let answer = Arc::clone(&answer);
            tokio::spawn(converse(stream, move |asked| match asked.key {
                ApiKey::ApiVersions => asked.answer::<ApiVersionsRequest>(&versions),
                _ => (answer.lock())(asked),
            }));
        }
    });
    address
}

/// An address that refuses connections as long as the socket lives.
pub fn refusing() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = socket.local_addr().expect("an address").to_string();
    (socket, address)
}

async fn converse(mut stream: TcpStream, mut answer: impl FnMut(&Asked) -> Option<Bytes>) {
    let port = stream.local_addr().expect("an address").port().into();
    while let Ok(size) = stream.read_i32().await {
        let mut frame = vec![0; usize::try_from(size).expect("a size")];
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let number = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
        let key = ApiKey::from_code(number(0)).expect("an API");
        let version = number(2);
        let mut body = Reader::new(Bytes::from(frame));
        let header = RequestHeader::decode(&mut body, key.request_header_version(version));
        let correlation_id = header.expect("a header").correlation_id;
        let Some(answer) = answer(&Asked { key, port, version, body }) else { continue };
        if answer.is_empty() {
            return;
        }
        let mut writer = Writer::new();
        let header = ResponseHeader { correlation_id, ..Default::default() };
        header.encode(&mut writer, key.response_header_version(version)).expect("it fits");
        let head = writer.freeze();
        let size = i32::try_from(head.len() + answer.len()).expect("it is small");
        let frame = [&size.to_be_bytes()[..], &head, &answer].concat();
        if stream.write_all(&frame).await.is_err() {
            return;
        }
    }
}

//! The client of the benchmarks that measure processes: one thread with a plain socket, so that it adds little
//! overhead.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use vltava_protocol::wire::records::BatchBuilder;

const NOW: i64 = 1_700_000_000_000;

/// A client that waits for each answer, or counts them.
pub(crate) struct Peer {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Peer {
    pub(crate) fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("a connection");
        stream.set_nodelay(true).expect("set");
        Self { stream, buffer: Vec::new() }
    }

    /// Makes a topic with these replicas for its partitions, and gives its id.
    pub(crate) fn create(&mut self, name: &str, replicas: Vec<Vec<i32>>) -> Uuid {
        let assigned = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assigned).collect(),
            ..Default::default()
        };
        let create =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        let made = self.ask(&create, 7);
        let made = made.topics.first().expect("an answer for the topic");
        assert_eq!(made.error_code, 0);
        made.topic_id
    }

    pub(crate) fn send(&mut self, frame: &[u8]) {
        self.stream.write_all(frame).expect("sent");
    }

    /// The bytes of the next answer, without its length.
    pub(crate) fn receive(&mut self) -> &[u8] {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).expect("an answer");
        self.buffer.resize(u32::from_be_bytes(length) as usize, 0);
        self.stream.read_exact(&mut self.buffer).expect("an answer");
        &self.buffer
    }

    pub(crate) fn ask<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.send(&frame(request, version));
        exchange::decode::<R>(Bytes::copy_from_slice(self.receive()), version).expect("an answer")
    }

    /// Writes one small batch, as soon as the node leads the partition.
    pub(crate) fn produce_when_led(&mut self, topic_id: Uuid, partition: i32) {
        let request = produce(topic_id, partition, &batch(100));
        let end = Instant::now() + Duration::from_secs(60);
        while self.ask(&request, 13).responses[0].partition_responses[0].error_code != 0 {
            assert!(Instant::now() < end, "nobody leads the partition");
        }
    }
}

pub(crate) fn frame<R: Request>(request: &R, version: i16) -> Bytes {
    exchange::frame(request, version, 0, Some("bench")).expect("a small request")
}

pub(crate) fn batch(size: usize) -> Bytes {
    let mut builder = BatchBuilder::new();
    let value = vec![b'x'; size.min(1_000)];
    while builder.is_empty() || builder.uncompressed_size() + value.len() + 10 <= size {
        builder.append(NOW, None, Some(&value));
    }
    builder.build()
}

pub(crate) fn produce(topic_id: Uuid, index: i32, records: &Bytes) -> ProduceRequest {
    let partition =
        PartitionProduceData { index, records: Some(records.clone()), ..Default::default() };
    let topic =
        TopicProduceData { topic_id, partition_data: [partition].into(), ..Default::default() };
    ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: [topic].into(),
        ..Default::default()
    }
}

//! The consumer protocol of classic groups: the messages between a group's leader and its members. Brokers pass them on
//! unread, except to describe groups and to migrate them to KIP-848. Each begins with its version, an i16. A newer
//! version is read as the newest known one.

use bytes::Bytes;

use crate::wire::message::message;

message! {
    /// The subscription of a member (1: with its partitions, KIP-429; 2: with the generation, KIP-792; 3: with its
    /// rack, KIP-881).
    ConsumerProtocolSubscription (0..=3) {
        topics: Vec<String>;
        user_data: Option<Bytes>;
        [1.., ignorable] owned_partitions: Vec<TopicPartition>;
        [2.., ignorable] generation_id: i32 = -1;
        [3.., ignorable] rack_id: Option<String>;
    }

    /// One of the `owned_partitions` of [`ConsumerProtocolSubscription`].
    TopicPartition {
        topic: String;
        partitions: Vec<i32>;
    }

    /// The assignment of a member.
    ConsumerProtocolAssignment (0..=3) {
        assigned_partitions: Vec<TopicPartition>;
        user_data: Option<Bytes>;
    }
}

//! Administration: typed calls for the tools, the console, the REST interface, the mirrors and the simulator.
//!
//! A call sends one request through [`Cluster::ask`], or to the node that must answer it, and returns the first error
//! of the response. Only the calls that say so retry errors in responses. A function whose name ends in `request` only
//! builds one, for callers that choose the connection or need the result of each part.

pub mod acls;
pub mod groups;
pub mod log_dirs;
pub mod partitions;
pub mod quorum;
pub mod quotas;
pub mod settings;
pub mod topics;
pub mod transactions;
pub mod users;

#[cfg(test)]
mod tests;

use crate::{ClientError, Cluster};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages;

/// The time that Kafka's tools give a controller for a change, in milliseconds.
pub const TIMEOUT_MS: i32 = 60_000;

/// A response that can say whether its request has succeeded.
pub trait Checked: Sized {
    /// The response, or its first error.
    fn checked(self) -> Result<Self, ClientError>;
}

impl Cluster {
    /// As [`Cluster::ask`], but an error in the response fails the call.
    pub async fn call<R>(&mut self, request: &R) -> Result<R::Response, ClientError>
    where
        R: Request<Response: Checked>,
    {
        self.ask(request).await?.checked()
    }
}

/// Implements [`Checked`] from a response's top-level error code, or from the codes `in` a list of its results.
macro_rules! checked {
    ($($module:ident::$response:ident $(in $parts:ident)?;)*) => {$(
        impl Checked for messages::$module::$response {
            fn checked(self) -> Result<Self, ClientError> {
                let whole = std::iter::once(&self);
                for part in whole$(.flat_map(|whole| &whole.$parts))? {
                    ClientError::check(part.error_code, part.error_message.clone())?;
                }
                Ok(self)
            }
        }
    )*};
}

checked! {
    add_raft_voter::AddRaftVoterResponse;
    alter_client_quotas::AlterClientQuotasResponse in entries;
    alter_partition_reassignments::AlterPartitionReassignmentsResponse;
    alter_share_group_offsets::AlterShareGroupOffsetsResponse;
    alter_user_scram_credentials::AlterUserScramCredentialsResponse in results;
    consumer_group_describe::ConsumerGroupDescribeResponse in groups;
    create_acls::CreateAclsResponse in results;
    create_partitions::CreatePartitionsResponse in results;
    create_topics::CreateTopicsResponse in topics;
    delete_acls::DeleteAclsResponse in filter_results;
    delete_share_group_offsets::DeleteShareGroupOffsetsResponse;
    delete_topics::DeleteTopicsResponse in responses;
    describe_acls::DescribeAclsResponse;
    describe_client_quotas::DescribeClientQuotasResponse;
    describe_cluster::DescribeClusterResponse;
    describe_configs::DescribeConfigsResponse in results;
    describe_groups::DescribeGroupsResponse in groups;
    describe_share_group_offsets::DescribeShareGroupOffsetsResponse in groups;
    describe_user_scram_credentials::DescribeUserScramCredentialsResponse;
    incremental_alter_configs::IncrementalAlterConfigsResponse in responses;
    list_partition_reassignments::ListPartitionReassignmentsResponse;
    remove_raft_voter::RemoveRaftVoterResponse;
    share_group_describe::ShareGroupDescribeResponse in groups;
    streams_group_describe::StreamsGroupDescribeResponse in groups;
    unregister_broker::UnregisterBrokerResponse;
    unregister_controller::UnregisterControllerResponse;
}

/// The single result in the response to a request about one `thing`, such as one topic.
fn only<T>(parts: impl IntoIterator<Item = T>, thing: &str) -> Result<T, ClientError> {
    parts
        .into_iter()
        .next()
        .ok_or_else(|| ClientError::Protocol(format!("the response lacks the {thing}")))
}

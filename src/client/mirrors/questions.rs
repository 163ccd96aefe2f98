//! Asks brokers the questions of switches and links ([`vltava_protocol::mirrors::questions`]).

use std::time::Duration;

use crate::{ClientError, Cluster, Connection};
use vltava_network::transport::Stream;
use vltava_protocol::extensions::mirror_resource::SWITCH;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::mirrors::questions::{Answer, Question, Side};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

fn request(question: &Question) -> DescribeConfigsRequest {
    let mut request = super::question(SWITCH, "");
    request.unknown_tags.push(tag::SWITCH, encode(question).as_bytes());
    request
}

fn answer_in(response: DescribeConfigsResponse) -> Result<Answer, ClientError> {
    let earlier = || {
        ClientError::Unsupported("A broker runs Apache Kafka, or Vltava up to 0.3.0.".to_owned())
    };
    let answer = decode(response.unknown_tags.get(tag::SWITCH).ok_or_else(earlier)?);
    super::entries(response)?;
    answer
        .map_err(|why| ClientError::Protocol(format!("The broker's answer cannot be read: {why}.")))
}

/// Asks one broker of Vltava.
pub async fn ask_at(connection: &Connection, question: &Question) -> Result<Answer, ClientError> {
    answer_in(connection.ask(&request(question)).await?)
}

/// Asks any broker. The error is `Unsupported` if it runs Kafka or an earlier release.
pub async fn ask(cluster: &mut Cluster, question: &Question) -> Result<Answer, ClientError> {
    super::require_vltava(cluster).await?;
    answer_in(cluster.ask(&request(question)).await?)
}

/// Asks all brokers of the latest metadata at once, and joins their answers. Its side is the newest one. The errors
/// are those of the brokers that have given none.
pub async fn ask_all(cluster: &mut Cluster, question: &Question) -> (Answer, Vec<ClientError>) {
    let ids = Vec::from_iter(cluster.nodes().map(|node| node.id));
    let (mut all, mut errors) = (Answer::default(), Vec::new());
    for (_, response) in cluster.ask_each(&ids, &request(question), ANSWER_MAX).await {
        let Ok(one) = response.and_then(answer_in).map_err(|error| errors.push(error)) else {
            continue;
        };
        all.side = std::cmp::max_by_key(all.side, one.side, |side| side.offset);
        all.logins.extend(one.logins);
        all.ends.extend(one.ends);
        all.open.extend(one.open);
        all.shards.extend(one.shards);
        all.producers.extend(one.producers);
        all.remarks.extend(one.remarks);
    }
    (all, errors)
}

/// The cluster, as the broker with the newest metadata knows it.
pub async fn side(cluster: &mut Cluster) -> Result<Side, ClientError> {
    super::require_vltava(cluster).await?;
    cluster.node_ids().await?;
    let (answer, mut errors) = ask_all(cluster, &Question::Side).await;
    match answer.side.id.is_empty() {
        true => Err(errors.pop().unwrap_or_else(super::empty)),
        false => Ok(answer.side),
    }
}

/// Opens a connection to the broker at `to`, and makes it a [`Question::Offer`]. That broker is then the client.
pub async fn offer(
    settings: &crate::Settings,
    to: &str,
    offer: &Question,
) -> Result<Stream, ClientError> {
    let (stream, response) =
        settings.route.open_with(to, &settings.client_id, (&request(offer), 4)).await?;
    answer_in(response).map(|_| stream)
}

//! Asks brokers the questions of switches and links ([`vltava_protocol::mirrors::questions`]).

use std::time::Duration;

use crate::{ClientError, Cluster, Connection};
use vltava_network::transport::Stream;
use vltava_protocol::extensions::mirror_resource::SWITCH;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{Private, decode, encode};
use vltava_protocol::mirrors::answers::{Done, Join, Side};
use vltava_protocol::mirrors::questions::{OfferQuestion, Question, SideQuestion, TypedQuestion};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// What all brokers of a cluster have said to one question.
#[derive(Debug, Default)]
pub struct Answers<A> {
    /// The answers of the brokers that have given one, joined into one.
    pub joined: A,
    /// The errors of the other brokers.
    pub errors: Vec<ClientError>,
}

fn request(question: &Question) -> DescribeConfigsRequest {
    let mut request = super::describe_resource_request(SWITCH, "");
    request.unknown_tags.push(tag::SWITCH, encode(question).as_bytes());
    request
}

fn answer_in<A: Private>(response: DescribeConfigsResponse) -> Result<A, ClientError> {
    let Some(json) = response.unknown_tags.get(tag::SWITCH) else {
        let why = "A broker runs Apache Kafka, or Vltava up to 0.3.0.";
        return Err(ClientError::Unsupported(why.to_owned()));
    };
    let answer = decode(json);

    // A refusal has no JSON, so its error code must be reported first.
    super::parse_entries(response)?;
    answer
        .map_err(|why| ClientError::Protocol(format!("The broker's answer cannot be read: {why}.")))
}

/// Asks one broker of Vltava.
pub async fn ask_at<Q: TypedQuestion>(
    connection: &Connection,
    question: &Q,
) -> Result<Q::Answer, ClientError> {
    answer_in(connection.ask(&request(&question.to_question())).await?)
}

/// Asks any broker. The error is `Unsupported` if it runs Kafka or an earlier release.
pub async fn ask<Q: TypedQuestion>(
    cluster: &mut Cluster,
    question: &Q,
) -> Result<Q::Answer, ClientError> {
    super::require_vltava(cluster).await?;
    answer_in(cluster.ask(&request(&question.to_question())).await?)
}

/// Asks all brokers of the latest metadata at once.
pub async fn ask_all<Q>(cluster: &mut Cluster, question: &Q) -> Answers<Q::Answer>
where
    Q: TypedQuestion<Answer: Join>,
{
    let ids = Vec::from_iter(cluster.nodes().map(|node| node.id));
    let responses = cluster.ask_each(&ids, &request(&question.to_question()), ANSWER_MAX).await;

    let mut answers = Answers::<Q::Answer>::default();
    for (_, response) in responses {
        match response.and_then(answer_in) {
            Ok(answer) => answers.joined.join(answer),
            Err(error) => answers.errors.push(error),
        }
    }
    answers
}

/// The cluster, as the broker with the newest metadata knows it.
pub async fn side(cluster: &mut Cluster) -> Result<Side, ClientError> {
    super::require_vltava(cluster).await?;
    cluster.node_ids().await?;

    let Answers { joined, mut errors } = ask_all(cluster, &SideQuestion).await;
    if joined.side.id.is_empty() {
        return Err(errors.pop().unwrap_or_else(super::empty_response));
    }
    Ok(joined.side)
}

/// Opens a connection to the broker at `to`, and offers it to a link there. That broker is then the client.
pub async fn offer(
    settings: &crate::Settings,
    to: &str,
    offer: &OfferQuestion,
) -> Result<Stream, ClientError> {
    let request = request(&offer.to_question());
    let (stream, response) = settings.route.open_with(to, &settings.client_id, &request, 4).await?;
    answer_in::<Done>(response)?;
    Ok(stream)
}

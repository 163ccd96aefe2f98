//! `kafka-configs`: describes and alters the dynamic settings of topics, brokers, loggers, groups and client metrics,
//! quotas of users, clients and addresses, and SCRAM credentials, with Kafka's options, messages and exit codes.

mod alter;
mod describe;
mod options;
mod users;

use crate::complain;
use crate::options::{Exception, Stop, Usage};
use crate::tool;
use options::{Kind, Options};
use vltava_client::Cluster;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::message::Request;

const USAGE: Usage = Usage::new(include_str!("../../usage/configs.txt"));

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let options = match options::parse(&USAGE, args) {
        Ok(options) => options,
        Err(stop) => return stopped(stop, args),
    };
    let work = async {
        let mut cluster = tool::admin_cluster(&options.given, options.server())?;
        if options.given.has("alter") {
            alter::alter(&mut cluster, &options).await
        } else {
            describe::describe(&mut cluster, &options).await
        }
    };
    match tool::run(work) {
        Ok(()) => 0,
        Err(thrown) => stopped(Stop::Throw(thrown), args),
    }
}

fn stopped(stop: Stop, args: &[String]) -> i32 {
    tool::stopped(stop, &USAGE, |thrown| {
        let understood = ["java.lang.IllegalArgumentException", "joptsimple."];
        if understood.iter().any(|class| thrown.class.starts_with(class)) {
            complain(&format!("{}\n", thrown.message));
        } else {
            let args = args.join(" ");
            complain(&format!("Error while executing config command with args '{args}'\n"));
            complain(&thrown.trace());
        }
        1
    })
}

/// Sends a request to the node responsible for an entity: the node itself for its loggers and its own settings, any
/// broker or the active controller for the rest. With controllers, the active one changes the settings of every node.
async fn ask<R: Request>(
    cluster: &mut Cluster,
    options: &Options,
    entity: &str,
    request: &R,
) -> Result<R::Response, Exception> {
    let is_own = match options.kind {
        Kind::BrokerLoggers => true,
        Kind::Brokers => !options.by_controller() || R::KEY == ApiKey::DescribeConfigs,
        _ => false,
    };
    let Some(id) = entity.parse::<NodeId>().ok().filter(|_| is_own) else {
        return Ok(cluster.ask(request).await?);
    };
    let answer = match cluster.node(id).await {
        Ok(node) => node.ask(request).await,
        // Controllers need not be registered. The controller that gets the request checks whether the id is its own.
        Err(error)
            if options.by_controller() && error.code() == Some(ErrorCode::BrokerNotAvailable) =>
        {
            cluster.ask(request).await
        }
        Err(error) => Err(error),
    };
    Ok(answer?)
}

//! `kafka-configs`: describes and alters the dynamic settings of topics, brokers, loggers, groups and client metrics,
//! quotas of users, clients and addresses, and SCRAM credentials, with Kafka's options, output and exit codes.

mod alter;
mod describe;
mod options;
mod users;

use vltava_tools::help::commands::topics::CONFIGS;
use vltava_tools::options::{Stop, Usage};
use vltava_tools::tool;

const USAGE: Usage = Usage::new(&CONFIGS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options::parse(&USAGE, args).and_then(|mut options| {
        let mut cluster = tool::admin_cluster(&options.given, options.server())?;
        tool::run(async {
            users::resolve_user(&mut cluster, &mut options).await;
            if options.given.has("alter") {
                alter::alter(&mut cluster, &options).await
            } else {
                describe::describe(&mut cluster, &options).await
            }
        })?;
        Ok(())
    });
    if matches!(&outcome, Err(Stop::Throw(thrown)) if !thrown.class.is_empty()) {
        // Kafka's tool adds its arguments to this line. They are left out, as they may be
        // passwords.
        vltava_tools::output::begin_error("Error while executing config command\n");
    }
    tool::outcome(outcome, &USAGE)
}

//! `kafka-configs`: describes and alters the dynamic settings of topics, brokers, loggers, groups and client metrics,
//! quotas of users, clients and addresses, and SCRAM credentials, with Kafka's options, output and exit codes.

mod alter;
mod describe;
mod options;
mod users;

use crate::help::commands::topics::CONFIGS;
use crate::options::{Stop, Usage};
use crate::{complain, tool};

const USAGE: Usage = Usage::new(&CONFIGS);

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
            // The values of --add-config may be passwords.
            let is_change = |arg: &String| arg.trim_start_matches('-').starts_with("add-config");
            let shown = args.iter().take_while(|arg| !is_change(arg)).map(String::as_str);
            let hidden = args.iter().any(is_change).then_some("--add-config ...");
            let args = shown.chain(hidden).collect::<Vec<_>>().join(" ");
            complain(&format!("Error while executing config command with args '{args}'\n"));
            complain(&thrown.trace());
        }
        1
    })
}

//! `kafka-delegation-tokens`: manages delegation tokens (KIP-48), with Kafka's options, output and exit codes.
//!
//! A cluster without authentication refuses every request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use vltava_protocol::wire::messages::describe_delegation_token::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest, DescribedDelegationToken,
};
use vltava_protocol::wire::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use vltava_protocol::wire::messages::renew_delegation_token::RenewDelegationTokenRequest;
use vltava_tools::help::commands::security::DELEGATION_TOKENS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::{say, say_line, time, tool};

const USAGE: Usage = Usage::new(&DELEGATION_TOKENS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse(args)?;
    let actions = ["create", "renew", "expire", "describe"];
    let action = given.action(&actions, "--create, --renew, --expire or --describe")?;
    check(&given)?;
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    tool::run(async {
        match action {
            "create" => create(&mut cluster, &given).await,
            "renew" => renew(&mut cluster, &given).await,
            "expire" => expire(&mut cluster, &given).await,
            _ => describe(&mut cluster, &given).await,
        }
    })?;
    Ok(())
}

/// Checks that each action has the options that it needs, and none of those that it excludes.
fn check(given: &Given) -> Result<(), Stop> {
    given.require(&["bootstrap-server", "command-config"])?;

    // Each row has an action, the options that it needs, and those that it excludes.
    for (action, needs, excludes) in [
        (
            "create",
            &["max-life-time-period"][..],
            &["hmac", "renew-time-period", "expiry-time-period"][..],
        ),
        (
            "renew",
            &["hmac", "renew-time-period"],
            &["renewer-principal", "max-life-time-period", "expiry-time-period", "owner-principal"],
        ),
        (
            "expire",
            &["hmac", "expiry-time-period"],
            &["renew", "max-life-time-period", "renew-time-period", "owner-principal"],
        ),
        (
            "describe",
            &[],
            &["renew-time-period", "max-life-time-period", "hmac", "expiry-time-period"],
        ),
    ] {
        if given.has(action) {
            given.require(needs)?;
        }
        given.exclude(action, excludes)?;
    }
    Ok(())
}

/// The type and the name of each principal given by an option.
fn principals(given: &Given, option: &str) -> Result<Vec<(String, String)>, Exception> {
    given
        .values(option)
        .into_iter()
        .map(|text| match text.trim().split_once(':') {
            Some((kind, name)) if !kind.is_empty() => Ok((kind.to_owned(), name.to_owned())),
            _ => Err(Exception::plain(format!(
                "{} is not a principal such as User:alice",
                text.trim()
            ))),
        })
        .collect()
}

fn format_principals(principals: &[(String, String)]) -> String {
    let names: Vec<_> = principals.iter().map(|(kind, name)| format!("{kind}:{name}")).collect();
    format!("[{}]", names.join(", "))
}

/// Creates a token and prints it. Without `--owner-principal` it belongs to the user.
async fn create(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let renewers = principals(given, "renewer-principal")?;
    // -1 leaves the lifetime to the broker.
    let max_lifetime_ms = given.number::<i64>("max-life-time-period")?.unwrap_or(-1);
    say_line(&format!(
        "Calling create token operation with renewers :{} , max-life-time-period :{max_lifetime_ms}",
        format_principals(&renewers)
    ));

    // Without an owner, the request has an empty type and name, which stand for the user who sends
    // it.
    let owner = principals(given, "owner-principal")?.into_iter().next();
    let (owner_type, owner_name) = owner.unwrap_or_default();
    let renewers_shown = format_principals(&renewers);
    let renewers = renewers.into_iter().map(|(principal_type, principal_name)| CreatableRenewers {
        principal_type,
        principal_name,
        ..Default::default()
    });
    let request = CreateDelegationTokenRequest {
        owner_principal_type: Some(owner_type),
        owner_principal_name: Some(owner_name),
        renewers: renewers.collect(),
        max_lifetime_ms,
        ..Default::default()
    };
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, None).map_err(Exception::from)?;

    say(&format!("Created delegation token with tokenId : {}\n", answer.token_id));

    // Print it in the same form as `--describe` does.
    let token = DescribedDelegationToken {
        principal_type: answer.principal_type,
        principal_name: answer.principal_name,
        token_requester_principal_type: answer.token_requester_principal_type,
        token_requester_principal_name: answer.token_requester_principal_name,
        issue_timestamp: answer.issue_timestamp_ms,
        expiry_timestamp: answer.expiry_timestamp_ms,
        max_timestamp: answer.max_timestamp_ms,
        token_id: answer.token_id,
        hmac: answer.hmac,
        ..Default::default()
    };
    say(&(headers() + &row(&token, &renewers_shown)));
    Ok(())
}

/// A line of the table of tokens.
fn line(cells: [&str; 8]) -> String {
    let [id, hmac, owner, requester, renewers, issued, expires, max] = cells.map(OnOneLine);
    format!(
        "\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {expires:<15} {max:<15}\n"
    )
}

fn headers() -> String {
    line([
        "TOKENID",
        "HMAC",
        "OWNER",
        "REQUESTER",
        "RENEWERS",
        "ISSUEDATE",
        "EXPIRYDATE",
        "MAXDATE",
    ])
}

fn row(token: &DescribedDelegationToken, renewers: &str) -> String {
    let principal = |kind: &str, name: &str| format!("{kind}:{name}");
    line([
        &token.token_id,
        &STANDARD.encode(&token.hmac),
        &principal(&token.principal_type, &token.principal_name),
        &principal(&token.token_requester_principal_type, &token.token_requester_principal_name),
        renewers,
        &minute(token.issue_timestamp),
        &minute(token.expiry_timestamp),
        &minute(token.max_timestamp),
    ])
}

/// A time to the minute, as the tool prints it.
fn minute(time_ms: Millis) -> String {
    time::iso(time_ms).chars().take("2026-08-01T12:34".len()).collect()
}

/// Returns the value of `--hmac` as it may be printed, and its bytes, decoded from base64.
fn hmac(given: &Given) -> Result<(String, Bytes), Exception> {
    let text = given.value("hmac")?.unwrap_or_default().to_owned();
    let bytes = STANDARD.decode(&text).map_err(|_| Exception::plain("Illegal base64 character"))?;
    // Kafka's tool prints the secret.
    let printable = if vltava_tools::convention::is_kafkas() {
        text
    } else {
        vltava_protocol::events::HIDDEN.to_owned()
    };
    Ok((printable, bytes.into()))
}

async fn renew(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let (text, hmac) = hmac(given)?;
    let renew_period_ms = given.number::<i64>("renew-time-period")?.unwrap_or(-1);
    say(&format!(
        "Calling renew token operation with hmac :{text} , renew-time-period :{renew_period_ms}\n"
    ));
    let request = RenewDelegationTokenRequest { hmac, renew_period_ms, ..Default::default() };
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, None).map_err(Exception::from)?;
    let end = minute(answer.expiry_timestamp_ms);
    say(&format!("Completed renew operation. New expiry date : {end}"));
    Ok(())
}

async fn expire(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let (text, hmac) = hmac(given)?;
    let expiry_time_period_ms = given.number::<i64>("expiry-time-period")?.unwrap_or(-1);
    say(&format!(
        "Calling expire token operation with hmac :{text} , expire-time-period :{expiry_time_period_ms}\n"
    ));
    let request =
        ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, None).map_err(Exception::from)?;
    let end = minute(answer.expiry_timestamp_ms);
    say(&format!("Completed expire operation. New expiry date : {end}"));
    Ok(())
}

/// Prints the tokens of the given owners, or without any those that the user may see.
async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let owners = principals(given, "owner-principal")?;
    if owners.is_empty() {
        say("Calling describe token operation for current user.\n")
    } else {
        say_line(&format!(
            "Calling describe token operation for owners: {}",
            format_principals(&owners)
        ))
    }

    let owner = |(principal_type, principal_name)| DescribeDelegationTokenOwner {
        principal_type,
        principal_name,
        ..Default::default()
    };
    // Null asks for all tokens that the user may see, and an empty list for none.
    let owners = (!owners.is_empty()).then(|| owners.into_iter().map(owner).collect());
    let request = DescribeDelegationTokenRequest { owners, ..Default::default() };
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, None).map_err(Exception::from)?;

    let mut text = format!("Total number of tokens : {}{}", answer.tokens.len(), headers());
    for token in answer.tokens {
        let renewers: Vec<_> = token
            .renewers
            .iter()
            .map(|renewer| (renewer.principal_type.clone(), renewer.principal_name.clone()))
            .collect();
        text.push_str(&row(&token, &format_principals(&renewers)));
    }
    say(&text);
    Ok(())
}

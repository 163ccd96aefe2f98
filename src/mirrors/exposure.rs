//! Finds the topics whose mirror would be readable for users whom the *source*, the cluster from which
//! it copies, keeps out. It changes no ACL.

use std::collections::BTreeMap;

use vltava_client::admin::acls;
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::{ACCEPT_MASKED, ACCEPT_OPEN, Link};
use vltava_protocol::types::list_items;
use vltava_requests::api::context::Context;
use vltava_security::exposure::{TopicAcls, is_about_reading};
use vltava_security::vocabulary::WILDCARD_PRINCIPAL;

/// Why the topics are compared. Only what is known to leak holds a running mirror back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Start,
    Running,
}

/// How the source decides who may read.
enum Guard {
    /// It has no authorizer.
    None,
    /// By a policy, or by ACLs that the link's user may not describe.
    Unknown,
    Acls(TopicAcls),
}

async fn guard_of(source: &mut Cluster) -> Result<Guard, ClientError> {
    match acls::all(source).await {
        Ok(Some(all)) => Ok(Guard::Acls(TopicAcls::new(all, may_be_open_by_default(source).await))),
        Ok(None) if matches!(acls::has_policy(source).await, Ok(true)) => Ok(Guard::Unknown),
        Ok(None) | Err(ClientError::Unsupported(_)) => Ok(Guard::None),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Ok(Guard::Unknown)
        }
        Err(error) => Err(error),
    }
}

/// Whether the source may let everybody use a topic without ACLs. Apache Kafka shows only whether that
/// setting is set, and not its value.
async fn may_be_open_by_default(source: &mut Cluster) -> bool {
    const KEY: &str = "allow.everyone.if.no.acl.found";
    let Some(id) = source.nodes().next().map(|node| node.id.to_string()) else { return true };
    let Ok(values) = settings::values(source, BROKER, &id, &[KEY]).await else { return true };
    values.get(KEY).is_some_and(|value| {
        value.as_deref().is_none_or(|value| value.trim().eq_ignore_ascii_case("true"))
    })
}

/// The ACLs that have an effect in this cluster.
fn own_acls(context: &Context) -> TopicAcls {
    let config = context.config.load();
    if !config.has_authorizer() || context.policy.is_some() {
        return TopicAcls::new([], !config.has_authorizer());
    }
    let image = context.image();
    let applies_groups = config.authorizer_groups_enable();
    let effective =
        image.acls.by_id().values().filter(|acl| applies_groups || !acl.is_group_denial());
    TopicAcls::new(effective.map(|acl| Acl::clone(acl)), config.allow_everyone_if_no_acl_found())
}

/// Returns those of the topics `names` that would be exposed here, each with the reason. `names` maps
/// each name here to that at the source. The source is asked only if somebody here may read one.
pub(super) async fn find(
    context: &Context,
    link: &Link,
    source: &mut Cluster,
    names: &BTreeMap<String, String>,
    occasion: Occasion,
) -> Result<BTreeMap<String, String>, ClientError> {
    let mut exposed = BTreeMap::new();
    if link.is_on(ACCEPT_OPEN) {
        return Ok(exposed);
    }
    let has_authorizer = context.config.load().has_authorizer();
    let is_start = occasion == Occasion::Start;
    // A policy may admit anybody.
    let doubts_policy = is_start && context.policy.is_some();
    let ours = own_acls(context);
    let copied = link.filter("acls");
    let mut readable = Vec::from_iter(names);
    readable.retain(|(name, _)| {
        // A running mirror that copies a topic's ACLs needs no check: the source's denials arrive here.
        let is_synced = has_authorizer && !is_start && copied.matches(name);
        !is_synced && (doubts_policy || ours.of(name).may_admit(WILDCARD_PRINCIPAL))
    });
    if readable.is_empty() {
        return Ok(exposed);
    }

    let guard = guard_of(source).await?;
    for (name, source_name) in readable {
        let here = ours.of(name);
        let why = match &guard {
            Guard::None => continue,
            Guard::Unknown | Guard::Acls(_) if !has_authorizer => format!(
                "An authorizer protects '{source_name}' at the source, and this cluster has none, so every client \
                 could read it. Set authorizer.class.name here"
            ),
            Guard::Unknown if is_start && here.admits_unnamed_users() => format!(
                "It is not known whom the source denies '{source_name}', and this cluster lets users read it whom no \
                 ACL names. Give the link's user Describe on the source cluster"
            ),
            Guard::Unknown => continue,
            Guard::Acls(theirs) => {
                let matters = |denial: &Acl| {
                    is_about_reading(denial) && (doubts_policy || here.may_admit(&denial.principal))
                };
                let Some(weakness) = here.weakness(&theirs.of(source_name), matters) else {
                    continue;
                };
                format!(
                    "The source keeps users out of '{source_name}' who could read it here, because this cluster \
                     {weakness}. Correct its ACLs, or let mirror.acls.include copy those of the source"
                )
            }
        };
        let consent = format!("or set {ACCEPT_OPEN}=true on the cluster mirror");
        exposed.insert(name.clone(), format!("{why}, {consent}."));
    }
    Ok(exposed)
}

/// Says why a standby would get blanks for the masked fields of the source's topic `name`, whose setting
/// `masked.tags` is `tags`. `None` if it gets their values, or if the link accepts blanks.
pub(super) async fn why_blank(
    link: &Link,
    source: &mut Cluster,
    name: &str,
    tags: &str,
) -> Result<Option<String>, ClientError> {
    // A copy with a prefix never takes the place of its source.
    if list_items(tags).next().is_none()
        || link.prefix().is_some()
        || link.is_on(ACCEPT_MASKED)
        || acls::may_see_tags(source, name, list_items(tags)).await?
    {
        return Ok(None);
    }
    Ok(Some(format!(
        "The source masks fields of '{name}' for the link's user, so a failover would lose them. Give that user Read \
         on /tags/TAG/{name} at the source, or set {ACCEPT_MASKED}=true on the cluster mirror."
    )))
}

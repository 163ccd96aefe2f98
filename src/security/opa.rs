//! The messages of Open Policy Agent: the input that its plug-in for Kafka sends, and the response. Pure.
//!
//! The names and shapes are those of opa-kafka-plugin 1.5.1, so that its policies work unchanged.

use serde_json::{Value, json};

use crate::authorizer::Action;
use crate::vocabulary::{Operation, ResourceType};
use vltava_protocol::acl::TAGS;
use vltava_protocol::principal::Principal;

/// The listener and the security protocol of a client for which a broker acts: in the console, the REST proxy and the
/// registry, and a mirror link's owner. Many policies allow everything on the listener between brokers.
pub const HTTP: &str = "HTTP";

/// One question for the policy.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    pub operation: Operation,
    /// The kind of resource.
    pub resource_type: ResourceType,
    /// The name of the resource; none to ask about any resource of its kind.
    pub name: Option<&'a str>,
    /// How often the request names the resource.
    pub references: usize,
    /// Whether Kafka would log a permission.
    pub log_if_allowed: bool,
    /// Whether Kafka would log a denial.
    pub log_if_denied: bool,
}

impl<'a> Question<'a> {
    /// The question about an action that decides its request.
    pub const fn from_action(action: Action<'a>) -> Self {
        Self {
            operation: action.operation,
            resource_type: action.resource_type,
            name: Some(action.name),
            references: 1,
            log_if_allowed: true,
            log_if_denied: true,
        }
    }

    /// `TAG/TOPIC`, if the question is about masked fields.
    pub fn masked_tag(&self) -> Option<&'a str> {
        if self.resource_type == ResourceType::Topic { self.name?.strip_prefix(TAGS) } else { None }
    }
}

/// The sender of a request, and the request's header.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    /// The user.
    pub principal: &'a Principal,
    /// Whether the policy gets the user's groups: `authorizer.groups.enable`.
    pub has_groups: bool,
    /// The client's IP address, as Java formats it.
    pub host: &'a str,
    /// The name of the listener.
    pub listener: &'a str,
    /// The listener's security protocol.
    pub security_protocol: &'a str,
    /// Both ends of the connection.
    pub connection_id: &'a str,
    /// The name and version of the client's software.
    pub software: Option<(&'a str, &'a str)>,
    pub client_id: &'a str,
    /// The header of the request.
    pub header: Header,
}

/// The numbers in a request's header.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    /// The version of the header itself.
    pub version: i16,
    pub api_key: i16,
    /// The version of the request.
    pub api_version: i16,
    /// The client's number for the request.
    pub correlation_id: i32,
}

impl<'a> Sender<'a> {
    /// A sender whose request is not in Kafka's protocol.
    pub const fn over_http(principal: &'a Principal, host: &'a str, client_id: &'a str) -> Self {
        Self {
            principal,
            has_groups: false,
            host,
            listener: HTTP,
            security_protocol: HTTP,
            connection_id: "",
            software: None,
            client_id,
            header: Header { version: 0, api_key: -1, api_version: 0, correlation_id: 0 },
        }
    }
}

/// The JSON body that asks Open Policy Agent, an external service that decides in place of ACLs,
/// whether `sender` may do what `question` describes.
pub fn input(sender: &Sender<'_>, question: &Question<'_>) -> String {
    let mut principal =
        json!({"principalType": sender.principal.kind(), "name": sender.principal.name()});
    if sender.has_groups {
        let groups = sender.principal.groups();
        principal["groups"] = Value::from_iter(groups.names());
        principal["groupsComplete"] = Value::from(!groups.is_partial());
    }

    // Reading the topic `/tags/TAG/TOPIC` means seeing the masked fields with that tag. The policy
    // gets that as a resource type of its own, so that a rule for all topics does not reveal masked
    // fields.
    let tag = question.masked_tag();
    let (software, version) = sender.software.unwrap_or(("unknown", "unknown"));
    // A question about any resource of a kind is sent as the empty prefix.
    let action = json!({
        "resourcePattern": {
            "resourceType": if tag.is_some() { "TAG" } else { question.resource_type.name() },
            "name": tag.or(question.name).unwrap_or_default(),
            "patternType": if question.name.is_some() { "LITERAL" } else { "PREFIXED" },
            "unknown": false,
        },
        "operation": question.operation.name(),
        "resourceReferenceCount": question.references,
        "logIfAllowed": question.log_if_allowed,
        "logIfDenied": question.log_if_denied,
    });

    // The shapes are those of Kafka's Java objects, as the plug-in serializes them. That is why the
    // address begins with a slash.
    let context = json!({
        "clientAddress": format!("/{}", sender.host),
        "clientInformation": {"softwareName": software, "softwareVersion": version},
        "connectionId": sender.connection_id,
        "header": {
            "name": {
                "clientId": sender.client_id,
                "correlationId": sender.header.correlation_id,
                "requestApiKey": sender.header.api_key,
                "requestApiVersion": sender.header.api_version,
            },
            "headerVersion": sender.header.version,
        },
        "listenerName": sender.listener,
        "principal": principal,
        "securityProtocol": sender.security_protocol,
    });
    json!({"input": {"requestContext": context, "action": action}}).to_string()
}

/// The [`input`] about a tag, with a made-up resource type in place of `TAG`. A policy that allows
/// this too ignores the type, and so has not meant to reveal the tag.
pub fn without_type(input: &str) -> String {
    // This cannot match inside a client's text, where quotes are escaped.
    input.replace(r#""resourceType":"TAG""#, r#""resourceType":"NO_SUCH_TYPE""#)
}

/// Whether the value of a rule allows. Texts and numbers count as they do in the plug-in.
pub fn is_allowed_by(result: &Value) -> bool {
    match result {
        Value::Bool(is_allowed) => *is_allowed,
        Value::String(text) => text.trim() == "true",
        Value::Number(number) => number.as_i64().is_some_and(|number| number != 0),
        _ => false,
    }
}

/// The result in the body of a response with status 200. An undefined rule has none.
pub fn result_in(body: &[u8]) -> Result<Option<Value>, &'static str> {
    match serde_json::from_slice(body) {
        Ok(Value::Object(mut response)) => Ok(response.remove("result")),
        _ => Err("the response is no JSON object"),
    }
}

/// The error in the body of a response with status 500, if the policy would fail for this input again.
pub fn policy_error(body: &[u8]) -> Option<String> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let code = response.pointer("/errors/0/code")?.as_str()?;
    let lasting =
        ["eval_conflict_error", "eval_type_error", "eval_builtin_error", "eval_with_merge_error"];
    lasting.contains(&code).then(|| format!("the policy fails with {code}: see the server's log"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::principal::Groups;

    fn sent(sender: &Sender<'_>, resource_type: ResourceType, name: &str) -> Value {
        let action = Action { operation: Operation::Read, resource_type, name };
        let mut body: Value =
            serde_json::from_str(&input(sender, &Question::from_action(action))).unwrap();
        body["input"].take()
    }

    #[test]
    fn a_tag_is_not_a_topic() {
        let alice = Principal::user("alice");
        let sender = Sender::over_http(&alice, "10.0.0.1", "rest");
        let pattern = |kind, name| {
            let pattern = &sent(&sender, kind, name)["action"]["resourcePattern"];
            format!("{} {}", pattern["resourceType"], pattern["name"])
        };
        assert_eq!(pattern(ResourceType::Topic, "/tags/PII/t"), r#""TAG" "PII/t""#);
        assert_eq!(pattern(ResourceType::Topic, "t"), r#""TOPIC" "t""#);
        assert_eq!(pattern(ResourceType::Group, "/tags/PII/t"), r#""GROUP" "/tags/PII/t""#);
    }

    #[test]
    fn groups_are_sent_only_if_enabled_and_say_whether_they_are_complete() {
        let alice = Principal::user("alice").in_groups(Groups::new(["b", "a"]).unwrap());
        let shown = |principal: &Principal, has_groups| {
            let sender = Sender { has_groups, ..Sender::over_http(principal, "10.0.0.1", "") };
            sent(&sender, ResourceType::Topic, "t")["requestContext"]["principal"].take()
        };
        assert_eq!(shown(&alice, false), json!({"principalType": "User", "name": "alice"}));
        assert_eq!(shown(&alice, true)["groups"], json!(["a", "b"]));
        assert_eq!(shown(&alice, true)["groupsComplete"], json!(true));
        assert_eq!(shown(&alice.by_token(true), true)["groupsComplete"], json!(false));
    }

    #[test]
    fn only_a_true_result_allows() {
        let decision = |body: &str| {
            Some(result_in(body.as_bytes()).ok()?.is_some_and(|it| is_allowed_by(&it)))
        };
        for body in [r#"{"result":true}"#, r#"{"result":"true"}"#, r#"{"result":1}"#] {
            assert_eq!(decision(body), Some(true), "{body}");
        }
        for body in ["{}", r#"{"result":false}"#, r#"{"result":{"allow":true}}"#, r#"{"result":0}"#]
        {
            assert_eq!(decision(body), Some(false), "{body}");
        }
        for body in ["", "true", "<html>", r#"{"result":tr"#] {
            assert_eq!(decision(body), None, "{body}");
        }
    }
}

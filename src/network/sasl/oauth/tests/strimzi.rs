//! The options of Strimzi's OAuth plug-in.

use super::*;

fn listener(issuer: &Issuer, options: &str) -> Result<Server, String> {
    let keys = issuer.file("keys.json", &issuer.key_set("one"));
    let mut settings = unsecured(&format!("oauth.jwks.endpoint.uri=\"{keys}\" {options}"));
    let handler = vltava_config::strimzi::OAUTH_HANDLER.to_owned();
    settings.insert("sasl.server.callback.handler.class", handler);
    server(&settings)
}

#[test]
fn claims_follow_the_plug_ins_options() {
    let issuer = Issuer::new();
    let options = r#"oauth.valid.issuer.uri="house" oauth.check.audience="true" oauth.client.id="kafka"
        oauth.username.claim="['user'].['name']" oauth.fallback.username.claim="sub"
        oauth.fallback.username.prefix="client-" unsecuredLoginStringClaim_sub="unused""#;
    let server = listener(&issuer, options).expect("the options are supported");
    let with = |key: &str, value: Value| {
        let mut claims = claims();
        claims["typ"] = json!("Bearer");
        claims[key] = value;
        name(&server, &issuer.token("one", &claims))
    };
    assert_eq!(with("user", json!({"name": "olga"})).as_deref(), Ok("User:olga"));
    assert_eq!(with("iat", Value::Null).as_deref(), Ok("User:client-jitka"));
    for (key, value) in [
        ("iss", json!("other")),
        ("aud", json!(["account"])),
        ("typ", json!("Refresh")),
        ("typ", Value::Null),
        ("exp", json!(NOW / 1000 - 1)),
        ("sub", Value::Null),
    ] {
        assert!(with(key, value).is_err(), "{key}");
    }
    let mut claims = claims();
    claims["typ"] = json!("Bearer");
    assert!(name(&server, &Issuer::new().token("one", &claims)).is_err(), "another key");
}

#[test]
fn options_that_are_not_enforced_are_refused_by_name() {
    let issuer = Issuer::new();
    for option in [
        "oauth.custom.claim.check",
        "oauth.introspection.endpoint.uri",
        "oauth.of.a.later.release",
        "oauth.access.token.is.jwt",
        "oauth.username.prefix",
    ] {
        let options = format!("oauth.check.issuer=false {option}=\"false\"");
        let error = listener(&issuer, &options).err().expect("it is refused");
        assert!(error.contains(option), "{error}");
    }
    assert!(listener(&issuer, "").err().is_some_and(|why| why.contains("oauth.valid.issuer.uri")));
}

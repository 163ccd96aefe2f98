//! Search filters as text (RFC 4515). The parser of `ldap3_proto` takes no escapes, and no value with `=` or a space.

use ldap3_proto::proto::{LdapFilter, LdapMatchingRuleAssertion, LdapSubstringFilter};

use vltava_protocol::encoding::from_hex;

const DEPTH_MAX: usize = 16;

/// Reads a filter; none if it is malformed. The outer brackets may be missing.
pub(super) fn parse(text: &str) -> Option<LdapFilter> {
    let whole = if text.starts_with('(') { text.to_owned() } else { format!("({text})") };
    let mut rest = whole.as_str();
    let filter = take_filter(&mut rest, DEPTH_MAX)?;
    rest.is_empty().then_some(filter)
}

/// Takes one filter in brackets off the front of `rest`. It may be nested `depth` levels deep.
fn take_filter(rest: &mut &str, depth: usize) -> Option<LdapFilter> {
    let inner = rest.strip_prefix('(')?;
    let Some(after) = inner.strip_prefix(['&', '|', '!']) else {
        let (text, after) = inner.split_once(')')?;
        *rest = after.trim_start();
        return comparison(text);
    };

    *rest = after.trim_start();
    let mut parts = Vec::new();
    while !rest.starts_with(')') {
        parts.push(take_filter(rest, depth.checked_sub(1)?)?);
    }
    *rest = rest.strip_prefix(')')?.trim_start();

    match (inner.chars().next()?, parts.len()) {
        ('&', 1..) => Some(LdapFilter::And(parts)),
        ('|', 1..) => Some(LdapFilter::Or(parts)),
        ('!', 1) => Some(LdapFilter::Not(Box::new(parts.pop()?))),
        _ => None,
    }
}

/// Parses a comparison such as `cn=admins`, `age>=3`, `mail=*`, `cn=a*b` or `member:rule:=value`.
fn comparison(text: &str) -> Option<LdapFilter> {
    if text.contains('(') {
        return None;
    }
    let (left, value) = text.split_once('=')?;
    let name = left.strip_suffix(['>', '<', '~', ':']).unwrap_or(left).to_owned();

    // The character before `=` tells the kind of comparison.
    Some(match left.chars().next_back()? {
        '>' => LdapFilter::GreaterOrEqual(name, unescaped(value)?),
        '<' => LdapFilter::LessOrEqual(name, unescaped(value)?),
        '~' => LdapFilter::Approx(name, unescaped(value)?),
        ':' => {
            // An extensible match: `attribute:dn:rule:=value`, of which each part is optional.
            let (attribute, options) = name.split_once(':').unwrap_or((name.as_str(), ""));
            let is_dn = |option: &str| option.eq_ignore_ascii_case("dn");
            let rule = options.split(':').find(|option| !option.is_empty() && !is_dn(option));
            LdapFilter::Extensible(LdapMatchingRuleAssertion {
                matching_rule: rule.map(str::to_owned),
                type_: (!attribute.is_empty()).then(|| attribute.to_owned()),
                match_value: unescaped(value)?,
                dn_attributes: options.split(':').any(is_dn),
            })
        }
        _ if value == "*" => LdapFilter::Present(name),
        _ if value.contains('*') => {
            // `initial*any*…*final`. There are at least two parts, and the outer ones may be empty.
            let mut any = value.split('*').map(unescaped).collect::<Option<Vec<_>>>()?;
            let final_ = any.pop().filter(|part| !part.is_empty());
            let first = any.remove(0);
            let initial = (!first.is_empty()).then_some(first);
            LdapFilter::Substring(name, LdapSubstringFilter { initial, any, final_ })
        }
        _ => LdapFilter::Equality(name, unescaped(value)?),
    })
}

/// Replaces each backslash and its two hexadecimal digits by the byte.
fn unescaped(value: &str) -> Option<String> {
    let mut parts = value.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        bytes.extend(from_hex(digits)?);
        bytes.extend(plain.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

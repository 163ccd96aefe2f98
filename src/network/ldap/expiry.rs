//! Finds out when the password for searches expires: from the password policy's control in the response to a bind, or
//! from the account's entry in Active Directory.

use std::time::Duration;

use ldap3_proto::proto::{LdapFilter, LdapSearchScope};

use super::connection::Connection;
use super::lookup::{millis_of, values};
use super::settings::{Search, Settings};
use vltava_protocol::clock::Clock;

const CONTROL: &[u8] = b"1.3.6.1.4.1.42.2.27.8.5.1";
/// Active Directory's ends of a password and of an account.
const ENDS: [&str; 2] = ["msDS-UserPasswordExpiryTimeComputed", "accountExpires"];

/// The tag and the content of the first element in BER, and the rest.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    let (length, rest) = match first.checked_sub(0x80) {
        None => (first.into(), rest),
        Some(count) => {
            let (digits, rest) = rest.split_at_checked(count.into())?;
            (number(digits)?, rest)
        }
    };
    let (content, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    Some((tag, content, rest))
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.iter().try_fold(0_u32, |sum, byte| Some(sum.checked_mul(256)? | u32::from(*byte)))
}

/// The content of the first element, if it has the tag `wanted`.
fn inside(wanted: u8, bytes: &[u8]) -> Option<&[u8]> {
    element(bytes).filter(|(tag, ..)| *tag == wanted).map(|(_, content, _)| content)
}

/// The time that the policy's warning in a response names; zero if only grace logins are left. The library's decoder
/// drops the value of this control.
pub(super) fn in_response(message: &[u8]) -> Option<Duration> {
    let start = message.windows(CONTROL.len()).rposition(|part| part == CONTROL)?;
    let rest = &message[start + CONTROL.len()..];
    // The flag "critical" is optional.
    let rest = element(rest).filter(|(tag, ..)| *tag == 0x01).map_or(rest, |(.., rest)| rest);

    // The value is an octet string with a sequence, whose field 0 is the warning: either the
    // seconds until the expiry (0x80), or the number of grace logins (0x81).
    let warning = inside(0xa0, inside(0x30, inside(0x04, rest)?)?)?;
    match element(warning)? {
        (0x80, seconds, _) => Some(Duration::from_secs(number(seconds)?.into())),
        (0x81, ..) => Some(Duration::ZERO),
        _ => None,
    }
}

/// Builds the search for the entry of a bind's `name`. Active Directory takes a distinguished name,
/// `DOMAIN\user` or `user@domain`. `users` is the search base of users, which ends with the domain.
fn search_for(name: &str, users: &str) -> Option<Search> {
    let (class, base, scope) = if name.contains('=') {
        (LdapFilter::Present("objectClass".to_owned()), name, LdapSearchScope::Base)
    } else {
        let (attribute, value) = match name.split_once('\\') {
            Some((_, plain)) => ("sAMAccountName", plain),
            None => ("userPrincipalName", name),
        };
        let domain = &users[users.to_ascii_lowercase().find("dc=")?..];
        (
            LdapFilter::Equality(attribute.to_owned(), value.to_owned()),
            domain,
            LdapSearchScope::Subtree,
        )
    };
    let name_attribute = ENDS[0].to_owned();
    Some(Search { base: base.to_owned(), scope, class, filter: None, name_attribute })
}

/// The time left by the entry of the account `name`; none if there is no end, or the server does not tell.
pub(super) async fn in_entry(
    connection: &mut Connection,
    settings: &Settings,
    name: &str,
) -> Option<Duration> {
    let search = search_for(name, &settings.users.base)?;
    let entries = connection.search(&search, settings.page_size, &[], &ENDS[1..]).await.ok()?;
    let entry = entries.first()?;
    let ends = ENDS.into_iter().flat_map(|name| values(entry, name).unwrap_or_default());
    let left_ms = ends.filter_map(millis_of).min()? - Clock::System.now();
    Some(Duration::from_millis(left_ms.max(0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_read_in_each_encoding_and_a_cut_one_is_none() {
        let seconds = |value: &[u8]| in_response(&[CONTROL, value].concat()).map(|it| it.as_secs());
        assert_eq!(seconds(b"\x04\x08\x30\x06\xa0\x04\x80\x02\x01\x00"), Some(256));
        assert_eq!(seconds(b"\x04\x07\x30\x05\xa0\x03\x81\x01\x02"), Some(0));
        assert_eq!(seconds(b"\x04\x02\x30\x00"), None);
        let long = b"\x01\x01\x00\x04\x0b\x30\x84\x00\x00\x00\x05\xa0\x03\x80\x01\x09";
        assert_eq!(seconds(long), Some(9));
        assert!((0..long.len()).all(|length| seconds(&long[..length]).is_none()));
    }

    #[test]
    fn each_form_of_a_name_finds_its_entry() {
        let base = |name| search_for(name, "OU=Staff,DC=a,DC=b").map(|search| search.base);
        let bases = ["cn=r,dc=a,dc=b", "r@a.b", r"A\r"].map(|name| base(name).unwrap_or_default());
        assert_eq!(bases, ["cn=r,dc=a,dc=b", "DC=a,DC=b", "DC=a,DC=b"]);
    }
}

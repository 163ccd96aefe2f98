//! Finds the entry of one user, and its groups, also those that it is in through other groups.

use std::collections::BTreeSet;

use ldap3_proto::proto::{LdapFilter, LdapSearchResultEntry};

use super::Trouble;
use super::connection::Connection;
use super::settings::{Search, Settings};
use vltava_protocol::clock::Clock;
use vltava_protocol::principal::{GROUPS_MAX, Groups};

/// The attributes by which Active Directory, 389 Directory Server and OpenLDAP disable an account.
const STATES: [&str; 4] =
    ["userAccountControl", "accountExpires", "nsAccountLock", "pwdAccountLockedTime"];
/// The attributes that name a user's primary group in Active Directory, which does not list the user as a member.
const SID: &str = "objectSid";
const PRIMARY_GROUP: &str = "primaryGroupID";
/// Active Directory counts time in steps of 100 ns since 1601.
const STEPS_PER_MS: i64 = 10_000;
const MS_BEFORE_1970: i64 = 11_644_473_600_000;
/// How many members one search asks for.
const MEMBERS_MAX: usize = 50;

/// A user in the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The name as the directory spells it.
    pub(super) name: String,
    pub(super) distinguished_name: String,
    pub(super) is_disabled: bool,
    pub(super) groups: Groups,
}

/// The values of an attribute; an error if one is no text.
fn values<'a>(entry: &'a LdapSearchResultEntry, name: &str) -> Result<Vec<&'a str>, Trouble> {
    let found = entry.attributes.iter().filter(|one| one.atype.eq_ignore_ascii_case(name));
    let texts: Result<_, _> =
        found.flat_map(|one| &one.vals).map(|it| str::from_utf8(it)).collect();
    texts.map_err(|_| Trouble::Unusable(format!("{name} of {:?} is not a text", entry.dn)))
}

fn is_disabled(entry: &LdapSearchResultEntry) -> Result<bool, Trouble> {
    let [flags, expires, lock, locked] = STATES.map(|name| values(entry, name));
    // 0 stands for never.
    let is_past = |at: i64| at > 0 && at / STEPS_PER_MS - MS_BEFORE_1970 < Clock::System.now();
    // Any other time is a lock after wrong passwords, by which a stranger could end a user's connections.
    Ok(flags?.iter().any(|flags| flags.parse::<i64>().is_ok_and(|flags| flags & 2 != 0))
        || expires?.iter().any(|at| at.parse().is_ok_and(is_past))
        || lock?.iter().any(|lock| lock.eq_ignore_ascii_case("true"))
        || locked?.contains(&"000001010000Z"))
}

/// The security identifier of the user's primary group, as text: the user's own, with another last part.
fn primary_group(entry: &LdapSearchResultEntry) -> Option<String> {
    let last: u32 = values(entry, PRIMARY_GROUP).ok()?.first()?.parse().ok()?;
    let own = entry.attributes.iter().find(|one| one.atype.eq_ignore_ascii_case(SID))?;
    let (&[revision, .., authority], parts) = own.vals.first()?.split_first_chunk::<8>()?;
    let (_, domain) = parts.as_chunks::<4>().0.split_last()?;
    let domain: Vec<_> = domain.iter().map(|part| u32::from_le_bytes(*part).to_string()).collect();
    Some(format!("S-{revision}-{authority}-{}-{last}", domain.join("-")))
}

/// The only user with this name; none if there is no such user.
pub(super) async fn user(
    connection: &mut Connection,
    settings: &Settings,
    name: &str,
) -> Result<Option<Entry>, Trouble> {
    let attribute = &settings.users.name_attribute;
    let condition = LdapFilter::Equality(attribute.clone(), name.to_owned());
    let wanted = [&STATES[..], &[SID, PRIMARY_GROUP][..]].concat();
    let found =
        connection.search((&settings.users, settings.page_size), condition, &wanted).await?;
    let entry = match &found[..] {
        [] => return Ok(None),
        [entry] => entry,
        _ => return Err(Trouble::Unusable("several users have this name".to_owned())),
    };
    // With two names a user could choose the one without a denial.
    let [name] = values(entry, attribute)?[..] else {
        return Err(Trouble::Unusable(format!("{:?} has not exactly one {attribute}", entry.dn)));
    };
    // A search for groups that fails must not hide that the user is disabled.
    let is_disabled = is_disabled(entry)?;
    let groups = match settings.groups.as_ref().filter(|_| !is_disabled) {
        Some(search) => groups(connection, (settings, search), name, entry).await?,
        None => Groups::default(),
    };
    let (name, distinguished_name) = (name.to_owned(), entry.dn.clone());
    Ok(Some(Entry { name, distinguished_name, is_disabled, groups }))
}

async fn groups(
    connection: &mut Connection,
    (settings, search): (&Settings, &Search),
    name: &str,
    user: &LdapSearchResultEntry,
) -> Result<Groups, Trouble> {
    // The groups of POSIX list plain names, and do not nest.
    let attribute = &settings.member_attribute;
    let is_posix = attribute.eq_ignore_ascii_case("memberUid");
    let mut members = vec![if is_posix { name } else { user.dn.as_str() }.to_owned()];
    let mut primary = primary_group(user).map(|sid| LdapFilter::Equality(SID.to_owned(), sid));
    let (mut seen, mut names) = (BTreeSet::new(), BTreeSet::new());
    while !members.is_empty() {
        let some = members.split_off(members.len().saturating_sub(MEMBERS_MAX));
        let some = some.into_iter().map(|member| LdapFilter::Equality(attribute.clone(), member));
        let condition = LdapFilter::Or(some.chain(primary.take()).collect());
        for group in connection.search((search, settings.page_size), condition, &[]).await? {
            let own = values(&group, &search.name_attribute)?;
            if own.is_empty() {
                return Err(Trouble::Unusable(format!("the group {:?} has no name", group.dn)));
            }
            names.extend(own.into_iter().map(str::to_owned));
            if seen.insert(group.dn.clone()) && !is_posix {
                members.push(group.dn);
            }
        }
        if seen.len() > GROUPS_MAX {
            return Err(Trouble::Unusable(format!("the user is in more than {GROUPS_MAX} groups")));
        }
    }
    Groups::new(names.iter().map(String::as_str)).map_err(Trouble::Unusable)
}

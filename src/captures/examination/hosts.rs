//! Tells who manages a database, and gives the advice that can be followed there. Pure.

use std::collections::BTreeMap;

use serde::Deserialize;
use vltava_protocol::advice::Sql;

/// An expression for the database's [`Traits`].
pub(super) const TRAITS: &str = "json_build_object(
    'sources', (SELECT json_object_agg(name, source) FROM pg_settings
                WHERE name IN ('wal_level', 'max_replication_slots', 'cluster_name')),
    'settings', ARRAY(SELECT name FROM unnest(ARRAY['rds.logical_replication', 'cloudsql.logical_decoding',
                                                    'alloydb.logical_decoding']) name
                      WHERE current_setting(name, true) IS NOT NULL),
    'roles', ARRAY(SELECT rolname FROM pg_roles
                   WHERE rolname IN ('azure_pg_admin', 'neon_superuser', 'supabase_admin')),
    'forbids_alter_system', current_setting('allow_alter_system', true) IS NOT DISTINCT FROM 'off')";

/// What any user can see of the way in which a database is run.
#[derive(Default, Deserialize)]
pub(super) struct Traits {
    /// Where some settings have their values from, such as `command line`.
    sources: BTreeMap<String, String>,
    /// The settings and the roles that only a certain service has.
    settings: Vec<String>,
    roles: Vec<String>,
    forbids_alter_system: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    /// RDS or Aurora.
    Amazon,
    CloudSql,
    AlloyDb,
    Azure,
    Neon,
    Supabase,
    Patroni,
    Other,
}

impl Traits {
    pub(super) fn host(&self) -> Host {
        let mut signs = self.settings.iter().chain(&self.roles);
        let service = signs.find_map(|sign| match sign.as_str() {
            "rds.logical_replication" => Some(Host::Amazon),
            "cloudsql.logical_decoding" => Some(Host::CloudSql),
            "alloydb.logical_decoding" => Some(Host::AlloyDb),
            "azure_pg_admin" => Some(Host::Azure),
            "neon_superuser" => Some(Host::Neon),
            "supabase_admin" => Some(Host::Supabase),
            _ => None,
        });
        let is_patroni =
            self.is_on_command_line("cluster_name") && self.is_on_command_line("wal_level");
        service.unwrap_or(if is_patroni { Host::Patroni } else { Host::Other })
    }

    fn is_on_command_line(&self, name: &str) -> bool {
        self.sources.get(name).is_some_and(|source| source == "command line")
    }

    /// Says how the setting `name` gets this `value`; `None` if `ALTER SYSTEM` does that.
    pub(super) fn way_to_set(&self, name: &str, value: &str) -> Option<String> {
        let switch = |own: &str| match name {
            "wal_level" => own.to_owned(),
            _ => format!("{name}={value}"),
        };
        let setting = format!("{name}={value}");
        let step = match self.host() {
            Host::Amazon => {
                format!("Set {} in its parameter group", switch("rds.logical_replication=1"))
            }
            Host::CloudSql => format!("Set its flag {}", switch("cloudsql.logical_decoding=on")),
            Host::AlloyDb => format!("Set its flag {}", switch("alloydb.logical_decoding=on")),
            Host::Azure => format!("Set {setting} in its server parameters"),
            Host::Neon if name == "wal_level" => {
                return Some(
                    "Enable logical replication in the settings of its project.".to_owned(),
                );
            }
            Host::Neon | Host::Supabase => format!("Set {setting} in the settings of its project"),
            Host::Patroni => format!("Set {setting} with `patronictl edit-config`"),
            Host::Other if self.is_on_command_line(name) => {
                format!("Set {setting} on its command line, which overrides ALTER SYSTEM")
            }
            Host::Other if self.forbids_alter_system => {
                format!("Set {setting} in its configuration")
            }
            Host::Other => return None,
        };
        Some(format!("{step}, and restart it."))
    }
}

impl Host {
    /// The statement that lets `user` replicate.
    pub(super) fn grant_replication(self, user: &str) -> String {
        let user = Sql::Name(user);
        match self {
            Self::Amazon => format!("GRANT rds_replication TO {user};"),
            Self::Neon => format!(
                "ALTER ROLE {user} REPLICATION;  -- if that is refused, create the role in Neon's console"
            ),
            Self::Supabase => format!(
                "ALTER ROLE {user} REPLICATION;  -- if that is refused, capture as the user postgres"
            ),
            _ => format!("ALTER ROLE {user} REPLICATION;"),
        }
    }

    /// When this host drops a `slot` by itself, and what prevents that.
    pub(super) fn danger_to(self, slot: &str) -> Option<String> {
        match self {
            Self::Patroni => Some(format!(
                "Patroni drops a slot that it does not know, even after a restart, and the capture then \
                 needs a repair. Once the capture runs, add {slot} to `slots` with `patronictl \
                 edit-config`, with its database and the plugin pgoutput. It then also survives a failover."
            )),
            Self::Neon => Some(
                "Neon drops a slot that nobody has read for about 40 hours. After a longer pause, the \
                 capture needs a repair."
                    .to_owned(),
            ),
            Self::Azure => Some(
                "Azure drops a slot that nobody reads when the database's disk is nearly full. The \
                 capture then needs a repair."
                    .to_owned(),
            ),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_command_line(names: &[&str]) -> Traits {
        let sources = names.iter().map(|name| ((*name).to_owned(), "command line".to_owned()));
        Traits { sources: sources.collect(), ..Traits::default() }
    }

    #[test]
    fn alter_system_is_advised_only_where_it_works() {
        let way = |traits: Traits| traits.way_to_set("wal_level", "logical");
        assert_eq!(way(Traits::default()), None);
        assert!(way(on_command_line(&["wal_level"])).unwrap().contains("on its command line"));
        assert!(
            way(on_command_line(&["wal_level", "cluster_name"])).unwrap().contains("patronictl")
        );
        assert!(way(Traits { forbids_alter_system: true, ..Traits::default() }).is_some());

        let settings = vec!["rds.logical_replication".to_owned()];
        assert_eq!(
            way(Traits { settings, ..Traits::default() }).unwrap(),
            "Set rds.logical_replication=1 in its parameter group, and restart it."
        );
    }
}

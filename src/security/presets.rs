//! The usual roles of Confluent Platform as sets of ACLs, for `vltava acls --preset` and the console.

use crate::vocabulary::Operation::{
    self, All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use crate::vocabulary::ResourceType::{
    self, Cluster, DelegationToken, Group, Topic, TransactionalId, User,
};

/// The operations that a preset allows on each kind of resource.
pub struct Preset {
    /// The name of the role in Confluent Platform.
    pub name: &'static str,
    /// Whether it is for all resources of the cluster, and not for named ones.
    pub is_for_all: bool,
    /// The operations, by kind of resource.
    pub grants: &'static [(ResourceType, &'static [Operation])],
}

const MANAGE: &[Operation] = &[Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const WATCH: &[Operation] = &[Describe, DescribeConfigs];

/// All presets. `Alter` on the cluster changes ACLs, so only the last two have it.
#[rustfmt::skip]
pub static PRESETS: [Preset; 9] = [
    Preset { name: "DeveloperRead", is_for_all: false, grants:
        &[(Topic, &[Read, Describe]), (Group, &[Read, Describe]), (TransactionalId, &[Describe])] },
    Preset { name: "DeveloperWrite", is_for_all: false, grants:
        &[(Topic, &[Write, Describe]), (TransactionalId, &[Write, Describe]), (Cluster, &[IdempotentWrite])] },
    Preset { name: "DeveloperManage", is_for_all: false, grants:
        &[(Topic, MANAGE), (Group, &[Delete, Describe, DescribeConfigs]), (TransactionalId, &[Describe])] },
    Preset { name: "ResourceOwner", is_for_all: false, grants:
        &[(Topic, &[All]), (Group, &[All]), (TransactionalId, &[All])] },
    Preset { name: "Operator", is_for_all: true, grants:
        &[(Cluster, WATCH), (Topic, WATCH), (Group, WATCH), (TransactionalId, &[Describe])] },
    Preset { name: "ClusterAdmin", is_for_all: true, grants:
        &[(Cluster, &[Create, Describe, DescribeConfigs, AlterConfigs]), (Topic, MANAGE),
          (Group, &[Delete, Describe, DescribeConfigs]), (TransactionalId, &[Describe])] },
    Preset { name: "SecurityAdmin", is_for_all: true, grants: &[(Cluster, &[Describe])] },
    Preset { name: "UserAdmin", is_for_all: true, grants: &[(Cluster, &[Describe, Alter])] },
    Preset { name: "SystemAdmin", is_for_all: true, grants:
        &[(Cluster, &[All]), (Topic, &[All]), (Group, &[All]), (TransactionalId, &[All]),
          (DelegationToken, &[All]), (User, &[All])] },
];

/// The preset with this name, in any case.
pub fn find(name: &str) -> Result<&'static Preset, String> {
    let preset = PRESETS.iter().find(|preset| preset.name.eq_ignore_ascii_case(name.trim()));
    preset.ok_or_else(|| {
        let names: Vec<_> = PRESETS.iter().map(|preset| preset.name).collect();
        format!("There is no preset {name}. The presets are {}.", names.join(", "))
    })
}

//! `--preset`: the usual roles of Confluent Platform as sets of ACLs. Sends no request.

use crate::options::Stop;
use vltava_security::vocabulary::Operation::{
    self, All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use vltava_security::vocabulary::ResourceType::{
    self, Cluster, DelegationToken, Group, Topic, TransactionalId, User,
};

/// The operations that a preset allows on each kind of resource.
pub(super) struct Preset {
    pub(super) name: &'static str,
    /// Whether it is for all resources of the cluster, and not for those on the command line.
    pub(super) is_for_all: bool,
    pub(super) grants: &'static [(ResourceType, &'static [Operation])],
}

const MANAGE: &[Operation] = &[Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const WATCH: &[Operation] = &[Describe, DescribeConfigs];

/// `Alter` on the cluster changes ACLs, so only the last two have it.
#[rustfmt::skip]
static PRESETS: [Preset; 9] = [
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
pub(super) fn find(name: &str) -> Result<&'static Preset, Stop> {
    let found = PRESETS.iter().find(|preset| preset.name.eq_ignore_ascii_case(name.trim()));
    found.ok_or_else(|| {
        let names: Vec<_> = PRESETS.iter().map(|preset| preset.name).collect();
        Stop::Usage(format!("There is no preset {name}. The presets are {}.", names.join(", ")))
    })
}

//! Who may do what: credentials as plain maps, searched from the first to the last.

use std::collections::BTreeMap;

use signpost_namesrv::routes::command::*;

use super::Model;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub role: AccessRole,
    pub brokers: Vec<BrokerPattern>,
    /// label → (proof, index at which it was added)
    pub proofs: BTreeMap<String, (Proof, u64)>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Access {
    pub mode: AccessMode,
    pub anonymous_reads: bool,
    pub brokers_key: Option<BrokersKey>,
    pub credentials: BTreeMap<String, Entry>,
}

fn conflict(conflict: AccessConflict) -> RouteOutcome {
    RouteOutcome::Refused(Refusal::Access(conflict))
}

fn is_network(proof: &Proof) -> bool {
    matches!(proof, Proof::Network { .. })
}

impl Access {
    pub(super) fn change(&mut self, index: u64, change: &AccessChange) -> RouteOutcome {
        let before = self.clone();
        match change {
            AccessChange::PutCredential { name, role, brokers } => {
                let proofs = self.credentials.get(name).map(|of| of.proofs.clone());
                let proofs = proofs.unwrap_or_default();
                let has_network = proofs.values().any(|(proof, _)| is_network(proof));
                if has_network && *role != AccessRole::Broker {
                    let credential = name.clone();
                    return conflict(AccessConflict::NetworkProvesBrokersOnly { credential });
                }
                let entry = Entry { role: *role, brokers: brokers.clone(), proofs };
                self.credentials.insert(name.clone(), entry);
            }
            AccessChange::RemoveCredential { name } => drop(self.credentials.remove(name)),
            AccessChange::AddProof { credential, proof } => {
                let Some(entry) = self.credentials.get_mut(credential) else {
                    let name = credential.clone();
                    return conflict(AccessConflict::UnknownCredential { name });
                };
                if is_network(proof) && entry.role != AccessRole::Broker {
                    let credential = credential.clone();
                    return conflict(AccessConflict::NetworkProvesBrokersOnly { credential });
                }
                let label = proof.label();
                match before.credentials.iter().find(|(_, of)| of.proofs.contains_key(&label)) {
                    Some((owner, of)) if owner == credential => {
                        if of.proofs[&label].0 == *proof {
                            return RouteOutcome::Written { changed: 0 };
                        }
                        assert!(label.starts_with("key:"), "only keys get other secrets here");
                    }
                    Some((owner, _)) => {
                        let credential = owner.clone();
                        return conflict(AccessConflict::ProofTaken { label, credential });
                    }
                    None => {}
                }
                entry.proofs.insert(label, (proof.clone(), index));
            }
            AccessChange::RemoveProof { credential, label } => {
                if let Some(entry) = self.credentials.get_mut(credential) {
                    entry.proofs.remove(label);
                }
            }
            AccessChange::SetMode { mode, anonymous_reads } => {
                self.mode = mode.unwrap_or(self.mode);
                self.anonymous_reads = anonymous_reads.unwrap_or(self.anonymous_reads);
            }
            AccessChange::SetBrokersKey(key) => self.brokers_key = key.clone(),
        }
        RouteOutcome::Written { changed: (before != *self).into() }
    }
}

impl Model {
    /// Does what a command says, if whoever has asked for it may do so.
    pub(super) fn act(&mut self, index: u64, command: &RouteCommand) -> RouteOutcome {
        let denied = |denial| RouteOutcome::Refused(Refusal::Denied(denial));
        match command {
            RouteCommand::By { .. } if self.version < 2 => {
                RouteOutcome::Refused(Refusal::ClusterVersion { current: self.version })
            }
            RouteCommand::By { caller, command, .. } => {
                let denial = self.denial(&caller.identity, command);
                denial.map_or_else(|| self.perform(index, command), denied)
            }
            RouteCommand::Expire(_)
            | RouteCommand::ExpireAt { .. }
            | RouteCommand::SetClusterVersion(_) => self.perform(index, command),
            RouteCommand::ChangeAccess(_) | RouteCommand::ChangeDrain { .. } => {
                denied(Denial::Unnamed)
            }
            _ if self.access.mode == AccessMode::Enforced => denied(Denial::Unnamed),
            _ => self.perform(index, command),
        }
    }

    fn denial(&self, identity: &Identity, command: &RouteCommand) -> Option<Denial> {
        let (needs, is_always) = match command {
            RouteCommand::Expire(_) | RouteCommand::ExpireAt { .. } | RouteCommand::By { .. } => {
                return Some(Denial::Unnamed);
            }
            RouteCommand::ChangeAccess(_) | RouteCommand::SetClusterVersion(_) => {
                (AccessRole::Admin, true)
            }
            RouteCommand::Register(_)
            | RouteCommand::Patch(_)
            | RouteCommand::Unregister(_)
            | RouteCommand::PutTopic { .. } => (AccessRole::Broker, false),
            _ => (AccessRole::Admin, false),
        };
        if self.access.mode != AccessMode::Enforced && !is_always {
            return None;
        }
        let (name, proof) = match identity {
            Identity::Operator { .. } => return None,
            Identity::Anonymous => return Some(Denial::Role { has: AccessRole::Anonymous, needs }),
            Identity::Credential { name, proof } => (&**name, &**proof),
        };
        let entry = self.access.credentials.get(name);
        let Some(entry) = entry.filter(|entry| entry.proofs.contains_key(proof)) else {
            return Some(Denial::Removed);
        };
        if entry.role < needs {
            return Some(Denial::Role { has: entry.role, needs });
        }
        if entry.role == AccessRole::Admin {
            return None;
        }
        let holds = |(cluster, name): &(Option<String>, String)| {
            entry.brokers.iter().any(|pattern| {
                let of_cluster = pattern.cluster.is_none() || cluster.is_none();
                (of_cluster || pattern.cluster == *cluster)
                    && (pattern.name.is_none() || pattern.name.as_ref() == Some(name))
            })
        };
        let foreign = self.claimed(command).into_iter().find(|broker| !holds(broker));
        foreign.map(|(cluster, name)| Denial::Broker { cluster, name })
    }

    /// The brokers that a command speaks for.
    fn claimed(&self, command: &RouteCommand) -> Vec<(Option<String>, String)> {
        let of_key = |key: &BrokerKey| (Some(key.cluster.clone()), key.name.clone());
        match command {
            RouteCommand::Register(register) => vec![of_key(&register.key)],
            RouteCommand::Patch(patch) => vec![of_key(&patch.key)],
            RouteCommand::Unregister(unregister) => vec![of_key(&unregister.key)],
            RouteCommand::PutTopic { brokers, .. } => {
                let mut claimed: Vec<_> = brokers.keys().map(|name| (None, name.clone())).collect();
                for name in brokers.keys() {
                    claimed.extend(self.live.keys().filter(|key| key.name == *name).map(of_key));
                }
                claimed
            }
            _ => vec![],
        }
    }
}

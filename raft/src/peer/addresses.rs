//! The address at which each member is dialled.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::machine::NodeId;
use crate::types::Peer;

/// The address at which each member is dialled. It differs from the one in the membership if the member was found
/// elsewhere.
#[derive(Default)]
pub(crate) struct MemberAddresses(Mutex<BTreeMap<NodeId, MemberAddress>>);

struct MemberAddress {
    in_membership: String,
    /// Equal to `in_membership`, unless the member was found at another address.
    dialled: String,
}

impl MemberAddresses {
    /// The address of a member, or `None` if no member with this number is known here.
    pub(crate) fn get(&self, id: NodeId) -> Option<String> {
        self.0.lock().get(&id).map(|address| address.dialled.clone())
    }

    /// Notes that a member answers at this address.
    pub(crate) fn set_found(&self, id: NodeId, found: &str) {
        if let Some(address) = self.0.lock().get_mut(&id) {
            found.clone_into(&mut address.dialled);
        }
    }

    /// Takes over the log's last membership, committed or not: the next leader may need the uncommitted one to be
    /// elected. An address at which a member was found is kept until the membership gives the member another one.
    pub(crate) fn update<'m>(&self, members: impl Iterator<Item = (&'m NodeId, &'m Peer)>) {
        let mut addresses = self.0.lock();
        let mut former = std::mem::take(&mut *addresses);
        let updated = members.map(|(id, Peer { peer, .. })| {
            let unchanged = former.remove(id).filter(|address| address.in_membership == *peer);
            let new = || MemberAddress { in_membership: peer.clone(), dialled: peer.clone() };
            (*id, unchanged.unwrap_or_else(new))
        });
        *addresses = updated.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_found_address_is_kept_until_the_membership_changes_it() {
        let addresses = MemberAddresses::default();
        let update = |members: &[(NodeId, &str)]| {
            let peer = |&(id, address): &(NodeId, &str)| {
                (id, Peer { peer: address.into(), ..Peer::default() })
            };
            addresses.update(members.iter().map(peer).collect::<BTreeMap<_, _>>().iter());
        };
        addresses.set_found(1, "x:1");
        assert_eq!(addresses.get(1), None, "no member yet");
        update(&[(1, "a:1"), (2, "b:1")]);
        addresses.set_found(1, "b:1");
        update(&[(1, "a:1"), (2, "b:1")]);
        assert_eq!((addresses.get(1), addresses.get(2)), (Some("b:1".into()), Some("b:1".into())));
        update(&[(1, "c:1")]);
        assert_eq!((addresses.get(1), addresses.get(2)), (Some("c:1".into()), None));
    }
}

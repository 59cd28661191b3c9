//! Chooses which of the machine's addresses a node advertises, where the route to a seed does not settle that.
//!
//! A member has a first address and perhaps a second, and a dial uses the one that answers.

use std::net::IpAddr;

use cluster_manager::JoinSeed;
use cluster_manager::host::AddressError;
use cluster_manager::internal::address::{self, MachineAddress};

use crate::cli::AddressFilter;
use crate::failure::Failure;
use crate::origin::origin;

/// A first and a second address.
type Addresses = (IpAddr, Option<IpAddr>);

/// The first address of each family that the filter selects. A machine that has none must not start.
pub(crate) fn matching(filter: &AddressFilter, bound: IpAddr) -> Result<Addresses, Failure> {
    let refusal = |why: String| Failure::usage(format!("{}: {why}", origin("advertise")));
    let all = listening(bound).map_err(|error| {
        refusal(format!("this machine's addresses cannot be listed: {error}; allow AF_NETLINK, or give an IP address"))
    })?;
    let selected = all.iter().filter(|own| filter.matches(own)).map(|own| own.ip);
    let Some(first) = selected.clone().min_by_key(IpAddr::is_ipv6) else {
        let each = Vec::from_iter(all.iter().map(|own| format!("{} ({})", own.ip, own.interface)));
        let instead = match each.is_empty() {
            true => format!("because it binds {bound}, and no interface has such an address"),
            false => format!("but on [{}]", each.join(", ")),
        };
        return Err(refusal(format!(
            "this node would listen on no address {filter}, {instead}: run it on the cluster's network, or give an IP \
             address, an interface or a network that other members reach"
        )));
    };
    Ok((first, selected.clone().find(|ip| ip.is_ipv4() != first.is_ipv4())))
}

/// The route to a database need not lead to the other replicas, so this also returns a spare on another network.
pub(crate) async fn of_replica(
    bound: IpAddr,
    towards: Vec<JoinSeed>,
) -> Result<(Addresses, Option<IpAddr>), AddressError> {
    let found = address::search(bound, towards).await;
    // A route can be found even if the system lists no addresses.
    let mut outer = listening(bound).unwrap_or_default();
    outer.retain(|own| !own.is_host_local);
    let preferred = outer.iter().map(|own| own.ip).min_by_key(|ip| (!is_private(*ip), ip.is_ipv6()));
    let (first, second) = found.or_else(|ambiguous| preferred.map(|ip| (ip, None)).ok_or(ambiguous))?;
    Ok(((first, second), on_other_network(&outer, first)))
}

/// Prefers a private address, then another interface, then IPv6.
fn on_other_network(outer: &[MachineAddress], first: IpAddr) -> Option<IpAddr> {
    let interface = &outer.iter().find(|own| own.ip == first)?.interface;
    // An alias such as `eth0:1` is on the same device.
    let is_beside = |own: &MachineAddress| own.interface.split(':').next() == interface.split(':').next();
    let kind = |ip: IpAddr| (ip.is_ipv4(), is_private(ip));
    // Such an address may move to another machine, or be on all of them.
    let may_float = |own: &MachineAddress| own.interface == "lo" || (is_beside(own) && kind(own.ip) == kind(first));
    let others = outer.iter().filter(|own| own.ip != first && !may_float(own));
    others.min_by_key(|own| (!is_private(own.ip), is_beside(own), own.ip.is_ipv4())).map(|own| own.ip)
}

/// The machine's addresses that lead to a socket with this address.
fn listening(bound: IpAddr) -> std::io::Result<Vec<MachineAddress>> {
    let mut all = address::of_machine()?;
    all.retain(|own| own.ip == bound || (bound.is_unspecified() && (bound.is_ipv6() || own.ip.is_ipv4())));
    Ok(all)
}

const fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private(),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_address_that_no_interface_has_is_named_instead_of_an_empty_list() {
        let filter = AddressFilter::Interface("wg9".into());
        let refusal = matching(&filter, [127, 0, 0, 77].into()).unwrap_err().to_string();
        assert!(refusal.contains("no interface has") && refusal.contains("127.0.0.77"), "{refusal}");
        assert!(!refusal.contains("[]"), "{refusal}");
    }
}

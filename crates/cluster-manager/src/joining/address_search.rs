//! Finds the address to advertise for a node that is bound to every interface. Sends nothing but lookups of names.
//!
//! The route to a seed decides. The first node is its own seed, so it takes the machine's only address. While a machine
//! boots, it may have neither, or only the bridge of its containers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use cluster_pool::resolver::SystemResolver;
use cluster_types::internal::sync::Mutex;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::interfaces::{self, Address, is_private};
use super::join::JoinSeed;
use super::lookups::Lookups;

/// How long one look waits for a seed's name, which may not exist before the first node runs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(500);

/// How long other interfaces and the name server get to follow the first address that comes up.
const SETTLE: Duration = Duration::from_secs(5);

/// The number of seeds whose routes are tried.
const SEEDS_MAX: usize = 16;

/// How Docker, Podman, libvirt, LXC and Kubernetes begin the names of interfaces that other machines do not reach.
const HOST_LOCAL: [&str; 10] =
    ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "flannel", "kube-", "nodelocaldns"];

pub(crate) struct AddressSearch {
    bound: IpAddr,
    seeds: Vec<JoinSeed>,
    lookups: Lookups,
    last_answers: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
}

/// What to advertise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) ip: IpAddr,
    /// An address of the other family, if the seeds have both: some members may have only one.
    pub(crate) also: Option<IpAddr>,
    /// Advertised if there is no `also`. It may lead to no member, so it does not make up for the loss of `ip`.
    pub(crate) spare: Option<IpAddr>,
}

impl From<IpAddr> for Found {
    fn from(ip: IpAddr) -> Self {
        Self { ip, also: None, spare: None }
    }
}

/// What a seed tells about this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    From(IpAddr),
    /// From a private address to a public one, so probably through a NAT.
    Translated(IpAddr),
    /// A name, not `localhost`, for loopback or an own bridge: machines resolve their own name so, and others do not.
    OwnName,
    /// From the address of a Kubernetes service, which every machine has under IPVS.
    Service,
    Unresolved,
    Unreachable,
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Routed(Found),
    Only(IpAddr),
    /// The network may still be coming up. It has the only address so far, if there is one.
    NotYet(Option<IpAddr>),
    Ambiguous,
}

impl AddressSearch {
    pub(crate) fn new(bound: IpAddr, mut seeds: Vec<JoinSeed>) -> Self {
        seeds.truncate(SEEDS_MAX);
        Self { bound, seeds, lookups: Lookups::new(Arc::new(SystemResolver)), last_answers: Mutex::default() }
    }

    /// The best address now.
    pub(crate) async fn find(&self) -> Result<Found, AddressError> {
        match self.look(true).await {
            (Choice::Routed(found), _) => Ok(found),
            (Choice::Only(ip) | Choice::NotYet(Some(ip)), _) => Ok(ip.into()),
            (Choice::NotYet(None) | Choice::Ambiguous, error) => Err(error),
        }
    }

    /// The address once the network is up.
    pub(crate) async fn wait(&self) -> Result<Found, AddressError> {
        let mut logged = None;
        let mut settled_at = Instant::now();
        loop {
            match self.look(logged.is_none()).await {
                (Choice::Routed(found), _) => return Ok(found),
                (Choice::NotYet(_), error) => {
                    if logged.as_ref() != Some(&error) {
                        tracing::warn!("waiting for the network: {error}");
                    }
                    logged = Some(error);
                    settled_at = Instant::now() + SETTLE;
                }
                _ if Instant::now() < settled_at => {}
                (Choice::Only(ip), _) => return Ok(ip.into()),
                (Choice::Ambiguous, error) => return Err(error),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The choice, and what to say if it is none.
    async fn look(&self, is_first: bool) -> (Choice, AddressError) {
        let addresses = interfaces::list();
        let unlisted = addresses.as_ref().err().map(ToString::to_string);
        let addresses = addresses.unwrap_or_default();
        let usable = addresses.iter().filter(|own| !own.is_expiring && self.serves(own.ip));
        let candidates = Vec::from_iter(usable.map(|own| (own.interface.clone(), own.ip)));
        // The usual machine starts without waiting for a name server.
        let resolves = !(is_first && matches!(&candidates[..], [(name, _)] if !is_host_local(name)));
        let routes = join_all(self.seeds.iter().map(|seed| self.routes(seed, resolves, &addresses))).await.concat();
        (choose(&routes, unlisted.is_none().then_some(&candidates)), AddressError { candidates, unlisted })
    }

    const fn serves(&self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(_) => true,
            IpAddr::V6(ip) => self.bound.is_ipv6() && !ip.is_unicast_link_local(),
        }
    }

    /// A slow name server answers only some of the looks, and each of the others would begin [`SETTLE`] anew.
    async fn resolve(&self, name: &str) -> Option<Vec<SocketAddr>> {
        let answer = self.lookups.resolve(name, LOOKUP_TIMEOUT).await;
        let mut last_answers = self.last_answers.lock();
        if let Ok(places) = answer {
            last_answers.insert(name.to_owned(), places);
        }
        last_answers.get(name).cloned()
    }

    async fn routes(&self, seed: &JoinSeed, resolves: bool, addresses: &[Address]) -> Vec<Route> {
        let places = match seed {
            JoinSeed::Addr(addr) => Some(vec![*addr]),
            JoinSeed::Name(name) if resolves => self.resolve(name).await,
            JoinSeed::Name(_) => None,
        };
        let is_shared_name = matches!(seed, JoinSeed::Name(name) if !name.starts_with("localhost:"));
        let is_bridge = |ip| addresses.iter().any(|own| own.ip == ip && is_host_local(&own.interface));
        let route = |place: SocketAddr| match source_towards(place) {
            Some(ip) if is_shared_name && (ip.is_loopback() || is_bridge(place.ip())) => Some(Route::OwnName),
            Some(ip) if is_private(ip) && !is_private(place.ip()) => Some(Route::Translated(ip)),
            Some(ip) => self.serves(ip).then(|| route_from(addresses, ip, place.ip())),
            None => Some(Route::Unreachable),
        };
        places.map_or_else(|| vec![Route::Unresolved], |places| places.into_iter().filter_map(route).collect())
    }
}

fn route_from(addresses: &[Address], source: IpAddr, seed: IpAddr) -> Route {
    let ip = interfaces::lasting(addresses, source, seed);
    if interfaces::is_service(addresses, ip) { Route::Service } else { Route::From(ip) }
}

/// Connecting a UDP socket only looks up the route.
pub(super) fn source_towards(there: SocketAddr) -> Option<IpAddr> {
    let any = if there.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(there).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

pub(super) fn is_host_local(interface: &str) -> bool {
    // Docker names a network's bridge after its id. A name such as `br-lan` is the machine's own network.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    HOST_LOCAL.iter().any(|start| interface.starts_with(start)) || interface.strip_prefix("br-").is_some_and(is_id)
}

/// `interfaces` is `None` if the system does not list them.
fn choose(routes: &[Route], interfaces: Option<&[(String, IpAddr)]>) -> Choice {
    let has_ipv6 = routes.iter().any(|route| matches!(route, Route::From(IpAddr::V6(ip)) if !ip.is_loopback()));
    let (looped, routed): (Vec<IpAddr>, Vec<IpAddr>) = routes
        .iter()
        .filter_map(|route| match route {
            Route::From(ip) => Some(*ip),
            Route::Translated(ip) if !has_ipv6 => Some(*ip),
            _ => None,
        })
        .partition(IpAddr::is_loopback);
    let outer =
        Vec::from_iter(interfaces.into_iter().flatten().filter(|(name, _)| !is_host_local(name)).map(|at| at.1));
    if let Some(&ip) = routed.iter().min_by_key(|ip| (!outer.contains(ip), ip.is_ipv6())) {
        let also = routed.iter().copied().find(|other| other.is_ipv4() != ip.is_ipv4() && outer.contains(other));
        return Choice::Routed(Found { ip, also, spare: None });
    }
    let reaches_none = !routes.is_empty() && routes.iter().all(|route| *route == Route::Unreachable);
    let may_learn = routes.iter().any(|route| matches!(route, Route::Unresolved | Route::Unreachable));
    let (four, six): (Vec<IpAddr>, Vec<IpAddr>) = outer.into_iter().partition(IpAddr::is_ipv4);
    match (&four[..], &six[..], looped.first()) {
        ([only], _, _) | ([], [only], _) if reaches_none => Choice::NotYet(Some(*only)),
        ([only], _, _) | ([], [only], _) | ([], [], Some(only)) => Choice::Only(*only),
        ([], [], None) if interfaces.is_some() => Choice::NotYet(None),
        _ if may_learn => Choice::NotYet(None),
        _ => Choice::Ambiguous,
    }
}

/// No route to a seed tells which address to advertise, and the machine does not have exactly one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the address at which others reach this node is not known: no route to a seed tells it, and {}", self.listed())]
#[non_exhaustive]
pub struct AddressError {
    /// The machine's addresses, each with the name of its interface.
    pub candidates: Vec<(String, IpAddr)>,
    /// Why the system does not list them.
    pub(crate) unlisted: Option<String>,
}

impl AddressError {
    fn listed(&self) -> String {
        let each: Vec<String> = self.candidates.iter().map(|(interface, ip)| format!("{ip} ({interface})")).collect();
        match (&self.unlisted, each.is_empty()) {
            (Some(error), _) => {
                format!("this machine's addresses cannot be listed: {error}; allow AF_NETLINK, or advertise one")
            }
            (None, true) => "this machine has no address but loopback; bind to that, or connect the machine".to_owned(),
            (None, false) => format!("this machine has {}; advertise one that others reach", each.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Choice::{Ambiguous, NotYet, Only, Routed};
    use super::Route::{OwnName, Translated, Unreachable, Unresolved};
    use super::*;

    #[test]
    fn the_route_decides_then_the_only_address_and_loopback_last() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let from = |text| Route::From(ip(text));
        let both = Found { ip: ip("10.0.0.1"), also: Some(ip("fd00::1")), spare: None };
        for (routes, has, meant) in [
            (&[from("127.0.0.1"), from("10.0.0.2")][..], "eth0=10.0.0.1 eth1=10.0.0.2", Routed(ip("10.0.0.2").into())),
            (&[from("fd00::1")], "eth0=10.0.0.1 eth0=fd00::1", Routed(ip("fd00::1").into())),
            (&[from("fd00::1"), from("10.0.0.1")], "eth0=10.0.0.1 eth0=fd00::1", Routed(both)),
            (&[Translated(both.ip), from("fd00::1")], "eth0=10.0.0.1 eth0=fd00::1", Routed(ip("fd00::1").into())),
            (&[Translated(both.ip)], "eth0=10.0.0.1 eth1=10.1.0.1", Routed(both.ip.into())),
            (&[from("172.17.0.1")], "eth0=10.0.0.1 docker0=172.17.0.1", Routed(ip("172.17.0.1").into())),
            (&[from("127.0.0.1")], "eth0=203.0.113.5 eth0=fd00::1 eth0=fd00::2", Only(ip("203.0.113.5"))),
            (&[], "eth0=fd00::1", Only(ip("fd00::1"))),
            (&[from("127.0.0.1")], "", Only(ip("127.0.0.1"))),
            (&[OwnName], "br-lan=10.0.0.1 docker0=172.17.0.1 br-0123456789ab=172.18.0.1", Only(ip("10.0.0.1"))),
            (&[Unresolved], "eth0=10.0.0.1", Only(ip("10.0.0.1"))),
            (&[Unreachable], "wg0=10.9.0.1", NotYet(Some(ip("10.9.0.1")))),
            (&[], "", NotYet(None)),
            (&[OwnName], "docker0=172.17.0.1", NotYet(None)),
            (&[Unresolved], "eth0=10.0.0.1 eth1=10.1.0.1", NotYet(None)),
            (&[OwnName], "eth0=10.0.0.1 eth1=10.1.0.1", Ambiguous),
        ] {
            let pairs = has.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            let interfaces = Vec::from_iter(pairs.map(|(name, addr)| (name.to_owned(), ip(addr))));
            assert_eq!(choose(routes, Some(&interfaces)), meant, "{routes:?} | {has}");
        }
    }

    #[test]
    fn a_seed_that_the_machine_has_never_makes_it_advertise_a_service() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let own = ip("10.0.0.1");
        for (also_has, seed, meant) in [
            ("kube-ipvs0=10.96.0.1/32 kube-ipvs0=10.96.7.7/32", "10.96.7.7", Only(own)),
            ("kube-ipvs0=10.96.0.1/32 kube-ipvs0=192.0.2.7/32", "192.0.2.7", Only(own)),
            ("kube-ipvs0=fd96::1/128 kube-ipvs0=fd96::7/128", "fd96::7", Only(own)),
            ("kube-dummy-if=10.96.7.7/32", "10.96.7.7", Only(own)),
            ("eth1=10.1.0.1/24 kube-ipvs0=10.96.7.7/32", "10.96.7.7", Ambiguous),
            ("eth1=10.1.0.1/24 kube-ipvs0=10.0.0.9/32", "10.0.0.9", Routed(own.into())),
            ("eth1=10.1.0.1/24 kube-ipvs0=10.0.0.1/32", "10.0.0.1", Routed(own.into())),
            ("docker0=172.17.0.1/16", "172.17.0.1", Routed(ip("172.17.0.1").into())),
            ("flannel.1=10.244.1.0/32", "10.244.1.0", Routed(ip("10.244.1.0").into())),
            ("kube-bridge=10.244.1.1/24", "10.244.1.1", Routed(ip("10.244.1.1").into())),
        ] {
            let has = format!("eth0={own}/24 {also_has}");
            let addresses = Vec::from_iter(has.split(' ').map(interfaces::tests::address));
            let candidates = Vec::from_iter(addresses.iter().map(|at| (at.interface.clone(), at.ip)));
            assert_eq!(choose(&[route_from(&addresses, ip(seed), ip(seed))], Some(&candidates)), meant, "{has}");
        }
    }

    #[derive(Debug)]
    struct SlowResolver(Duration);

    #[async_trait::async_trait]
    impl cluster_pool::resolver::Resolver for SlowResolver {
        async fn resolve(&self, _: &str) -> Result<Vec<SocketAddr>, String> {
            tokio::time::sleep(self.0).await;
            Ok(vec![(Ipv4Addr::LOCALHOST, 5432).into()])
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_a_slow_server_has_resolved_stays_resolved() {
        for (seconds, timeouts) in [(1, 0), (3, 1), (5, 2), (11, 5)] {
            let lookups = Lookups::new(Arc::new(SlowResolver(Duration::from_secs(seconds))));
            let search = AddressSearch { lookups, ..AddressSearch::new(Ipv4Addr::UNSPECIFIED.into(), Vec::new()) };
            for look in 0..12 {
                let routes = search.routes(&JoinSeed::Name("db:5432".into()), true, &[]).await;
                assert_eq!(routes, [if look < timeouts { Unresolved } else { OwnName }], "{seconds} s, look {look}");
            }
        }
    }

    #[test]
    fn a_system_that_lists_no_interfaces_is_reported_and_not_waited_for() {
        assert_eq!(choose(&[OwnName], None), Ambiguous);
        let error = AddressError { candidates: Vec::new(), unlisted: Some("not supported".into()) };
        assert!(error.to_string().contains("cannot be listed: not supported; allow AF_NETLINK"), "{error}");
    }
}

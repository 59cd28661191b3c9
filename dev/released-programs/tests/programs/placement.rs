//! Consistent hashing over the members.

use std::time::Duration;

use cluster_manager::{Authority, Cluster, MemberInfo};

type Failure = Box<dyn std::error::Error + Send + Sync>;

async fn start(name: &str, about: &[(&str, &str)], authority: &Authority) -> Result<Cluster, Failure> {
    let about = [("role", "store")].iter().chain(about).copied();
    Ok(Cluster::local(name, authority).metadata(about).start().await?)
}

/// The weight of each member. Members with another role get no keys.
fn share(member: &MemberInfo) -> u32 {
    u32::from(member.metadata.value("role") == Some("store"))
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let authority = Cluster::local_authority("demo")?;
    let a = start("a", &[("zone", "north")], &authority).await?;
    let b = start("b", &[("zone", "north")], &authority).await?;
    let c = start("c", &[("zone", "south")], &authority).await?;
    for node in [&b, &c] {
        node.join([a.local_addr()]).await?;
    }
    a.wait_until(|members| members.iter().filter(|m| m.metadata.value("zone").is_some()).count() == 3).await;

    // Two copies of each key, in two zones: one of them is always in the south.
    let before = a.placement(share);
    let keys = ["ann", "bob", "cleo", "dave", "eve"];
    for key in keys {
        println!("{key}: {:?}", before.owners(key, 2));
        assert!(before.owners(key, 2).contains(&c.node()));
    }

    // A new machine takes the place of c, and then c leaves.
    let d = start("d", &[("zone", "south"), ("place", "c")], &authority).await?;
    d.join([a.local_addr()]).await?;
    a.wait_until(|members| members.iter().any(|m| m.metadata.value("place") == Some("c"))).await;
    c.shutdown(Duration::from_secs(5)).await;
    a.wait_until(|members| members.iter().all(|m| m.node != *c.node())).await;

    let after = a.placement(share);
    for key in keys {
        let same = before.owner(key).map(|owner| if owner == c.node() { d.node() } else { owner });
        assert_eq!(after.owner(key), same);
    }
    for node in [a, b, d] {
        node.shutdown(Duration::from_secs(5)).await;
    }
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}

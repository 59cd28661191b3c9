//! A program that imports all of a crate, and has its own traits with the names and methods of the layers' traits, still
//! compiles and calls its own methods.

/// Such a program's own code.
mod program {
    pub(super) mod traits {
        /// Declares a trait for every type. Its methods return the trait's name.
        macro_rules! own_trait {
            ($name:ident: $($method:ident),*) => {
                pub(crate) trait $name {
                    $(fn $method(&self) -> &'static str {
                        stringify!($name)
                    })*
                }

                impl<T> $name for T {}
            };
        }

        own_trait!(NodeRegistry: list_members, lookup_member);
        own_trait!(HealthMonitor: note_beat);
        own_trait!(MemberWatch: next_change);
        own_trait!(Pool: connection);
        own_trait!(Requester: call);
        own_trait!(RequesterExt: ask);
        own_trait!(Messenger: send, shutdown);
        own_trait!(MessengerExt: tell);
    }
}

/// Calls each method where the library's trait would apply too. An `Arc` or a `Box` has no inherent method that would
/// decide the call.
macro_rules! calls_its_own_methods {
    () => {
        #[tokio::test(start_paused = true)]
        async fn a_program_calls_its_own_methods() {
            let net = cluster_testkit::TestNet::new();
            let node = std::sync::Arc::new(net.start("a", |node| node).unwrap());
            let client = net.client("app", cluster_pool::ConnectionConfig::new(["a:7946"])).await.unwrap();
            let client = std::sync::Arc::new(client);
            let mut links = cluster_testkit::TestCluster::new(cluster_testkit::Wire::memory());
            let linked = links.node("b", cluster_pool::Router::new(), Default::default());
            let checker = cluster_gossip::HealthChecker::new(node.node().clone(), &Default::default()).unwrap();
            let checker = Box::new(checker);

            assert_eq!([node.list_members(), node.lookup_member()], ["NodeRegistry"; 2]);
            assert_eq!([node.send(), node.shutdown(), node.tell()], ["Messenger", "Messenger", "MessengerExt"]);
            assert_eq!([client.call(), client.ask()], ["Requester", "RequesterExt"]);
            assert_eq!(node.watch().next_change(), "MemberWatch");
            assert_eq!(linked.pool.connection(), "Pool");
            assert_eq!(checker.note_beat(), "HealthMonitor");
        }
    };
}

/// The program's module `traits` comes through a glob too, so it would not shadow one of the library's.
#[expect(unused_imports, reason = "the test is that they bring in nothing that the program uses")]
mod with_the_manager {
    use cluster_manager::prelude::*;
    use cluster_manager::*;

    use super::program::*;
    use traits::*;

    calls_its_own_methods!();
}

#[expect(unused_imports, reason = "the test is that they bring in nothing that the program uses")]
mod with_gossip_and_the_pool {
    use cluster_gossip::*;
    use cluster_pool::*;

    use super::program::traits;
    use traits::*;

    calls_its_own_methods!();
}

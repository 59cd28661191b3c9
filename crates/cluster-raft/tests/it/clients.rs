//! A group knows its members by name, and a client's certificate may have the same name.

use cluster_manager::pool::Role;
use cluster_manager::pool::identity::{Identity, Validity};
use cluster_manager::{Cluster, ConnectionConfig, ConnectionManager, Headers};
use cluster_raft::RaftBuilder;
use cluster_raft::openraft::Vote;
use cluster_raft::openraft::raft::VoteRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::memory::{GROUP, Loose, Memory};
use crate::{TIMEOUT, id};

#[tokio::test]
async fn a_client_with_a_members_name_gets_no_vote_even_on_a_channel_that_is_open_to_clients() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = Cluster::local("a", &authority).start().await.expect("it starts");
    let b = Cluster::local("b", &authority).start().await.expect("it starts");
    a.join([b.local_addr()]).await.expect("it joins");
    let memory = Memory::default();
    let _raft = memory.start(RaftBuilder::new(&b, GROUP)).await.expect("it takes part");

    let identity = Identity { cluster: authority.cluster().clone(), role: Role::Client(a.node().clone()) };
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let credentials = authority.issue_identity(identity, Validity::days(now, 1)).expect("issued");
    let config = ConnectionConfig::new([b.local_addr().to_string()]);
    let client = ConnectionManager::start(&credentials, config).await.expect("it starts");
    let connection = client.get_connection().await.expect("connected");

    let vote = postcard::to_vec(&VoteRequest::<Loose>::new(Vote::new(9, id("a")), None)).expect("written");
    let request = [vec![1], vote].concat();
    for is_open in [false, true] {
        if is_open {
            b.router().open_to_clients(GROUP);
        }
        let error = connection.request(GROUP, request.clone(), TIMEOUT).await.expect_err("refused");
        assert!(error.to_string().contains("only members"), "{error}");
        // This byte announces a snapshot, for whose rest a member's stream would wait.
        let mut stream = connection.open_stream(GROUP, Headers::new(), None, TIMEOUT).await.expect("opened");
        let _may_be_refused_already = stream.write_u8(0).await;
        let read = tokio::time::timeout(TIMEOUT, stream.read_u8()).await.expect("it ends");
        assert!(read.is_err(), "{read:?}");
    }
    assert!(!memory.state().chosen.contains(&id("a")));

    a.request(b.node(), GROUP, request, TIMEOUT).await.expect("the member is answered");
    assert!(memory.state().chosen.contains(&id("a")));
}

//! Calls that stay open or are not read hold up no other.

use cluster_grpc::channel;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use services::proto::echo::EchoRequest;
use services::proto::echo::echo_client::EchoClient;
use services::services;

use crate::pair;
use crate::waits::in_time;

#[tokio::test]
async fn a_unary_call_ends_beside_five_hundred_open_ones_and_twenty_that_nobody_reads() {
    let (a, b) = pair(services()).await;
    let client = EchoClient::new(channel(&a, b.node()));
    let said = |len| EchoRequest { message: "x".repeat(len) };
    let open = (0..500).map(|_| {
        let (mut client, words) = (client.clone(), stream::iter([said(1)]).chain(stream::pending()));
        async move {
            let mut heard = client.bidirectional_streaming_echo(words).await.expect("it opens").into_inner();
            assert_eq!(heard.message().await.expect("an echo").expect("one").message, "x");
            heard
        }
    });
    let _open = in_time("the open calls", join_all(open)).await;
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(in_time("a call", client.clone().server_streaming_echo(said(1 << 20))).await.expect("it opens"));
    }
    let arrived = async {
        while a.links().of_class(cluster_manager::pool::transport::LinkClass::Data)[0].bytes().1 < 20 << 20 {
            tokio::task::yield_now().await;
        }
    };
    in_time("the unread responses", arrived).await;
    let reply = in_time("the unary call", client.clone().unary_echo(said(3))).await;
    assert_eq!(reply.expect("answered").into_inner().message, "xxx");
}

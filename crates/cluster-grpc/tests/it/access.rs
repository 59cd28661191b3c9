//! Which services a client's certificate reaches. The calls are written by hand, so only the server can refuse them.

use cluster_grpc::{CHANNEL, channel, client_channel, serve};
use cluster_manager::{ConnectionConfig, ConnectionManager, Headers, Router};
use cluster_testkit::TestNet;
use services::proto::helloworld::HelloRequest;
use services::proto::helloworld::greeter_client::GreeterClient;
use services::services;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;

use crate::waits::{TIMEOUT, in_time};

const SAY_HELLO: &str = "/helloworld.Greeter/SayHello";

/// The bytes of the response to one message, whose first field is "Ada".
async fn call(client: &ConnectionManager, path: &str) -> String {
    let mut headers = Headers::new();
    headers.append("grpc-path", path).unwrap();
    let connection = client.get_connection().await.unwrap();
    let mut stream = connection.open_stream(CHANNEL, headers, None, TIMEOUT).await.unwrap();
    stream.write_all(b"\0\0\0\0\x05\x0a\x03Ada").await.unwrap();
    stream.send.finish();
    let mut response = Vec::new();
    in_time("a response", stream.read_to_end(&mut response)).await.unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test(start_paused = true)]
async fn a_client_reaches_no_grpc_service_by_default() {
    let net = TestNet::new();
    let served = net.start("served", |node| node).unwrap();
    serve(&served, services()).unwrap();
    let router = Router::builder().on_stream(CHANNEL, services().handler()).build().unwrap();
    let _routed = net.start("routed", |node| node.router(router)).unwrap();
    for host in ["served:7946", "routed:7946"] {
        let client = net.client("app", ConnectionConfig::new([host])).await.unwrap();
        for path in [SAY_HELLO, "//helloworld.Greeter/SayHello", "/no.Such/Service", ""] {
            let response = call(&client, path).await;
            assert!(response.contains("open_to_clients") && !response.contains("Ada"), "{host}{path}: {response:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn opening_a_grpc_service_to_clients_opens_no_other() {
    let net = TestNet::new();
    let node = net.start("a", |node| node).unwrap();
    serve(&node, services().open_to_clients("grpc.examples.echo.Echo").open_to_clients("helloworld")).unwrap();
    let client = net.client("app", ConnectionConfig::new(["a:7946"])).await.unwrap();
    assert!(call(&client, "/grpc.examples.echo.Echo/UnaryEcho").await.contains("Ada"));
    assert!(!call(&client, &format!("/grpc.examples.echo.Echo/..{SAY_HELLO}")).await.contains("Ada"));
    let denied =
        GreeterClient::new(client_channel(&client)).say_hello(HelloRequest { name: "Ada".into() }).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
    assert!(denied.message().contains(r#"open_to_clients("helloworld.Greeter")"#), "{denied}");
    GreeterClient::new(channel(&node, node.node()))
        .say_hello(HelloRequest { name: "Ada".into() })
        .await
        .expect("a member may");
}

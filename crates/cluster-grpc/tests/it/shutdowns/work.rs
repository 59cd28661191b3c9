//! The kinds of work between the node that leaves and the one that stays, and what each side notes of them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_grpc::{Services, channel};
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Channel, Cluster, KeyEvent, Message, NodeId, Outcome, message_fn, request_fn, stream_fn};
use cluster_testkit::StackWorld;
use futures_util::stream::BoxStream;
use services::proto::echo::echo_client::EchoClient;
use services::proto::echo::echo_server::{Echo, EchoServer};
use services::proto::echo::{EchoRequest, EchoResponse};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;
use tonic::{Request, Response, Status, Streaming};

/// Longer than any shutdown.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Message,
    Request,
    Grpc,
    /// The node that leaves writes it, whichever opens it.
    Stream,
    Bulk,
    Key,
}

impl Kind {
    pub(super) const ALL: [Self; 6] = [Self::Message, Self::Request, Self::Grpc, Self::Stream, Self::Bulk, Self::Key];
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Work {
    pub(super) number: u16,
    pub(super) kind: Kind,
    pub(super) is_begun_by_leaver: bool,
    pub(super) len: usize,
    /// Before a handler returns, or a reader begins.
    pub(super) delay: Duration,
}

/// By the number of the work.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    promised: Mutex<BTreeSet<u16>>,
    arrived: Mutex<BTreeSet<u16>>,
}

impl Ledger {
    /// How much was promised, and what of it has not arrived.
    pub(super) fn settle(&self) -> (usize, Vec<u16>) {
        let promised = self.promised.lock().unwrap();
        (promised.len(), promised.difference(&self.arrived.lock().unwrap()).copied().collect())
    }
}

#[derive(Clone)]
struct Item {
    work: Work,
    ledger: Arc<Ledger>,
}

impl Item {
    fn promise(&self) {
        self.ledger.promised.lock().unwrap().insert(self.work.number);
    }

    fn arrive(&self) {
        self.ledger.arrived.lock().unwrap().insert(self.work.number);
    }

    const fn channel(&self) -> Channel {
        Channel(100 + self.work.number)
    }

    /// A handler of the node that leaves promises its result by returning.
    async fn handle(self) {
        sleep(self.work.delay).await;
        if self.work.is_begun_by_leaver { self.arrive() } else { self.promise() }
    }

    /// If the node that leaves has the result, the handler must have run.
    fn note_result(&self, is_whole: bool) {
        match (is_whole, self.work.is_begun_by_leaver) {
            (true, true) => self.promise(),
            (true, false) => self.arrive(),
            (false, _) => {}
        }
    }

    async fn use_stream(self, mut stream: LinkStream, writes: bool) {
        if !writes {
            sleep(self.work.delay).await;
            if stream.read_to_end(&mut Vec::new()).await.is_ok_and(|len| len == self.work.len) {
                self.arrive();
            }
        } else if stream.write_all(&vec![7; self.work.len]).await.is_ok() && stream.shutdown().await.is_ok() {
            self.promise();
        }
    }

    fn serve(&self, node: &Cluster) {
        let (of_messages, of_requests, of_streams) = (self.clone(), self.clone(), self.clone());
        let take = message_fn(move |_, _| futures_util::FutureExt::map(of_messages.clone().handle(), Ok));
        let answer =
            request_fn(move |_, body| futures_util::FutureExt::map(of_requests.clone().handle(), |()| Ok(body)));
        let writes = !self.work.is_begun_by_leaver;
        node.router().on_message(self.channel(), take).unwrap();
        node.router().on_request(self.channel(), answer).unwrap();
        node.router()
            .on_stream(self.channel(), stream_fn(move |_, it| of_streams.clone().use_stream(it, writes)))
            .unwrap();
    }

    async fn run(self, from: Cluster, to: NodeId) {
        let Work { number, kind, len, is_begun_by_leaver, .. } = self.work;
        match kind {
            Kind::Message => {
                let Ok(ticket) = from.send(&to, Message::new(self.channel(), vec![7; len])).await else { return };
                self.note_result(matches!(ticket.await, Outcome::Delivered { .. }));
            }
            Kind::Request => {
                let reply = from.request(&to, self.channel(), vec![7; len], TIMEOUT).await;
                self.note_result(reply.is_ok_and(|reply| reply.body.len() == len));
            }
            Kind::Grpc => {
                if number.is_multiple_of(2) {
                    crate::open_lane(&from, &to).await;
                }
                let request = EchoRequest { message: number.to_string() };
                let reply = EchoClient::new(channel(&from, &to)).unary_echo(request).await;
                self.note_result(reply.is_ok_and(|reply| reply.get_ref().message.len() == len));
            }
            Kind::Stream | Kind::Bulk => {
                let opened = match kind {
                    Kind::Bulk => from.open_bulk(&to, self.channel(), TIMEOUT).await,
                    _ => from.open_stream(&to, self.channel(), TIMEOUT).await,
                };
                if let Ok(stream) = opened {
                    self.use_stream(stream, is_begun_by_leaver).await;
                }
            }
            Kind::Key => {}
        }
    }

    fn write_key(self, world: &mut StackWorld) {
        let key = format!("work/{}", self.work.number);
        let (keys, mut watch) = (world.cluster(0).keys(), world.cluster(1).keys().watch(&key));
        world.block_on(async { keys.set(&key, vec![7; self.work.len.min(10_000)]) }).unwrap();
        self.promise();
        world.spawn_on(1, async move {
            while let Some(event) = watch.next().await {
                if matches!(event, KeyEvent::Changed(change) if !change.set.is_empty()) {
                    self.arrive();
                }
            }
        });
    }
}

/// Answers the number of a work with a text of that work's length.
struct Calls(Vec<Item>);

#[tonic::async_trait]
impl Echo for Calls {
    type ServerStreamingEchoStream = BoxStream<'static, Result<EchoResponse, Status>>;
    type BidirectionalStreamingEchoStream = Self::ServerStreamingEchoStream;

    async fn unary_echo(&self, request: Request<EchoRequest>) -> Result<Response<EchoResponse>, Status> {
        let item = &self.0[request.get_ref().message.parse::<usize>().unwrap()];
        item.clone().handle().await;
        Ok(Response::new(EchoResponse { message: "x".repeat(item.work.len) }))
    }

    async fn server_streaming_echo(
        &self,
        _: Request<EchoRequest>,
    ) -> Result<Response<Self::ServerStreamingEchoStream>, Status> {
        Err(Status::unimplemented("no work calls it"))
    }

    async fn client_streaming_echo(
        &self,
        _: Request<Streaming<EchoRequest>>,
    ) -> Result<Response<EchoResponse>, Status> {
        Err(Status::unimplemented("no work calls it"))
    }

    async fn bidirectional_streaming_echo(
        &self,
        _: Request<Streaming<EchoRequest>>,
    ) -> Result<Response<Self::ServerStreamingEchoStream>, Status> {
        Err(Status::unimplemented("no work calls it"))
    }
}

/// Node 0 is the one that leaves.
pub(super) fn begin(world: &mut StackWorld, work: &[Work], ledger: &Arc<Ledger>) {
    let items = Vec::from_iter(work.iter().map(|work| Item { work: *work, ledger: Arc::clone(ledger) }));
    let nodes = [0, 1].map(|i| world.cluster(i).clone());
    for node in &nodes {
        let services = Services::new().with(EchoServer::new(Calls(items.clone())));
        world.block_on(async { cluster_grpc::serve(node, services) }).unwrap();
    }
    for item in items {
        let from = usize::from(!item.work.is_begun_by_leaver);
        item.serve(&nodes[1 - from]);
        match item.work.kind {
            Kind::Key => item.write_key(world),
            _ => world.spawn_on(from, item.run(nodes[from].clone(), nodes[1 - from].node().clone())),
        }
    }
}

//! A greeter that knows who is calling: the member's name is in its certificate.

use cluster_manager::Context;
use tonic::{Request, Response, Status};

use crate::proto::helloworld::greeter_server::Greeter;
use crate::proto::helloworld::{HelloReply, HelloRequest};

/// Greets the caller.
#[derive(Debug, Clone, Copy, Default)]
pub struct MyGreeter;

#[tonic::async_trait]
impl Greeter for MyGreeter {
    async fn say_hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let member = request.extensions().get::<Context>().map(|context| context.node().to_string());
        let HelloRequest { name } = request.into_inner();
        if name.is_empty() {
            return Err(Status::invalid_argument("the name is empty"));
        }
        let from = member.map(|member| format!(", over there at {member}")).unwrap_or_default();
        Ok(Response::new(HelloReply { message: format!("Hello {name}{from}!") }))
    }
}

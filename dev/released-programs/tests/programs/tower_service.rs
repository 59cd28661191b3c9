//! A member as a service of tower.

use std::future::{Ready, ready};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::{
    Channel, Cluster, Context, Fate, HandlerError, MessageError, Reply, Request, Router, request_fn,
};
use tower::retry::{Policy, RetryLayer};
use tower::{Service, ServiceBuilder, ServiceExt};

const PRICES: Channel = Channel(1);

#[derive(Clone)]
struct WhenUnsent {
    retries_left: u32,
}

impl Policy<Request, Reply, MessageError> for WhenUnsent {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut Request, ended: &mut Result<Reply, MessageError>) -> Option<Ready<()>> {
        let unsent = matches!(ended, Err(error) if error.fate() == Fate::NotSent);
        self.retries_left = self.retries_left.checked_sub(1)?;
        unsent.then(|| ready(()))
    }

    fn clone_request(&mut self, request: &Request) -> Option<Request> {
        Some(request.clone())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // Rejects the first two requests, then answers.
    let asked = AtomicU32::new(0);
    let price = request_fn(move |_from: Context, _item: Bytes| {
        let busy = asked.fetch_add(1, Ordering::Relaxed) < 2;
        async move { if busy { Err(HandlerError::rejected("busy")) } else { Ok(Bytes::from("250")) } }
    });
    let router = Router::builder().on_request(PRICES, price).build()?;

    let authority = Cluster::local_authority("demo")?;
    let shop = Cluster::local("shop", &authority).router(router).start().await?;
    let till = Cluster::local("till", &authority).start().await?;
    till.join([shop.local_addr()]).await?;
    till.wait_for(2).await;

    let retry = RetryLayer::new(WhenUnsent { retries_left: 3 });
    let mut prices = ServiceBuilder::new().layer(retry).service(till.service(shop.node()));
    let reply = prices.ready().await?.call(Request::new(PRICES, "nuts", Duration::from_secs(2))).await?;
    assert_eq!(reply.body, "250");

    till.shutdown(Duration::from_secs(5)).await;
    shop.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}

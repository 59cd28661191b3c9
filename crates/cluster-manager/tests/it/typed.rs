//! Typed messages and requests between members; both sides are told when their types do not match.

use cluster_manager::{
    Channel, Cluster, Fate, HandlerError, MessageError, Outcome, Router, TypedMessage, TypedRequest,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::handle::{TIMEOUT, about, until};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Deposit {
    account: String,
    cents: u64,
}

impl TypedMessage for Deposit {
    const CHANNEL: Channel = Channel(10);
}

#[derive(Debug, Serialize, Deserialize)]
enum Balance {
    Of(String),
    OfEverybody,
}

impl TypedRequest for Balance {
    const CHANNEL: Channel = Channel(11);
    type Reply = Vec<(String, u64)>;
}

/// The same channel as [`Balance`], from a later version of the program.
#[derive(Debug, Serialize, Deserialize)]
enum LaterBalance {
    Of(String),
    OfEverybody,
    Since(u64),
}

impl TypedRequest for LaterBalance {
    const CHANNEL: Channel = Channel(11);
    /// Its reply has changed, too.
    type Reply = (u64, String, String);

    fn name() -> &'static str {
        "Balance"
    }
}

/// An unrelated request on the same channel.
#[derive(Serialize, Deserialize)]
struct Weather;

impl TypedRequest for Weather {
    const CHANNEL: Channel = Channel(11);
    type Reply = String;
}

async fn pair() -> (Cluster, Cluster, mpsc::Receiver<(String, Deposit)>) {
    let authority = Cluster::local_authority("test").expect("an authority");
    let (told, heard) = mpsc::channel(10);
    let take = move |from: cluster_manager::Context, deposit: Deposit| {
        let told = told.clone();
        async move {
            if deposit.cents == 0 {
                return Err(HandlerError::rejected("nothing is no deposit"));
            }
            told.send((from.node().to_string(), deposit)).await.map_err(|e| HandlerError::failed(e.to_string()))
        }
    };
    let tell_balance = |_, asked: Balance| async move {
        match asked {
            Balance::Of(account) => Ok(vec![(account, 12)]),
            Balance::OfEverybody => Ok(Vec::new()),
        }
    };
    let router = Router::builder().on(take).answer(tell_balance).build().expect("one handler each");
    let a = Cluster::local("a", &authority).start().await.expect("it starts");
    let b = Cluster::local("b", &authority).router(router).start().await.expect("it starts");
    let mut events = a.subscribe();
    b.join([a.local_addr()]).await.expect("joined");
    until(&mut events, "the newcomer", about("joined", "b")).await;
    (a, b, heard)
}

#[tokio::test]
async fn values_go_as_they_are_and_come_as_they_were() {
    let (a, b, mut heard) = pair().await;
    let deposit = Deposit { account: "ann".into(), cents: 250 };
    let ticket = a.tell(b.node(), &deposit).await.expect("taken");
    assert_eq!(heard.recv().await.expect("it arrives"), ("a".to_owned(), deposit));
    assert_eq!(ticket.await, Outcome::Delivered { life: b.life() });
    let asked = Balance::Of("ann".into());
    assert_eq!(a.ask(b.node(), &asked, TIMEOUT).await.expect("answered"), [("ann".to_owned(), 12)]);
    assert!(a.ask(b.node(), &Balance::OfEverybody, TIMEOUT).await.expect("answered").is_empty());
    let ticket = a.tell(b.node(), &Deposit { account: "ann".into(), cents: 0 }).await.expect("taken");
    let Outcome::NotSent(why) = ticket.await else { panic!("it was rejected") };
    assert!(format!("{why:?}").contains("Refused"), "{why:?}");
    a.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn a_type_mismatch_on_a_channel_is_reported_to_the_caller() {
    let (a, b, _heard) = pair().await;
    // A variant that the other side does not know yet: nothing was done.
    let error = a.ask(b.node(), &LaterBalance::Since(3), TIMEOUT).await.expect_err("not known over there");
    assert_eq!(error.fate(), Fate::NotSent);
    let words = error.to_string();
    assert!(words.contains("bytes are not a valid Balance") && words.contains("same version"), "{words}");
    // An unrelated type: the two bytes derived from its name give it away.
    let error = a.ask(b.node(), &Weather, TIMEOUT).await.expect_err("nobody knows the weather there");
    assert!(error.to_string().contains("are not a Balance: the sender uses a different type"), "{error}");
    // A variant that it knows, but a reply that this side cannot decode: the request was handled.
    let error = a.ask(b.node(), &LaterBalance::Of("ann".into()), TIMEOUT).await.expect_err("not to be read");
    assert!(matches!(error, MessageError::Unreadable { .. }), "{error}");
    assert_eq!(error.fate(), Fate::MaybeDelivered);
    let cause = std::error::Error::source(&error).expect("a cause");
    let passed_on = format!("failed: the reply of b cannot be decoded: {cause}");
    assert_eq!(HandlerError::from(error).to_string(), passed_on);
    a.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
}

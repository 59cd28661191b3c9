//! What every `Messenger` does.

use std::sync::Arc;

use cluster_manager::cluster::traits::{Messenger, MessengerExt};
use cluster_manager::shutdown::Phase;
use cluster_manager::{CallError, Channel, Cluster, Fate, MessageError, Outcome, Router, StreamingCall};
use cluster_testkit::TestNet;
use cluster_types::internal::sync::Mutex;

use super::{Double, Note, TIMEOUT, bounded, name, two_nodes};

type Notes = Arc<Mutex<Vec<String>>>;

struct Greeting;

impl StreamingCall for Greeting {
    const CHANNEL: Channel = Channel(9);
    type Request = ();
    type Reply = String;
}

fn router(notes: &Notes) -> Router {
    let notes = Arc::clone(notes);
    let take = move |_from, Note(text)| {
        notes.lock().push(text);
        async { Ok(()) }
    };
    let router = Router::builder().on_call::<Greeting>(async |from, _, mut replies| {
        replies.send(&format!("hello, {}", from.node())).await?;
        Err(cluster_manager::HandlerError::overloaded("no more"))
    });
    router.on(take).answer(|_from, Double(number)| async move { Ok(2 * number) }).build().unwrap()
}

/// The messenger is `a`. Both it and `b` have the handlers of [`router`].
async fn conforms(messenger: impl Messenger, b: &Cluster, notes: &Notes) {
    assert_eq!(messenger.node().as_str(), "a");
    for node in [name("a"), name("b")] {
        assert_eq!(messenger.ask(&node, &Double(21), TIMEOUT).await.unwrap(), 42);
        let ticket = messenger.tell(&node, &Note(format!("to {node}"))).await.unwrap();
        assert!(matches!(bounded("an outcome", ticket).await, Outcome::Delivered { .. }));
        let (_items, mut replies) = messenger.open_call::<Greeting>(&node, None, TIMEOUT).await.unwrap();
        assert_eq!(bounded("a reply", replies.next()).await.unwrap().unwrap(), "hello, a");
        let error = MessageError::from(bounded("the end", replies.next()).await.unwrap_err());
        assert!(error.is_overloaded() && error.fate() == Fate::NotSent, "{error}");
    }
    assert_eq!(*notes.lock(), ["to a", "to b"]);

    let stranger = name("stranger");
    let asked = messenger.ask(&stranger, &Double(1), TIMEOUT).await.unwrap_err();
    let told = messenger.tell(&stranger, &Note(String::new())).await.unwrap_err();
    let opened = messenger.open_call::<Greeting>(&stranger, None, TIMEOUT).await.unwrap_err();
    for error in [asked, told, opened] {
        assert!(matches!(&error, MessageError::NotAMember { node } if *node == stranger), "{error:?}");
        let error = CallError::from(error);
        assert!(error.is_unreachable() && error.fate() == Fate::NotSent, "{error}");
    }

    let report = messenger.shutdown(TIMEOUT).await;
    assert!(report.is_clean(), "{report}");
    assert_eq!(Vec::from_iter(report.phases.iter().map(|it| it.phase)), Phase::ALL);
    assert_eq!(b.live_members().len(), 1, "a has left");
    assert_eq!(messenger.ask(b.node(), &Double(1), TIMEOUT).await.unwrap_err().fate(), Fate::NotSent);
}

#[tokio::test(start_paused = true)]
async fn a_node_conforms() {
    let (net, notes) = (TestNet::new(), Notes::default());
    let [a, b] = two_nodes(&net, |node| node.router(router(&notes))).await;
    conforms(Arc::new(a) as Arc<dyn Messenger>, &b, &notes).await;
}

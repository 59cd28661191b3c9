//! The response to each outcome of a text.

use cluster_manager::pool::Ticket;
use cluster_manager::pool::internal::ADMIN_HEADER;
use cluster_manager::pool::peer::Unknown;
use cluster_manager::types::Life;
use cluster_testkit::mocks::MockMessenger;

use super::*;
use crate::calls::tests::{TIMEOUT, node};

/// The status and the words with which a text to `b` is answered.
async fn response(queued: Result<Ticket, MessageError>) -> (u16, String) {
    let mut messenger = MockMessenger::new();
    let is_for_admin = |to: &NodeId, text: &Message| to.as_str() == "b" && text.headers.get(ADMIN_HEADER).is_some();
    messenger.expect_send().once().withf(is_for_admin).return_once(|_, _| queued);
    match deliver(&messenger, &node("b"), Message::of(&Text("hello".into())).unwrap(), TIMEOUT).await {
        Ok(sent) => (200, sent.outcome),
        Err(Refused(status, words)) => (status.as_u16(), words),
    }
}

#[tokio::test]
async fn only_a_delivered_text_succeeds() {
    let delivered = Outcome::Delivered { life: Life::new(1, 0) };
    assert_eq!(response(Ok(Ticket::ready(delivered))).await, (200, delivered.to_string()));
    for outcome in [
        Outcome::NotSent(NotSent::Expired),
        Outcome::NotSent(NotSent::Dropped),
        Outcome::NotSent(NotSent::Refused(CloseCode::OVERLOADED)),
        Outcome::MaybeDelivered(Unknown::LinkLost),
        Outcome::MaybeDelivered(Unknown::Restarted),
    ] {
        assert_eq!(response(Ok(Ticket::ready(outcome))).await, (502, format!("to b: {outcome}")));
    }
}

#[tokio::test]
async fn a_member_without_a_handler_is_said_to_serve_no_admin_interface() {
    let ticket = Ticket::ready(Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED)));
    assert_eq!(response(Ok(ticket)).await, (502, calls::unserved(&node("b"))));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_an_outcome_ends_at_the_timeout() {
    let ((ticket, _unresolved), began) = (Ticket::pending(), tokio::time::Instant::now());
    let (status, words) = response(Ok(ticket)).await;
    assert_eq!((status, began.elapsed()), (504, TIMEOUT));
    assert!(words.contains("cluster explain b"), "{words}");
}

#[tokio::test]
async fn a_text_that_is_not_queued_was_certainly_not_handled() {
    let stranger = MessageError::NotAMember { node: node("b") };
    for (error, expected) in [(stranger, 404), (MessageError::Myself, 400), (MessageError::ShuttingDown, 502)] {
        let (status, words) = response(Err(error)).await;
        assert_eq!(status, expected, "{words}");
        assert!(words.ends_with("(it was certainly not handled)"), "{words}");
    }
}

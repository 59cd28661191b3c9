//! Tests of calls through a mock, and the answers that the tests of their callers share.

use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::types::Life;
use cluster_testkit::mocks::MockMessenger;

use super::*;
use crate::echo::Echo;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

pub(crate) fn reply<R: TypedRequest>(reply: &R::Reply) -> Reply {
    Reply::of::<R>(Life::new(1, 0), reply).unwrap()
}

/// A reply that is no value of any type.
pub(crate) fn garbage() -> Reply {
    Reply::new(Life::new(1, 0), &[0xff][..])
}

pub(crate) fn refused(name: &str, code: CloseCode) -> MessageError {
    PeerError::Refused { node: node(name), code, words: String::new() }.into()
}

pub(crate) fn timed_out(name: &str) -> MessageError {
    PeerError::Timeout { node: node(name), timeout: TIMEOUT }.into()
}

/// A node that expects one call, with this outcome.
pub(crate) fn answering(outcome: Result<Reply, MessageError>) -> MockMessenger {
    let mut messenger = MockMessenger::new();
    messenger.expect_call().once().return_once(|_, _| outcome);
    messenger
}

#[tokio::test]
async fn a_request_has_the_admin_header_and_the_callers_timeout() {
    let mut messenger = MockMessenger::new();
    messenger.expect_call().once().returning(|to, request| {
        assert_eq!((to.as_str(), request.timeout), ("b", TIMEOUT));
        assert!(request.headers.get(ADMIN_HEADER).is_some());
        Ok(reply::<Echo>(&request.read::<Echo>().unwrap().0))
    });
    assert_eq!(ask(&messenger, &node("b"), &Echo("hello".into()), TIMEOUT).await.unwrap(), "hello");
}

#[tokio::test]
async fn an_unreadable_reply_names_its_sender() {
    let error = ask(&answering(Ok(garbage())), &node("b"), &Echo(String::new()), TIMEOUT).await.unwrap_err();
    assert!(matches!(&error, MessageError::Unreadable { node, .. } if node.as_str() == "b"), "{error}");
}

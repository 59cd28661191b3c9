//! A handler is tested by one call.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;
use std::time::UNIX_EPOCH;

use cluster_durable::{Channel, DurableError, Entity, HandlerError, Turn, testing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::fleet::{Copies, S, Step, Texts, append, tell};

async fn ask(state: &str, steps: &[Step]) -> Result<testing::Handled<String, usize>, DurableError> {
    testing::ask(&Texts::<1>, "k", UNIX_EPOCH + S, state.into(), steps.to_vec()).await
}

#[tokio::test]
async fn one_call_returns_the_reply_the_state_and_the_messages_of_each_group() {
    let timer = |name: &str, delay| Step::Timer(name.into(), vec![], delay);
    let steps = [
        append("b"),
        timer("t", S),
        tell("other", &[Step::Delete]),
        timer("t", 2 * S),
        Step::Cancel("u".into()),
        Step::Copy("c".into(), vec![append("x")], None),
    ];
    let handled = ask("a", &steps).await.unwrap();
    assert_eq!(
        (handled.reply, &*handled.state, &handled.cancelled, handled.is_erased),
        (2, "ab", &vec!["u".into()], false)
    );
    let own = Vec::from_iter(handled.messages::<Texts>().into_iter().map(|it| (it.key, it.request, it.at, it.name)));
    let timer = ("k".into(), vec![], Some(UNIX_EPOCH + 3 * S), Some("t".into()));
    assert_eq!(own, [("other".into(), vec![Step::Delete], None, None), timer]);
    assert_eq!(Vec::from_iter(handled.messages::<Copies>().into_iter().map(|it| it.request)), [[append("x")]]);
    let erased = ask("a", &[Step::Erase]).await.unwrap();
    assert!(erased.is_erased && erased.state.is_empty());
}

#[tokio::test(start_paused = true)]
async fn it_has_the_real_limits_and_errors() {
    for (step, words) in [
        (Step::Reject, "rejected: not today"),
        (Step::Panic, "the handler panicked: as ordered"),
        (Step::Wait(6 * S), "did not end within 5s"),
        (Step::Grow(1 << 20), "the state takes"),
        (append(&"x".repeat(1 << 20)), "the request takes"),
        (tell("", &[]), "a message's key has 0 bytes"),
        (tell("k", &[append(&"x".repeat(1 << 16))]), "a message takes"),
        (Step::All(vec![tell("k", &[]); 4_097]), "more than 4 MiB"),
    ] {
        let error = ask("", &[step]).await.unwrap_err().to_string();
        assert!(error.contains(words), "{words}: {error}");
    }
}

/// Makes a value of its own, and keeps it, replies with it or sends it, as the key says.
struct Echo<T>(fn() -> T);

impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static> Entity for Echo<T> {
    const CHANNEL: Channel = Channel(10);
    type State = T;
    type Request = T;
    type Reply = T;

    async fn handle(&self, turn: &mut Turn<Self>, state: &mut T, _: T) -> Result<T, HandlerError> {
        match turn.key() {
            "state" => *state = self.0(),
            "message" => turn.send("k", self.0()),
            "reply" => return Ok(self.0()),
            "attempt" if turn.attempt() < 3 => return Err(HandlerError::failed("too early")),
            _ => {}
        }
        Ok(T::default())
    }
}

/// The errors for a value as the request, the state, the reply and a message.
async fn errors<T>(make: fn() -> T) -> [Option<String>; 4]
where
    T: Default + Serialize + DeserializeOwned + PartialEq + Debug + Send + Sync + 'static,
{
    let error = async |key, request| {
        testing::ask(&Echo(make), key, UNIX_EPOCH, T::default(), request).await.err().map(|it| it.to_string())
    };
    [
        error("request", make()).await,
        error("state", T::default()).await,
        error("reply", T::default()).await,
        error("message", T::default()).await,
    ]
}

#[tokio::test]
async fn a_value_that_would_not_come_back_is_reported_wherever_it_is() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Skips(u8, #[serde(skip)] u8);

    for errors in [errors(|| vec![Some(None::<u8>)]).await, errors(|| Some(())).await] {
        for (error, what) in errors.into_iter().zip(["the request", "the new state", "the reply", "a message"]) {
            assert!(error.unwrap().starts_with(&format!("{what} does not come back")), "{what}");
        }
    }
    assert!(errors(|| Skips(1, 2)).await[1].as_ref().unwrap().ends_with("Skips(1, 2) has become Skips(1, 0)"));
    assert_eq!(errors(|| (f64::NAN, Some(Some(1)), BTreeMap::from([(1, 2), (3, 4)]))).await, [None, None, None, None]);
}

#[tokio::test]
async fn varying_bytes_are_reported_only_for_a_request() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        rest: HashMap<String, u8>,
    }
    let [request, rest @ ..] = errors(|| Flat { rest: [("a".into(), 1), ("b".into(), 2)].into() }).await;
    assert!(request.unwrap().contains("use a `BTreeMap`"));
    assert_eq!(rest, [None, None, None]);
    assert_eq!(errors(|| (HashMap::from([(1, 2), (3, 4)]), HashSet::from([1, 2]))).await, [None, None, None, None]);
}

#[tokio::test]
async fn a_message_is_delivered_in_a_given_attempt() {
    let deliver = async |attempt| testing::deliver(&Echo(|| 0), "attempt", UNIX_EPOCH, 7, 0, attempt).await;
    assert!(matches!(deliver(2).await, Err(DurableError::Failed(_))));
    assert_eq!(deliver(3).await.unwrap().state, 7);
}

/// MessagePack writes a text's length in three bytes, and from 64 KiB on in five.
#[tokio::test]
async fn values_are_taken_up_to_their_limits() {
    async fn fails<const N: usize>() -> [bool; 4] {
        errors(|| "x".repeat(N)).await.map(|error| error.is_some())
    }
    assert_eq!(fails::<65_533>().await, [false; 4]);
    assert_eq!(fails::<65_534>().await, [false, false, false, true]);
    assert_eq!(fails::<1_048_571>().await, [false, false, false, true]);
    assert_eq!(fails::<1_048_572>().await, [true; 4]);
    // Each of these messages counts 1,025 bytes.
    for (count, fits) in [(4_092, true), (4_093, false)] {
        assert_eq!(ask("", &vec![tell("k", &[]); count]).await.is_ok(), fits);
    }
}

//! Runs the recipe for a slow call against a model whose pieces the test supplies, and accounts for every call.

use cluster_manager::Cluster;
use cluster_manager::internal::ClusterInternals;
use futures_util::stream;
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::fixtures::{TIMEOUT, group, in_time, nodes, serve, sqlite_url};

include!(block!("progress-and-cancelling-1.rust"));

/// The model's end of a call. Dropping it completes the answer.
type Call = mpsc::Sender<io::Result<String>>;

/// Both groups on one node.
struct Replica {
    answers: Durable<Answers>,
    calls: Durable<Calls>,
    /// The calls that this node has made, each with its question.
    made: mpsc::Receiver<(String, Call)>,
}

impl Replica {
    async fn serve(node: &Cluster, dir: &TempDir) -> Self {
        let (record, made) = mpsc::channel(16);
        let model: Model = Box::new(move |question| {
            let (call, mut pieces) = mpsc::channel(16);
            record.try_send((question.to_owned(), call)).unwrap();
            stream::poll_fn(move |context| pieces.poll_recv(context)).boxed()
        });
        let answers = group(node);
        let calls = group(node);
        serve(&calls, Calls { answers: answers.clone(), model }, &sqlite_url(dir), Calls::settings()).await;
        serve(&answers, Answers, &sqlite_url(dir), Settings::default()).await;
        Self { answers, calls, made }
    }

    /// The key is also the question.
    async fn start(&mut self, key: &str) -> Call {
        // A message that is older than its shard's owner would be suspected after one crash, and wait for 10 s or more.
        self.calls.read(key, None, TIMEOUT).await.unwrap();
        assert!(self.answers.ask(key, Command::Start(key.into()), TIMEOUT).await.unwrap());
        self.next_call(key).await
    }

    async fn next_call(&mut self, key: &str) -> Call {
        let (question, call) = in_time(self.made.recv()).await.unwrap();
        assert_eq!(question, key);
        call
    }

    async fn cancel(&self, key: &str) {
        assert!(!self.answers.ask(key, Command::Cancel, TIMEOUT).await.unwrap());
    }

    async fn wait_for(&self, key: &str, wanted: Answer) {
        let mut seen = None;
        loop {
            let snapshot = self.answers.read(key, seen, TIMEOUT).await.unwrap();
            if snapshot.state == wanted {
                return;
            }
            assert_ne!(seen, Some(snapshot.revision), "{key} stays {:?} instead of {wanted:?}", snapshot.state);
            seen = Some(snapshot.revision);
        }
    }
}

fn say(call: &Call, piece: &str) {
    call.try_send(Ok(piece.into())).unwrap();
}

#[tokio::test]
async fn calls_on_a_node_that_shuts_down_show_progress_can_be_cancelled_and_are_not_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = nodes().await;
    let mut old = Replica::serve(&first, &dir).await;
    let wanted = old.start("wanted").await;
    let silent = old.start("silent").await;
    let new = Replica::serve(&second, &dir).await;
    say(&wanted, "one");
    new.wait_for("wanted", Answer::Running("one".into())).await;

    let meanwhile = async {
        first.stopping().cancelled().await;
        say(&wanted, " two");
        new.wait_for("wanted", Answer::Running("one two".into())).await;
        assert!(!silent.is_closed());
        new.cancel("silent").await;
        in_time(silent.closed()).await;
        say(&wanted, " three");
        drop(wanted);
    };
    tokio::join!(biased; first.shutdown(2 * Calls::settings().message_drain_time), meanwhile);

    new.wait_for("wanted", Answer::Done("one two three".into())).await;
    new.wait_for("silent", Answer::Cancelled).await;
    assert!(old.made.is_empty() && new.made.is_empty());
}

#[tokio::test]
async fn a_crash_repeats_only_the_call_that_is_still_wanted_and_doubles_no_text() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = nodes().await;
    let mut old = Replica::serve(&first, &dir).await;
    let interrupted = old.start("wanted").await;
    say(&interrupted, "first try");
    old.wait_for("wanted", Answer::Running("first try".into())).await;
    let _unwanted = old.start("unwanted").await;
    old.cancel("unwanted").await;
    drop(first);

    let mut new = Replica::serve(&second, &dir).await;
    let repeat = new.next_call("wanted").await;
    say(&repeat, "second try");
    new.wait_for("wanted", Answer::Running("second try".into())).await;
    drop(repeat);
    new.wait_for("wanted", Answer::Done("second try".into())).await;

    assert!(!new.answers.ask("wanted", Command::Draft("late".into()), TIMEOUT).await.unwrap());
    new.wait_for("wanted", Answer::Done("second try".into())).await;
    new.wait_for("unwanted", Answer::Cancelled).await;
    assert!(new.made.is_empty());
}

#[tokio::test]
async fn a_failing_model_is_called_three_times_and_one_that_says_too_much_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let [node] = nodes().await;
    let mut replica = Replica::serve(&node, &dir).await;
    let longest = "x".repeat(60_000);
    say(&replica.start("longest").await, &longest);
    replica.wait_for("longest", Answer::Done(longest)).await;
    say(&replica.start("too long").await, &"x".repeat(70_000));
    replica.wait_for("too long", Answer::Failed).await;

    replica.answers.ask("failing", Command::Start("failing".into()), TIMEOUT).await.unwrap();
    for _ in 0..3 {
        replica.next_call("failing").await.try_send(Err(io::Error::other("the model is busy"))).unwrap();
    }
    replica.wait_for("failing", Answer::Failed).await;
    assert!(replica.made.is_empty());
}

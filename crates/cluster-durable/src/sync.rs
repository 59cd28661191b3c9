//! Yielding, in a form that keeps one task's blocking from spreading to other tasks.

use std::task::Poll;

/// Moves this task to the back of its thread's run queue, where another thread can steal it.
///
/// tokio's `yield_now` keeps the task where no other thread can reach it. So a handler that then blocks the thread, or
/// computes for long, would stop the task too.
pub(crate) async fn requeue() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio_util::task::TaskTracker;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_requeued_task_goes_on_while_the_next_one_blocks_its_thread() {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let yielding = TaskTracker::new().spawn(async move {
            let blocking = TaskTracker::new().spawn(async move { receiver.recv_timeout(Duration::from_secs(20)) });
            super::requeue().await;
            let _ = sender.send(());
            blocking.await.unwrap()
        });
        assert_eq!(yielding.await.unwrap(), Ok(()));
    }
}

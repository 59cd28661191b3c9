//! Lets several tasks wait for one stream.
//!
//! A stream wakes only the task that has polled it last, but the halves of a call may be in different tasks, and either
//! may poll either direction. So the stream is always polled with one waker, which wakes them all.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Who waits.
#[derive(Debug, Clone, Copy)]
pub(super) enum Waiter {
    Sender,
    Receiver,
    /// The future that runs the handler, and writes its outcome.
    Server,
}

#[derive(Default)]
struct Slots([AtomicWaker; 3]);

impl Wake for Slots {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.iter().for_each(AtomicWaker::wake);
    }
}

pub(super) struct Wakers {
    slots: Arc<Slots>,
    all: Waker,
}

impl Wakers {
    pub(super) fn new() -> Self {
        let slots = Arc::new(Slots::default());
        Self { all: Waker::from(Arc::clone(&slots)), slots }
    }

    /// Records a waiter's task, and returns the context with which it must poll.
    pub(super) fn enter(&self, waiter: Waiter, cx: &Context<'_>) -> Context<'_> {
        self.slots.0[waiter as usize].register(cx.waker());
        Context::from_waker(&self.all)
    }

    pub(super) fn wake_all(&self) {
        self.all.wake_by_ref();
    }
}

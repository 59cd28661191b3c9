//! The program that runs on each machine of a simulation, and how it may end.

use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::SimNode;
use crate::panics::poll_catching;

/// How a system, a workload or a client may end.
pub trait WorkloadEnd {
    /// The error it ended with, in words.
    fn error(self) -> Option<String>;
}

impl WorkloadEnd for () {
    fn error(self) -> Option<String> {
        None
    }
}

impl<T: WorkloadEnd, E: Display> WorkloadEnd for Result<T, E> {
    fn error(self) -> Option<String> {
        match self {
            Ok(end) => end.error(),
            // `Display` has no `source()`, but anyhow and eyre print their causes in this form.
            Err(error) => Some(format!("{error:#}")),
        }
    }
}

impl<T: WorkloadEnd> WorkloadEnd for Option<T> {
    fn error(self) -> Option<String> {
        self.and_then(WorkloadEnd::error)
    }
}

impl WorkloadEnd for std::convert::Infallible {
    fn error(self) -> Option<String> {
        match self {}
    }
}

/// A program's future, which returns its error in words, if any.
pub(crate) type Ending = Pin<Box<dyn Future<Output = Option<String>> + Send>>;

/// Called at each boot of each machine.
pub(crate) type System = Arc<dyn Fn(SimNode) -> Ending + Send + Sync>;

/// Runs a program and turns an error or a panic into text.
pub(crate) fn ending<F, E>(make: impl FnOnce() -> F + Send + 'static) -> Ending
where
    F: Future<Output = E> + Send + 'static,
    E: WorkloadEnd,
{
    // `make` is called inside the future, so that a panic before its first await is caught, too.
    Box::pin(Caught(Box::pin(async move { make().await.error() })))
}

/// Wraps a system so that returning without having started its node is an error, unless it was told to stop.
pub(crate) fn system<F, E>(system: impl Fn(SimNode) -> F + Send + Sync + 'static) -> System
where
    F: Future<Output = E> + Send + 'static,
    E: WorkloadEnd,
{
    let system = Arc::new(system);
    Arc::new(move |node| {
        let (system, machine) = (Arc::clone(&system), node.machine.clone());
        let run = ending(move || system(node));
        Box::pin(async move {
            let unstarted = || "it returned without starting its node: call `node.start(node.builder())`";
            let is_unstarted = || machine.cluster().is_none() && machine.signal.received().is_none();
            run.await.or_else(|| is_unstarted().then(unstarted).map(str::to_owned))
        })
    })
}

struct Caught(Ending);

impl Future for Caught {
    type Output = Option<String>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<String>> {
        poll_catching(self.0.as_mut(), cx).unwrap_or_else(|words| Poll::Ready(Some(words)))
    }
}

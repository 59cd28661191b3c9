//! Whose code runs at the moment. All machines of a world share one thread, so a log line does not tell by itself.

use std::cell::Cell;
use std::fmt;

thread_local! {
    static CURRENT: Cell<Owner> = const { Cell::new(Owner::Test) };
}

/// To whom a task belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    Node(usize),
    Client(usize),
    /// The checks, the nemesis and the simulated network.
    Test,
}

impl Owner {
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// Makes this the current owner for as long as the result lives.
    pub(crate) fn enter(self) -> impl Drop {
        struct Entered(Owner);
        impl Drop for Entered {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        Entered(CURRENT.replace(self))
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(index) => write!(f, "node {index}"),
            Self::Client(index) => write!(f, "client {index}"),
            Self::Test => f.write_str("the test"),
        }
    }
}

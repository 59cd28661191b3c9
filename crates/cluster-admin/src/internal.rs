//! What the `cluster` binary shares with this crate. It is exempt from semver.

pub use crate::node::{DefaultName, Replica};

pub mod admin {
    pub use crate::admin::{ADMIN, CHANGE_TIMEOUT, Listening, Server, Socket, Stream, for_readers};

    pub mod process {
        pub use crate::admin::process::page;
    }
}

pub mod agent {
    pub use crate::agent::run;
}

pub mod audience {
    pub use crate::audience::READER_HEADER;
}

pub mod calls {
    pub use crate::calls::headers;
}

pub mod cli {
    pub use crate::cli::{AdminAt, AgentArgs, loopback, parse, with_port};
}

pub mod doctor {
    pub use crate::doctor::{Examination, Level};
}

pub mod failure {
    pub use crate::failure::Failure;
}

pub mod keys {
    pub use crate::keys::{KeyArgs, Keys};
}

pub mod list {
    pub use crate::list::{List, Pairs, all, key_value};
}

pub mod logging {
    pub use crate::logging::{finish, start};
}

pub mod plain {
    pub use crate::plain::{plain, plain_lines, shown};
}

pub mod reload {
    pub use crate::reload::Reloaded;
}

pub mod settings {
    pub use crate::settings::{Settings, check};
}

pub mod signals {
    pub use crate::signals::{HangUp, Stop};
}

pub mod spans {
    pub use crate::spans::{in_words, millis};
}

pub mod token {
    pub use crate::token::{CAUTION, Variable, source};
}

//! Who is asking, and what they may do.

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use cluster_manager::{Context, NodeId};

use super::answers::Refused;
use crate::audience::{Audience, READER_HEADER};
use crate::cli::Role;

/// The origin of a request.
#[derive(Debug, Clone)]
pub(super) enum Visitor {
    /// Any user of this machine.
    LocalUser(Role),
    /// A user who can open one of the agent's sockets.
    SocketUser(Role),
    /// A client on another machine, with a certificate.
    Client(Context, Role),
}

impl Visitor {
    /// Completes when the client's link is about to close, after which nothing more can be sent.
    pub(super) async fn closing(self) {
        match self {
            Self::Client(context, _) => context.winding_down().await,
            Self::LocalUser(_) | Self::SocketUser(_) => std::future::pending().await,
        }
    }

    pub(super) const fn role(&self) -> Role {
        match self {
            Self::LocalUser(role) | Self::SocketUser(role) | Self::Client(_, role) => *role,
        }
    }

    /// Who has asked this node, for the log. Only a client has a name of its own.
    pub(super) fn name(&self, node: &NodeId) -> String {
        match self {
            Self::LocalUser(_) => format!("a user of the admin address of {node}"),
            Self::SocketUser(_) => format!("a user of the admin socket of {node}"),
            Self::Client(context, _) => context.node().to_string(),
        }
    }

    /// How the caller can get a role that it lacks.
    fn remedy(&self, needed: Role) -> String {
        match self {
            Self::LocalUser(role) => format!(
                "every user of this machine can reach this address, so it is {}: give the agent a socket as well (--admin PATH) and ask there, or \
                 start it with --admin-role {}",
                if *role == Role::Read { "read-only" } else { "only for reading, keys and locks" },
                needed.as_str()
            ),
            Self::SocketUser(_) => {
                "this socket is only for reading, keys and locks: ask at the agent's --admin socket".to_owned()
            }
            Self::Client(context, _) => {
                let name = context.node();
                format!("client {name} has read-only access: start the agent with --operator {name}")
            }
        }
    }
}

/// Admits only callers with at least this role, and tells the route its [`Audience`].
pub(super) async fn require(
    State(needed): State<Role>,
    Extension(visitor): Extension<Visitor>,
    mut request: Request,
    next: Next,
) -> Result<Response, Refused> {
    if visitor.role() < needed {
        return Err(Refused::new(StatusCode::FORBIDDEN, visitor.remedy(needed)));
    }
    let is_operator = visitor.role() == Role::Operate && !request.headers().contains_key(READER_HEADER);
    request.extensions_mut().insert(if is_operator { Audience::Operator } else { Audience::Reader });
    Ok(next.run(request).await)
}

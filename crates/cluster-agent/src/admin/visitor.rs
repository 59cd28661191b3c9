//! Who is asking, and what they may do.

use axum::Extension;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use cluster_manager::Context;

use super::answers::Refused;
use crate::cli::Role;

/// The origin of a request.
#[derive(Debug, Clone)]
pub(super) enum Visitor {
    /// Any user of this machine.
    LocalUser(Role),
    /// The user who runs the agent.
    Owner,
    /// A client on another machine, with a certificate.
    Client(Context, Role),
}

impl Visitor {
    /// Completes when the client's link is about to close, after which nothing more can be sent.
    pub(super) async fn closing(self) {
        match self {
            Self::Client(context, _) => context.winding_down().await,
            Self::LocalUser(_) | Self::Owner => std::future::pending().await,
        }
    }

    /// An error says how the caller can get permission.
    fn may_operate(&self) -> Result<(), String> {
        match self {
            Self::Owner | Self::LocalUser(Role::Operate) | Self::Client(_, Role::Operate) => Ok(()),
            Self::LocalUser(Role::Read) => Err(
                "every user of this machine can reach this address, so it is read-only: give the agent a socket as well (--admin PATH) and ask there, or \
                 start it with --admin-role operate"
                    .to_owned(),
            ),
            Self::Client(context, Role::Read) => {
                let name = context.node();
                Err(format!("client {name} has read-only access: start the agent with --operator {name}"))
            }
        }
    }
}

/// Admits only callers that may change things.
pub(super) async fn operators(
    Extension(visitor): Extension<Visitor>,
    request: Request,
    next: Next,
) -> Result<Response, Refused> {
    match visitor.may_operate() {
        Ok(()) => Ok(next.run(request).await),
        Err(why) => Err(Refused::new(StatusCode::FORBIDDEN, why)),
    }
}

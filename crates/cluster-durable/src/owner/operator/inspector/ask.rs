//! The operator's route that sends a key a request.
//!
//! This node checks the request, logs it, and then calls the key's owner like any other caller with an id of its own.
//! So the owner needs to know nothing of operators, and a repeat gets the first reply.
//!
//! A request is refused if it has a field that its type does not read. The log has a warning before and after the call,
//! with the group, the key, the id and the operator, but without the request's content. The operator is the name in the
//! client's certificate, or else the local socket or address that was used.

use cluster_manager::internal::layers::LayerError;
use cluster_manager::pool::identity::internal::display_chain;
use serde_json::{Value, json};

use super::parameters::Parameters;
use super::{change_timeout, show_record};
use crate::caller::Caller;
use crate::encoding::record::Record;
use crate::entity::erased::OperatorRequest;
use crate::error::DurableError;
use crate::owner::context::GroupContext;

pub(super) async fn send(
    group: &GroupContext,
    caller: &Caller,
    mut parameters: Parameters,
) -> Result<Value, LayerError> {
    let GroupContext { address, entity, monitor, .. } = group;
    let key = parameters.key()?;
    let id = parameters.required("id")?;
    let json = parameters.required("request")?;
    let operator = parameters.operator().ok_or_else(|| LayerError::Conflict("the request names no operator".into()))?;
    parameters.finish()?;
    let Some(OperatorRequest { bytes, unread }) = entity.operator_request(&json).map_err(LayerError::Invalid)? else {
        return Err(LayerError::Conflict(format!(
            "the group {:?} does not take this request from an operator: its program can allow it in `Entity::operator_may_ask`",
            address.name
        )));
    };
    let ask = caller.identify(&key, Some(&id), bytes, unread).map_err(LayerError::Invalid)?;
    // The content is users' data, and stays out of the log.
    let log = |what: &str| {
        tracing::warn!(node = %monitor.node, group = monitor.group, key, id, operator, "{what}");
    };
    // The first line comes before the call, which may be applied even if this process ends.
    log("an operator sends a request");
    let outcome = caller.ask(&key, ask, change_timeout(address.entity.timeout)).await;
    log(match &outcome {
        Ok(_) => "an operator's request is applied",
        Err(DurableError::Unknown(_)) => "an operator's request may have been applied",
        Err(_) => "an operator's request has changed nothing",
    });
    let reply = Record { version: address.entity.version, revision: 0, value: &outcome.map_err(refusal)? };
    let mut shown = json!({ "reply": null });
    show_record(&mut shown, "reply", &reply.to_bytes());
    Ok(shown)
}

fn refusal(error: DurableError) -> LayerError {
    let reason = display_chain(&error);
    match error {
        DurableError::Rejected(_) | DurableError::Failed(_) | DurableError::IdReused => LayerError::Conflict(reason),
        _ => LayerError::Unavailable(format!("{reason}; repeat it with the same id")),
    }
}

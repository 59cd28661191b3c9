//! `/layers`: the routes that layers add for their groups of shards, or for the layout. Any node takes a request, and passes it to a member
//! that has the layer, so an agent needs none of its code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::{Extension, Json};
use cluster_manager::cluster::traits::Messenger;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::layers::{Layer, LayerError, LayerRequest, Layers, STORE_KEY};
use cluster_manager::{Channel, ChannelTaken, Cluster, Context, Fate, HandlerError, NodeId, Router, TypedRequest};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Shared;
use super::answers::{Answer, Refused, query, wrong};
use super::verbs::json_body;
use super::visitor::Visitor;
use crate::audience::Audience;
use crate::calls::{self, AT_ONCE};

const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A change may run the application's code.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(75);

/// The parameter that tells a layer who makes a change. Only this file sets it.
const OPERATOR: &str = "operator";

/// The field of a group's status that has the kinds of all problems of its node.
const KINDS: &str = "node_problem_kinds";

/// The layer of replicated data. Its servers are the stores.
const REPLICAS: &str = "replicas";

type Parameters = BTreeMap<String, String>;
type Object = Map<String, Value>;

/// Asks a member for the status of a layer's groups. JSON travels as text.
#[derive(Debug, Serialize, Deserialize)]
struct AskStatus(String);

impl TypedRequest for AskStatus {
    const CHANNEL: Channel = Channel(6);
    /// Its problems, and a list of the groups.
    type Reply = (Vec<String>, String);
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct AskLayer {
    layer: String,
    group: String,
    request: LayerRequest,
}

impl TypedRequest for AskLayer {
    const CHANNEL: Channel = Channel(7);
    type Reply = LayerReply;
}

/// `None` if the member does not serve that group with that layer.
type LayerReply = Option<Result<String, LayerError>>;

/// A change. The name travels apart from the parameters, which are whatever the visitor has sent.
#[derive(Debug, Serialize, Deserialize)]
struct AskLayerAs {
    operator: String,
    call: AskLayer,
}

impl TypedRequest for AskLayerAs {
    const CHANNEL: Channel = Channel(8);
    type Reply = LayerReply;
}

pub(crate) fn serve(router: &Router) -> Result<(), ChannelTaken> {
    router.cancel_on_drop(AskStatus::CHANNEL);
    router.answer(async |from: Context, AskStatus(name)| {
        let (cluster, layers) = layers_for(&from, &name)?;
        let mut groups = join_all(layers.iter().map(|layer| layer.status())).await;
        let audience = Audience::of_call(&from);
        let problems = audience.problems(&cluster.health().await);
        let texts = Vec::from_iter(problems.iter().map(|problem| problem.text.clone()));
        // The reply that 0.9.0 reads has room for the kinds only in its JSON.
        for group in groups.iter_mut().filter_map(Value::as_object_mut) {
            audience.filter_status(group, &texts);
            group.insert(KINDS.into(), problems.iter().map(|problem| problem.kind.as_str()).collect());
        }
        Ok((texts, Value::from(groups).to_string()))
    })?;
    router.answer(async |from: Context, call: AskLayer| answer(&from, call, None).await)?;
    router.answer(async |from: Context, AskLayerAs { operator, call }| answer(&from, call, Some(operator)).await)
}

async fn answer(from: &Context, call: AskLayer, operator: Option<String>) -> Result<LayerReply, HandlerError> {
    let AskLayer { layer, group, mut request } = call;
    let (_, layers) = layers_for(from, &layer)?;
    let Some(layer) = layers.into_iter().find(|layer| layer.group() == group) else { return Ok(None) };
    if request.parameters.contains_key(OPERATOR) {
        let reason = format!("{OPERATOR:?} is no parameter: the name comes from the certificate that `--as` chooses");
        return Ok(Some(Err(LayerError::Invalid(reason))));
    }
    request.parameters.extend(operator.map(|name| (OPERATOR.to_owned(), name)));
    Ok(Some(layer.answer(request).await.map(|answer| answer.to_string())))
}

/// A member has checked its visitor's role. These channels are closed to clients, whose roles are checked over HTTP.
fn layers_for(from: &Context, name: &str) -> Result<(Cluster, Vec<Arc<dyn Layer>>), HandlerError> {
    let cluster = Cluster::of(from).ok_or_else(|| HandlerError::rejected("this node is shutting down"))?;
    let layers = Layers::of(&cluster).all().into_iter().filter(|layer| layer.name() == name).collect();
    Ok((cluster, layers))
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LayerStatus {
    node: String,
    /// Why the member has not answered.
    silence: Option<String>,
    /// All problems of its health.
    problems: Vec<String>,
    /// An object for each group that it serves with this layer.
    groups: Vec<Object>,
}

/// Only for the description: the layer reads the parameters, but a generated client can send only those that are listed.
#[derive(Debug, JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) struct LayerQuery {
    /// The group. Each route takes only some of the other parameters.
    group: String,
    key: Option<String>,
    id: Option<String>,
    prefix: Option<String>,
    /// A state as JSON.
    state: Option<String>,
    /// The name of a filter.
    only: Option<String>,
    /// The `next` of the last page.
    after: Option<String>,
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<u32>,
}

// Only for the description.
#[derive(Debug, JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) struct LayerBody {
    /// The group. Each route has further parameters of its own, all as text.
    group: String,
    #[schemars(flatten)]
    further: Parameters,
}

/// Any group if none is named. This node comes first.
async fn servers(shared: &Shared, layer: &str, group: Option<&str>) -> Answer<Vec<NodeId>> {
    let Shared { cluster, .. } = shared;
    shared.check_links_run()?;
    let servers = if layer == REPLICAS {
        BTreeSet::from_iter(cluster.announcements().scan(STORE_KEY).into_iter().map(|entry| entry.node))
    } else {
        let groups = cluster.health().await.shards.into_iter().filter(|it| group.is_none_or(|name| it.name == name));
        groups.flat_map(|group| group.members).map(|member| member.node).collect()
    };
    let mut servers = Vec::from_iter(servers);
    servers.sort_by_key(|node| node != cluster.node());
    Ok(servers)
}

/// A node that is not ready may know no server at all, as when it waits for the store that lists them.
async fn why_unready(cluster: &Cluster) -> Option<String> {
    let health = cluster.health().await;
    health.problems().into_iter().next().filter(|_| !health.is_ready())
}

pub(super) async fn status(
    State(shared): State<Shared>,
    Extension(audience): Extension<Audience>,
    path: Result<Path<String>, PathRejection>,
) -> Answer<Json<Vec<LayerStatus>>> {
    let Path(layer) = path.map_err(|error| wrong(error.body_text()))?;
    let (cluster, request) = (&shared.cluster, &AskStatus(layer));
    let mut servers = servers(&shared, &request.0, None).await?;
    if servers.is_empty() && why_unready(cluster).await.is_some() {
        servers.push(cluster.node().clone());
    }
    let asked = servers.into_iter().map(|node| status_of(cluster, node, request, audience));
    let mut all: Vec<LayerStatus> = stream::iter(asked).buffer_unordered(AT_ONCE).collect().await;
    all.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(Json(all))
}

async fn status_of(messenger: &impl Messenger, node: NodeId, request: &AskStatus, audience: Audience) -> LayerStatus {
    let answer = calls::ask_for(messenger, &node, request, STATUS_TIMEOUT, audience).await;
    let silence = answer.as_ref().err().map(|error| calls::in_words(&node, error));
    let (mut problems, groups) = answer.unwrap_or_default();
    let mut groups: Vec<Object> = serde_json::from_str(&groups).unwrap_or_default();
    let kinds = groups.first().and_then(|group| Vec::<String>::deserialize(group.get(KINDS)?).ok());
    audience.filter_reply(&mut problems, &kinds.unwrap_or_default());
    groups.iter_mut().for_each(|group| audience.filter_status(group, &problems));
    LayerStatus { node: node.to_string(), silence, problems, groups }
}

pub(super) async fn read(
    State(shared): State<Shared>,
    path: Result<Path<(String, String)>, PathRejection>,
    uri: Uri,
) -> Answer<Json<Object>> {
    let Path((layer, route)) = path.map_err(|error| wrong(error.body_text()))?;
    pass_on(&shared, layer, LayerRequest { may_change: false, route, parameters: query(&uri)? }, None).await
}

pub(super) async fn change(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    path: Result<Path<(String, String)>, PathRejection>,
    body: Result<Json<Parameters>, JsonRejection>,
) -> Answer<Json<Object>> {
    let Path((layer, route)) = path.map_err(|error| wrong(error.body_text()))?;
    let parameters = json_body(body, r#"{"group": NAME} with the route's other parameters, all as text"#)?;
    let operator = visitor.name(shared.cluster.node());
    pass_on(&shared, layer, LayerRequest { may_change: true, route, parameters }, Some(operator)).await
}

async fn pass_on(
    shared: &Shared,
    layer: String,
    mut request: LayerRequest,
    operator: Option<String>,
) -> Answer<Json<Object>> {
    let group = request.parameters.remove("group").ok_or_else(|| wrong("the parameter `group` is missing"))?;
    let servers = servers(shared, &layer, Some(&group)).await?;
    if servers.is_empty()
        && let Some(problem) = why_unready(&shared.cluster).await
    {
        let reason = format!("the group {group:?} cannot be reached, because this node is not ready: {problem}");
        return Err(Refused::new(StatusCode::SERVICE_UNAVAILABLE, reason));
    }
    ask_in_turn(&shared.cluster, servers, AskLayer { layer, group, request }, operator).await
}

async fn ask_in_turn(
    messenger: &impl Messenger,
    servers: Vec<NodeId>,
    call: AskLayer,
    operator: Option<String>,
) -> Answer<Json<Object>> {
    let AskLayer { layer, group, request } = &call;
    let timeout = if request.may_change { CHANGE_TIMEOUT } else { READ_TIMEOUT };
    let absent = if layer == REPLICAS && servers.is_empty() {
        "no live member runs a store: start a program that calls `Replicas::store`, and see `cluster members`".into()
    } else if layer == REPLICAS {
        format!("no store serves a group {group:?}: a cluster has one layout, whose group is \"layout\"")
    } else {
        format!("no member serves a group {group:?} with the layer {layer:?}: see `cluster shards`")
    };
    let mut refused = Refused::new(StatusCode::NOT_FOUND, absent);
    for node in servers {
        let reply = match operator.clone() {
            Some(operator) => calls::ask(messenger, &node, &AskLayerAs { operator, call: call.clone() }, timeout).await,
            None => calls::ask(messenger, &node, &call, timeout).await,
        };
        match reply {
            Ok(None) => {}
            Ok(Some(Ok(json))) => {
                return serde_json::from_str(&json).map(Json).map_err(|e| Refused::new(StatusCode::BAD_GATEWAY, e));
            }
            Ok(Some(Err(error))) => return Err(refusal(error)),
            Err(error) => {
                refused = Refused::new(StatusCode::BAD_GATEWAY, calls::in_words(&node, &error));
                let may_be_at_work = error.fate() != Fate::NotSent && !error.is_unsupported();
                if may_be_at_work {
                    break;
                }
            }
        }
    }
    Err(refused)
}

fn refusal(error: LayerError) -> Refused {
    match error {
        LayerError::Invalid(words) => wrong(words),
        LayerError::NotFound(words) => Refused::new(StatusCode::NOT_FOUND, words),
        LayerError::Conflict(words) => Refused::new(StatusCode::CONFLICT, words),
        LayerError::Unavailable(words) => Refused::new(StatusCode::SERVICE_UNAVAILABLE, words),
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use cluster_manager::pool::transport::CloseCode;
    use cluster_manager::{MessageError, Reply};
    use cluster_testkit::mocks::MockMessenger;

    use super::*;
    use crate::calls::tests::{answering, node, refused, reply, timed_out};

    type Step = (&'static str, Channel, Result<Reply, MessageError>);

    const NAMED: Channel = AskLayerAs::CHANNEL;

    /// The status of a change that the servers `a` and `b` are asked for. Exactly these calls must be made, in order.
    async fn status_after(steps: impl IntoIterator<Item = Step>) -> u16 {
        let mut messenger = MockMessenger::new();
        let steps = Vec::from_iter(steps);
        let (count, mut steps) = (steps.len(), steps.into_iter());
        messenger.expect_call().times(count).returning(move |to, request| {
            let (server, channel, outcome) = steps.next().unwrap();
            assert_eq!((to.as_str(), request.channel, request.timeout), (server, channel, CHANGE_TIMEOUT));
            outcome
        });
        let request = LayerRequest { may_change: true, route: "r".into(), parameters: Parameters::new() };
        let call = AskLayer { layer: "l".into(), group: "g".into(), request };
        let answer = ask_in_turn(&messenger, vec![node("a"), node("b")], call, Some("o".into())).await;
        answer.into_response().status().as_u16()
    }

    fn done() -> Reply {
        reply::<AskLayer>(&Some(Ok("{}".into())))
    }

    #[tokio::test]
    async fn a_change_that_was_not_handled_goes_to_the_next_server() {
        let gone = MessageError::NotAMember { node: node("a") };
        let [draining, no_interface] = [CloseCode::DRAINING, CloseCode::UNSUPPORTED].map(|code| refused("a", code));
        for first in [Err(gone), Err(draining), Err(no_interface), Ok(reply::<AskLayer>(&None))] {
            assert_eq!(status_after([("a", NAMED, first), ("b", NAMED, Ok(done()))]).await, 200);
        }
    }

    #[tokio::test]
    async fn a_change_that_may_have_been_handled_goes_to_no_other_server() {
        assert_eq!(status_after([("a", NAMED, Err(timed_out("a")))]).await, 502);
        let conflict = reply::<AskLayer>(&Some(Err(LayerError::Conflict(String::new()))));
        assert_eq!(status_after([("a", NAMED, Ok(conflict))]).await, 409);
    }

    #[tokio::test]
    async fn a_group_that_no_server_has_is_not_found() {
        assert_eq!(status_after(["a", "b"].map(|server| (server, NAMED, Ok(reply::<AskLayer>(&None))))).await, 404);
    }

    #[tokio::test]
    async fn a_key_in_the_status_of_a_member_of_0_9_0_reaches_only_an_operator() {
        let text = r#"in the group "g", a request for the key "ann" failed: no"#;
        let group = serde_json::json!([{
            "group": "g", "busiest_keys": [{ "key": "ann", "requests_per_second": 3 }], "last_error": "ann",
            "problems": [{ "kind": "durable_key_fails", "text": text }], "node_problem_kinds": ["durable_key_fails"],
        }]);
        for (groups, for_operator) in [(group.to_string(), 4), ("[]".to_owned(), 1)] {
            for (audience, mentions) in [(Audience::Reader, 0), (Audience::Operator, for_operator)] {
                let member = answering(Ok(reply::<AskStatus>(&(vec![text.into()], groups.clone()))));
                let status = status_of(&member, node("a"), &AskStatus("l".into()), audience).await;
                assert_eq!(serde_json::to_string(&status).unwrap().matches("ann").count(), mentions, "{status:?}");
            }
        }
    }

    /// The values follow from `docs/dev/wire.md`.
    #[test]
    fn calls_keep_their_bytes() {
        let parameters = Parameters::from([("k".into(), "v".into())]);
        let request = LayerRequest { may_change: true, route: "r".into(), parameters };
        let call = AskLayer { layer: "l".into(), group: "g".into(), request };
        assert_eq!(postcard::to_vec(&call).unwrap(), b"\x01l\x01g\x01\x01r\x01\x01k\x01v");
        let named = AskLayerAs { operator: "o".into(), call };
        assert_eq!(postcard::to_vec(&named).unwrap(), b"\x01o\x01l\x01g\x01\x01r\x01\x01k\x01v");
        let reply: <AskLayer as TypedRequest>::Reply = Some(Err(LayerError::Unavailable("w".into())));
        assert_eq!(postcard::to_vec(&reply).unwrap(), b"\x01\x01\x03\x01w");
    }
}

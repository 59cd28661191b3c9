//! The one table of routes. The router, the OpenAPI description and the errors for unknown paths are made from it.

use axum::extract::DefaultBodyLimit;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::{Json, Router};
use serde_json::{Map, Value};

use super::answers::Refused;
use super::locks::requests;
use super::openapi::{self, Route};
use super::{
    BODY_LEN_MAX, Shared, answers, debug, explained, kv, layers, locks, members, metrics, shards, stream, verbs,
    visitor,
};
use crate::cli::Role::{Operate, Read, Service};
use crate::doctor::Examination;
use crate::events::Line;
use crate::reload::Reloaded;

const NOT_HEARD: &str =
    "The agent has not joined its cluster and heard the other members yet, is isolated, has stopped, or hangs.";
const TOO_MANY: &str = "This address or socket has too many readers already.";

/// All routes. The caller adds who is asking, as an [`axum::Extension`].
pub(super) fn router() -> Router<Shared> {
    let add = |router: Router<Shared>, route: Route| {
        router.route(route.path, route.handler.route_layer(from_fn_with_state(route.role, visitor::require)))
    };
    let router = table().into_iter().fold(Router::new(), add);
    router.fallback(unknown).method_not_allowed_fallback(wrong_method).layer(DefaultBodyLimit::max(BODY_LEN_MAX))
}

/// The paths that every reader may `GET`.
pub fn for_readers() -> impl Iterator<Item = &'static str> {
    table().into_iter().filter(|route| route.method == Method::GET && route.role == Read).map(|route| route.path)
}

fn table() -> Vec<Route> {
    [membership(), keys(), leaders(), messages(), diagnosis(), control(), sharding(), of_layers()]
        .into_iter()
        .flatten()
        .collect()
}

fn membership() -> Vec<Route> {
    vec![
        Route::get("/members", Read, members::list)
            .summary("List the members that this agent knows")
            .query::<members::ListQuery>()
            .json::<Vec<members::Member>>(200, "The members, with this agent.")
            .error(503, NOT_HEARD),
        Route::get("/explain/{node}", Read, answers::explain)
            .summary("Explain the state of a member")
            .json::<explained::Explained>(200, "The evidence, as fields and as text.")
            .error(400, "No node can have this name.")
            .error(404, "The member is not known.")
            .error(503, "The node has stopped."),
        Route::get("/events", Read, stream::events)
            .summary("Follow the events of this agent")
            .events::<Line<'static>>("A `snapshot`, then every event.")
            .error(503, TOO_MANY),
        Route::get("/owners", Read, members::owners)
            .summary("Find the members that own a key, by rendezvous hashing")
            .query::<members::OwnersQuery>()
            .json::<members::Owners>(200, "Agents that know the same members give the same answer.")
            .error(503, NOT_HEARD),
        Route::get("/prometheus/targets", Read, members::targets)
            .summary("List the members for Prometheus' HTTP service discovery")
            .query::<members::TargetsQuery>()
            .json::<Vec<members::TargetGroup>>(200, "A group for each member that has not left.")
            .error(409, "No port is given, and the agent has no --metrics.")
            .error(503, NOT_HEARD),
    ]
}

fn keys() -> Vec<Route> {
    vec![
        Route::get("/kv", Read, kv::read)
            .summary("Read the members' keys")
            .query::<kv::ReadQuery>()
            .json::<Vec<kv::MemberEntry<'static>>>(200, "The keys that match all parameters: by member, then by key.")
            .error(400, "A parameter is invalid, or more than 32 MiB of keys match.")
            .error(
                503,
                "The agent has not heard the other members yet, is isolated, has stopped, or has too many readers.",
            ),
        Route::get("/kv/watch", Read, kv::watch)
            .summary("Follow the members' keys")
            .query::<kv::WatchQuery>()
            .events::<kv::WatchEvent<'static>>("`changed` for the keys that are there, `caught_up`, then every change.")
            .error(503, TOO_MANY),
        Route::post("/kv", Service, kv::write)
            .summary("Change this agent's keys, all at once")
            .body::<kv::Batch>()
            .empty(204, "They are changed here, and spread in the background.")
            .error(409, "The agent's keys would exceed 4 MiB.")
            .error(503, "The node has stopped."),
    ]
}

fn leaders() -> Vec<Route> {
    vec![
        Route::get("/leaders", Read, locks::leaders)
            .summary("List the locks and leaders")
            .json::<locks::Leaders>(200, "The leaders and the voters, as this agent knows them."),
        Route::post("/lock/acquire", Service, requests::acquire)
            .summary("Acquire a lock, or ask again for a lost answer")
            .body::<requests::AcquireBody>()
            .json::<requests::Grant>(200, "The caller holds the lock.")
            .error(409, "The agent knows of no voters, or the caller is on another machine.")
            .error(410, "A release with this secret has ended the wait.")
            .error(423, "The name did not become free within `wait_ms`.")
            .error(503, "The agent is stopping, too many clients hold or wait for locks, or too few voters answer."),
        Route::post("/lock/renew", Service, requests::renew)
            .summary("Renew a lock")
            .body::<requests::RenewBody>()
            .json::<requests::Grant>(200, "The caller has held the lock without a gap.")
            .error(410, "The caller does not hold the lock."),
        Route::post("/lock/release", Service, requests::release)
            .summary("Release a lock")
            .body::<requests::ReleaseBody>()
            .json::<requests::Released>(200, "The caller does not hold the lock any more."),
        Route::post("/lock", Service, locks::lock)
            .summary("Hold a lock for as long as the response is open; generated clients need /lock/acquire")
            .body::<locks::LockBody>()
            .events::<locks::Held<'static>>("`held`, then perhaps `stopping`. The response ends with the term.")
            .error(409, "The agent knows of no voters, or the caller is on another machine.")
            .error(423, "With `try`: the name is taken.")
            .error(
                503,
                "The agent is stopping, too many clients hold or wait for locks or, with `try`, too few voters answer.",
            ),
        Route::post("/lock/left", Service, locks::left)
            .summary("Ask how long a term stays valid, and confirm it")
            .body::<locks::TermBody>()
            .json::<locks::Left>(200, "The time, counted from before the request."),
        Route::post("/roster", Operate, locks::set_roster)
            .summary("Give this agent another roster")
            .body::<locks::RosterBody>()
            .empty(202, "It comes into force when enough voters have it.")
            .error(409, "It names this agent, which has no state file."),
        Route::post("/roster/recover", Operate, locks::recover)
            .summary("Put a roster in force after the majority of the voters is lost")
            .body::<locks::RecoveryBody>()
            .empty(204, "The longest lease has run out, and the roster is in force.")
            .error(409, "It is not needed, would not be safe, or a new voter cannot take part."),
    ]
}

fn messages() -> Vec<Route> {
    vec![
        Route::post("/send", Operate, answers::send)
            .summary("Send a text to another member")
            .body::<answers::MessageBody>()
            .json::<answers::Sent>(200, "It was delivered.")
            .error(404, "The node is not a live member.")
            .error(502, "It was not delivered, or that is unknown.")
            .error(504, "There was no outcome in time."),
        // Open to readers, because it only tests whether a member answers.
        Route::post("/request", Read, answers::request)
            .summary("Ask a member to send a text back")
            .body::<answers::MessageBody>()
            .json::<answers::Echoed>(200, "It has answered.")
            .error(404, "The node is not a live member.")
            .error(502, "It has not answered."),
        // For operators, because it opens connections to all members.
        Route::post("/request/all", Operate, verbs::request_all)
            .summary("Ask every live member to send a text back")
            .body::<verbs::Question>()
            .json::<Vec<verbs::Reply>>(200, "The reply or the error of each, by name."),
        Route::post("/broadcast", Operate, verbs::broadcast)
            .summary("Send a short text to every member")
            .body::<verbs::TextBody>()
            .empty(202, "It is on its way. There are no replies."),
    ]
}

fn diagnosis() -> Vec<Route> {
    vec![
        Route::get("/", Read, answers::page).summary("Show the status page").text("text/html", "The page."),
        Route::get("/openapi.json", Read, description)
            .summary("Describe these routes")
            .json::<Map<String, Value>>(200, "This description."),
        Route::get("/metrics", Read, metrics::scrape)
            .summary("Read the metrics")
            .text("text/plain", "Prometheus' text format."),
        Route::get("/healthz", Read, answers::healthz)
            .summary("Check whether the agent works at all")
            .json::<answers::HealthReport>(200, "It is live.")
            .json::<answers::HealthReport>(503, "It should be restarted."),
        Route::get("/readyz", Read, answers::readyz)
            .summary("Check whether the agent takes part in its cluster")
            .json::<answers::HealthReport>(200, "It is ready.")
            .json::<answers::HealthReport>(503, "It is not ready."),
        Route::get("/doctor", Read, answers::doctor)
            .summary("Ask every agent for its state, and compare them")
            .json::<Examination>(200, "What they say, and what does not match.")
            .error(503, "The application hangs."),
        // For operators, because it makes all agents open connections to all members.
        Route::get("/doctor/pairs", Operate, answers::doctor_with_pairs)
            .summary("Compare the agents, and try the path between every two")
            .json::<Examination>(200, "What they say, and what does not match.")
            .error(503, "The application hangs.")
            .error(400, "There are more than 256 members."),
        Route::get("/debug/settings", Operate, debug::settings)
            .summary("Read the settings in effect")
            .text("text/plain", "A text for people."),
        Route::get("/debug/events", Read, debug::recent_events)
            .summary("Read the latest events")
            .text("text/plain", "One JSON object on each line."),
        Route::get("/debug/log", Operate, debug::recent_log)
            .summary("Read the latest lines of the log")
            .text("text/plain", "The lines."),
    ]
}

fn control() -> Vec<Route> {
    vec![
        Route::post("/join", Operate, verbs::join)
            .summary("Join a cluster through other members")
            .body::<verbs::Seeds>()
            .json::<verbs::Joined>(200, "The agent has joined.")
            .error(502, "No seed has accepted it."),
        Route::post("/forget", Operate, verbs::forget)
            .summary("Forget a member that will not return")
            .body::<verbs::ForgetBody>()
            .empty(204, "It is forgotten.")
            .error(404, "The member is not known.")
            .error(409, "It has neither failed nor left."),
        Route::post("/meta", Operate, verbs::change_metadata)
            .summary("Change some of this agent's metadata")
            .body::<verbs::Changes>()
            .json::<members::Meta>(200, "All of its metadata."),
        Route::post("/log", Operate, verbs::log)
            .summary("Change what the agent logs")
            .body::<verbs::Levels>()
            .json::<verbs::LevelsInEffect>(200, "They last until the agent exits."),
        Route::post("/reload", Operate, verbs::reload)
            .summary("Reload keys, certificates and revocations")
            .json::<Reloaded>(200, "What is in effect now.")
            .error(409, "The files cannot be used. The former ones stay in effect."),
        Route::post("/leave", Operate, answers::leave)
            .summary("Leave the cluster and exit")
            .optional_body::<answers::LeaveBody>()
            .empty(202, "The agent is leaving.")
            .error(409, "The application takes no requests to leave."),
    ]
}

fn sharding() -> Vec<Route> {
    vec![
        Route::get("/shards", Read, shards::list)
            .summary("List the groups of shards, with the owner of each shard")
            .query::<shards::ShardsQuery>()
            .json::<Vec<shards::ShardMap>>(200, "The groups, as their members announce them.")
            .error(404, "No member serves the group.")
            .error(503, NOT_HEARD),
        Route::post("/drain", Operate, shards::drain)
            .summary("Move this node's shards to the other members, or take its share back")
            .body::<shards::DrainBody>()
            .json::<shards::DrainedNode>(200, "The shards have begun to move.")
            .error(409, "The node serves no shards, or no other member would take them."),
    ]
}

fn of_layers() -> Vec<Route> {
    let passed_on = |route: Route| {
        route
            .json::<Map<String, Value>>(200, "The layer's answer.")
            .error(404, "No member serves the group with this layer, or the route or what it names does not exist.")
            .error(409, "It cannot be done as things stand.")
            .error(502, "The member that was asked has not answered.")
            .error(503, "Another attempt may succeed.")
    };
    vec![
        Route::get("/layers/{layer}", Read, layers::status)
            .summary("Ask each server of shards for its problems, and for its figures of a layer such as `durable`")
            .json::<Vec<layers::LayerStatus>>(200, "The servers, by name.")
            .error(400, "The name is no text.")
            .error(503, "The application hangs."),
        // For operators, because it shows users' data.
        passed_on(Route::get("/layers/{layer}/{route}", Operate, layers::read))
            .summary("Read a group's data through its layer")
            .query::<layers::LayerQuery>(),
        passed_on(Route::post("/layers/{layer}/{route}", Operate, layers::change))
            .summary("Change a group's data through its layer")
            .body::<layers::LayerBody>(),
    ]
}

async fn description() -> Json<Value> {
    Json(openapi::description(&table()))
}

fn name(route: &Route) -> String {
    let shown = |part: &str| openapi::parameter_in(part).map_or_else(|| part.to_owned(), str::to_uppercase);
    format!("{} {}", route.method, Vec::from_iter(route.path.split('/').map(shown)).join("/"))
}

/// Lists the layers' routes for a path among them, and the node's own for any other.
async fn unknown(uri: Uri) -> Refused {
    let path = uri.path();
    let is_of_layers = |path: &str| path.starts_with("/layers");
    let near = Vec::from_iter(table().iter().filter(|route| is_of_layers(route.path) == is_of_layers(path)).map(name));
    Refused::new(StatusCode::NOT_FOUND, format!("unknown path {path}; available: {}", near.join(", ")))
}

async fn wrong_method(method: Method, uri: Uri) -> Refused {
    let path = uri.path();
    let is_meant = |route: &&Route| {
        let (wanted, given) = (route.path.split('/'), path.split('/'));
        wanted.clone().count() == given.clone().count()
            && wanted.zip(given).all(|(wanted, given)| wanted == given || openapi::parameter_in(wanted).is_some())
    };
    let meant = Vec::from_iter(table().iter().filter(is_meant).map(name)).join(" or ");
    Refused::new(StatusCode::METHOD_NOT_ALLOWED, format!("{method} {path} is not understood; use {meant}"))
}

//! The OpenAPI 3.1 description. Its schemas are JSON Schema, which schemars derives from the types that the handlers
//! read and write; this file only arranges them by route.

mod portable;

use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{self, MethodRouter};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::Shared;
use super::answers::{ErrorBody, NODE_NAME};
use crate::cli::Role;

const JSON: &str = "application/json";

const STREAM_WARNING: &str = "Call this only with a client for server-sent events. Most generated clients return when \
                              the stream has ended, and what it said is no longer true by then.";

/// Schemas are made only when the description is asked for.
type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// A handler, who may call it, and what it takes and gives.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) role: Role,
    pub(super) handler: MethodRouter<Shared>,
    summary: &'static str,
    query: Option<SchemaFn>,
    body: Option<SchemaFn>,
    is_body_required: bool,
    /// Of two with one status, the later one counts.
    responses: Vec<Response>,
}

struct Response {
    status: u16,
    meaning: &'static str,
    content: Content,
}

enum Content {
    Empty,
    Json(SchemaFn),
    Text(&'static str),
    /// Server-sent events, with the schema of their data.
    Events(SchemaFn),
}

impl Route {
    pub(super) fn get<T: 'static>(path: &'static str, role: Role, handler: impl Handler<T, Shared>) -> Self {
        Self::new(Method::GET, path, role, routing::get(handler))
    }

    pub(super) fn post<T: 'static>(path: &'static str, role: Role, handler: impl Handler<T, Shared>) -> Self {
        Self::new(Method::POST, path, role, routing::post(handler))
            .error(408, "The body did not arrive within 5 s.")
            .error(413, "The body is longer than 2 MiB.")
    }

    fn new(method: Method, path: &'static str, role: Role, handler: MethodRouter<Shared>) -> Self {
        let responses = Vec::new();
        Self { method, path, role, handler, summary: "", query: None, body: None, is_body_required: true, responses }
            .error(403, "The caller lacks the role, or is a web page.")
    }

    pub(super) fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    pub(super) fn query<T: JsonSchema>(self) -> Self {
        Self { query: Some(T::json_schema), ..self }.error(400, "A parameter is invalid.")
    }

    pub(super) fn body<T: JsonSchema>(self) -> Self {
        Self { body: Some(SchemaGenerator::subschema_for::<T>), ..self }
            .error(400, "The body or its Content-Type is invalid.")
    }

    pub(super) fn optional_body<T: JsonSchema>(self) -> Self {
        Self { is_body_required: false, ..self.body::<T>() }
    }

    pub(super) fn json<T: JsonSchema>(self, status: u16, meaning: &'static str) -> Self {
        self.response(status, meaning, Content::Json(SchemaGenerator::subschema_for::<T>))
    }

    pub(super) fn events<T: JsonSchema>(self, meaning: &'static str) -> Self {
        self.response(200, meaning, Content::Events(SchemaGenerator::subschema_for::<T>))
    }

    pub(super) fn text(self, media_type: &'static str, meaning: &'static str) -> Self {
        self.response(200, meaning, Content::Text(media_type))
    }

    pub(super) fn empty(self, status: u16, meaning: &'static str) -> Self {
        self.response(status, meaning, Content::Empty)
    }

    pub(super) fn error(self, status: u16, meaning: &'static str) -> Self {
        self.json::<ErrorBody>(status, meaning)
    }

    fn response(mut self, status: u16, meaning: &'static str, content: Content) -> Self {
        self.responses.push(Response { status, meaning, content });
        self
    }

    fn operation(&self, inputs: &mut SchemaGenerator, outputs: &mut SchemaGenerator) -> Value {
        let name = format!("{} {}", self.method, self.path).to_lowercase();
        let words = Vec::from_iter(name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()));
        let mut responses = Map::from_iter(self.responses.iter().map(|r| (r.status.to_string(), r.object(outputs))));
        responses.sort_keys();
        let mut operation = json!({
            "operationId": words.join("_"),
            "summary": self.summary,
            "tags": [self.role.as_str()],
            "parameters": self.parameters(inputs),
            "responses": responses,
        });
        if self.responses.iter().any(|response| matches!(response.content, Content::Events(_))) {
            operation["description"] = STREAM_WARNING.into();
        }
        if let Some(body) = self.body {
            operation["requestBody"] =
                json!({ "required": self.is_body_required, "content": { JSON: { "schema": body(inputs) } } });
        }
        operation
    }

    fn parameters(&self, inputs: &mut SchemaGenerator) -> Vec<Value> {
        let mut parameters = Vec::new();
        for name in self.path.split('/').filter_map(parameter_in) {
            let schema = match name {
                "node" => json!({ "type": "string", "pattern": NODE_NAME }),
                _ => json!({ "type": "string" }),
            };
            parameters.push(json!({ "name": name, "in": "path", "required": true, "schema": schema }));
        }
        let mut query = self.query.map(|query| query(inputs)).unwrap_or_default();
        portable::rewrite(&mut query);
        let query = query.to_value();
        for (name, mut schema) in query["properties"].as_object().cloned().unwrap_or_default() {
            // An `Option` is `[TYPE, "null"]`, but a query has no null.
            if let Some(kind) = schema["type"].get(0).cloned() {
                schema["type"] = kind;
            }
            let is_required = query["required"].as_array().is_some_and(|all| all.iter().any(|one| *one == *name));
            parameters.push(json!({ "name": name, "in": "query", "required": is_required, "schema": schema }));
        }
        parameters
    }
}

impl Response {
    fn object(&self, outputs: &mut SchemaGenerator) -> Value {
        let content = match self.content {
            Content::Empty => return json!({ "description": self.meaning }),
            Content::Json(schema) => json!({ JSON: { "schema": schema(outputs) } }),
            Content::Text(media_type) => json!({ media_type: { "schema": { "type": "string" } } }),
            // OpenAPI 3.1 cannot describe the items of a stream.
            Content::Events(data) => json!({ "text/event-stream": { "x-data-schema": data(outputs) } }),
        };
        json!({ "description": self.meaning, "content": content })
    }
}

/// The name in a part of a path such as `{node}`.
pub(super) fn parameter_in(part: &str) -> Option<&str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

pub(super) fn description(routes: &[Route]) -> Value {
    let mut settings = SchemaSettings::draft2020_12().with_transform(portable::rewrite);
    settings.definitions_path = "/components/schemas".into();
    // A field that may be null can be left out of a request, but is always there in a response.
    let mut inputs = settings.clone().for_deserialize().into_generator();
    let mut outputs = settings.for_serialize().into_generator();
    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = route.operation(&mut inputs, &mut outputs);
    }
    let mut schemas = inputs.take_definitions(true);
    for (name, schema) in outputs.take_definitions(true) {
        debug_assert!(!schemas.contains_key(&name), "a request and a response have a type called {name}");
        schemas.insert(name, schema);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "The cluster agent",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The tag of an operation is the least role that may call it: read, service or operate.",
        },
        "paths": paths,
        "components": { "schemas": schemas },
    })
}

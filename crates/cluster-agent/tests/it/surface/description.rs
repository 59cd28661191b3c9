//! The routes and schemas of `/openapi.json`, and which schema an answer fits.

use std::collections::BTreeMap;

use serde_json::Value;

use super::shape::type_of;
use crate::admin::get;
use crate::agent::Site;

pub(super) struct Description(Value);

impl Description {
    pub(super) fn of_agent() -> Self {
        let site = Site::new("prod");
        let agent = site.agent("n1", &["--admin", "127.0.0.1:0"]);
        let (_, body) = get(agent.admin.as_deref().expect("an admin address"), "/openapi.json");
        Self(serde_json::from_str(&body).expect("JSON"))
    }

    /// Generated clients name their methods after the operations, and the tag is the role that may call one.
    pub(super) fn routes(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (path, methods) in entries(&self.0["paths"]) {
            for (method, operation) in entries(methods) {
                let id = word(&operation["operationId"]);
                let role = word(&operation["tags"][0]);
                lines.push(format!("{} {path} as {id} for {role}", method.to_uppercase()));
                let mut inputs: Vec<String> = items(&operation["parameters"])
                    .map(|it| field(word(&it["name"]), it["required"] == true, &it["schema"]))
                    .collect();
                inputs.extend(operation.get("requestBody").map(|body| format!("the body{}", content(body))));
                if !inputs.is_empty() {
                    lines.push(format!("  takes {}", inputs.join(", ")));
                }
                lines.push(format!("  gives {}", responses(&operation["responses"])));
            }
        }
        lines
    }

    pub(super) fn schemas(&self) -> Vec<String> {
        self.named().into_iter().map(|(name, schema)| format!("{name} = {}", written(schema))).collect()
    }

    /// The first schema of a response that lists every field of these objects, and that they all fit.
    pub(super) fn name_of(&self, objects: &[&Value]) -> Option<String> {
        let requests: String =
            entries(&self.0["paths"]).values().map(|it| it["post"]["requestBody"].to_string()).collect();
        let is_of_response = |name: &str| !requests.contains(&format!("/{name}\""));
        let lists_all = |schema: &Value| schema.get("properties").is_some() && schema["additionalProperties"] != true;
        let mut candidates = self.named().into_iter().filter(|(name, it)| is_of_response(name) && lists_all(it));
        let (name, _) = candidates.find(|(_, schema)| objects.iter().all(|object| self.fits(object, schema)))?;
        Some(name.to_owned())
    }

    fn named(&self) -> BTreeMap<&str, &Value> {
        entries(&self.0["components"]["schemas"])
    }

    /// Unlike in JSON Schema, a field that the schema does not mention is a misfit.
    fn fits(&self, value: &Value, schema: &Value) -> bool {
        if let Some(name) = reference(schema) {
            return self.fits(value, self.named()[name]);
        }
        if let Some(variants) = schema.get("anyOf") {
            return items(variants).any(|variant| self.fits(value, variant));
        }
        let is_its_type =
            |name: &&str| *name == type_of(value) || *name == "integer" && (value.is_u64() || value.is_i64());
        let fits_field = |(name, field): (&str, &Value)| {
            let described = schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
            described.is_some_and(|described| self.fits(field, described))
        };
        *schema == true
            || types(schema).iter().any(is_its_type)
                && items(value).all(|item| self.fits(item, &schema["items"]))
                && entries(value).into_iter().all(fits_field)
                && (value.is_null() || items(&schema["required"]).all(|name| value.get(word(name)).is_some()))
    }
}

/// The statuses, grouped by what comes with them.
fn responses(responses: &Value) -> String {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for (status, response) in entries(responses) {
        match groups.iter_mut().find(|(_, known)| *known == content(response)) {
            Some((statuses, _)) => statuses.push(status),
            None => groups.push((vec![status], content(response))),
        }
    }
    groups.into_iter().map(|(statuses, content)| statuses.join(" ") + &content).collect::<Vec<_>>().join(", ")
}

fn content(message: &Value) -> String {
    let forms = entries(&message["content"]).into_iter().map(|(media_type, form)| match media_type {
        "application/json" => format!(" {}", written(&form["schema"])),
        "text/event-stream" => format!(" events of {}", written(&form["x-data-schema"])),
        other => format!(" {other}"),
    });
    forms.collect()
}

/// A schema as a type in TypeScript.
fn written(schema: &Value) -> String {
    if let Some(name) = reference(schema) {
        return name.to_owned();
    }
    let variants: Vec<String> = match (schema.get("anyOf"), schema.get("enum")) {
        (Some(variants), _) => items(variants).map(written).collect(),
        (None, Some(values)) => items(values).map(Value::to_string).collect(),
        (None, None) => types(schema).into_iter().map(|name| written_as(name, schema)).collect(),
    };
    if variants.is_empty() { "any".to_owned() } else { variants.join(" | ") }
}

fn written_as(type_name: &str, schema: &Value) -> String {
    match type_name {
        "array" => format!("[{}]", written(&schema["items"])),
        "object" => {
            let is_required = |name: &str| items(&schema["required"]).any(|required| required == name);
            let properties = entries(&schema["properties"]).into_iter();
            let mut fields: Vec<String> = properties.map(|(name, it)| field(name, is_required(name), it)).collect();
            let further = schema.get("additionalProperties").filter(|further| **further != false);
            fields.extend(further.map(|further| field("*", true, further)));
            format!("{{{}}}", fields.join(", "))
        }
        scalar => scalar.to_owned(),
    }
}

fn field(name: &str, is_required: bool, schema: &Value) -> String {
    format!("{name}{}: {}", if is_required { "" } else { "?" }, written(schema))
}

fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/components/schemas/")
}

fn types(schema: &Value) -> Vec<&str> {
    schema["type"].as_str().into_iter().chain(items(&schema["type"]).map(word)).collect()
}

fn entries(object: &Value) -> BTreeMap<&str, &Value> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value)).collect()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn word(value: &Value) -> &str {
    value.as_str().expect("a string")
}

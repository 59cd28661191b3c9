//! The operator's routes below `/layers/replicas`, which `cluster layout` calls. Every parameter is text, and a list has
//! commas between its items.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use cluster_manager::NodeId;
use cluster_manager::internal::layers::{LayerError, LayerRequest};
use cluster_manager::membership::PlacementId;
use serde_json::{Value, json};

use crate::{Change, ChangeError, FirstLayout, Layout, NewStore, Plan, Replicas, Ring};

/// Below the 10 s that an agent waits for a route that only reads.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that has just started is a known member after this long, and a mistyped name is refused.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);

/// An agent waits for 75 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) async fn answer(replicas: &Replicas, request: LayerRequest) -> Result<Value, LayerError> {
    let mut parameters = Parameters(request.parameters);
    let operator = parameters.0.remove("operator").unwrap_or_default();
    let layout = match (request.may_change, request.route.as_str()) {
        (false, "status") => {
            parameters.finish()?;
            let status = replicas.status(READ_TIMEOUT).await.map_err(refusal)?;
            let layout = status.layout.as_ref().map(describe);
            return Ok(json!({ "layout": layout, "stores": status.stores, "waiting_for": status.waiting_for }));
        }
        (true, "plan") => {
            let plan = plan(replicas, parameters).await?;
            return Ok(json!({ "version": plan.version, "moved": plan.moved, "ring": plan.ring.stores() }));
        }
        (true, "create") => {
            let first = first_layout(parameters)?;
            replicas.check_names(first.stores.iter().map(|store| &store.name), NAME_TIMEOUT).await.map_err(refusal)?;
            replicas.create(&first, CHANGE_TIMEOUT).await
        }
        (true, "apply") => replicas.apply(&plan(replicas, parameters).await?, CHANGE_TIMEOUT).await,
        (true, "abandon") => {
            let version = parameters.required("version")?;
            parameters.finish()?;
            replicas.abandon(version, CHANGE_TIMEOUT).await
        }
        _ => {
            let routes = "the routes of a layout are GET status, and POST create, plan, apply and abandon";
            return Err(LayerError::NotFound(routes.into()));
        }
    };
    let layout = layout.map_err(refusal)?;
    let (version, command) = (layout.version(), request.route);
    tracing::warn!(%operator, %command, version, "an operator has changed the layout");
    Ok(json!({ "layout": describe(&layout) }))
}

fn describe(layout: &Layout) -> Value {
    json!({
        "id": layout.id(),
        "version": layout.version(),
        "replicas": layout.replicas(),
        "phase": layout.phase(),
        "ring": layout.ring().stores(),
        "next_ring": layout.next_ring().map(Ring::stores),
    })
}

async fn plan(replicas: &Replicas, mut parameters: Parameters) -> Result<Plan, LayerError> {
    let expected: Option<u64> = parameters.one("version")?;
    let change = change(parameters)?;
    replicas.check_names(change.newcomers(), NAME_TIMEOUT).await.map_err(refusal)?;
    let plan = replicas.plan(&change, READ_TIMEOUT).await.map_err(refusal)?;
    match expected {
        Some(version) if version != plan.version => Err(LayerError::Conflict(format!(
            "the layout has version {}, not {version}: look at it again with `cluster layout`",
            plan.version
        ))),
        _ => Ok(plan),
    }
}

fn first_layout(mut parameters: Parameters) -> Result<FirstLayout, LayerError> {
    let mut weights = parameters.by_store("weights")?;
    let stores = weighted(parameters.list("stores")?, &mut weights);
    if let Some(other) = weights.keys().next() {
        return Err(LayerError::Invalid(format!("{other} has a weight, but is not among the stores")));
    }
    let mut first = FirstLayout::new(stores, parameters.required("replicas")?);
    first.expect = parameters.one::<PlacementId>("expect")?;
    parameters.finish()?;
    Ok(first)
}

fn change(mut parameters: Parameters) -> Result<Change, LayerError> {
    let mut weights = parameters.by_store("weights")?;
    let mut zones = parameters.by_store("zones")?;
    let mut change = Change::new();
    change.add = weighted(parameters.list("add")?, &mut weights);
    for store in &mut change.add {
        store.zone = zones.remove(&store.name);
    }
    change.remove = parameters.list("remove")?;
    for item in parameters.list::<String>("replace")? {
        let (old, new) = item.split_once('=').unwrap_or((&item, &item));
        change.replace.push((parse("replace", old)?, parse("replace", new)?));
    }
    change.weights = weights.into_iter().collect();
    change.zones = zones.into_iter().collect();
    parameters.finish()?;
    Ok(change)
}

/// Takes the weights of these stores out of `weights`.
fn weighted(names: Vec<NodeId>, weights: &mut BTreeMap<NodeId, u32>) -> Vec<NewStore> {
    let store = |name: NodeId| {
        let weight = weights.remove(&name).unwrap_or(1);
        NewStore::new(name).with_weight(weight)
    };
    names.into_iter().map(store).collect()
}

fn refusal(error: ChangeError) -> LayerError {
    let words = error.to_string();
    match error {
        ChangeError::Invalid(_) => LayerError::Invalid(words),
        ChangeError::Conflict(_) | ChangeError::NotAMember => LayerError::Conflict(words),
        ChangeError::Unavailable(_) | ChangeError::Undecided(_) | ChangeError::Stopped => {
            LayerError::Unavailable(words)
        }
    }
}

/// The parameters that have not been read yet.
struct Parameters(BTreeMap<String, String>);

impl Parameters {
    fn one<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>, LayerError> {
        self.0.remove(name).map(|text| parse(name, &text)).transpose()
    }

    fn required<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<T, LayerError> {
        self.one(name)?.ok_or_else(|| invalid(name, "it is missing"))
    }

    fn list<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Vec<T>, LayerError> {
        let text = self.0.remove(name).unwrap_or_default();
        text.split_terminator(',').map(|item| parse(name, item)).collect()
    }

    /// A list of `STORE=VALUE`.
    fn by_store<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<BTreeMap<NodeId, T>, LayerError> {
        let mut values = BTreeMap::new();
        for item in self.list::<String>(name)? {
            let (store, value) =
                item.split_once('=').ok_or_else(|| invalid(name, format_args!("{item:?} is not STORE=VALUE")))?;
            if values.insert(parse(name, store)?, parse(name, value)?).is_some() {
                return Err(invalid(name, format_args!("{store} is named twice")));
            }
        }
        Ok(values)
    }

    /// A misspelt parameter must not turn a change into another one.
    fn finish(self) -> Result<(), LayerError> {
        self.0.keys().next().map_or(Ok(()), |name| Err(invalid(name, "this route does not take it")))
    }
}

fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, LayerError> {
    text.parse().map_err(|error| invalid(name, format_args!("{text:?} is not valid: {error}")))
}

fn invalid(name: &str, why: impl Display) -> LayerError {
    LayerError::Invalid(format!("the parameter {name:?}: {why}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn given(pairs: &[(&str, &str)]) -> Parameters {
        Parameters(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    fn node(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    #[test]
    fn weights_and_zones_go_to_the_stores_that_are_added_or_else_to_those_of_the_ring() {
        let read = change(given(&[
            ("add", "d,e"),
            ("remove", "c"),
            ("replace", "a,b=b2"),
            ("weights", "d=2,a=3"),
            ("zones", "e=north,a="),
        ]));
        let expected = Change::new()
            .adding(NewStore::new(node("d")).with_weight(2))
            .adding(NewStore::new(node("e")).with_zone("north"))
            .removing(node("c"))
            .replacing(node("a"), node("a"))
            .replacing(node("b"), node("b2"))
            .with_weight(node("a"), 3)
            .with_zone(node("a"), "");
        assert_eq!(read, Ok(expected));
    }

    #[test]
    fn a_wrong_parameter_is_named() {
        let error = |outcome: Result<(), LayerError>| format!("{:?}", outcome.unwrap_err());
        for pair in [("add", "a,,b"), ("replace", "a="), ("weights", "a"), ("weights", "a=1,a=2"), ("remvoe", "c")] {
            assert!(error(change(given(&[pair])).map(drop)).contains(pair.0), "{pair:?}");
        }
        for (pair, words) in [(("expect", "12g"), "expect"), (("weights", "b=2"), "not among"), (("add", "b"), "add")] {
            let read = first_layout(given(&[("stores", "a"), ("replicas", "3"), pair]));
            assert!(error(read.map(drop)).contains(words), "{pair:?}");
        }
    }

    proptest! {
        #[test]
        fn weights_are_read_as_they_were_written(weights in prop::collection::btree_map("[a-z]{1,3}", any::<u32>(), 0..5)) {
            let text = Vec::from_iter(weights.iter().map(|(name, weight)| format!("{name}={weight}"))).join(",");
            let expected = weights.iter().map(|(name, weight)| (node(name), *weight)).collect();
            prop_assert_eq!(given(&[("weights", &text)]).by_store("weights"), Ok(expected));
        }

        #[test]
        fn any_text_is_read_or_refused_by_name(name in "add|remove|replace|weights|zones", text in "[ab1=,é ]{0,8}") {
            if let Err(error) = change(given(&[(&name, &text)])) {
                prop_assert!(matches!(error, LayerError::Invalid(words) if words.contains(&name)));
            }
        }
    }
}

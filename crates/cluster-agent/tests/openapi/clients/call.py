"""Makes the calls of `tests/it/generated_clients.rs` with a Python client: call.py GENERATOR URL"""

import json
import sys
from importlib import import_module
from typing import Any


def with_openapi_python_client(url: str, call: dict[str, Any]) -> object:
    client = import_module("generated").Client(url, raise_on_unexpected_status=True)
    arguments = call["parameters"] | dict(call["path"])
    if call["model"]:
        arguments["body"] = getattr(import_module("generated.models"), call["model"]).from_dict(call["body"])
    operation = import_module(f"generated.api.{call['tag']}.{call['operation']}")
    response = operation.sync_detailed(client=client, **arguments)
    return response.parsed


def with_openapi_generator(url: str, call: dict[str, Any]) -> object:
    package = import_module("openapi_client")
    api = getattr(package, f"{call['tag'].title()}Api")(package.ApiClient(package.Configuration(url)))
    bodies = [getattr(package, call["model"]).from_dict(call["body"])] if call["model"] else []
    path = [value for _, value in call["path"]]
    try:
        return getattr(api, call["operation"])(*path, *bodies, **call["parameters"])
    except package.ApiException as refusal:
        return {"error": refusal.data.error}


def main() -> None:
    generator, url = sys.argv[1:]
    make = with_openapi_generator if generator == "openapi-generator" else with_openapi_python_client
    for line in sys.stdin:
        print(json.dumps(make(url, json.loads(line)), default=lambda model: model.to_dict()), flush=True)


if __name__ == "__main__":
    main()

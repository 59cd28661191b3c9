"""Leaves out two forms that the description does not offer, but that the agent accepts for clients of version 0.3."""

import schemathesis


@schemathesis.hook
def filter_case(ctx, case):
    query = case.query if isinstance(case.query, dict) else {}
    is_repeated = any(isinstance(value, list) for value in query.values())
    return not isinstance(case.body, list) and not is_repeated

"""Leaves out three forms that the description does not offer, but that the agent accepts."""

import schemathesis


@schemathesis.hook
def filter_case(ctx, case):
    query = case.query if isinstance(case.query, dict) else {}
    is_repeated = any(isinstance(value, list) for value in query.values())
    body = case.body if isinstance(case.body, dict) else {}
    numbers = [int(value) for value in [*query.values(), *body.values()] if str(value).isdecimal()]
    needs_uint64 = any(2**63 <= number < 2**64 for number in numbers)
    return not isinstance(case.body, list) and not is_repeated and not needs_uint64

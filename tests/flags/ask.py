"""Asks the agent at $OFREP_ENDPOINT through the SDK, and flagd's evaluator on the same definitions."""

import logging
import os
import sys

from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider
from openfeature.contrib.tools.flagd.core import FlagdCore
from openfeature.evaluation_context import EvaluationContext

USERS = 1000
FLAGS = [
    ("boolean", "checkout", False),
    ("string", "colour", ""),
    ("integer", "limit", -1),
    ("boolean", "by-number", False),
]

api.set_provider(OFREPProvider(os.environ["OFREP_ENDPOINT"]))
client = api.get_client()
anybody = EvaluationContext("anybody")
assert client.get_float_value("ratio", 0.0, anybody) == 0.5
assert client.get_object_value("layout", {}, anybody) == {"columns": 3}
assert client.get_boolean_value("killed", True, anybody) is False
# This provider logs an answer without a value as an error, and then uses the default.
logging.disable(logging.ERROR)
assert client.get_boolean_value("disabled", True, anybody) is True
assert client.get_boolean_details("absent", True, anybody).error_code == "FLAG_NOT_FOUND"
assert client.get_string_details("ratio", "", anybody).error_code == "TYPE_MISMATCH"

flagd = FlagdCore()
with open(sys.argv[1]) as definitions:
    flagd.set_flags(definitions.read())
for user in range(USERS):
    email = f"zoë{user}@example.{'com' if user % 10 == 0 else 'org'}"
    context = EvaluationContext(f"user-{user}", {"email": email, "version": f"1.{user % 20}.0", "account": user * 1.5})
    for kind, flag, default in FLAGS:
        ours = getattr(client, f"get_{kind}_details")(flag, default, context)
        theirs = getattr(flagd, f"resolve_{kind}_value")(flag, default, context)
        assert (ours.value, ours.variant, ours.reason) == (theirs.value, theirs.variant, theirs.reason), (ours, theirs)
print(f"Python: the SDK works, and {4 * USERS} answers are flagd's")

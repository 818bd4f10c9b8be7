"""Limits Schemathesis to harmless requests, and leads it to objects that exist."""

import json
import zlib
from pathlib import Path

import jsonschema_rs
import schemathesis

# The operations that are tried in addition to each GET. The others would contact a generated
# address, run a generated command or unit, dissolve the cluster, or never end.
HARMLESS = """
    v1_change_metadata v1_destroy_unit undo_unit move_unit scale order check_units check_quadlets
    put_credentials put_credential delete_credential begin_upload upload download delete_set
    plan_deployment undo_set promote note_refusal cancel_operation cordon uncordon cancel_reboot
    forget_machine rebalance simulate create_token revoke_tokens put_user remove_user
    renew_user create_sign_in_link inspect_backup read_journal
""".split()

MACHINE = Path("/etc/machine-id").read_text().strip()
EXISTING = {
    "units": ["web@1.service", "web@.service", "db.service"],
    "state": ["db.service"],
    "names": ["web", "db"],
    "sets": ["shop"],
    "operations": ["1"],
    "machines": [MACHINE],
}
# Random values of these parameters and fields are almost always refused. None removes the field.
ACCEPTED = {
    "v1_list_machines": {"nextPageToken": None},
    "v1_list_units": {"nextPageToken": None},
    "get_unit_report": {"machine": MACHINE},
    "list_candidates": {"unit": "db.service"},
    "move_unit": {"machineID": MACHINE},
    "order": {"verb": "restart", "units": ["web@1.service"]},
    "create_token": {"token": None},
    "read_journal": {"units": ["db.service"], "machines": None, "after": None, "priority": None},
    "plan_deployment": {
        "files": [{"path": "db.service", "text": "[Service]\nExecStart=/bin/true\n"}],
        "namespace": None,
    },
}


@schemathesis.hook
def before_load_schema(context, schema):
    for methods in schema["paths"].values():
        for method, operation in list(methods.items()):
            if method != "get" and operation["operationId"] not in HARMLESS:
                del methods[method]


@schemathesis.hook
def before_call(context, case, kwargs):
    # a stream must end, and the lab has no room for thousands of instances
    for values in (case.query, case.body):
        if isinstance(values, dict):
            values.pop("follow", None)
            if type(values.get("count")) is int and 3 < values["count"] < 2**20:
                values["count"] = 3
    # Prometheus defines this answer, and a second schema would change the types of generated clients
    if case.query and case.query.get("format") == "prometheus":
        del case.query["format"]
    choice = zlib.crc32(ascii((case.path_parameters, case.query, case.body)).encode())
    if choice % 5 < 2 or case.method == "DELETE":
        return
    if names := EXISTING.get(case.path.split("/")[3]):
        for key in case.path_parameters:
            case.path_parameters[key] = 1 if key == "number" else names[choice % len(names)]
    values = case.query if case.method == "GET" else case.body
    if isinstance(values, dict):
        for key, value in ACCEPTED.get(case.operation.definition.raw["operationId"], {}).items():
            values[key] = value
            if value is None:
                del values[key]


@schemathesis.check
def stream_conformance(context, response, case):
    if response.headers.get("content-type") == ["application/x-ndjson"]:
        stream = case.operation.definition.raw["responses"]["200"]["content"]["application/x-ndjson"]
        components = case.operation.schema.raw_schema["components"]
        schema = {"items": stream["x-itemSchema"], "components": components}
        lines = [json.loads(line) for line in response.content.splitlines() if line]
        for error in jsonschema_rs.iter_errors(schema, lines):
            raise AssertionError(error)

"""Injects breaks into the repository's OpenAPI document, CRDs and chart."""

import copy
import unittest

from api_check import Json, release, schemas

CURRENT = schemas.read(release.working_tree())
VERSION = "crds ReplicationRule versions 0"
SPEC = f"{VERSION} schema openAPIV3Schema properties spec"
SCHEMAS = "openapi components schemas"


def changed(path: str, value: Json) -> Json:
    result = parent = copy.deepcopy(CURRENT)
    *keys, last = path.split()
    for key in keys:
        parent = parent[int(key) if isinstance(parent, list) else key]
    parent[last] = value
    if value is None:
        del parent[last]
    return result


class Schemas(unittest.TestCase):
    def test_breaks_are_found(self) -> None:
        cases: list[tuple[str, Json, str]] = [
            ("crds Peer", None, "Peer: removed"),
            ("crds Peer scope", "Cluster", "Peer.scope: changed"),
            (f"{VERSION} served", False, "served: changed"),
            (f"{SPEC} properties bucket", None, "spec.bucket: removed"),
            (f"{SPEC} properties bucket type", "integer", "spec.bucket type: changed"),
            (f"{SPEC} properties bucket maxLength", 5, "spec.bucket maxLength: changed"),
            (f"{SPEC} properties bucket enum", ["a"], "spec.bucket enum: changed"),
            (f"{SPEC} required", ["filter"], "spec.filter: now required"),
            (f"{SPEC} x-kubernetes-validations", [{"rule": "false"}], "spec: new rule false"),
            ("openapi paths /status", None, "GET /status: removed"),
            ("openapi paths /status get operationId", "other", "operationId: changed"),
            ("openapi paths /status get parameters", [{"in": "query", "name": "a", "required": True}], "now required"),
            ("openapi paths /status get responses 200 content application/json schema $ref", "A", "$ref: changed"),
            (f"{SCHEMAS} ApiError", None, "schema ApiError: removed"),
            (f"{SCHEMAS} ApiError required", None, "may now be absent"),
            (f"{SCHEMAS} AccountRequest oneOf", [{"const": "a"}], "schema AccountRequest"),
            ("values properties image properties tag", None, "values.image.tag: removed"),
            ("values properties ordering enum", ["None"], 'values.ordering enum: lost "CommitOrder"'),
            ("values definitions name type", "integer", "values.name type: changed"),
        ]
        for path, value, expected in cases:
            with self.subTest(path):
                self.assertIn(expected, "\n".join(schemas.breaks(CURRENT, changed(path, value))))

    def test_harmless_changes_pass(self) -> None:
        for path, value in [
            (f"{SPEC} properties added", {"type": "string"}),
            (f"{SPEC} properties bucket maxLength", 5000),
            (f"{SPEC} required", None),
            ("values definitions added", {"type": "string"}),
            (f"{SCHEMAS} ApiError description", "Other words."),
        ]:
            with self.subTest(path):
                self.assertEqual(list(schemas.breaks(CURRENT, changed(path, value))), [])

    def test_a_second_type_of_the_same_name_is_refused(self) -> None:
        (found,) = schemas.breaks(CURRENT, changed(f"{SCHEMAS} ApiError2", {}))
        self.assertIn("two types are named ApiError", found)

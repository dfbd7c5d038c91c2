"""Checks that the stand-in for AWS is as strict as the black-box test needs it to be."""

import json
import unittest
from random import Random

from aws_stand_in import settings
from aws_stand_in.events import Queue
from aws_stand_in.messages import Refusal, Request, Response


def put(body: str) -> Request:
    return Request("PUT", "/bucket", {}, f"<Configuration>{body}</Configuration>".encode())


class StandIn(unittest.TestCase):
    def test_a_read_can_return_every_value_since_the_last_that_has_settled(self) -> None:
        first, wrong, right = (Response(body=text) for text in (b"first", b"wrong", b"right"))
        setting = settings.Setting(first)
        setting.write(wrong, 10)
        setting.write(right, 15)
        self.assertEqual(
            [setting.possible(now) for now in (9, 10, 15)], [[first, wrong, right], [wrong, right], [right]]
        )

    def test_system_tags_must_be_repeated(self) -> None:
        held = settings.with_tags({"aws:stack": "logs", "team": "a"})
        self.assertRaises(Refusal, settings.tagging, Request("DELETE", "/bucket", {}), held)
        kept = settings.tagging(put("<Tag><Key>aws:stack</Key><Value>logs</Value></Tag>"), held)
        self.assertEqual(settings.tags_of(kept.body), {"aws:stack": "logs"})

    def test_a_transition_must_precede_the_expiry_of_its_rule(self) -> None:
        rule = "<Rule><Transition><Days>30</Days></Transition><Expiration><Days>{}</Days></Expiration></Rule>"
        self.assertRaises(Refusal, settings.lifecycle, put(rule.format(30)))
        self.assertIn(b"<ID>", settings.lifecycle(put(rule.format(31))).body)

    def test_a_statement_denies_only_the_keys_of_its_resource(self) -> None:
        def denied(keys: str, method: str, target: str, body: bytes = b"") -> bool:
            statement = {"Effect": "Deny", "Action": "s3:*", "Resource": f"arn:aws:s3:::bucket/{keys}"}
            policy = Response(body=json.dumps({"Statement": [statement]}).encode())
            return settings.denies(policy, Request(method, target, {}, body))

        deletion = b"<Delete><Object><Key>a</Key></Object></Delete>"
        for keys, expected in (("*", True), ("a", True), ("b", False)):
            self.assertEqual(denied(keys, "PUT", "/bucket/a"), expected, keys)
            self.assertEqual(denied(keys, "POST", "/bucket?delete", deletion), expected, keys)

    def test_two_destinations_cannot_have_the_same_event(self) -> None:
        queue = Queue("us-east-1", Random(1))
        own = f"<QueueConfiguration><Queue>{queue.arn}</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>"
        other = "<TopicConfiguration><Event>s3:{}</Event></TopicConfiguration>"
        self.assertRaises(Refusal, queue.subscribe, put(own + other.format("ObjectCreated:Put")))
        self.assertTrue(queue.subscribe(put(own + other.format("ObjectRemoved:*"))).is_success)

"""Validates bucket configurations as AWS does, and shows them late."""

import json
import secrets
from collections.abc import Mapping
from fnmatch import fnmatchcase
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from .messages import Refusal, Request, Response, document, fields, parse

TRANSITION_MINIMUM = "x-amz-transition-default-minimum-object-size"
# What a new bucket answers for each configuration that moto does not need to know.
DEFAULTS = {
    "cors": Refusal(404, "NoSuchCORSConfiguration", "The CORS configuration does not exist").response,
    "lifecycle": Refusal(404, "NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist").response,
    "notification": Response(body=document("NotificationConfiguration", "")),
    "policy": Refusal(404, "NoSuchBucketPolicy", "The bucket policy does not exist").response,
    "tagging": Refusal(404, "NoSuchTagSet", "The TagSet does not exist").response,
}
# The configurations that moto applies to objects.
OF_OBJECTS = ("encryption", "object-lock", "versioning")


class Setting:
    """The answers to a GET of one configuration.

    User guide, Welcome: "Bucket configurations have an eventual consistency model". For about 30 s, reads return the
    old and the new lifecycle rules at random (ansible-collections/community.aws, pull request 1085).
    """

    def __init__(self, first: Response) -> None:
        # Each value, with the time from which no earlier one is shown.
        self._writes = [(0.0, first)]

    @property
    def latest(self) -> Response:
        return self._writes[-1][1]

    def write(self, value: Response, settles_at: float) -> None:
        self._writes.append((settles_at, value))

    def possible(self, now: float) -> list[Response]:
        """Returns the values that a read can return: the last one that has settled, and all later ones."""
        settled = max(number for number, (settles_at, _) in enumerate(self._writes) if settles_at <= now)
        return [value for _, value in self._writes[settled:]]

    def applied(self, now: float) -> Response:
        return self.possible(now)[0]


def tags_of(tagging: bytes) -> dict[str, str]:
    return {tag.findtext("Key", ""): tag.findtext("Value", "") for tag in parse(tagging).iter("Tag")}


def with_tags(tags: Mapping[str, str]) -> Response:
    rows = "".join(f"<Tag>{fields(Key=key, Value=value)}</Tag>" for key, value in tags.items())
    return Response(body=document("Tagging", f"<TagSet>{rows}</TagSet>")) if tags else DEFAULTS["tagging"]


def tagging(request: Request, held: Response) -> Response:
    """A request must repeat the `aws:` tags (hashicorp/terraform-provider-aws, issue 7323), and cannot add any."""
    wanted = tags_of(request.body) if request.method == "PUT" else {}
    before, after = ({it for it in tags.items() if it[0].startswith("aws:")} for tags in (tags_of(held.body), wanted))
    if before - after:
        raise Refusal(400, "InvalidTag", "System Tags cannot be removed by requester")
    if after - before:
        raise Refusal(400, "InvalidTag", "Your TagKey cannot be prefixed with aws:")
    return with_tags(wanted)


def lifecycle(request: Request) -> Response:
    """API, PutBucketLifecycleConfiguration: a request replaces all rules, and the minimum size for transitions."""
    root = parse(request.body)
    rules = root.findall("Rule")
    for rule in rules:
        _check_order(rule, "Transition", "Expiration", "Days")
        _check_order(rule, "NoncurrentVersionTransition", "NoncurrentVersionExpiration", "NoncurrentDays")
        # AWS names a rule that has no ID, so a read differs from the write.
        if not rule.findtext("ID"):
            rule.insert(0, parse(fields(ID=secrets.token_urlsafe(36)).encode()))

    # These two refusals are not in the guides. Their messages are those of AWS.
    if len({rule.findtext("ID") for rule in rules}) < len(rules):
        raise Refusal(400, "InvalidArgument", "Rule ID must be unique. Found same ID for more than one rule")
    if len({rule.find("Filter") is None for rule in rules}) > 1:
        raise Refusal(400, "InvalidRequest", "Base level prefix cannot be used in Lifecycle V2")

    minimum = request.headers.get(TRANSITION_MINIMUM, "all_storage_classes_128K")
    return Response(body=ElementTree.tostring(root), headers={TRANSITION_MINIMUM: minimum})


def _check_order(rule: Element, transition: str, expiration: str, days: str) -> None:
    expires_after = rule.findtext(f"{expiration}/{days}")
    if expires_after and any(int(it.findtext(days, "0")) >= int(expires_after) for it in rule.findall(transition)):
        message = f"'{days}' in the {expiration} action must be greater than '{days}' in the {transition} action"
        raise Refusal(400, "InvalidArgument", message)


def denies(policy: Response, request: Request) -> bool:
    """Whether a Deny statement refuses a write. The only condition that it knows is StringNotLike on aws:UserAgent."""
    if not policy.is_success or not (action := _action_of(request)):
        return False
    keys = [it.text or "" for it in parse(request.body).iter("Key")] if "delete" in request.query else [request.key]
    resources = [f"arn:aws:s3:::{request.bucket}/{key}" for key in keys]
    for statement in json.loads(policy.body)["Statement"]:
        is_covered = _matches(action, statement["Action"]) and any(
            _matches(resource, statement["Resource"]) for resource in resources
        )
        exempt = statement.get("Condition", {}).get("StringNotLike", {}).get("aws:UserAgent", [])
        is_exempt = _matches(request.headers.get("user-agent", ""), exempt)
        if statement["Effect"] == "Deny" and is_covered and not is_exempt:
            return True
    return False


def _matches(text: str, patterns: str | list[str]) -> bool:
    return any(fnmatchcase(text, pattern) for pattern in ([patterns] if isinstance(patterns, str) else patterns))


def _action_of(request: Request) -> str | None:
    if "delete" in request.query:
        return "s3:DeleteObject"
    if request.method in ("GET", "HEAD") or not request.key:
        return None
    if request.method == "DELETE" and "uploadId" in request.query:
        return "s3:AbortMultipartUpload"
    action = "s3:DeleteObject" if request.method == "DELETE" else "s3:PutObject"
    return f"{action}Tagging" if "tagging" in request.query else action

"""The faults of a run, and what the operator may do between them. Each ends with all sites running and connected."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from harness.expect import Failure, expect
from harness.s3 import translated_errors
from recovery.roles import asks_for_clients
from recovery.sites import Site, Violation

from . import checks, past
from .clients import BUCKET, PAUSE_SECONDS, SHORT_TIMEOUT_SECONDS, connect
from .deployment import Deployment
from .operator import Operator, group_report
from .promise import Loss

Event = Callable[[Deployment, Operator], None]
UNORDERED = "logs"
# A site notices a snapshot only if it lacks writes that are older than this.
SNAPSHOT_AGE_SECONDS = 6
# A one-way cut must be described correctly for so many polls in a row.
STEADY_POLLS = 4


def killed(deployment: Deployment, operator: Operator) -> None:
    """The active site dies with a backlog, is replaced, and returns."""
    kill_and_replace(deployment, operator).start()


def killed_with_new_bucket(deployment: Deployment, operator: Operator) -> None:
    """A client has created a bucket just before, which no other site knows."""
    with _backlog(deployment, operator) as lost:
        deployment.buckets.append(bucket := f"new{len(deployment.buckets)}")
        deployment.front.writer.create_bucket(Bucket=bucket)
        deployment.clients.directed.put(bucket, "first")
        lost.kill()
    operator.restore_service([lost])
    lost.start()


def killed_without_order(deployment: Deployment, operator: Operator) -> None:
    """One bucket is unordered, so `force` prints a further command. The clients write before it is pasted."""
    if UNORDERED not in deployment.buckets:
        deployment.buckets.append(UNORDERED)
        deployment.front.writer.create_bucket(Bucket=UNORDERED)
        checks.await_delivery(deployment, operator, UNORDERED)
        for site in deployment.sites:
            site.do(f"replicate {UNORDERED} --ordering none")
    active = deployment.active()

    def knows(standby: Site) -> bool:
        peers = [peer for peer in standby.report("status")["received"]["peers"] if peer["site"] == active.name]
        return any(it["bucket"] == UNORDERED and it["state"] == "Unordered" for peer in peers for it in peer["buckets"])

    for standby in deployment.others(active):
        operator.wait(f"{standby} knows that {UNORDERED} is unordered", partial(knows, standby))
    _let_clients_send()
    kill_and_replace(deployment, operator, UNORDERED).start()
    expect(operator.pasted["undo"] or operator.pasted["restore"], f"`force` has printed no command for {UNORDERED}")


def killed_twice(deployment: Deployment, operator: Operator) -> None:
    """The site that has taken over dies too. With two sites, the first one has returned by then."""
    first = kill_and_replace(deployment, operator)
    if len(deployment.sites) == 2:
        first.start()
        operator.settle()
    kill_and_replace(deployment, operator)
    _start_all(deployment)


def restarted_alone(deployment: Deployment, operator: Operator) -> None:
    """The replaced site gets its power back before its network. It must not be a second active site."""
    lost = kill_and_replace(deployment, operator)

    def takes_no_writes() -> None:
        if asks_for_clients(lost):
            raise Violation(f"{lost} was replaced, but asks for clients after its restart")
        with suppress(Failure), translated_errors():
            connect(lost.s3.port, SHORT_TIMEOUT_SECONDS).put_object(Bucket=BUCKET, Key="second-active", Body=b"lost")
            raise Violation(f"{lost} was replaced, but acknowledges a write after its restart")

    with deployment.network.isolating(lost.name):
        lost.start()
        checks.watch(deployment, [deployment.reader(lost)], checks.SILENCE_SECONDS, takes_no_writes)


def all_killed(deployment: Deployment, operator: Operator) -> None:
    """The power fails everywhere, and one site returns long before the others."""
    with _backlog(deployment, operator):
        for site in deployment.sites:
            site.kill()
    first = deployment.random.choice(deployment.sites)
    first.start()
    operator.restore_service(deployment.others(first))
    _write_again(deployment, operator)
    _start_all(deployment)


def frozen(deployment: Deployment, operator: Operator) -> None:
    """The active site stops with requests in its sockets, is replaced, and continues a moment before its network."""
    checks.await_delivery(deployment, operator)
    lost = deployment.active()
    with ExitStack() as requests, deployment.network.isolating(lost.name):
        with lost.frozen():
            requests.enter_context(deployment.clients.directed.sending(4))
            operator.restore_service([lost])
        time.sleep(deployment.random.choice((0, 1, 7)))


def frozen_briefly(deployment: Deployment, _: Operator) -> None:
    """Any site stops for a few seconds, and nobody reacts."""
    with deployment.random.choice(deployment.sites).frozen():
        time.sleep(deployment.random.uniform(1, 8))


def cut(deployment: Deployment, operator: Operator) -> None:
    """The active site is cut off, and is taken for lost although the balancer still sends it the clients."""
    earlier = len(deployment.losses)
    with _backlog(deployment, operator) as lost:
        operator.tend("a failover is forced", lambda: expect(deployment.losses[earlier:], "none was"), [lost])
        _let_clients_send()
    operator.wait(f"{lost} steps down", lambda: not asks_for_clients(lost))
    # Its last answers may still be on their way.
    deployment.losses[earlier].until = time.time() + 1
    operator.restore_service()
    _write_again(deployment, operator)


def cut_one_way(deployment: Deployment, operator: Operator) -> None:
    """The line to a standby is cut in one direction. The standby must say so, but not call the active site lost."""
    active = deployment.active()
    standby = deployment.random.choice(deployment.others(active))
    caller, callee = deployment.random.sample((active, standby), 2)
    answers = []

    def is_steady() -> bool:
        answers.append(answer := standby.ask("failover status"))
        if sum("failover force" in it.text for it in answers) >= STEADY_POLLS // 2:
            raise Violation(f"{active} serves clients and is in contact with {standby}, but {answer}")
        expect(len(answers) >= STEADY_POLLS and all(it.code for it in answers[-STEADY_POLLS:]), str(answer))
        return True

    with deployment.network.blocking(caller.name, callee.name):
        operator.wait(f"{standby} reports the cut", is_steady)
        operator.follow(standby)
        operator.restore_service()


def wiped(deployment: Deployment, operator: Operator) -> None:
    """The active site loses its drives with a backlog, is replaced, and starts on empty ones."""
    _destroy_and_replace(deployment, operator).wipe(loses_journal=deployment.random.random() < 0.5)


def wiped_early(deployment: Deployment, operator: Operator) -> None:
    """The same, but it starts before anybody has moved its role."""
    _destroy(deployment, operator).wipe(loses_journal=deployment.random.random() < 0.5)


def restored(deployment: Deployment, operator: Operator) -> None:
    """The active site loses its drives, is replaced, and starts from an older copy."""
    snapshot = _take_snapshot(deployment)
    _destroy_and_replace(deployment, operator).restore(snapshot)


def restored_early(deployment: Deployment, operator: Operator) -> None:
    snapshot = _take_snapshot(deployment)
    _destroy(deployment, operator).restore(snapshot)


def wiped_standby(deployment: Deployment, _: Operator) -> None:
    deployment.random.choice(deployment.others(deployment.active())).wipe(deployment.random.random() < 0.5)


def unconfirmed_standby(deployment: Deployment, operator: Operator) -> None:
    """A standby turns confirmed starts off, which must have no effect while one site is active."""
    standby = deployment.random.choice(deployment.others(deployment.active()))
    standby.do("failover allow --no-confirm-start")

    def check() -> None:
        for site in (standby, *deployment.others(standby)):
            expect(group_report(site)["confirms_start"], f"{site} does not confirm its starts")

    operator.tend("all sites confirm their starts", check)


def review(deployment: Deployment, operator: Operator) -> None:
    """The operator asks any site and then those that must know for the late writes, and does as they say."""
    for site in (deployment.random.choice(deployment.sites), *deployment.reviewers()):
        operator.review(site)


def fail_back(deployment: Deployment, _: Operator) -> None:
    target = deployment.random.choice(deployment.others(deployment.active()))
    site = deployment.random.choice(deployment.sites)
    for member in deployment.sites:
        member.until_ready_to_switch()
    site.change_roles(f"failover switch {target}")


def kill_and_replace(deployment: Deployment, operator: Operator, bucket: str = BUCKET) -> Site:
    """Returns the site that has died with a backlog, once the clients write at its successor."""
    with _backlog(deployment, operator, bucket) as lost:
        lost.kill()
    operator.restore_service([site for site in deployment.sites if not site.is_awake])
    _write_again(deployment, operator, bucket)
    return lost


@contextmanager
def _backlog(deployment: Deployment, operator: Operator, bucket: str = BUCKET) -> Iterator[Site]:
    """Yields the active site while it is cut off, and has acknowledged writes of each kind that no other site has."""
    client = deployment.clients.directed
    deployment.prefix = prefix = f"outage{len(client.writes)}"
    for key in ("overwritten", "deleted"):
        client.put(bucket, f"{prefix}/{key}")
    checks.await_delivery(deployment, operator, bucket)

    active = deployment.active()
    with deployment.network.isolating(active.name):
        for key in ("created", "overwritten", "overwritten-again", "deleted-again"):
            client.put(bucket, f"{prefix}/{key}")
        client.delete(bucket, f"{prefix}/deleted")
        _let_clients_send()
        yield active


def _write_again(deployment: Deployment, operator: Operator, bucket: str = BUCKET) -> None:
    """Changes two keys of the last backlog after the failover. Only then does the operator paste its other advice."""
    deployment.clients.directed.put(bucket, f"{deployment.prefix}/overwritten-again")
    deployment.clients.directed.delete(bucket, f"{deployment.prefix}/deleted-again")
    deployment.moments.append(past.record(deployment.active(), bucket, deployment.prefix))
    operator.finish_failover()


def _let_clients_send() -> None:
    time.sleep(PAUSE_SECONDS)


def _take_snapshot(deployment: Deployment) -> Path:
    snapshot = deployment.active().snapshot()
    time.sleep(SNAPSHOT_AGE_SECONDS)
    return snapshot


def _destroy_and_replace(deployment: Deployment, operator: Operator) -> Site:
    lost = kill_and_replace(deployment, operator)
    deployment.losses[-1].is_destroyed = True
    return lost


def _destroy(deployment: Deployment, operator: Operator) -> Site:
    """Kills the active site with a backlog. The operator only reads what a failover would lose."""
    with _backlog(deployment, operator) as lost:
        lost.kill()
    since_millis = max(group_report(site)["received_until"] or 0 for site in deployment.others(lost))
    deployment.losses.append(Loss(lost.name, since_millis / 1000, time.time(), is_destroyed=True))
    return lost


def _start_all(deployment: Deployment) -> None:
    for site in deployment.random.sample(deployment.sites, len(deployment.sites)):
        if not site.is_awake:
            site.start()

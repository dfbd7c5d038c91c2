"""Faults of sites that all take writes, because no failover group exists."""

import os
import time
from functools import partial

from harness.expect import expect, wait
from harness.process import parallel
from recovery.sites import Site, Violation

from . import checks
from .clients import APPLICATIONS, BUCKET
from .deployment import Deployment
from .operator import Operator, late_writes
from .promise import Loss

RACES = 6
# Each direction waits for so long, which is far longer than a site needs for a decision.
DISTANCE_SECONDS = 0.05


def contested(deployment: Deployment, operator: Operator) -> None:
    """Nothing fails, but the sites are distant. Their clients ask for the same locks at once, and commit at once."""

    def race() -> bool:
        key = f"locks/{os.urandom(8).hex()}"
        return any(parallel(lambda contender: contender.acquire(key), deployment.contenders.values()))

    deployment.network.delay_seconds = DISTANCE_SECONDS
    for _ in range(RACES):
        operator.wait("a site grants the lock", race, interval=0.5)
    parallel(deployment.table.commit, deployment.sites)
    deployment.network.delay_seconds = 0


def lost_decider(deployment: Deployment, operator: Operator) -> None:
    """The only site whose clients use conditional writes is cut off, grants a lock, and dies."""
    lost = deployment.random.choice(deployment.sites)
    survivor = deployment.others(lost)[0]

    with deployment.writers.paused():
        operator.wait(f"the deciding role moves to {lost}", partial(_attract_role, deployment, lost), interval=1)
        checks.drain(deployment)
        began = time.time()
        with deployment.network.isolating(lost.name):
            hold = wait(f"{lost} grants a lock alone", deployment.contenders[lost].acquire, operator.timeout_seconds)
            lost.kill()
    loss = Loss(lost.name, began, time.time(), is_crash=True)
    deployment.losses.append(loss)

    # Plain writes never wait, and nobody has given up the lock yet.
    survivor.s3.writer.put_object(Bucket=APPLICATIONS, Key="plain", Body=b"plain")
    contender = deployment.contenders[survivor]
    if contender.acquire(hold.key):
        raise Violation(f"{survivor} grants {hold.key} by itself, although a client of {lost} holds it")

    loss.is_crash = False
    operator.tend(f"{survivor} grants locks", lambda: expect(contender.acquire(), "it refuses"), [lost])
    lost.start()


def moved_by_balancer(deployment: Deployment, operator: Operator) -> None:
    """The clients' site dies with an unsent delete. Nobody reacts, and a client at the next site uses that file."""
    client = deployment.clients.directed
    pack, manifest = (f"moved{len(client.writes)}/{name}" for name in ("pack", "manifest"))
    client.put(BUCKET, pack)
    began = time.time()
    checks.await_delivery(deployment, operator)

    lost = next(site for site in deployment.sites if _has_written(site, pack))
    with deployment.network.isolating(lost.name):
        client.delete(BUCKET, pack)
        lost.kill()
    deployment.losses.append(Loss(lost.name, began, time.time(), is_crash=True))
    client.put(BUCKET, manifest)

    # In commit order, the delete has arrived before a write that follows the start.
    lost.start()
    lost.s3.writer.put_object(Bucket=BUCKET, Key=f"{pack}-returned", Body=b"returned")
    for site in deployment.others(lost):
        operator.wait(f"{site} has the backlog", partial(site.s3.read, BUCKET, f"{pack}-returned"), interval=0.5)
        if not site.s3.read(BUCKET, pack):
            raise Violation(f"an old delete of {lost} has removed {pack} at {site}, although {manifest} is newer")

    operator.wait(f"{lost} has {pack} again", partial(lost.s3.read, BUCKET, pack), interval=0.5)
    operator.wait("the delete is listed", lambda: any(it["key"] == pack for it in late_writes(lost)))


def _attract_role(deployment: Deployment, site: Site) -> bool:
    """Takes a lock at the site, and returns whether it has started to decide. A cut would stop a handover halfway."""
    expect(deployment.contenders[site].acquire(), f"{site} grants no lock")
    reports = [it for it in site.report("status").get("guarantees", []) if it["bucket"] == APPLICATIONS]
    return all(it["deciding_site"] == site.name and it["conditional_writes"]["works"] for it in reports)


def _has_written(site: Site, key: str) -> bool:
    return site.s3.writer.head_object(Bucket=BUCKET, Key=key).get("ReplicationStatus") != "REPLICA"

"""Faults after which a site lacks data. No failover group exists, and the readers ask that site directly."""

from functools import partial

from external.servers import Minio
from harness.expect import Failure, expect, wait
from recovery import ways
from recovery.group import remove_peer
from recovery.roles import asks_for_clients
from recovery.s3 import ACCESS_KEY, SECRET_KEY
from recovery.sites import Site, Violation

from . import checks
from .clients import BUCKET
from .deployment import Deployment
from .library import Library, Reader
from .operator import Operator

# The library needs about 10 s at this rate.
SLOW_MBIT = 0.3
CLOUD = "cloud"


def resynced(deployment: Deployment, operator: Operator) -> None:
    """A site loses its drives, and gets its data back over a slow line. Halfway, it restarts without its peers."""
    site = deployment.random.choice(deployment.sites)
    _lose(deployment, site)
    with deployment.network.slowed(SLOW_MBIT):
        site.wipe(loses_journal=deployment.random.random() < 0.5)
        checks.watch(deployment, [deployment.reader(site)], seconds=6)
        with deployment.network.isolating(site.name):
            site.kill()
            site.start()
            checks.watch(deployment, [deployment.reader(site)])
    _await_answers(operator, deployment.library, deployment.reader(site), site)


def wiped_alone(deployment: Deployment, operator: Operator) -> None:
    """A site loses every volume while its peers are down. Like a pod, it starts from its resources, with no option."""
    site = deployment.random.choice(deployment.sites)
    _lose(deployment, *deployment.sites)
    site.wipe(loses_journal=True, is_declared=False)
    checks.watch(deployment, [deployment.reader(site)], checks.SILENCE_SECONDS)
    for peer in deployment.others(site):
        peer.start()
    _await_answers(operator, deployment.library, deployment.reader(site), site)


def replaced(deployment: Deployment, operator: Operator) -> None:
    """A site's directory is lost, and its usual command creates a new site at the old address."""
    site = deployment.random.choice(deployment.sites)
    _lose(deployment, site)

    # An empty site cannot know that it replaces one until a peer calls it.
    with deployment.writers.paused(), deployment.readers.paused():
        site.replace()
        operator.wait(f"the empty {site} stops asking for clients", partial(_awaits_source, site), interval=0.5)
    checks.watch(deployment, [deployment.reader(site)])

    _join_again(deployment, site)
    _route(deployment, site)
    _await_answers(operator, deployment.library, deployment.reader(site), site)


def replaced_without_member(deployment: Deployment, operator: Operator) -> None:
    """A replacement joins while the third site, which alone has an object, is down."""
    site, absent = deployment.random.sample(deployment.sites, 2)
    key = f"only-at-{absent}/{len(deployment.library.states)}"
    with deployment.writers.paused():
        checks.drain(deployment)
        site.kill()
        with deployment.network.isolating(absent.name):
            absent.s3.writer.put_object(Bucket=BUCKET, Key=key, Body=b"unsent")
            absent.kill()
    site.replace("--new-store")
    _join_again(deployment, site)

    def knows_nothing() -> None:
        try:
            is_missing = site.s3.read(BUCKET, key) is None
        except Failure:
            return
        if is_missing:
            raise Violation(f"{site} has never heard from {absent}, but answers 404 for {key}")

    checks.watch(deployment, [deployment.reader(site)], checks.SILENCE_SECONDS, knows_nothing)
    absent.start()
    operator.tend(f"{site} has {key}", lambda: expect(site.s3.read(BUCKET, key), "it gets 404"))
    _route(deployment, site)


def restored_from_cloud(deployment: Deployment, operator: Operator) -> None:
    """A further site has only a copy in MinIO. Its successor restores that over a slow line, and is killed halfway."""
    site = deployment.stranger("--bucket", BUCKET)
    cloud = Minio(deployment.stack, deployment.directory / f"{CLOUD}-of-{site}").s3
    cloud.writer.create_bucket(Bucket=BUCKET)
    cloud.writer.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
    address = deployment.network.proxy((site.name, CLOUD), cloud.port)

    library = Library(BUCKET, deployment.random.random())
    library.fill(site.s3)
    library.raise_floor([site])
    _add_copy(operator, site, address)
    operator.wait("the copy is complete", lambda: cloud.objects(BUCKET) == library.states[-1], 0.5)
    site.until_succeeds("rule backlog")

    site.replace("--new-store")
    _add_copy(operator, site, address)
    reader = Reader(library, site.name, site.s3.port)
    reader.inspect()
    with deployment.network.slowed(SLOW_MBIT):
        operator.wait("the restore has begun", partial(_begin_restore, site), interval=0.5)
        checks.watch(deployment, [reader], seconds=6)
        site.kill()
    with deployment.network.isolating(CLOUD):
        site.start()
        checks.watch(deployment, [reader])

    site.until_succeeds(f"peer restore {CLOUD}")
    _await_answers(operator, library, reader, site)
    site.kill()


def _lose(deployment: Deployment, *sites: Site) -> None:
    """Kills sites that have sent everything, so that the loss of their drives excuses nothing."""
    with deployment.writers.paused():
        checks.drain(deployment)
        for site in sites:
            site.kill()


def _awaits_source(site: Site) -> bool:
    """The health URLs alone prove nothing, because they also fail for a moment after any start."""
    answer = site.ask("status")
    expect("failover confirm" in answer.text, str(answer))
    return not asks_for_clients(site, "read")


def _await_answers(operator: Operator, library: Library, reader: Reader, site: Site) -> None:
    """Keeps asking until the site has everything. It must then answer again, without any command."""

    def is_complete() -> bool:
        reader.inspect()
        expect(asks_for_clients(site), "its health URL fails")
        return library.raise_floor([site])

    operator.wait(f"{site} serves clients again", is_complete, interval=1)


def _join_again(deployment: Deployment, site: Site) -> None:
    """Follows the handbook's steps for a destroyed site."""
    peers = [peer for peer in deployment.others(site) if peer.is_awake]
    for peer in peers:
        remove_peer(peer, site)
    site.do(ways.invite(peers[0], site, "--all"))


def _route(deployment: Deployment, site: Site) -> None:
    for peer in deployment.others(site):
        ways.route(deployment.network, peer, site)


def _begin_restore(site: Site) -> bool:
    """Interrupts the command once it has created the bucket. The site continues by itself."""
    with site.running(f"peer restore {CLOUD}") as command:
        wait("the restore answers", lambda: site.s3.has_bucket(BUCKET) or command.poll() is not None, interval=0.2)
    return site.s3.has_bucket(BUCKET)


def _add_copy(operator: Operator, site: Site, address: str) -> None:
    """Gives a site the guide's Secret, Peer and rule."""
    site.add_secret(CLOUD, accessKeyId=ACCESS_KEY, secretAccessKey=SECRET_KEY)
    s3 = {"endpoint": f"http://{address}", "region": "us-east-1", "credentialsSecretRef": {"name": CLOUD}}
    site.add_resource("Peer", CLOUD, type="S3", s3=s3)
    site.add_resource("ReplicationRule", f"to-{CLOUD}", bucket=BUCKET, destinations=[{"peer": CLOUD}])
    operator.wait(f"{site} has the rule", lambda: site.report("status")["links"], interval=0.5)

"""Events with views and restores of random moments around a forced failover, while the sites' clocks differ."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from random import Random

from harness.expect import Failure, expect, log
from harness.process import parallel
from harness.s3 import RequestFailed, translated_errors

from . import interruptions, own, roles, views
from .own import own_bucket
from .s3 import S3
from .sight import differences, forbid
from .sites import Site, Violation
from .timeline import State, Step, Testimony, Timeline
from .world import World

# Each folder is named after what the operator does with its late writes.
FOLDERS = ("accepted", "dismissed", "pending")
NAMES = ("pack", "config", "new", "index", "contested")
KEYS = [f"{folder}/{name}" for folder in FOLDERS for name in NAMES]
SKEWS_SECONDS = (3, 25)
MOMENTS_OF_OUTAGE = 2
READERS = 16


def lost_site_ahead(world: World) -> None:
    """The clock of the lost site is ahead, so its late writes are dated after the survivor's first ones."""
    lost, survivor = world.random.sample(world.members, 2)
    _run(world, "outage-ahead", lost, survivor, ahead=lost)


def lost_site_behind(world: World) -> None:
    """The survivor's clock is ahead, and the lost site has followed it."""
    lost, survivor = world.random.sample(world.members, 2)
    _run(world, "outage-behind", lost, survivor, ahead=survivor)


def _run(world: World, bucket: str, lost: Site, survivor: Site, ahead: Site) -> None:
    skew_seconds = world.random.choice(SKEWS_SECONDS)
    with own_bucket(world, bucket), world.clock.running_ahead(ahead.name, skew_seconds), roles.group(world):
        # A store begins to follow a faster clock when it gets a write from there.
        own.put(world, ahead, bucket, "pending/index")
        own.await_agreement(world, bucket)
        world.clock.hurry(skew_seconds)
        roles.switch(lost, lost)
        past = _Past(world, bucket, lost)

        past.write(put=("pack", "config"))
        own.await_agreement(world, bucket)
        past.look()
        _lose(world, past, survivor)
        _bring_back(world, past, lost)
        _decide(past)

        past.restore(past.moment_of_outage())
        with past.handing_over(lost):
            roles.switch(survivor, lost)
        past.write(put=("index",), delete=("config",))
        past.look(must_answer=True)
        past.restore(past.moment_of_outage())
        past.restore(past.any_moment())
        past.look(must_answer=True)
        lost.do(f"failover late-writes --dismiss {bucket} --yes")


def _lose(world: World, past: "_Past", survivor: Site) -> None:
    """The active site is lost with a prune that it has not sent, and clients use the old files at the survivor."""
    lost = past.active
    with world.network.isolating(lost.name):
        past.write(put=("config", "new", "contested"), delete=("pack",))
        past.look()
        lost_at = past.now()
        lost.kill()
    with past.handing_over(survivor, lost_at):
        roles.force_as_advised(world, survivor)
    past.write(put=("index",))
    past.look()

    with past.in_outage():
        past.write(put=("contested", "index"))
    past.look()


def _bring_back(world: World, past: "_Past", lost: Site) -> None:
    """A restore may be waiting for the lost site, whose late writes must not change its result."""
    survivor = past.active
    is_waiting = world.chance(0.5)
    if is_waiting:
        past.restore(past.moment_of_outage())

    with past.job(f"the return of {lost}"):
        lost.start()
        past.reread()
        survivor.until_succeeds("failover late-writes")
        own.await_agreement(world, past.bucket)
        if is_waiting:
            report = interruptions.await_restore(world, survivor, past.bucket)
            expect(report["state"] == "restored", f"the restore has waited for {lost}, and ended with {report}")
    before, after = (_contents(step.after) for step in past.timeline.steps[-2:])
    forbid(differences(after, before), f"the return of {lost} has changed what clients read")
    past.look(must_answer=True)


def _decide(past: "_Past") -> None:
    with past.job("the decisions"):
        past.active.do(f"failover late-writes --accept {past.bucket}/accepted/")
        past.active.do(f"failover late-writes --dismiss {past.bucket}/dismissed/ --yes")
    contents = _contents(past.timeline.steps[-1].after)
    expect([key for key in contents if key.endswith("/new")] == ["accepted/new"], f"clients read {contents}")
    past.look(must_answer=True)


class _Past:
    """Records what the active site serves after every step, and compares views and restores with that."""

    def __init__(self, world: World, bucket: str, active: Site) -> None:
        self.bucket = bucket
        self.active = active
        self.timeline = Timeline()
        self._world = world
        # It is used as often as the timing demands, so the events must not share it.
        self._random = Random(world.random.random())
        self._moments: list[int] = []
        self._moments_of_outage: list[int] = []
        self._views: dict[tuple[int, Site], tuple[S3, Testimony]] = {}
        self._add("the set-up", 0, self.now())
        # No moment has been drawn from the time after this one.
        self._drawn_until = self.now()

    def now(self) -> int:
        return int(self._world.clock.now() * 1000)

    def write(self, put: tuple[str, ...], delete: tuple[str, ...] = ()) -> None:
        """Changes these names in every folder, in a random order."""
        changes = [(folder, name) for folder in FOLDERS for name in (*put, *delete)]
        for folder, name in self._world.random.sample(changes, len(changes)):
            key, began = f"{folder}/{name}", self.now()
            if name in put:
                own.put(self._world, self.active, self.bucket, key)
            else:
                log(f"  {self.active}: delete {self.bucket}/{key}")
                self.active.s3.writer.delete_object(Bucket=self.bucket, Key=key)
            self._add(f"a change of {key} at {self.active}", began, self.now())

    @contextmanager
    def job(self, name: str) -> Iterator[None]:
        began = self.now()
        yield
        self._add(name, began, self.now(), is_job=True)

    @contextmanager
    def handing_over(self, successor: Site, lost_at: int | None = None) -> Iterator[None]:
        """No site serves while the role moves, so such a moment may have the state of either, but not a mix."""
        began = lost_at or self.now()
        self.active = successor
        yield
        self._add(f"the move to {successor}", began, self.now())

    @contextmanager
    def in_outage(self) -> Iterator[None]:
        """Draws moments of the body, which only the survivor has served."""
        began = self.now()
        yield
        self._moments_of_outage += [self._random.randint(began, self.now()) for _ in range(MOMENTS_OF_OUTAGE)]
        self._moments += self._moments_of_outage

    def moment_of_outage(self) -> int:
        return self._random.choice(self._moments_of_outage)

    def any_moment(self) -> int:
        return self._random.choice(self._moments)

    def look(self, must_answer: bool = False) -> None:
        """Draws moments from the time since the last look, and reads these and all earlier ones at every site."""
        first, last = self._drawn_until, self.now()
        # Requests are short, so few moments would otherwise lie between two of them.
        edges = [edge for step in self.timeline.steps for edge in (step.began - 1, step.ended + 1)]
        near_requests = [edge for edge in edges if first <= edge <= last]
        self._moments += [self._random.randint(first, last), self._random.choice(near_requests or [last])]
        self._drawn_until = last

        self.reread()
        if must_answer:
            for moment in self._moments:
                for site in self._world.sites:
                    self._await_view(moment, site)

    def reread(self) -> None:
        """A site may be unable to know a moment yet. Whatever it answers must be true, and final."""

        def ask(moment: int, site: Site, key: str) -> None:
            for asked in (None, key):
                with suppress(Failure):
                    self._read(moment, site, asked)

        pairs = [(moment, site) for moment in sorted(set(self._moments)) for site in self._world.sites if site.is_awake]
        for moment, site in pairs:
            with suppress(Failure):
                self._open(moment, site)
        # A site holds a request for several seconds before it refuses.
        questions = [(*pair, self._random.choice(KEYS)) for pair in pairs if pair in self._views]
        parallel(lambda question: ask(*question), questions, READERS)

    def restore(self, moment: int) -> None:
        """Restores at the active site, with an interruption. The result must be what the view there shows."""
        world, site, bucket = self._world, self.active, self.bucket
        self._await_view(moment, site)
        view, testimony = self._views[moment, site]
        expected = {name: answer for name, answer in testimony.answers.items() if answer}
        ids = view.newest_ids(bucket, is_current=True)
        hidden = site.s3.newest_ids(bucket, is_current=False).items() & ids.items()
        command = f"bucket restore {bucket} --to {self._text(moment, site)} --yes"
        is_whole = all(member.is_awake for member in world.members)

        def check(verdict: object) -> None:
            for other in world.sites if is_whole else [site]:
                what = f"{bucket} at {other} is not as it was at {self._text(moment, site)}"
                found = {name: answer for name, answer in _state(other.s3, bucket).items() if answer}
                forbid(differences(found, expected), what, verdict)
                renewed = hidden - other.s3.newest_ids(bucket, is_current=True).items()
                forbid(list(map(str, renewed)), f"only delete markers hid these versions, but {what}", verdict)

        with self.job(f"a restore at {site}"):
            if is_whole:
                own.await_agreement(world, bucket)
            report = interruptions.interrupt(world, site, bucket, command, _contents(expected))
            self._await_active()
            if report and report["state"] != "cancelled":
                world.eventually("the sites answer", partial(check, report))
            else:
                answer = site.do(command if is_whole else f"{command} --timeout 0s")
                expect(answer.lines("RESTORED" if is_whole else "WAITING"), str(answer))
                world.eventually("the sites answer", partial(check, answer))

    def _add(self, name: str, began: int, ended: int, is_job: bool = False) -> None:
        def record() -> None:
            after = _state(self.active.s3, self.bucket)
            self.timeline.steps.append(Step(name, began, ended, after, is_job, self.active.name))

        self._world.eventually(f"{self.active} answers", record)

    def _await_active(self) -> None:
        """A site that has restarted while a member is down needs the operator's word."""

        def check() -> None:
            is_active = roles.asks_for_clients(self.active)
            if not is_active and not all(member.is_awake for member in self._world.members):
                self.active.confirm_role()
            expect(is_active, "its health URL fails")

        self._world.eventually(f"{self.active} is active", check)

    def _await_view(self, moment: int, site: Site) -> None:
        what = f"{site} serves the view of {self._text(moment, site)}"
        self._world.eventually(what, partial(self._read, moment, site, None))

    def _open(self, moment: int, site: Site) -> tuple[S3, Testimony]:
        if (moment, site) not in self._views:
            added = views.add_key(site, self.bucket, self._text(moment, site))
            self._views[moment, site] = (views.client(site, added), Testimony(moment))
        return self._views[moment, site]

    def _read(self, moment: int, site: Site, key: str | None) -> None:
        """Gets a key through a view, or lists the bucket. Raises a Failure if the site gives no answer."""
        view, testimony = self._open(moment, site)
        what = f"the view of {self.bucket} at {self._text(moment, site)} is wrong at {site}"
        try:
            answers = {key: view.read(self.bucket, key)} if key else _state(view, self.bucket)
        except RequestFailed as error:
            if error.status == 404:
                raise Violation(f"{what}: {error}") from error
            raise
        forbid(testimony.add(self.timeline.known_at(site.name), answers), what)

    def _text(self, moment: int, site: Site) -> str:
        """Returns what a site's clock showed at a moment."""
        since_epoch = timedelta(milliseconds=moment, seconds=self._world.clock.seconds_ahead(site.name))
        return (datetime.fromtimestamp(0, UTC) + since_epoch).isoformat(timespec="milliseconds")


@translated_errors()
def _state(s3: S3, bucket: str) -> State:
    """Returns the ETag and the date of every key."""
    rows = {row["Key"]: row for row in s3.reader.list_objects_v2(Bucket=bucket).get("Contents", [])}
    state: dict[str, str | None] = {}
    for key in sorted({*KEYS, *rows}):
        row = rows.get(key)
        state[key] = row["ETag"] if row else None
        state[f"the date of {key}"] = row["LastModified"].isoformat() if row else None
    return state


def _contents(state: State) -> dict[str, str]:
    return {key: etag for key in KEYS if (etag := state.get(key))}

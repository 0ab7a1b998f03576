"""The part of a replay that Terraform and the providers' Go libraries do: requests, applying, refreshing, importing.

A configuration maps addresses such as "instance.web" to attributes, in the order of their dependencies. A resource
type (terraform_resources.py) turns attributes into requests, and responses back into attributes.
"""
import contextlib
import copy
import dataclasses
import time
import urllib.parse

from rest import Client, EventStream, RestError

SECONDS = 120
USER_AGENTS = {"incus": "Go-http-client/1.1", "lxd": "terraform-provider-lxd/3.0.2"}


class Failure(Exception):
    """Terraform would report an error. `what` is the same on every server, and `why` has the details."""

    def __init__(self, what, why=""):
        super().__init__(what, why)
        self.what, self.why = what, why


class Api(Client):
    """A provider's connection, with the options of a Client. Like the libraries, it repeats its project and target in
    every request."""

    def __init__(self, provider, **options):
        super().__init__(timeout=SECONDS, **options)
        self.provider, self.project, self.target = provider, None, None

    def using(self, **scope):
        other = copy.copy(self)
        vars(other).update(scope)
        return other

    @property
    def query(self):
        scope = {"project": self.project or ("default" if self.provider == "lxd" else None), "target": self.target}
        return urllib.parse.urlencode({name: value for name, value in scope.items() if value})

    def request(self, method, path, body=None, headers=None, timeout=None):
        if self.query:
            path += ("&" if "?" in path else "?") + self.query
        return super().request(method, path, body, {"User-Agent": USER_AGENTS[self.provider]} | (headers or {}),
                               timeout)

    def wait(self, operation, timeout=SECONDS):
        """The libraries learn the result from the event stream, and read the operation only once."""
        def has_ended(one):
            return one["status_code"] >= 200
        events = EventStream(self, "operation", f"&{self.query}" if self.query else "")
        try:
            done = self.get(operation)
            if not has_ended(done):
                done = events.wait_for(lambda event, uuid=done["id"]: event["metadata"]["id"] == uuid and
                                       has_ended(event["metadata"]), timeout, "end of the operation")["metadata"]
        finally:
            events.close()
        if done["status_code"] != 200:
            raise RestError(done["status_code"], done["err"], done["description"])
        return done

    def fetch(self, path):
        """The raw reply of a successful GET."""
        reply = self.request("GET", path)
        if reply.code != 200:
            raise RestError(reply.code, reply.json["error"], f"GET {path}")
        return reply

    def find(self, path):
        """Only 404 tells a provider that an object is gone."""
        with absent_is_fine():
            return self.get(path)
        return None

    def replace(self, path, change):
        """Reads an object, and PUTs what change() makes of it, on the condition that it is unchanged."""
        reply = self.fetch(path)
        etag = reply.headers.get("ETag")
        return self.put(path, change(reply.metadata), headers={"If-Match": etag} if etag else {})

    @staticmethod
    def wait_for(read, is_reached):
        """Polls as the providers do: a refusal ends the wait."""
        deadline = time.monotonic() + SECONDS
        while not is_reached(found := read()):
            if time.monotonic() > deadline:
                raise Failure("the wait timed out", str(found))
            time.sleep(0.1)
        return found

    def has(self, extension):
        return extension in self.using(target=None).get("/1.0")["api_extensions"]

    def require(self, extension):
        if not self.has(extension):
            raise Failure(f"no extension {extension}")

    @property
    def environment(self):
        return self.using(target=None).get("/1.0")["environment"]


@contextlib.contextmanager
def absent_is_fine():
    try:
        yield
    except RestError as error:
        if error.code != 404:
            raise


def differences(wanted, found):
    """The attributes of `wanted` that differ in `found`, and for a map its keys."""
    names = []
    for name, value in wanted.items():
        other = found.get(name)
        if isinstance(value, dict) and isinstance(other, dict):
            names += [f"{name}[{key}]" for key in sorted({*value, *other}) if value.get(key) != other.get(key)]
        elif value != other:
            names.append(name)
    return names


@dataclasses.dataclass
class Outcome:
    """`facts` are what a user sees besides the configuration: computed attributes, and what an import changes."""
    error: str = ""
    why: str = ""
    facts: dict = dataclasses.field(default_factory=dict)


class Run:
    """One working directory of Terraform. `types` maps the names of resource types to their implementations."""

    def __init__(self, api, types):
        self.api, self.types = api, types
        self.plans, self.states, self.facts = {}, {}, {}

    @contextlib.contextmanager
    def _resource(self, address, action):
        try:
            yield self.types[address.partition(".")[0]]
        except RestError as error:
            raise Failure(f"{address}: {action} refused", str(error)) from error
        except Failure as failure:
            raise Failure(f"{address}: {failure.what}", failure.why) from failure

    def _read(self, kind, address, complaint):
        plan = self.plans[address]
        found = kind.read(kind.connect(self.api, self.states[address]), self.states[address])
        if found is None:
            raise Failure("not found")
        self.states[address] = self.states[address] | found
        if wrong := differences(plan, self.states[address]):
            raise Failure(f"{complaint} {' '.join(wrong)}", f"planned {plan}, read {found}")

    def _change(self, address, attributes):
        with self._resource(address, "update" if address in self.states else "create") as kind:
            plan = kind.plan(attributes)
            if plan == self.plans.get(address):
                return
            if address in self.states:
                state = self.states[address]
                unplanned = {name: state[name] for name in kind.kept if name in state}
                kind.update(kind.connect(self.api, plan), state, unplanned | plan)
                self.states[address] = unplanned | plan
            else:
                self.states[address] = dict(plan)  # A failed creation leaves a tainted resource.
                self.states[address] |= kind.create(kind.connect(self.api, plan), plan) or {}
            self.plans[address] = plan
            self._read(kind, address, "inconsistent result in")

    def _destroy(self, address):
        state = self.states.pop(address)
        self.plans.pop(address, None)
        with self._resource(address, "delete") as kind:
            kind.delete(kind.connect(self.api, state), state)
            if kind.disappears and kind.read(kind.connect(self.api, state), state) is not None:
                raise Failure("still there")

    def _inspect(self, address, step):
        """A further plan must be empty. An import into a new state starts from the object's identity alone."""
        with self._resource(address, "read") as kind:
            self._read(kind, address, "the next plan changes")
            state = self.states[address]
            facts = {name: value for name, value in state.items()
                     if name not in self.plans[address] and name not in kind.kept}
            if kind.importable:
                identity = {name: state[name] for name in (*kind.identity, "project") if name in state}
                imported = kind.read(kind.connect(self.api, identity), identity)
                if imported is None:
                    raise Failure("not found by an import")
                facts["an import changes"] = differences(imported, state)
            self.facts |= {f"step {step}, {address}: {name}": value for name, value in facts.items()}

    def apply(self, configuration, step):
        for address in [one for one in reversed(self.states) if one not in configuration]:
            self._destroy(address)
        for address, attributes in configuration.items():
            self._change(address, attributes)
        for address in configuration:
            self._inspect(address, step)

    def abandon(self):
        """Removes what a failed run has left, as far as that works."""
        while self.states:
            with contextlib.suppress(Failure, KeyError):
                self._destroy(next(reversed(self.states)))


def replay(api, types, steps):
    """Applies each step, and then destroys everything. A step changes attributes of the previous one; None removes a
    resource."""
    run, configuration = Run(api, types), {}
    try:
        for number, step in enumerate(steps, 1):
            merged = configuration | {address: changes and configuration.get(address, {}) | changes
                                      for address, changes in step.items()}
            configuration = {address: attributes for address, attributes in merged.items() if attributes is not None}
            run.apply(configuration, number)
        run.apply({}, len(steps) + 1)
    except Failure as failure:
        run.abandon()
        return Outcome(failure.what, failure.why, run.facts)
    return Outcome(facts=run.facts)

"""What the Terraform providers send for each resource type, and which parts of the responses they compare.

This follows the behavior of lxc/incus after version 1.1.1 (with Incus's library 7.3), and of terraform-lxd/lxd 3.0.2.
Instances and their parts are in terraform_instances.py. Attributes have the names of Incus's provider.
"""
import base64
import hashlib
import json
import ssl
import urllib.parse

from terraform_engine import Failure, absent_is_fine

PROJECT_KEYS = ("features.images", "features.profiles", "features.storage.volumes", "features.storage.buckets")
NETWORK_KEYS = ("bridge.mtu", "ipv4.address", "ipv4.nat", "ipv6.address", "ipv6.nat", "volatile.")
POOL_KEYS = {"dir": ("source", "volatile."), "btrfs": ("source", "size", "volatile.")}
VOLUME_KEYS = ("block.filesystem", "block.mount_options", "volatile.")
MEMBER_KEYS = ("bgp.ipv4.nexthop", "bgp.ipv6.nexthop", "bridge.external_interfaces", "parent", "source", "size")
RULE = dict.fromkeys(("action", "state", "description", "protocol", "source", "source_port", "destination",
                      "destination_port", "icmp_type", "icmp_code"), "")


def is_among(key, names):
    return any(key == name or name.endswith(".") and key.startswith(name) for name in names)


def visible(api, stored, prior, generated):
    """The keys that reach the state. LXD's provider keeps a configured key that the server does not return."""
    written = prior.get("config", {})
    shown = {key: value for key, value in stored.items() if value and (key in written or not is_among(key, generated))}
    return written | shown if api.provider == "lxd" else shown


def merged(stored, plan, generated):
    """The keys of an update: the configured ones, and the server's own."""
    return {key: value for key, value in stored.items() if value and is_among(key, generated)} | plan.get("config", {})


def as_set(items, fields):
    """Blocks are sets. Each element has exactly these fields, which the dictionary maps to their defaults."""
    return sorted(({name: item.get(name, default) for name, default in fields.items()} for item in items or []),
                  key=lambda item: json.dumps(item, sort_keys=True))


def device_map(blocks):
    return {block["name"]: {"type": block["type"]} | block["properties"] for block in blocks}


class Resource:
    """An object whose attributes are the fields of the API."""
    collection = None  # a format for the attributes
    identity = ("name",)  # the last one is the object's name in the collection
    defaults = {"description": "", "config": {}}  # what an update sends
    fixed = ()  # what only a creation sends, besides the name
    sets = {}  # the fields of each set of blocks
    generated = None  # the keys that the provider leaves to the server; None compares all
    kept = ()  # attributes that only the state has, and that differ between servers
    extension = None
    importable = disappears = True

    def plan(self, attributes):
        plan = self.defaults | attributes
        return plan | {name: as_set(plan.get(name), fields) for name, fields in self.sets.items()}

    def connect(self, api, attributes):
        return api.using(project=attributes.get("project"), target=attributes.get("target"))

    def path(self, attributes):
        name = urllib.parse.quote(attributes[self.identity[-1]], safe="")
        return f"{self.collection.format(**attributes)}/{name}"

    def body(self, plan):
        return {name: plan[name] for name in (*self.defaults, *self.sets)}

    def create(self, api, plan):
        """Returns the attributes of `kept`, if there are any."""
        if self.extension:
            api.require(self.extension)
        fixed = {name: plan[name] for name in (self.identity[-1], *self.fixed) if name in plan}
        api.post(self.collection.format(**plan), fixed | self.body(plan))

    def read(self, api, prior):
        found = api.find(self.path(prior))
        return found and self.attributes(api, found, prior)

    def attributes(self, api, found, prior):
        read = {name: found.get(name) or type(default)() for name, default in self.defaults.items()}
        if self.generated is not None:
            read["config"] = visible(api, read["config"], prior, self.generated_keys(api, found, prior))
        return (read | {name: found.get(name, "") for name in (self.identity[-1], *self.fixed)} |
                {name: as_set(found.get(name), fields) for name, fields in self.sets.items()})

    def generated_keys(self, api, found, prior):
        return self.generated

    def update(self, api, state, plan):
        def change(now):
            config = merged(now.get("config") or {}, plan, self.generated_keys(api, now, plan) or ())
            return self.body(plan) | ({"config": config} if "config" in self.defaults else {})
        api.replace(self.path(plan), change)

    def delete(self, api, state):
        api.delete(self.path(state))


class Project(Resource):
    collection, generated = "/1.0/projects", PROJECT_KEYS

    def connect(self, api, attributes):
        return api.using(project=attributes["name"])  # also before the project exists

    def delete(self, api, state):
        api.delete(self.path(state) + ("?force=1" if state.get("force_destroy") else ""))


class Profile(Resource):
    collection = "/1.0/profiles"
    defaults = Resource.defaults | {"devices": {}}

    def plan(self, attributes):
        others = {name: value for name, value in attributes.items() if name != "device"}
        return super().plan(others | {"devices": device_map(attributes.get("device", []))})


class DefaultProfile(Profile):
    """A profile called `default` is taken over, and emptied in the end."""
    disappears = False

    def create(self, api, plan):
        self.update(api, None, plan)

    def delete(self, api, state):
        api.put(self.path(state), {"description": "", "config": None, "devices": None})


class Acl(Resource):
    collection, sets = "/1.0/network-acls", {"ingress": RULE, "egress": RULE}


class Forward(Resource):
    collection, identity = "/1.0/networks/{network}/forwards", ("network", "listen_address")
    sets = {"ports": {"description": "", "protocol": "tcp", "listen_port": "", "target_port": "", "target_address": ""}}


class LoadBalancer(Resource):
    collection, identity = "/1.0/networks/{network}/load-balancers", ("network", "listen_address")
    extension, importable = "network_load_balancer", False
    sets = {"backends": {"name": "", "description": "", "target_address": "", "target_port": ""},
            "ports": {"description": "", "protocol": "tcp", "listen_port": "", "target_backend": []}}


class Peer(Resource):
    collection, identity = "/1.0/networks/{network}/peers", ("network", "name")
    fixed = ("target_project", "target_network")

    def attributes(self, api, found, prior):
        kind = {"type": found.get("type", "")} if api.provider == "incus" else {}
        return super().attributes(api, found, prior) | kind | {"status": found["status"]}

    def body(self, plan):
        return super().body(plan) | {"type": plan.get("type", ""), "target_integration": ""}


class Zone(Resource):
    collection = "/1.0/network-zones"


class Record(Resource):
    collection, identity = "/1.0/network-zones/{zone}/records", ("zone", "name")
    sets = {"entries": {"type": "", "value": "", "ttl": 0}}


class IncusNetwork(Resource):
    """In a cluster, a resource with a target defines the network on one member, and one without completes it."""
    collection, fixed = "/1.0/networks", ("type",)
    generated = (*NETWORK_KEYS, "network", "tunnel.")

    def attributes(self, api, found, prior):
        if prior.get("target"):
            own = {key: value for key, value in found["config"].items() if key in MEMBER_KEYS}
            found = found | {"description": "", "config": own}
        return super().attributes(api, found, prior) | {"managed": found["managed"]}

    def delete(self, api, state):
        with absent_is_fine():
            super().delete(api, state)


class IncusPool(Resource):
    collection, fixed, generated = "/1.0/storage-pools", ("driver",), ()

    def generated_keys(self, api, found, prior):
        return POOL_KEYS[found["driver"]]

    def attributes(self, api, found, prior):
        hidden = {"description": prior["description"]} if prior.get("target") else {}
        return super().attributes(api, found, prior) | hidden

    def delete(self, api, state):
        with absent_is_fine():
            super().delete(api, state)


class Phased(Resource):
    """LXD's provider defines a network or pool on every member itself. It takes the valid keys, and those that belong
    to a member, from the server's key metadata if there is any."""
    entity, groups = None, {}  # the metadata's name, and the prefix for the keys of each of its groups

    def key_scopes(self, api, variant):
        if not api.has("metadata_configuration"):
            return None
        groups = api.get("/1.0/metadata/configuration")["configs"][f"{self.entity}-{variant}"]
        return {prefix + name: facts.get("scope") for group, prefix in self.groups.items()
                for key in groups[group]["keys"] for name, facts in key.items()}

    def split(self, api, plan, variant):
        """The keys of the cluster, and those of each member."""
        config, overrides = plan.get("config", {}), plan.get("member_overrides", {})
        scopes = self.key_scopes(api, variant)
        if unknown := [key for key in config if scopes and key not in scopes]:
            raise Failure(f"the provider refuses {' '.join(unknown)}")
        if not api.environment["server_clustered"] or variant == "ovn":
            return config, {}
        local = MEMBER_KEYS if scopes is None else [key for key, scope in scopes.items() if scope == "local"]
        own = {key: value for key, value in config.items() if key in local}
        names = [url.partition("?")[0].rpartition("/")[2] for url in api.get("/1.0/cluster/members")]
        members = {name: own | overrides.get(name, {}) for name in sorted(names)}
        if shared := [key for keys in members.values() for key in keys if key not in local]:
            raise Failure(f"the provider refuses {' '.join(shared)} for a member")
        return {key: value for key, value in config.items() if key not in own}, members

    def create(self, api, plan):
        shared, members = self.split(api, plan, plan[self.fixed[0]])
        for name, config in members.items():
            super().create(api.using(target=name), plan | {"description": "", "config": config})
        super().create(api, plan | {"config": shared})

    def update(self, api, state, plan):
        shared, members = self.split(api, plan, plan[self.fixed[0]])
        for name, config in members.items():
            super().update(api.using(target=name), state, plan | {"description": "", "config": config})
        super().update(api, state, plan | {"config": shared})

    def attributes(self, api, found, prior):
        for name, config in self.split(api, prior, found[self.fixed[0]])[1].items():
            stored = api.using(target=name).get(self.path(prior))["config"]
            if changed := [key for key in config if key != "source" and stored.get(key, config[key]) != config[key]]:
                raise Failure(f"inconsistent result in {' '.join(changed)} of {name}", str(stored))
        without_source = {key: value for key, value in found["config"].items() if key != "source"}
        return super().attributes(api, found | {"config": without_source}, prior)


class LxdNetwork(Phased):
    collection, fixed, generated = "/1.0/networks", ("type",), NETWORK_KEYS
    entity, groups = "network", {"network-conf": ""}

    def plan(self, attributes):
        return super().plan({"type": "bridge"} | attributes)

    def attributes(self, api, found, prior):
        state = api.find(f"{self.path(prior)}/state") or {}
        if found["type"] == "ovn" and not state["ovn"]["chassis"]:
            state = api.wait_for(lambda: api.get(f"{self.path(prior)}/state"), lambda one: one["ovn"]["chassis"])
        families = sorted({one["family"] for one in state.get("addresses") or [] if one["scope"] == "global"})
        return super().attributes(api, found, prior) | {"managed": found["managed"], "addresses": families}


class LxdPool(Phased):
    collection, fixed, generated = "/1.0/storage-pools", ("driver",), ()
    entity, groups = "storage", {"pool-conf": "", "volume-conf": "volume."}

    def generated_keys(self, api, found, prior):
        return POOL_KEYS[found["driver"]]

    def create(self, api, plan):
        if plan["driver"] not in [one["Name"] for one in api.environment["storage_supported_drivers"]]:
            raise Failure("the provider refuses the driver")
        super().create(api, plan)


def upload(api, url, file):
    """Writes a `file` block to the files of an instance or a volume. Each library knows only its own headers."""
    prefix = {"incus": "X-Incus-", "lxd": "X-LXD-"}[api.provider]

    def at(path):
        return f"{url}?{urllib.parse.urlencode({'path': path})}"

    def write(path, kind, mode, content=b""):
        fields = {"type": kind, "mode": mode, "uid": str(file.get("uid", 0)), "gid": str(file.get("gid", 0))}
        api.post(at(path), content, headers={prefix + name: value for name, value in fields.items()})

    if file.get("create_directories"):
        parts, missing = file["target_path"].split("/")[1:-1], []
        while parts:  # These paths are relative.
            reply = api.request("GET", at("/".join(parts)))
            if reply.code == 200 and reply.headers.get(f"{prefix}type", "file") != "directory":
                raise Failure(f"{'/'.join(parts)} is not a directory")
            if reply.code == 200:
                break
            missing.insert(0, "/".join(parts))
            parts.pop()
        for path in missing:
            write(path, "directory", "0755")
    write(file["target_path"], "file", file.get("mode", "0755"), file["content"].encode())
    if api.fetch(at(file["target_path"])).body != file["content"].encode():
        raise Failure(f"{file['target_path']} has other content")


def change_files(api, url, old, new):
    for file in old:
        with absent_is_fine():
            api.delete(f"{url}?{urllib.parse.urlencode({'path': file['target_path']})}")
    for file in new:
        upload(api, url, file)


class Volume(Resource):
    collection, identity = "/1.0/storage-pools/{pool}/volumes/custom", ("pool", "name")
    fixed, generated = ("type", "content_type"), VOLUME_KEYS

    def plan(self, attributes):
        if "source_volume" in attributes or "source_file" in attributes:
            return attributes
        return super().plan({"type": "custom", "content_type": "filesystem"} | attributes)

    def create(self, api, plan):
        if "source_volume" in plan:
            source = plan["source_volume"] | {"type": "copy", "volume_only": True}
            api.post(self.collection.format(**plan), {"name": plan["name"], "type": "custom", "source": source,
                                                      "config": None, "content_type": ""})
        elif "source_file" in plan:
            headers = {"Content-Type": "application/octet-stream", "X-Incus-name": plan["name"], "X-Incus-type": "iso"}
            api.post(self.collection.format(**plan), plan["source_file"].read_bytes(), headers=headers)
        else:
            super().create(api, plan)
            self.change_files(api, {}, plan)

    def change_files(self, api, state, plan):
        if "file" in plan:
            api.require("file_storage_volume")
            change_files(api, f"{self.path(plan)}/files", state.get("file", []), plan["file"])

    def update(self, api, state, plan):
        super().update(api, state, plan)
        self.change_files(api, state, plan)

    def attributes(self, api, found, prior):
        pool = api.get(f"/1.0/storage-pools/{prior['pool']}")["config"] or {}
        inherited = [key.removeprefix("volume.") for key in pool if key.startswith("volume.")]
        is_located = api.environment["server_clustered"] or found["location"] != "none"
        return super().attributes(api, found, prior) | {
            "config": visible(api, found["config"], prior, (*VOLUME_KEYS, *inherited)),
            "location": found["location"], "target": found["location"] if is_located else ""}


class Certificate(Resource):
    collection, identity, kept = "/1.0/certificates", ("fingerprint",), ("fingerprint",)
    defaults = {"name": "", "description": "", "type": "client", "restricted": False, "projects": []}

    def create(self, api, plan):
        der = ssl.PEM_cert_to_DER_cert(plan["certificate"])
        api.post(self.collection, self.body(plan) | {"certificate": base64.b64encode(der).decode(), "token": False})
        return {"fingerprint": hashlib.sha256(der).hexdigest()}

    def attributes(self, api, found, prior):
        read = super().attributes(api, found, prior)
        return read | {"projects": sorted(read["projects"])}

    def update(self, api, state, plan):
        api.replace(self.path(plan), lambda now: self.body(plan) | {"certificate": now["certificate"]})


class LxdCertificate(Certificate):
    """Its projects are a list, so their order counts."""
    defaults, importable = {"name": "", "type": "client", "projects": []}, False

    def body(self, plan):
        return super().body(plan) | {"restricted": bool(plan["projects"])}

    def attributes(self, api, found, prior):
        return Resource.attributes(self, api, found, prior)


class Token(Resource):
    defaults, kept, importable = {"projects": []}, ("operation",), False

    def create(self, api, plan):
        request = plan | {"type": "client", "token": True, "restricted": bool(plan["projects"])}
        return {"operation": api.post("/1.0/certificates", request, wait=False)["id"]}

    def read(self, api, prior):
        for one in api.get("/1.0/operations?recursion=1").get("running", []):
            if one["id"] == prior["operation"] and one["class"] == "token":
                parts = [name for name in ("secret", "fingerprint", "addresses") if one["metadata"].get(name)]
                return {"name": one["metadata"]["request"]["name"], "parts": parts}
        return None

    def delete(self, api, state):
        api.delete(f"/1.0/operations/{state['operation']}")
        api.wait_for(lambda: self.read(api, state), lambda found: found is None)


class Server(Resource):
    """It sends the server's whole configuration back, as text, and compares only its own keys."""
    defaults, importable, disappears = {"config": {}}, False, False

    def read(self, api, prior):
        return {"config": {key: value for key, value in self.as_text(api.get("/1.0")).items()
                           if key in prior["config"]}}

    @staticmethod
    def as_text(server):
        return {key: value if isinstance(value, str) else json.dumps(value)
                for key, value in (server.get("config") or {}).items()}

    def update(self, api, state, plan):
        removed = dict.fromkeys(state["config"], "")
        api.replace("/1.0", lambda now: {"config": self.as_text(now) | removed | plan["config"]})

    def create(self, api, plan):
        self.update(api, {"config": {}}, plan)

    def delete(self, api, state):
        self.update(api, state, {"config": {}})
        if self.read(api, state)["config"]:
            raise Failure("still there")


class ClusterGroup(Resource):
    collection = "/1.0/cluster/groups"
    defaults = Resource.defaults | {"members": []}

    def attributes(self, api, found, prior):
        return super().attributes(api, found, prior) | {"members": sorted(found["members"] or [])}

    def delete(self, api, state):
        api.replace(self.path(state), lambda now: {"description": now["description"], "config": None, "members": None})
        super().delete(api, state)


class AuthGroup(Resource):
    collection, extension, defaults = "/1.0/auth/groups", "access_management", {"description": ""}
    sets = {"permissions": {"entity_type": "", "url": "", "entitlement": ""}}


class Image(Resource):
    """The source is a file, an instance or its snapshot, or an image server."""
    collection, identity, kept = "/1.0/images", ("fingerprint",), ("fingerprint",)
    defaults, sets, importable = {}, {"alias": {"name": "", "description": ""}}, False

    def create(self, api, plan):
        for alias in plan["alias"]:
            if api.find(f"/1.0/images/aliases/{alias['name']}"):
                raise Failure("the alias exists")
        if "source_file" in plan:
            aliases = urllib.parse.urlencode([("alias", alias["name"]) for alias in plan["alias"]])
            done = api.post(self.collection, plan["source_file"].read_bytes(), headers={
                "Content-Type": "application/octet-stream", "X-Incus-filename": plan["source_file"].name,
                "X-Incus-aliases": aliases})
        else:
            name = plan.get("source_instance")
            source = ({"type": "snapshot" if "/" in name else "instance", "name": name} if name
                      else plan["source_image"] | {"type": "image", "mode": "pull"})
            done = api.post(self.collection, {"source": source, "aliases": plan["alias"], "public": False,
                                              "expires_at": "0001-01-01T00:00:00Z", "profiles": None})
        return {"fingerprint": done["metadata"]["fingerprint"]}

    def attributes(self, api, found, prior):
        return {"alias": as_set(found["aliases"], self.sets["alias"]), "architecture": found["architecture"]}

    def update(self, api, state, plan):
        old, new = ({alias["name"]: alias for alias in one["alias"]} for one in (state, plan))
        for name in old.keys() - new.keys():
            api.delete(f"/1.0/images/aliases/{name}")
        for name in new.keys() - old.keys():
            api.post("/1.0/images/aliases", new[name] | {"target": plan["fingerprint"]})


class NeedsExtension(Resource):
    """A type for which only the library's first check is replayed, because covey lacks the feature."""
    importable = disappears = False

    def __init__(self, extension):
        self.extension = extension

    def create(self, api, plan):
        api.require(self.extension)

    def read(self, api, prior):
        return {}

    def delete(self, api, state):
        pass

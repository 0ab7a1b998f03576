"""What the Terraform providers do with instances, their snapshots, devices and files. See terraform_resources.py."""
import urllib.parse

from rest import execute
from terraform_engine import Failure, absent_is_fine
from terraform_resources import Resource, change_files, device_map, merged, upload

RUNNING, STOPPED, READY = 103, 102, 113
MARK = {"user.managed-by": "terraform-lxd-provider"}  # LXD's provider adds this to the devices of an instance


def is_marked(device):
    return MARK.items() <= device.items()


def unmarked(device):
    return {key: value for key, value in device.items() if key not in MARK}


def global_families(interface):
    return sorted({one["family"] for one in interface["addresses"] if one["scope"] == "global"})


class Instance(Resource):
    collection, fixed = "/1.0/instances", ("type",)
    defaults = Resource.defaults | {"ephemeral": False, "profiles": ["default"], "devices": {}}

    def plan(self, attributes):
        others = {name: value for name, value in attributes.items() if name != "device"}
        plan = super().plan({"type": "container", "running": True} | others |
                            {"devices": device_map(attributes.get("device", []))})
        if "source_instance" in plan or "source_file" in plan:  # These come from the source.
            return {name: value for name, value in plan.items() if name not in ("type", "description", "config")}
        return plan

    def switch(self, api, attributes, action, force=False):
        path, wanted = f"{self.path(attributes)}/state", RUNNING if action == "start" else STOPPED
        if api.get(path)["status_code"] == wanted:
            return
        api.replace(path, lambda _: {"action": action, "timeout": 180, "force": force, "stateful": False})
        # The providers pause for two seconds. An address shows as well that init is ready for a later stop.
        api.wait_for(lambda: api.get(path), lambda state: state["status_code"] == wanted and (
            wanted == STOPPED or state["processes"] > 0 and "inet" in global_families(state["network"]["eth0"])))

    def source(self, api, plan):
        if "image" not in plan:
            return {"type": "none"}
        if isinstance(plan["image"], dict):  # on an image server
            return plan["image"] | {"type": "image", "mode": "pull"}
        alias = api.find(f"/1.0/images/aliases/{plan['image']}")
        image = api.get(f"/1.0/images/{alias['target'] if alias else plan['image']}")
        return {"type": "image", "fingerprint": image["fingerprint"]}

    def add(self, api, plan):
        api.post(self.collection, self.body(plan) | {"name": plan["name"], "type": plan["type"], "architecture": "",
                                                     "source": self.source(api, plan)})

    def create(self, api, plan):
        self.add(api, plan)
        if plan["running"]:
            self.switch(api, plan, "start")
        self.provision(api, {}, plan)

    def provision(self, api, state, plan):
        if plan.get("file") != state.get("file"):
            change_files(api, f"{self.path(plan)}/files", state.get("file", []), plan.get("file", []))
        for name, command in sorted(plan.get("exec", {}).items()):
            if command != state.get("exec", {}).get(name):
                result = execute(api, plan["name"], command["command"], environment=command.get("environment", {}),
                                 cwd=command.get("working_dir", ""), user=command.get("uid", 0), group=0)
                if result[0] != 0:
                    raise Failure(f"the command {name} fails", str(result))

    def store(self, api, state, plan):
        api.replace(self.path(state), lambda now: self.body(plan) | {
            "architecture": now["architecture"], "stateful": now["stateful"],
            "config": merged(now["config"], plan, self.generated), "devices": self.next_devices(now, plan)})

    def next_devices(self, now, plan):
        return self.body(plan)["devices"]

    def attributes(self, api, found, prior):
        state = api.get(f"{self.path(prior)}/state")
        # An interface gets the name of the device in a key whose value is its MAC address.
        interfaces = {key.split(".")[1]: (name, one["state"], one["type"], "inet" in global_families(one))
                      for name, one in (state["network"] or {}).items()
                      for key, value in found["config"].items() if value == one["hwaddr"]}
        return super().attributes(api, found, prior) | {
            "running": state["status_code"] in (RUNNING, READY), "status": found["status"],
            "architecture": found["architecture"], "interfaces": interfaces}

    def delete(self, api, state):
        with absent_is_fine():  # An ephemeral instance is gone once it has stopped.
            self.switch(api, state, "stop", force=True)
            super().delete(api, state)


class IncusInstance(Instance):
    generated = ("environment.", "image.", "oci.", "volatile.")

    def add(self, api, plan):
        if "source_file" in plan:
            api.post(self.collection, plan["source_file"].read_bytes(),
                     headers={"Content-Type": "application/octet-stream", "X-Incus-name": plan["name"]})
        elif "source_instance" in plan:
            self.copy(api, plan)
        else:
            super().add(api, plan)

    def copy(self, api, plan):
        name = plan["source_instance"]
        original = api.get(f"{self.collection}/{name.replace('/', '/snapshots/')}")
        config = {key: value for key, value in original["config"].items()
                  if not key.startswith("volatile.") or key == "volatile.base_image"}
        source = {"type": "copy", "source": name, "base-image": config.get("volatile.base_image", "")}
        if "/" not in name:
            source |= {"instance_only": True, "live": original["status_code"] == RUNNING}
        api.post(self.collection, {
            "name": plan["name"], "type": original.get("type", ""), "architecture": original["architecture"],
            "description": original.get("description", ""), "ephemeral": original["ephemeral"], "config": config,
            "devices": original["devices"] | plan["devices"], "profiles": plan["profiles"], "source": source})

    def update(self, api, state, plan):
        if not plan["running"]:
            self.switch(api, state, "stop")
        self.store(api, state, plan)
        if plan["running"]:
            self.switch(api, state, "start")
        self.provision(api, state, plan | {"name": state["name"]})
        if plan["name"] != state["name"]:
            self.switch(api, state, "stop")
            api.post(self.path(state), {"name": plan["name"], "migration": False, "live": False,
                                        "instance_only": False, "target": None, "pool": "", "project": ""})
            if plan["running"]:
                self.switch(api, plan, "start")

    def attributes(self, api, found, prior):
        is_clustered, target = api.environment["server_clustered"], prior.get("target", "")
        if not (is_clustered and target.startswith("@")):
            target = found["location"] if is_clustered or found["location"] != "none" else ""
        return super().attributes(api, found, prior) | {"target": target}


class LxdInstance(Instance):
    """It names its target only to create and to update, and it moves an instance whose target changes."""
    generated = ("image.", "volatile.")

    def body(self, plan):
        return super().body(plan) | {"devices": {name: one | MARK for name, one in plan["devices"].items()}}

    def next_devices(self, now, plan):
        return {name: one for name, one in now["devices"].items() if is_marked(one)} | self.body(plan)["devices"]

    def is_at(self, api, location, target):
        if target.startswith("@"):
            return location in api.get(f"/1.0/cluster/groups/{target[1:]}")["members"]
        return target in ("", location)

    def update(self, api, state, plan):
        moves = not self.is_at(api, api.get(self.path(state))["location"], plan.get("target", ""))
        if moves or plan["name"] != state["name"] or not plan["running"]:
            self.switch(api, state, "stop")
        self.store(api, state, plan)
        if plan["name"] != state["name"]:
            api.using(target=None).post(self.path(state), {"name": plan["name"]})
        if moves:
            api.post(self.path(plan), {"name": plan["name"], "migration": True, "live": False})
        if plan["running"]:
            self.switch(api, plan, "start")
        self.provision(api, state, plan)

    def read(self, api, prior):
        return super().read(api.using(target=None), prior)

    def attributes(self, api, found, prior):
        devices = {name: unmarked(one) for name, one in found["devices"].items()
                   if name in prior.get("devices", {}) or not is_marked(one)}
        moved = {} if self.is_at(api, found["location"], prior.get("target", "")) else {"target": found["location"]}
        return super().attributes(api, found, prior) | moved | {"devices": devices, "location": found["location"]}

    def delete(self, api, state):
        super().delete(api.using(target=None), state)


class Evacuation(Resource):
    """No resource of the providers: the server moves a stopped instance without Terraform."""
    defaults, importable, disappears = {}, False, False

    def connect(self, api, attributes):
        return api

    def create(self, api, plan):
        api.using(target=plan["to"]).post(f"/1.0/instances/{plan['name']}", {"name": plan["name"], "migration": True})

    def read(self, api, prior):
        return {}

    def delete(self, api, state):
        pass


class Snapshot(Resource):
    collection, identity = "/1.0/instances/{instance}/snapshots", ("instance", "name")
    defaults, importable = {"stateful": False}, False


class Device(Resource):
    defaults, importable = {}, False

    def change(self, api, plan, device):
        def with_device(now):
            others = {name: one for name, one in now["devices"].items() if name != plan["name"]}
            fields = ("architecture", "config", "description", "ephemeral", "profiles", "stateful")
            return {name: now[name] for name in fields} | {"devices": others | device}
        api.replace(f"/1.0/instances/{plan['instance']}", with_device)

    def create(self, api, plan):
        self.change(api, plan, {plan["name"]: plan["properties"] | {"type": plan["type"]} | MARK})

    def update(self, api, state, plan):
        self.create(api, plan)

    def read(self, api, prior):
        device = unmarked(api.get(f"/1.0/instances/{prior['instance']}")["devices"].get(prior["name"], {}))
        return {"type": device.pop("type"), "properties": device} if device else None

    def delete(self, api, state):
        self.change(api, state, {})


class File(Resource):
    defaults, importable = {"uid": 0, "gid": 0, "mode": "0775"}, False

    def path(self, attributes):
        query = urllib.parse.urlencode({"path": attributes["target_path"]})
        return f"/1.0/instances/{attributes['instance']}/files?{query}"

    def create(self, api, plan):
        upload(api, f"/1.0/instances/{plan['instance']}/files", plan)

    def read(self, api, prior):
        with absent_is_fine():
            headers = api.fetch(self.path(prior)).headers
            return {"uid": int(headers["X-LXD-uid"]), "gid": int(headers["X-LXD-gid"]), "mode": headers["X-LXD-mode"]}
        return None

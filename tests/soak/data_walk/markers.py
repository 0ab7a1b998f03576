"""Each volume has a file that names the volume and its owner, so that no two volumes ever look alike.

A copy begins with the marker of its original, and a restore can bring that back. It gets its own after the next check.
"""
from .guests import MARKER, File


def wanted(model, volume):
    """A volume keeps its marker while it is detached or shared."""
    users, own = model.users(volume), f"volume-{volume.identity}-of-".encode()
    present = volume.files.get(MARKER, File())
    if len(users) != 1 and present.data.startswith(own):
        return present
    return File(own + (f"instance-{users[0].identity}" if users else "nobody").encode())


def _url(volume):
    return f"{volume.url('/files')}&path={MARKER.removeprefix('data')}"


def _accessible(walk, model):
    """Only a guest can read or write the files of a block volume."""
    return [one for one in model.volumes if not one.block and one.location not in walk.away]


def wrong(walk, model):
    """Reads the markers that no guest serves."""
    found = []
    for volume in _accessible(walk, model):
        if not any(one.running for one in model.users(volume)):
            reply, expected = walk.rest.request("GET", _url(volume)), volume.files.get(MARKER)
            marker = None if reply.code == 404 else reply.body
            if marker != (expected and expected.data):
                found.append(f"the volume {volume} has the marker {marker}, expected {expected and expected.data}")
    return found


def update(walk):
    """Writes to the volumes by their names. Returns whether any has changed."""
    outdated = [one for one in _accessible(walk, walk.model) if one.files.get(MARKER) != wanted(walk.model, one)]
    for volume in outdated:
        marker = wanted(walk.model, volume)
        walk.note(f"  the volume {volume} gets the marker {marker.data.decode()}")
        walk.rest.call("POST", _url(volume), marker.data, {"X-LXD-uid": "0", "X-LXD-gid": "0", "X-LXD-mode": "0644"})
        volume.store(volume.files | {MARKER: marker})
    return bool(outdated)

"""Steps with the commands that applications use: access to a volume's files, and launches that create a volume."""
from . import actions, checks, guests, names, refusals
from .model import Instance, Volume
from .session import require, step
from .volume_steps import choose_volume


def choose_files(walk, instance):
    volume = choose_volume(walk, instance)
    require(not volume.block)
    return volume


def regular_files(volume):
    return require(sorted(path for path, file in volume.files.items() if not file.target and path != guests.MARKER))


def argument(volume, path):
    """The model's paths begin with the volume's mount point."""
    return f"{volume}/{path.removeprefix('data/')}"


@step(3, degraded=True)
def push_to_volume(walk, instance):
    volume, token, path = choose_files(walk, instance), walk.new_name("t"), "data/pushed"
    walk.covey(f"storage volume file push --uid 7 --gid 7 --mode 0640 - {argument(volume, path)}", stdin=token)
    volume.store(volume.files | {path: guests.File(token.encode(), 0o640, 7)})


@step(1, atomic=True)
def push_to_attached_volume(walk, instance):
    """The guest shows whether an interrupted push has happened."""
    require(instance.attached)
    push_to_volume(walk, instance)


@step(1.5, degraded=True)
def pull_from_volume(walk, instance):
    volume = choose_files(walk, instance)
    path = walk.dice.choice(regular_files(volume))
    pulled = walk.covey(f"storage volume file pull {argument(volume, path)} -").encode()
    assert pulled == volume.files[path].data, f"{path} of {volume.name} is {guests.File(pulled)}"


@step(1, degraded=True)
def delete_from_volume(walk, instance):
    volume = choose_files(walk, instance)
    path = walk.dice.choice(regular_files(volume))
    walk.covey(f"storage volume file delete {argument(volume, path)}")
    volume.store({name: file for name, file in volume.files.items() if name != path})


@step(1.5)
def launch_with_filled_volume(walk, instance):
    """The instance becomes an image, whose files in /data must fill the new volume."""
    require(instance.kind == guests.APPLICATION)
    alias = walk.new_name("image")
    twin = Instance(kind=instance.kind, files=instance.files, **names.place_instance(walk))
    volume = Volume(files={path: file for path, file in instance.files.items() if path.startswith("data/")},
                    **names.place_volume(walk, block=False, member=twin.member, pool=twin.pool,
                                         project=walk.model.volume_project(twin.project)))
    walk.covey(f"publish {instance} --force --alias {alias} --compression none")
    line = f"launch {alias} {twin} --target {twin.member} -s {twin.pool} --volume"
    if walk.model.namesakes(volume):  # the name means that volume, which is on another member
        walk.refused(refusals.MISSING, f"{line} {volume.name}:/data")
        volume.name = walk.new_name("v")
    walk.covey(f"{line} {volume.name}:/data")
    walk.covey(f"image delete {alias}")
    twin.running, twin.attached = True, {volume.device: volume.identity}
    walk.model.instances.append(twin)
    walk.model.volumes.append(volume)
    checks.publish(walk, twin)
    checks.check_files(walk, twin)
    actions.delete(walk, twin)
    actions.admit(walk, volume)

"""Chooses names and places. There are only a few names, so that objects often have namesakes, past and present."""
from .model import Volume

INSTANCES = ("db", "web", "app", "mail")
VOLUMES = ("data", "logs")
PROJECTS = ("shop", "lab")
REMEMBERED = 6  # keys of volumes


def remember(walk):
    """Keeps the keys of the most recent volumes, including the names that covey has chosen."""
    for volume in walk.model.volumes:
        if volume.key not in walk.recent_keys and not volume.name.endswith("-lost"):
            walk.recent_keys = [*walk.recent_keys[1 - REMEMBERED:], volume.key]


def for_instance(walk, project):
    free = [name for name in INSTANCES if all(one.key != (project, name) for one in walk.model.instances)]
    return walk.dice.choice(free) if free else walk.new_name("i")


def place_instance(walk, **fixed):
    place = {"member": walk.dice.choice(walk.members), "pool": walk.dice.choice(walk.hosts.root_pools),
             "project": walk.dice.choice(list(walk.model.projects))} | fixed
    return {"name": for_instance(walk, place["project"])} | place


def is_free(walk, volume):
    """While a member is away, a namesake anywhere could keep an instance from returning to that member."""
    return not (walk.model.namesakes(volume) if walk.away else walk.model.is_taken(volume))


def place_volume(walk, block, **fixed):
    """Prefers the key of a volume that another member has, or that was deleted or renamed."""
    pools = walk.volume_pools(block)
    project = walk.model.volume_project(walk.dice.choice(list(walk.model.projects)))
    place = {"member": walk.dice.choice(walk.members), "pool": walk.dice.choice(pools), "project": project} | fixed
    recent = [{"project": project, "pool": pool, "name": name} for project, pool, name in walk.recent_keys
              if pool in pools and walk.model.projects[project].has_volumes]
    for choices in (recent * (walk.dice.random() < 0.5), [{"name": name} for name in VOLUMES]):
        free = [one for one in choices if is_free(walk, Volume(**place | one | fixed))]
        if free:
            return place | walk.dice.choice(free) | fixed
    return place | {"name": walk.new_name("v")}

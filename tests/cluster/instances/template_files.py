"""Writing a template changes that template and nothing else, and the list omits no template."""
import concurrent.futures
import io
import pathlib
import tarfile

from harness import Cluster, main, refused, test, volumes_in

INSTANCE = "/1.0/instances/c1"
TEMPLATES = f"{INSTANCE}/metadata/templates"


def write(member, name, data):
    member.rest.post(f"{TEMPLATES}?path={name}", data, headers={"Content-Type": "application/octet-stream"})


def read_all(member):
    return {name: member.rest.request("GET", f"{TEMPLATES}?path={name}").body for name in member.rest.get(TEMPLATES)}


def exported_names(member, backup):
    member.rest.post(f"{INSTANCE}/backups", {"name": backup})
    archive = member.rest.request("GET", f"{INSTANCE}/backups/{backup}/export").body
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return sorted(tar.getnames())


def member_with_instance():
    member = Cluster(1).members[0]
    member.rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}})
    return member


def only_volume(member):
    containers = f"{member.dir}/storage-pools/default/containers"
    (volume,) = volumes_in(containers)
    return pathlib.Path(containers, volume)


@test(60)
def template_write_keeps_other_templates():
    member = member_with_instance()
    templates = {"motd.tmp": b"first", "instance.draft": b"second", "motd": b"third", "n" * 255: b"fourth"}
    written = {}
    for name, data in templates.items():
        write(member, name, data)
        written[name] = data
        assert read_all(member) == written, read_all(member)


@test(60)
def template_writes_take_turns():
    member = member_with_instance()
    writes = [(name, name.encode() * 10_000) for name in "ab" * 20]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda one: write(member, *one), writes))
    assert read_all(member) == dict(writes)


@test(60)
def template_draft_of_a_crash_stays_hidden():
    member = member_with_instance()
    write(member, "motd", b"old")
    before = exported_names(member, "before")
    draft = only_volume(member) / "instance.draft"
    draft.write_bytes(b"unfinished")
    assert read_all(member) == {"motd": b"old"}
    assert exported_names(member, "after") == before
    write(member, "motd", b"new")
    assert read_all(member) == {"motd": b"new"} and not draft.exists()


@test(60)
def template_list_is_whole_or_refused():
    member = member_with_instance()
    names = [f"{number:0255}" for number in range(10_000)]
    write(member, names[0], b"text")
    directory = only_volume(member) / "templates"
    for name in names:
        (directory / name).touch()
    listed = member.rest.get(TEMPLATES)
    assert listed == names, len(listed)
    write(member, "motd", b"text")
    refused(400, "more than 10000 templates", member.rest.get, TEMPLATES)
    member.rest.delete(f"{TEMPLATES}?path=motd")
    assert member.rest.get(TEMPLATES) == names


main()

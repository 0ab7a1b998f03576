"""Requests that would delete or overwrite the wrong data. Each check reads that data afterwards."""
import glob
import hashlib
import io
import contextlib
import itertools
import pathlib
import tarfile

from harness import Cluster, Member, main, needs_covey, refused, test

VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def fails(member: Member, text: str, command: str) -> None:
    result = member.covey(*command.split(), check=False, stdin="")
    assert result.returncode == 1 and text in result.stderr, (command, result.stderr)


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split(), stdin="")


def read(member: Member, path: str) -> str:
    return member.covey("file", "pull", path, "-").stdout


def create_with_data(member: Member, name: str) -> None:
    """A running container and a volume of this name, which both have a file `mark` with the name."""
    run(member, f"storage volume create default {name}", f"launch busybox {name}",
        f"storage volume attach default {name} {name} data /data")
    member.covey("exec", name, "--", "sh", "-c", f"printf {name} | tee /mark >/data/mark")


def check_pool_sources(member: Member, directory: pathlib.Path) -> None:
    """A pool takes no directory with other files, and its deletion spares the files that are not its own."""
    for name in ("used", "pool"):
        (directory / name).mkdir()
    (directory / "used/mark").write_text("used")
    (directory / "link").symlink_to(f"{member.dir}/database")
    for source, text in (("used", "isn't empty"), ("used/mark", "isn't a directory"), ("link", "state directory")):
        fails(member, text, f"storage create bad dir source={directory}/{source}")
    fails(member, "absolute", "storage create bad dir source=used")
    assert (directory / "used/mark").read_text() == "used"

    run(member, f"storage create outer dir source={directory}/pool")
    fails(member, "", f"storage create twin dir source={directory}/pool")
    (directory / "pool/inner").mkdir()
    run(member, f"storage create inner dir source={directory}/pool/inner", "storage volume create inner v")
    (directory / "pool/mark").write_text("beside")
    before = sorted((directory / "pool/inner").rglob("*"))
    run(member, "storage delete outer")
    assert (directory / "pool/mark").read_text() == "beside" and sorted((directory / "pool/inner").rglob("*")) == before
    run(member, "storage volume delete inner v", "storage delete inner")


def check_taken_names(member: Member) -> None:
    run(member, "stop --force a b", "snapshot a first --disk-volumes=root", "snapshot a second --disk-volumes=root",
        "project create p", "project create q",
        "storage volume create default block --type=block size=1MiB", "storage volume create default free",
        "storage volume snapshot default a first", "storage volume snapshot default a second")
    for text, command in (("already", "rename a b"), ("already", "copy a b"), ("already", "copy a/first b"),
                          ("already", "rename a/first a/second"), ("parent", "rename a/first b/first"),
                          ("already", "project rename p q"), ("already", "storage volume rename default free b"),
                          ("already", "storage volume copy default/free default/b"),
                          ("already", "storage volume move default/free default/b"),
                          ("already", "storage volume rename default a/first a/second"),
                          ("content type", "storage volume copy default/block default/b --refresh"),
                          ("", "storage volume copy default/b default/b --refresh"), ("", "copy b b --refresh")):
        fails(member, text, command)
    assert len(member.rest.get("/1.0/instances/a/snapshots")) == len(member.rest.get(f"{VOLUMES}/a/snapshots")) == 2
    run(member, "start a b")


def check_running_users(member: Member) -> None:
    for command in ("storage volume restore default a first", "storage volume delete default a",
                    "storage volume copy default/free default/b --refresh --replace", "copy a b --refresh --replace"):
        fails(member, "", command)


def check_server_volume(member: Member) -> None:
    """The volume with the server's images is neither replaced nor taken away."""
    run(member, "storage volume create default images", "config set storage.images_volume=default/images")
    for command in ("delete default images", "rename default images other",
                    "copy default/free default/images --refresh --replace"):
        fails(member, "used by", f"storage volume {command}")
    assert glob.glob(f"{member.dir}/images/{member.rest.get('/1.0/images/aliases/busybox')['target']}*")
    run(member, "config unset storage.images_volume")


def check_shared_project(member: Member) -> None:
    """A forced deletion spares the objects that the project shares with the default project."""
    shared = {f"features.{name}": "false" for name in ("images", "profiles", "storage.volumes")}
    paths = ("/1.0/images", VOLUMES, "/1.0/instances")
    before = [member.rest.get(path) for path in paths], member.rest.get("/1.0/profiles/default")["devices"]
    member.rest.post("/1.0/projects", {"name": "shared", "config": shared})
    member.rest.put("/1.0/projects/p", {"config": shared})
    for project in ("shared", "p"):
        run(member, f"init busybox a --project {project}")
        member.rest.delete(f"/1.0/projects/{project}?force=1")
    assert ([member.rest.get(path) for path in paths], member.rest.get("/1.0/profiles/default")["devices"]) == before


def empty_image(number: int) -> bytes:
    out, metadata = io.BytesIO(), f"architecture: x86_64\ncreation_date: {number + 1}\n".encode()
    with tarfile.open(fileobj=out, mode="w") as archive:
        file, root = tarfile.TarInfo("metadata.yaml"), tarfile.TarInfo("rootfs")
        file.size, root.type = len(metadata), tarfile.DIRTYPE
        archive.addfile(file, io.BytesIO(metadata))
        archive.addfile(root)
    return out.getvalue()


def check_ambiguous_image(member: Member) -> None:
    images = (image for image in map(empty_image, itertools.count()) if hashlib.sha256(image).hexdigest()[0] == "0")
    for image in itertools.islice(images, 2):
        member.rest.post("/1.0/images", image, headers={"Content-Type": "application/octet-stream"})
    refused(400, "more than one image", member.rest.delete, "/1.0/images/0")
    assert len(member.rest.get("/1.0/images")) == 3


def check_local_files(member: Member, directory: pathlib.Path) -> None:
    """A download that fails keeps the file that it would have replaced."""
    kept = directory / "kept"
    kept.write_text("yesterday")
    for command in ("export gone", "storage volume export default gone", "image export gone", "file pull a/gone"):
        fails(member, "", f"{command} {kept}")
        assert kept.read_text() == "yesterday", command


def check_unnamed_files(member: Member, directory: pathlib.Path) -> None:
    """A download replaces only a file whose name the user has given."""
    kept, image = directory / "backup.tar.gz", directory / "images"
    kept.write_text("yesterday")
    with contextlib.chdir(directory):
        for command in ("export a", "storage volume export default a"):
            fails(member, "already exists", command)
        assert kept.read_text() == "yesterday"
        run(member, "export a backup.tar.gz")
    image.mkdir()
    run(member, f"image export busybox {image}", f"image export busybox {image}")
    exported, = image.iterdir()
    exported.write_text("another image")
    fails(member, "already exists", f"image export busybox {image}")
    assert [one.read_text() for one in image.iterdir()] == ["another image"]


@test(180)
def requests_spare_other_data() -> None:
    needs_covey("the errors")
    cluster = Cluster(1)
    member, directory = cluster[1], pathlib.Path(cluster[1].test.dir)
    cluster.import_image()
    for name in "ab":
        create_with_data(member, name)
    check_pool_sources(member, directory)
    for check in (check_taken_names, check_running_users, check_server_volume, check_shared_project,
                  check_ambiguous_image):
        check(member)
    check_local_files(member, directory)
    check_unnamed_files(member, directory)
    for name in "ab":
        assert read(member, f"{name}/mark") == read(member, f"{name}/data/mark") == name
    run(member, "delete --force a b")


if __name__ == "__main__":
    main()

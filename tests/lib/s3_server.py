"""A real S3 server that checks signatures: rclone, which `deploy/deps test` installs. Its objects are plain files."""
import hashlib
import os
import pathlib
import subprocess

import harness
import worlds
from harness import Skip, needs_covey, wait_until
from self_signed import self_signed

RCLONE = os.path.join(os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey"), "rclone", "bin", "rclone")
ACCESS_KEY, SECRET_KEY, BUCKET = "covey-test", "not/a+secret", "backups"
ENCRYPTION_KEY = "0123456789abcdef" * 4


class S3Server:
    """Serves the bucket BUCKET, by default with a private authority. `launcher` can enter a network namespace."""

    def __init__(self, address, port=9000, launcher=(), tls=True):
        needs_covey("LXD has no backups to S3")
        if not os.access(RCLONE, os.X_OK):
            raise Skip(f"{RCLONE} is missing; see deploy/deps")
        self.host = worlds.CURRENT.host_address(address)
        self.address, self.launcher = harness.with_port(self.host, port), launcher
        self.url = f"{'https' if tls else 'http'}://{self.address}"
        self.root = harness.HostPath(harness.CURRENT.dir, f"s3-{port}")
        self.bucket = self.root / BUCKET
        self.bucket.mkdir(parents=True)
        self.certificate = self_signed(f"s3-{port}", self.host) if tls else None
        self.process = None
        self.start()

    def start(self):
        log = self.root.with_suffix(".log")
        tls = ["--cert", f"{self.certificate}.crt", "--key", f"{self.certificate}.key"] if self.certificate else []
        with log.open("w") as output:
            self.process = subprocess.Popen(
                [*self.launcher, RCLONE, "serve", "s3", self.root, "--addr", self.address, "--config", "",
                 "--auth-key", f"{ACCESS_KEY},{SECRET_KEY}", *tls],
                env=dict(os.environ, COVEY_TEST_ID=harness.CURRENT.id), stdin=subprocess.DEVNULL, stdout=output,
                stderr=output)
        wait_until(lambda: "Starting s3 server" in log.read_text(), 60, "the S3 server")

    def stop(self):
        self.process.kill()
        self.process.wait()

    def config(self, name, **changes):
        """The server's keys for an encrypted target of this name."""
        keys = {"url": self.url, "bucket": BUCKET, "access_key": ACCESS_KEY, "secret_key": SECRET_KEY,
                "encryption_key": ENCRYPTION_KEY}
        if self.certificate:
            keys["ca_cert"] = pathlib.Path(f"{self.certificate}.crt").read_text(encoding="ascii")
        return {f"backups.target.{name}.{key}": value for key, value in (keys | changes).items()}

    def put(self, name, content):
        """Replaces an object. The server would not notice a change of its file."""
        name = (self.bucket / name).relative_to(self.bucket)
        subprocess.run([*self.launcher, "curl", "--fail", "-s", "--cacert", f"{self.certificate}.crt", "-X", "PUT",
                        "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}", "-H",
                        f"x-amz-content-sha256: {hashlib.sha256(content).hexdigest()}", "-H", "Content-Type: a/b",
                        "--data-binary", "@-", f"{self.url}/{BUCKET}/{name}"], input=content, check=True, timeout=60)

    def objects(self, part=""):
        """The names that contain `part`, in order."""
        names = (os.path.relpath(os.path.join(directory, name), self.bucket)
                 for directory, _, files in os.walk(self.bucket) for name in files)
        return sorted(name for name in map(worlds.CURRENT.output, names) if part in name)

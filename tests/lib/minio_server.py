"""MinIO, which `deploy/deps test` installs from conda-forge. Its console, update checks and reports are off."""
import os
import pathlib
import subprocess

import harness
import worlds
from harness import Skip, needs_covey, wait_until
from s3_server import ACCESS_KEY, BUCKET, SECRET_KEY

MINIO = os.path.join(os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey"), "minio", "bin", "minio")
SETTINGS = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off"}


class MinioServer:
    """Serves the empty bucket BUCKET over HTTP."""

    def __init__(self, address, port=9000):
        needs_covey("LXD has no backups to S3")
        if not os.access(MINIO, os.X_OK):
            raise Skip(f"{MINIO} is missing; see deploy/deps")
        address = harness.with_port(worlds.CURRENT.host_address(address), port)
        self.url = f"http://{address}"
        root = pathlib.Path(harness.CURRENT.dir, f"minio-{port}")
        (root / "data").mkdir(parents=True)
        with (root / "log").open("w") as log:
            self.process = subprocess.Popen(
                [MINIO, "server", "--address", address, "--certs-dir", root / "certs", root / "data"],
                env=os.environ | SETTINGS | {"COVEY_TEST_ID": harness.CURRENT.id, "HOME": str(root)},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        create = ["curl", "--fail", "--silent", "--noproxy", "*", "-X", "PUT", "--aws-sigv4", "aws:amz:us-east-1:s3",
                  "--user", f"{ACCESS_KEY}:{SECRET_KEY}", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                  f"{self.url}/{BUCKET}"]
        wait_until(lambda: subprocess.run(create, timeout=30, check=False).returncode == 0, 90, "MinIO", every=0.5)

    def stop(self):
        self.process.kill()
        self.process.wait()

"""Certificates for the servers that a test starts."""
import os
import subprocess

import harness


def self_signed(name, address="127.0.0.1"):
    """Returns the path of a new certificate and its key, without the endings .crt and .key."""
    base = os.path.join(harness.CURRENT.dir, name)
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                    "-subj", f"/CN={name}", "-addext", f"subjectAltName=IP:{address}", "-keyout", f"{base}.key",
                    "-out", f"{base}.crt"], check=True, capture_output=True)
    return base

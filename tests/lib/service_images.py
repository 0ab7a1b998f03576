"""OCI images with the host's PostgreSQL and nginx, which behave like the popular published ones.

Each function returns the layers and the configuration, as `Registry.push` takes them."""
import functools
import glob
import os
import pathlib
import subprocess

from host_libraries import libraries_of
from oci_images import busybox, directory, entry, layer, link

POSTGRES_ID, NGINX_ID = 999, 101
PGDATA = "/var/lib/postgresql/data"
USERS = (f"root:x:0:0::/root:/bin/sh\npostgres:x:{POSTGRES_ID}:{POSTGRES_ID}::/var/lib/postgresql:/bin/sh\n"
         f"nginx:x:{NGINX_ID}:{NGINX_ID}::/nonexistent:/bin/false\n")
GROUPS = f"root:x:0:\npostgres:x:{POSTGRES_ID}:\nnginx:x:{NGINX_ID}:\n"

# The first start creates the database, and loads the files *.sql of the directory for initial dumps.
POSTGRES_ENTRY_POINT = r"""#!/bin/sh -e
[ "$1" = postgres ] || exec "$@"
[ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
export POSTGRES_PASSWORD POSTGRES_PASSWORD_FILE=
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /var/run/postgresql
  chown -R postgres:postgres "$PGDATA" /var/run/postgresql
  chmod 700 "$PGDATA"
  exec /usr/bin/setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  [ -n "$POSTGRES_PASSWORD" ] || { echo "Error: a new database needs POSTGRES_PASSWORD" >&2; exit 1; }
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --no-instructions --auth trust --encoding UTF8 --locale C --pwfile /tmp/password
  rm /tmp/password
  echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
  pg_ctl --wait --options "-c listen_addresses=" start
  for dump in /docker-entrypoint-initdb.d/*.sql; do
    [ ! -e "$dump" ] || psql --set ON_ERROR_STOP=1 --file "$dump"
  done
  pg_ctl --wait --mode fast stop
fi
exec "$@"
"""
NGINX_CONF = """user nginx;
pid /run/nginx.pid;
error_log /var/log/nginx/error.log notice;
events {}
http {
    access_log /var/log/nginx/access.log;
    include /etc/nginx/conf.d/*.conf;
}
"""


def host_entries(programs, data=()):
    """The host's files at their paths, with the libraries that the programs load."""
    paths = sorted({*programs, *data, *libraries_of(*programs)})
    parents = sorted({str(parent)[1:] for path in paths for parent in pathlib.Path(path).parents} - {""})
    return [*map(directory, parents),
            *(entry(path[1:], pathlib.Path(path).read_bytes(), mode=0o644 if path in data else 0o755)
              for path in paths)]


@functools.cache
def system_layer():
    """BusyBox with all its commands, the users of both images, and Debian's default pager."""
    commands = set(subprocess.check_output(["busybox", "--list"], text=True).split()) - {"busybox"}
    return layer(*map(directory, "bin etc run var var/lib var/log".split()), directory("root", mode=0o700),
                 directory("tmp", mode=0o1777), link("var/run", "/run"), busybox("bin/busybox"),
                 *(link(f"bin/{name}", "busybox") for name in sorted(commands)),
                 entry("bin/pager", '#!/bin/sh\nexec less "$@"\n', mode=0o755),
                 entry("etc/passwd", USERS), entry("etc/group", GROUPS))


def postgres_directory():
    """The directory of the host's newest PostgreSQL."""
    servers = glob.glob("/usr/lib/postgresql/*/bin/postgres")
    assert servers, "PostgreSQL is not installed: run deploy/deps test"
    return max((pathlib.Path(path).parents[1] for path in servers), key=lambda path: int(path.name))


@functools.cache
def postgres_layer():
    home, owner = postgres_directory(), {"uid": POSTGRES_ID, "gid": POSTGRES_ID}
    programs = [f"{home}/bin/{name}" for name in "postgres initdb pg_ctl psql pg_isready pg_dump".split()]
    programs += [f"{home}/lib/plpgsql.so", f"{home}/lib/dict_snowball.so", "/usr/bin/setpriv"]
    data = [path for part in ("*", "timezonesets/Default", "extension/plpgsql*", "tsearch_data/english.stop")
            for path in glob.glob(f"/usr/share/postgresql/{home.name}/{part}") if os.path.isfile(path)]
    return layer(*host_entries(programs, [*data, "/usr/share/zoneinfo/UTC"]),
                 entry("bin/entry-point", POSTGRES_ENTRY_POINT, mode=0o755), directory("docker-entrypoint-initdb.d"),
                 directory("run/postgresql", mode=0o2777, **owner), directory("var/lib/postgresql", **owner),
                 directory(PGDATA[1:], mode=0o700, **owner))


def postgres_image(dump=None):
    """`dump` is SQL that the first start loads. The health check passes only after that, because it uses TCP."""
    layers = [system_layer(), postgres_layer()]
    layers += [layer(entry("docker-entrypoint-initdb.d/dump.sql", dump))] if dump else []
    return layers, {"Entrypoint": ["/bin/entry-point"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
                    "Env": [f"PATH={postgres_directory()}/bin:/usr/bin:/bin", f"PGDATA={PGDATA}"],
                    "Volumes": {PGDATA: {}}, "ExposedPorts": {"5432/tcp": {}},
                    "Healthcheck": {"Test": ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "postgres"],
                                    "Interval": 500_000_000, "Retries": 600}}


def nginx_image(page="Welcome\n"):
    """Serves `page` on port 80. The logs are links to the standard streams."""
    files = layer(*host_entries(["/usr/sbin/nginx"]),
                  *map(directory, "etc/nginx etc/nginx/conf.d var/lib/nginx var/log/nginx srv".split()),
                  link("var/log/nginx/access.log", "/dev/stdout"), link("var/log/nginx/error.log", "/dev/stderr"),
                  entry("etc/nginx/nginx.conf", NGINX_CONF),
                  entry("etc/nginx/conf.d/default.conf", "server { listen 80; root /srv; }\n"))
    return [system_layer(), files, layer(entry("srv/index.html", page))], {
        "Cmd": ["nginx", "-g", "daemon off;"], "Env": ["PATH=/usr/sbin:/bin"], "StopSignal": "SIGQUIT",
        "ExposedPorts": {"80/tcp": {}}}

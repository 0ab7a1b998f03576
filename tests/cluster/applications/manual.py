"""The commands of docs/guide/applications.md, with a local registry and images of Debian's PostgreSQL and nginx."""
import pathlib

import harness
from application_host import SECONDS, fetch, wait_for_log
from guide_blocks import follows_guide, take
from harness import Cluster, main, needs_covey, program, test, wait_until
from oci_registry import Registry
from service_images import nginx_image, postgres_image

# As pg_dump writes it. psql shows the results of its queries in a pager if it has a terminal.
DUMP = """SET client_encoding = 'UTF8';
SELECT pg_catalog.set_config('search_path', '', false);
CREATE TABLE public.orders (id integer NOT NULL, item text);
CREATE SEQUENCE public.orders_id_seq AS integer;
COPY public.orders (id, item) FROM stdin;
1\tbook
\\.
SELECT pg_catalog.setval('public.orders_id_seq', 1, true);
"""
FILES = {"shop.sql": DUMP, "password": "s3cret", "api.conf": 'server { listen 80; server_name api; return 200 "api"; }'}


class Manual:
    """Runs the page's blocks in their order."""

    def __init__(self, member, registry):
        address = f"{registry.url} --ca {registry.certificate}"
        self.member = member
        self.blocks = [block.text.replace("https://registry.example", address) for block in take("applications.md")]
        self.directory = pathlib.Path(harness.CURRENT.dir, "home")
        self.directory.mkdir()
        for name, content in FILES.items():
            (self.directory / name).write_text(content)

    def run_next(self):
        script = f'cd {self.directory}; covey() {{ {program("covey")} "$@"; }}\n{self.blocks.pop(0)}'
        return self.member.run(["bash", "-ec", script], stdin="", seconds=300).stdout


def query(member, statement):
    """Through TCP and a foreign address, so that the server requires the password."""
    return member.covey("exec", "db", "--env", f"PGPASSWORD={FILES['password']}", "--", "psql", "-h", "169.254.80.1",
                        "-U", "postgres", "-qAtc", statement).stdout


def check_nginx(member, manual):
    manual.run_next()
    assert fetch("http://127.0.0.1:8080/") == "1.28"
    wait_for_log(member, "web", '"GET / HTTP/1.1" 200')


def check_postgres(member, manual):
    manual.run_next()
    query(member, "INSERT INTO orders VALUES (nextval('orders_id_seq'), 'pen')")
    assert FILES["password"] not in member.covey("config", "show", "db", "--expanded").stdout
    manual.run_next()
    assert query(member, "TABLE orders") == "1|book\n2|pen\n"
    assert "database system was shut down" in wait_for_log(member, "db", "ready to accept"), "a clean stop"
    assert member.rest.get("/1.0/instances/db")["config"]["image.id"].endswith("17.2")


def check_configuration_files(member, manual):
    manual.run_next()

    def serves_both():
        return fetch("http://127.0.0.1:8081/", {"Host": "api"}) == "api"
    wait_until(serves_both, SECONDS, "the reload")
    member.covey("rebuild", "hub:nginx:1.27", "proxy", "--force")
    wait_for_log(member, "proxy", "start worker process")
    assert serves_both()


@test(600, cost="long")
@follows_guide
def application_manual():
    needs_covey("LXD has no applications")
    member = Cluster(1)[1]
    member.covey("storage", "create", "local", "dir")
    member.covey("profile", "device", "set", "default", "root", "pool=local")
    with Registry() as registry:
        for tag in "1.27", "1.28":
            registry.push(f"library/nginx:{tag}", *nginx_image(tag), compression="zstd")
        for tag in "17.1", "17.2":
            layers, config = postgres_image()
            del config["Healthcheck"]  # The published image has none.
            registry.push(f"library/postgres:{tag}", layers, config | {"Labels": {"version": tag}}, compression="zstd")
        manual = Manual(member, registry)
        for check in check_nginx, check_postgres, check_configuration_files:
            check(member, manual)
    assert not manual.blocks, "the page has examples that no test runs"


main()

"""The manual at the gateway, as a site and as Markdown; gateway/ui/test/manual*.js have the steps in the browser."""
import pathlib
import shutil
import signal
import subprocess
import sys

import harness
from browser import run_script
from harness import ROOT, Cluster, main, needs_covey, program, test

sys.path.append(f"{ROOT}/docs/tools")
from check_links import product_links  # noqa: E402


def install_site(member):
    """Restarts the member with a gateway whose prefix has the site, as in the packages. Returns the prefix."""
    prefix = pathlib.Path(harness.CURRENT.dir, "prefix")
    (prefix / "bin").mkdir(parents=True)
    shutil.copy(program("covey-gateway"), prefix / "bin")
    subprocess.run([f"{ROOT}/docs/site/build", prefix / "share/covey/manual"], check=True, timeout=300)
    member.stop()
    member.extra_environment["COVEY_LIBEXEC"] = str(prefix / "bin")
    member.start()
    return prefix


def get(client, link, **options):
    return client.request("GET", f"/manual/{link}", **options)


def check_caching(client, link):
    first = get(client, link)
    assert (first.code, first.headers["Cache-Control"]) == (200, "no-cache"), first.headers
    assert "script-src 'self';" in first.headers["Content-Security-Policy"]
    again = get(client, link, headers={"If-None-Match": first.headers["ETag"]})
    assert (again.code, again.body) == (304, b"")
    head = client.request("HEAD", f"/manual/{link}")
    assert (head.code, head.body, head.headers["Content-Length"]) == (200, b"", str(len(first.body)))
    return first


def check_files(client, prefix):
    site = prefix / "share/covey/manual"
    script = site / "assets/mermaid.js"
    first = check_caching(client, "assets/mermaid.js")
    assert first.body == script.read_bytes()
    (site / "new.js").write_bytes(first.body[::-1])
    shutil.copystat(script, site / "new.js")
    (site / "new.js").replace(script)  # an upgrade to a file of the same size and time
    assert get(client, "assets/mermaid.js", headers={"If-None-Match": first.headers["ETag"]}).code == 200

    outside = prefix / "share/covey/outside.txt"
    for path in outside, site / ".hidden.txt", site / "other.key":
        path.write_text("not of the manual")
    (site / "link.txt").symlink_to(outside)
    (site / "directory.txt").mkdir()
    for link in ("../outside.txt", "guide/../../outside.txt", "%2e%2e/outside.txt", "..%2foutside.txt", str(outside),
                 ".hidden.txt", "other.key", "link.txt", "directory.txt", "guide", "guide/", "guide/none.html",
                 "index.html/x.html", "index.html%00.txt", "/example.org/x.md", "x" * 300 + ".html"):
        reply = get(client, link)
        assert (reply.code, reply.json["error"]) == (404, "The manual has no such page. It begins at /manual/"), link
    (site / "empty.txt").touch()
    assert get(client, "empty.txt").body == b""
    assert client.request("PUT", "/manual/index.html", b"x").code == 404


@test(600)
def manual_site():
    """The search finds what a newcomer looks for, and each screen's help opens its section."""
    needs_covey("covey's own manual")
    cluster = Cluster(1)
    prefix = install_site(cluster[1])
    run_script(cluster, "manual_site.js")
    check_files(cluster[1].tls(keep_alive=True), prefix)


@test(300)
def manual_markdown():
    """Without the site, links lead to the Markdown as text. That needs neither a login nor a quorum."""
    needs_covey("covey's own manual")
    cluster = Cluster(3)
    run_script(cluster, "manual_markdown.js")
    if not cluster.single:
        cluster[2].kill()
        cluster[3].kill()
    client = cluster[1].tls(keep_alive=True)
    check_caching(client, "guide/storage.md")
    for page in {page for _, page, _ in product_links()}:
        reply = get(client, page)
        assert reply.headers["Content-Type"] == "text/plain; charset=utf-8", page
        assert reply.body == pathlib.Path(ROOT, "docs", page).read_bytes(), page
    assert get(client, "guide/web-ui.png").headers["Content-Type"] == "image/png"
    assert get(client, "guide/../guide/storage.md").code == 404


@test(120)
def manual_command():
    needs_covey("covey's own command")
    member = Cluster(1, formed=False)[1]
    markdown = f"As Markdown:   {pathlib.Path(program('covey')).resolve().parents[1]}/share/doc/covey/guide/README.md\n"
    assert '"covey manual"' in member.covey("help").stdout
    alone = member.covey("manual")
    assert alone.stdout == markdown and "core.https_address" in alone.stderr, alone
    member.bootstrap()
    url = f"https://{member.core_address}/manual/"
    for word in "manual", "docs", "man":
        assert member.covey(word).stdout == f"On the server: {url}\n{markdown}"
    member.covey("remote", "add", "far", member.core_address, "--accept-certificate", "--password", harness.PASSWORD)
    assert f"{url}#search=static%20IP%3F\n" in member.covey("manual", "far:", "static", "IP?").stdout
    member.process.send_signal(signal.SIGSTOP)
    try:
        assert member.covey("manual").stdout == markdown
    finally:
        member.process.send_signal(signal.SIGCONT)
    member.stop()
    assert member.covey("manual").stdout == markdown


main()

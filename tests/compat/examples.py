"""Runs the example in C, and builds a small C program with each way of finding the library."""
import os
import shutil
import subprocess

import harness
from harness import ROOT, Cluster, client_certificate, main, needs_covey, test

TEN_LINES = """#include <covey/covey.h>
#include <covey/v1/server.pb-c.h>
#include <stdio.h>
int main(int argc, char **argv)
{
    struct covey_client *client;
    struct covey_error err = {0};
    int status = covey_connect_local(argv[1], &client, &err) ||
                 covey_call(client, "Server/GetServer", NULL, argv, NULL, &err);
    return printf("%s\\n", status ? err.text : argv[0]) < 0;
}
"""
PROJECT = """cmake_minimum_required(VERSION 3.25)
project(ten LANGUAGES C)
%s
add_executable(ten ten.c)
target_link_libraries(ten PRIVATE covey::client)
"""
FETCHED = """include(FetchContent)
FetchContent_Declare(covey GIT_REPOSITORY file://%s GIT_TAG HEAD)
FetchContent_MakeAvailable(covey)"""


def run(*command, seconds=120, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=seconds, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


def installed(*parts):
    return os.path.join(os.environ.get("COVEY_PREFIX") or os.path.join(ROOT, "build", "release", "stage"), *parts)


def library_folder():
    return os.path.dirname(run("find", installed(), "-name", "libcovey.so").splitlines()[0])


def in_c(folder, sources):
    environment = dict(os.environ, PKG_CONFIG_PATH=os.path.join(library_folder(), "pkgconfig"))
    flags = run("pkg-config", "--cflags", "--libs", "covey", env=environment).split()
    program = os.path.join(folder, "launch")
    run("cc", "-Wall", "-Werror", os.path.join(sources, "launch.c"), "-o", program, *flags)
    return [program], {"LD_LIBRARY_PATH": library_folder()}


@test(600, real_network=True, cost="long", needs="packages")
def examples():
    """grpc_clients.py runs the examples in the other languages."""
    needs_covey("covey's own contract")
    cluster = Cluster(3)
    cluster.import_image()
    keys = client_certificate()
    shutil.copy(os.path.join(cluster[1].dir, "cluster.crt"), os.path.dirname(keys))
    cluster[1].covey("config", "trust", "add", keys + ".crt", "--name", "examples")
    folder = os.path.join(harness.CURRENT.dir, "example")
    os.mkdir(folder)
    command, environment = in_c(folder, os.path.join(ROOT, "client", "examples"))
    arguments = [cluster[2].core_address, os.path.dirname(keys), "busybox", "example"]
    said = run(*command, *arguments, env=os.environ | environment)
    assert "before:" in said and "instance-started" in said, said
    assert "output: hello from " in said and said.endswith("exit code: 0\n"), said
    assert cluster[3].rest.get("/1.0/instances/example/state")["status"] == "Running"


@test(800, cost="long", needs="packages")
def library():
    """By pkg-config, find_package and FetchContent; the last one without what only the server needs."""
    needs_covey("covey's own library")
    cluster = Cluster(1, formed=False)
    folder = harness.CURRENT.dir
    with open(os.path.join(folder, "ten.c"), "w", encoding="ascii") as file:
        file.write(TEN_LINES)
    found = library_folder()
    environment = dict(os.environ, PKG_CONFIG_PATH=os.path.join(found, "pkgconfig"), LD_LIBRARY_PATH=found)
    flags = run("pkg-config", "--cflags", "--libs", "covey", env=environment).split()
    run("cc", "-Wall", "-Werror", "ten.c", "-o", "by-pkg-config", *flags, cwd=folder)
    programs = [os.path.join(folder, "by-pkg-config")]
    for way, line in (("package", "find_package(covey 0.1 REQUIRED)"), ("fetched", FETCHED % ROOT)):
        project = os.path.join(folder, way)
        os.mkdir(project)
        shutil.copy(os.path.join(folder, "ten.c"), project)
        with open(os.path.join(project, "CMakeLists.txt"), "w", encoding="ascii") as file:
            file.write(PROJECT % line)
        run("cmake", "-G", "Ninja", "-B", "build", f"-DCMAKE_PREFIX_PATH={installed()}", cwd=project, seconds=600)
        run("cmake", "--build", "build", cwd=project, seconds=600)
        programs.append(os.path.join(project, "build", "ten"))
    for program in programs:
        assert '"api_version"' in run(program, cluster[1].dir, env=environment)


main()

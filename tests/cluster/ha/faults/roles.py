"""Permissions that lead further than they seem to."""
from faults import Finding, fault, run_fix


@fault("roles")
def group_operates_an_unrestricted_project(cluster):
    member = cluster[1]
    member.covey("project", "create", "unguarded", "-c", "restricted=false")
    member.covey("auth", "group", "create", "tenants")
    member.covey("auth", "group", "permission", "add", "tenants", "project", "unguarded", "operator")
    for problem in (yield (Finding("roles", "unguarded", "tenants"),)):
        run_fix(member, problem, ends="roles", does="project set")
    yield
    member.covey("auth", "group", "delete", "tenants")
    member.covey("project", "delete", "unguarded")

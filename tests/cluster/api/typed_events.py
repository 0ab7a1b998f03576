"""The fields of events and watches that only gRPC has."""
from harness import Cluster, main, needs_covey, test
from typed_api import SECONDS, Api, fails


@test(60)
def lifecycle_events_are_typed():
    needs_covey("covey's own API")
    member = Cluster(1)[1]
    api = Api(member)
    watch, request = api.stub(api.channel.unary_stream, "Events/Watch")
    start = next(watch(request(), timeout=SECONDS))
    assert not start.HasField("lifecycle")
    api.call("Profiles/CreateProfile", name="für #1")
    member.rest.patch("/1.0", {"config": {"images.remote_cache_expiry": "5"}})

    events = watch(request(type="lifecycle", after=start.number), timeout=SECONDS)
    assert next(events).number == start.number
    seen = [(event.action, event.source, event.name) for event in (next(events).lifecycle, next(events).lifecycle)]
    assert seen == [("profile-created", "/1.0/profiles/f%C3%BCr%20%231", "für #1"),
                    ("config-updated", "/1.0", "")], seen
    conflicting = watch(request(after=start.number, **{"from": start.number + 1}), timeout=SECONDS)
    fails("INVALID_ARGUMENT", "after and from", next, conflicting)


@test(60)
def quiet_watch_keeps_its_position():
    """Only a watch with `after` gets the numbers of events that pass it by, both stored and new ones."""
    needs_covey("covey's own API")
    api = Api(Cluster(1)[1])
    api.call("Projects/CreateProject", name="quiet")
    watch, request = api.stub(api.channel.unary_stream, "Events/Watch")
    start = next(watch(request(), timeout=SECONDS)).number

    def resume(field):
        events = watch(request(type="lifecycle", project="quiet", **{field: start}), timeout=SECONDS)
        assert next(events).number == start
        return events
    live, released = resume("after"), resume("from")
    for number in range(70):
        api.call("Profiles/CreateProfile", name=f"p{number}")
    api.call("Projects/UpdateProject", name="quiet", description="new", update_mask={"paths": ["description"]})
    for events in live, resume("after"):
        position = next(events)
        assert position.type == "" and position.number > start, position
    assert next(released).lifecycle.action == "project-updated"


main()

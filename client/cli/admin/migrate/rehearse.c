/* Has the destination validate the plan: it runs the plan's requests through its real handlers, in their order, on a
 * private copy of its database (covey.v1.Rehearsals). */
#include "client/cli/admin/migrate/migrate.h"

#include <stdlib.h>

enum purpose {
    PURPOSE_OBJECT,
    PURPOSE_SNAPSHOT, /* only shows whether the snapshot could be restored */
    PURPOSE_PLACEMENT,
};

struct rehearsed {
    struct item *item;
    enum purpose purpose;
    const char *snapshots; /* the names of consecutive snapshots with the same settings */
};

struct rehearsal {
    struct migration *run;
    json_t *calls;
    struct rehearsed *subjects; /* one for each call */
};

/* Consumes `request`. `member` may be NULL. */
static void add_call(struct rehearsal *rehearsal, struct rehearsed subject, const char *method, json_t *request,
                     const char *member, bool discard)
{
    const size_t count = json_array_size(rehearsal->calls);
    if (json_object_get(request, "project") == NULL) {
        json_object_set_new(request, "project", json_string(subject.item->project));
    }
    if (member != NULL) {
        json_object_set_new(request, "target", json_string(member));
    }
    char *text = json_dumps(request, JSON_COMPACT);
    json_array_append_new(rehearsal->calls,
                          json_pack("{s:s, s:s, s:b}", "method", method, "request", text, "discard", discard));
    rehearsal->subjects = arena_grow(&rehearsal->run->arena, rehearsal->subjects, count, sizeof subject);
    rehearsal->subjects[count] = subject;
    free(text);
    json_decref(request);
}

static const char *member_for(const struct item *item)
{
    return item->member != NULL || (item->kind == ITEM_VOLUME && !item->pinned) ? item->member
                                                                                : item->leader->rehearsed_member;
}

/* Hosts check raw.lxc when an instance is created. The creation of a profile is the call that checks it at once. */
static void add_raw_lxc(struct rehearsal *rehearsal, struct item *item)
{
    const char *raw = json_text(json_object_get(item->wanted, "config"), "raw.lxc");
    if (*raw != '\0') {
        add_call(rehearsal, (struct rehearsed){item}, "CreateProfile",
                 json_pack("{s:s, s:s, s:{s:s}}", "project", "default", "name", "covey-migrate-from", "config",
                           "raw.lxc", raw),
                 NULL, true);
    }
}

static void add_snapshots(struct rehearsal *rehearsal, struct item *item, const json_t *snapshots)
{
    struct migration *run = rehearsal->run;
    const json_t *previous = NULL;
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        const json_t *snapshot = json_array_get(snapshots, i);
        const char *name = arena_printf(&run->arena, "\"%s\"", json_text(snapshot, "name"));
        json_t *restored = migrate_own(run, json_pack("{s:s, s:O*, s:O, s:O, s:{s:s, s:s}}", "name", item->name,
                                                      "profiles", json_object_get(snapshot, "profiles"), "config",
                                                      translate_config(run, item, json_object_get(snapshot, "config")),
                                                      "devices", json_object_get(snapshot, "devices"), "source", "type",
                                                      "migration", "mode", "push"));
        if (previous != NULL && json_equal(restored, previous)) {
            struct rehearsed *subject = &rehearsal->subjects[json_array_size(rehearsal->calls) - 1];
            subject->snapshots = arena_printf(&run->arena, "%s, %s", subject->snapshots, name);
        } else {
            add_call(rehearsal, (struct rehearsed){item, PURPOSE_SNAPSHOT, name}, "CreateInstance",
                     json_deep_copy(restored), member_for(item), true);
        }
        previous = restored;
    }
}

static void add_instance(struct rehearsal *rehearsal, struct item *item)
{
    json_t *request = transfer_request(rehearsal->run, item, NULL);
    json_t *snapshots = json_object_get(json_object_get(request, "source"), "snapshots");
    add_snapshots(rehearsal, item, snapshots);
    for (size_t i = 0; i < json_array_size(snapshots); i++) { /* only their number matters now */
        json_array_set_new(snapshots, i, json_object());
    }
    add_call(rehearsal, (struct rehearsed){item}, "CreateInstance", request, member_for(item), false);
}

static void add_object(struct rehearsal *rehearsal, struct item *item)
{
    static const struct {
        const char *create, *replace, *parent;
    } methods[ITEM_KINDS] = {
        [ITEM_GROUP] = {"CreateClusterGroup"},
        [ITEM_PROJECT] = {"CreateProject", "UpdateProject"},
        [ITEM_ZONE] = {"CreateNetworkZone"},
        [ITEM_RECORD] = {"CreateNetworkZoneRecord", NULL, "zone"},
        [ITEM_ACL] = {"CreateNetworkAcl"},
        [ITEM_NETWORK] = {"CreateNetwork"},
        [ITEM_FORWARD] = {"CreateNetworkForward", NULL, "network"},
        [ITEM_CERTIFICATE] = {"CreateCertificate"},
        [ITEM_VOLUME] = {"CreateStorageVolume", NULL, "pool"},
        [ITEM_PROFILE] = {"CreateProfile", "UpdateProfile"},
        [ITEM_ALIAS] = {"CreateImageAlias"},
    };
    const char *method = item->action == ACTION_REPLACE ? methods[item->kind].replace : methods[item->kind].create;
    json_t *requests = item->kind == ITEM_VOLUME
                           ? migrate_own(rehearsal->run, json_pack("[{s:o, s:s*}]", "body",
                                                                   transfer_request(rehearsal->run, item, NULL),
                                                                   "member", member_for(item)))
                           : object_requests(rehearsal->run, item);
    for (size_t i = 0; method != NULL && i < json_array_size(requests); i++) {
        const json_t *request = json_array_get(requests, i);
        json_t *body = json_deep_copy(json_object_get(request, "body"));
        if (methods[item->kind].parent != NULL) {
            json_object_set_new(body, methods[item->kind].parent, json_string(translate_parent(rehearsal->run, item)));
        }
        add_call(rehearsal, (struct rehearsed){item}, method, body,
                 json_string_value(json_object_get(request, "member")), false);
    }
}

static bool is_rehearsed(const struct item *item)
{
    const bool has_copy = item_has_data(item) && item->state != COPY_NONE; /* it has passed the real checks */
    return item_is_written(item) && !has_copy && json_array_size(item->problems) == 0;
}

/* With `placing`, the volumes are left out, and so are the instances that do not decide where their volumes go. */
static void add_calls(struct rehearsal *rehearsal, bool placing)
{
    struct migration *run = rehearsal->run;
    for (enum write_phase phase = 0; phase < PHASES; phase++) {
        for (size_t i = 0; i < run->source.count; i++) {
            struct item *item = run->source.items[i];
            if (!is_rehearsed(item) || item_phase(item) != phase) {
                continue;
            }
            if (placing && item_has_data(item)) {
                if (item->leader == item && group_is_unplaced(run, item)) {
                    add_call(rehearsal, (struct rehearsed){item, PURPOSE_PLACEMENT}, "CreateInstance",
                             group_placement_request(run, item), NULL, false);
                }
                continue;
            }
            if (item->kind == ITEM_INSTANCE || item->action == ACTION_REPLACE) {
                add_raw_lxc(rehearsal, item);
            }
            (item->kind == ITEM_INSTANCE ? add_instance : add_object)(rehearsal, item);
        }
    }
}

/* Whether the object only fails because another one will not be there. */
static bool lacks_dependency(const struct item *item)
{
    for (size_t i = 0; i < item->need_count; i++) {
        const struct item *needed = item->needs[i];
        if (json_array_size(needed->problems) > 0 || lacks_dependency(needed)) {
            return true;
        }
    }
    return false;
}

static void apply_result(const struct rehearsed *subject, const json_t *result)
{
    struct item *item = subject->item;
    const json_int_t code = json_integer_value(json_object_get(result, "code"));
    if (subject->purpose == PURPOSE_PLACEMENT && code == STATUS_OK) {
        item->rehearsed_member = json_text(result, "location");
    }
    /* An image cannot be rehearsed without its files, so an alias is valid if it lacks nothing else. */
    if (code == STATUS_OK || (item->kind == ITEM_ALIAS && code == STATUS_NOT_FOUND) || item->rejection != NULL ||
        lacks_dependency(item)) {
        return;
    }
    if (subject->purpose == PURPOSE_SNAPSHOT) {
        item_note(item, "These snapshots are copied, but cannot be restored as they are: %s (%s).", subject->snapshots,
                  json_text(result, "error"));
        return;
    }
    item->rejection = json_text(result, "error");
    item_refuse(item, "The destination refuses it: %s", item->rejection);
}

static int rehearse_once(struct migration *run, bool placing, struct error *err)
{
    struct rehearsal rehearsal = {.run = run, .calls = json_array()};
    add_calls(&rehearsal, placing);
    const size_t count = json_array_size(rehearsal.calls);
    const json_t *response = migrate_start(run, &run->destination, "POST", "/1.0/rehearsals",
                                           json_pack("{s:o}", "calls", rehearsal.calls), err);
    const json_t *results = json_object_get(json_object_get(response, "metadata"), "results");
    if (response == NULL && err->code == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The destination cannot validate the plan: upgrade it first");
    }
    if (response == NULL) {
        return error_prefix(err, "Failed to validate the plan");
    }
    if (json_array_size(results) != count) {
        return error_set(err, STATUS_INTERNAL, "The destination has not validated the whole plan");
    }
    for (int snapshots = 0; snapshots <= 1; snapshots++) { /* the refusal of an instance covers its snapshots */
        for (size_t i = 0; i < count; i++) {
            // NOLINTNEXTLINE(clang-analyzer-core.NullDereference): each call has a subject
            if ((rehearsal.subjects[i].purpose == PURPOSE_SNAPSHOT) == (snapshots != 0)) {
                apply_result(&rehearsal.subjects[i], json_array_get(results, i));
            }
        }
    }
    return STATUS_OK;
}

int rehearse_plan(struct migration *run, struct error *err)
{
    bool placing = false;
    for (size_t i = 0; i < run->source.count; i++) {
        placing |= is_rehearsed(run->source.items[i]) && group_is_unplaced(run, run->source.items[i]);
    }
    if (placing && rehearse_once(run, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rehearse_once(run, false, err);
}

/* Handles a container's parts when it starts, stops or reboots, and when the daemon restarts. */
#include "device_check.h"
#include "device_parts.h"
#include "devices.h"
#include "server/agent/registry/registry.h"
#include "server/helpers/init/plan.h"
#include "server/model/instances/id_ranges.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

/* Parts that belong to others must stay out of the record, because devices__ended() removes what is recorded. */
static int check_places(const json_t *parts, struct error *err)
{
    json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        const struct part_kind *kind = parts__kind(part);
        if (kind != NULL && kind->check != NULL && kind->check(part, err) != STATUS_OK) {
            return error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
        }
    }
    return STATUS_OK;
}

static int prepare_parts(const struct part_owner *owner, const json_t *parts, struct error *err)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        const struct part_kind *kind = parts__kind(part);
        if (kind->prepare != NULL && kind->prepare(owner, part, err) != STATUS_OK) {
            return error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
        }
    }
    return STATUS_OK;
}

int devices__begin(struct host *host, const char *key, const struct id_ranges *ids, const struct device_view *view,
                   struct error *err)
{
    const struct part_owner owner = {host, key, 0};
    devices__ended(host, key);
    if (check_places(view->parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *by_start = json_array();
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        json_t *part = json_array_get(view->parts, i);
        const struct part_kind *kind = parts__kind(part);
        covey_assert(kind != NULL);
        if (kind->by_start) {
            json_array_append(by_start, part);
        }
    }
    const bool prepared = prepare_parts(&owner, view->waits ? by_start : view->parts, err) == STATUS_OK;
    json_t *record = json_pack("{s:O, s:o, s:i, s:o, s:o}", "started", view->parts, "now", by_start, "pid", 0, "ids",
                               id_ranges_json(ids), "waiting", device_record__waiting(view));
    json_object_set_new(record, "options", device_record__options(view));
    json_object_set_new(record, "starting", json_true());
    /* The record is written after a failure too, so that devices__ended() finds what was prepared. */
    const bool written = device_record__write(host, key, record, prepared ? err : ERROR_IGNORED) == STATUS_OK;
    json_decref(record);
    return prepared && written ? STATUS_OK : (int)err->code;
}

/* Lets the program of an application begin. Other instances lack the directory. */
static void mark_ready(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, APPLICATION_DIRECTORY "/" APPLICATION_DEVICES_READY);
    if (symlink(".", path) < 0 && errno != ENOENT && errno != EEXIST) {
        log_warn("host.devices", "path=%s errno=%d", path, errno);
    }
    free(path);
}

int devices__started(struct host *host, const char *key, int64_t pid, struct error *err)
{
    const struct part_owner owner = {host, key, pid};
    json_t *record = device_record__read(host, key);
    if (record == NULL) {
        return error_set(err, STATUS_INTERNAL, "The record of the instance's devices is missing");
    }
    json_object_set_new(record, "pid", json_integer(pid));
    json_t *wanted = json_copy(json_object_get(record, "started"));
    int status = parts__change(&owner, record, wanted, err);
    json_decref(wanted);
    crash_point("start:attached");
    if (status == STATUS_OK) {
        status = device_record__write(host, key, record, err);
        device_record__watch(host, key, record);
        hairpin__apply(host, key);
        mark_ready(host, key);
    }
    json_decref(record);
    return status;
}

/* Ends the parts in reverse order, so that each can return what it took from an earlier one. */
static void end_parts(const struct part_owner *owner, const json_t *parts, const json_t *but)
{
    for (size_t i = json_array_size(parts); i > 0; i--) {
        const json_t *part = json_array_get(parts, i - 1);
        const struct part_kind *kind = parts__kind(part);
        if (kind != NULL && kind->ended != NULL && !parts__have(but, part)) {
            kind->ended(owner, part);
        }
    }
}

void devices__ended(struct host *host, const char *key)
{
    const struct part_owner owner = {host, key, 0};
    json_t *record = device_record__read(host, key);
    if (record == NULL) {
        if (device_record__exists(host, key)) {
            log_warn("host.devices", "instance=%s text=\"the record is unreadable, so no device was released\"", key);
        }
        return;
    }
    hotplug__watch(host, key, NULL, false);
    end_parts(&owner, json_object_get(record, "now"), NULL);
    end_parts(&owner, json_object_get(record, "started"), json_object_get(record, "now"));
    json_decref(record);
    device_record__remove(host, key);
}

/* Whether liblxc has just created this interface again as it was at the start. It is then updated, not removed. */
static bool was_recreated(const json_t *present, const json_t *part)
{
    const char *host_name = part_text(part, "host_name");
    const json_t *one = NULL;
    size_t i = 0;
    bool made = false;
    json_array_foreach(present, i, one)
    {
        made = made || (*host_name != '\0' && str_eq(part_text(one, "host_name"), host_name));
    }
    return made;
}

static bool is_starting(const json_t *record)
{
    return json_is_true(json_object_get(record, "starting"));
}

/* After a failure: attaches each missing part that liblxc does not provide, since these are independent. */
static void attach_remaining(const struct part_owner *owner, json_t *started, json_t *present, const json_t *wanted)
{
    for (size_t i = 0; i < json_array_size(wanted); i++) {
        json_t *part = json_array_get(wanted, i);
        const struct part_kind *kind = parts__kind(part);
        if (kind == NULL || kind->by_start || parts__have(present, part)) {
            continue;
        }
        struct error err = ERROR_INIT;
        json_t *extended = json_copy(present);
        json_array_append(extended, part);
        if (parts__go_to(owner, started, present, extended, &err) != STATUS_OK) {
            log_warn("host.devices", "instance=%s text=\"%s\"", owner->key, err.text);
        }
        json_decref(extended);
    }
}

void devices__restore(struct host *host, const char *key, int64_t pid)
{
    const struct part_owner owner = {host, key, pid};
    struct error err = ERROR_INIT;
    json_t *record = device_record__read(host, key), *part = NULL;
    if (record == NULL) {
        return;
    }
    json_t *wanted = json_copy(json_object_get(record, is_starting(record) ? "started" : "now"));
    json_t *present = json_array(), *gone = json_array();
    size_t i = 0;
    json_array_foreach(json_object_get(record, "started"), i, part)
    {
        const struct part_kind *kind = parts__kind(part);
        if (kind != NULL && kind->by_start) {
            json_array_append(present, part);
        }
    }
    json_array_foreach(wanted, i, part)
    {
        if (!was_recreated(present, part)) {
            json_array_append(gone, part);
        }
    }
    end_parts(&owner, gone, present);
    json_decref(gone);
    if (parts__go_to(&owner, json_object_get(record, "started"), present, wanted, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
        attach_remaining(&owner, json_object_get(record, "started"), present, wanted);
    }
    nics__adopt(&owner, present);
    json_object_set_new(record, "now", present);
    device_record__note_missing(record, wanted);
    json_object_set_new(record, "pid", json_integer(pid));
    if (is_starting(record)) {
        json_object_del(record, "starting");
        json_object_del(record, "next");
    }
    if (device_record__write(host, key, record, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
    }
    device_record__watch(host, key, record);
    hairpin__apply(host, key);
    mark_ready(host, key);
    json_decref(wanted);
    json_decref(record);
}

/* ---- after a restart of the daemon ---- */

/* Rolls back a change during which the previous daemon died. It is unknown which parts had changed, so all affected
 * parts are detached, and the earlier ones attached again. */
static void roll_back_change(const struct part_owner *owner, json_t *record)
{
    json_t *before = json_object_get(record, "now");
    json_t *next = json_object_get(record, "next");
    json_t *started = json_object_get(record, "started");
    json_t *present = json_array();
    const json_t *const lists[] = {next, before};
    struct error err = ERROR_INIT;
    for (size_t k = 0; k < 2; k++) {
        for (size_t i = json_array_size(lists[k]); i > 0; i--) { /* inner mounts before outer ones */
            json_t *part = json_array_get(lists[k], i - 1);
            const struct part_kind *kind = parts__kind(part);
            if (parts__stays(part, lists[k], lists[1 - k])) {
                if (lists[k] == before) {
                    json_array_insert(present, 0, part);
                }
                continue;
            }
            if (kind != NULL && kind->detach(owner, part, &err) != STATUS_OK) {
                log_warn("host.devices", "instance=%s text=\"%s\"", owner->key, err.text);
            }
            parts__release(owner, started, part, NULL);
        }
    }
    err = (struct error)ERROR_INIT;
    if (parts__go_to(owner, started, present, before, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", owner->key, err.text);
    }
    json_incref(before);
    json_object_set_new(record, "now", present);
    device_record__note_missing(record, before);
    json_decref(before);
    json_object_del(record, "next");
    if (device_record__write(owner->host, owner->key, record, &err) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", owner->key, err.text);
    }
}

void devices__resume(struct host *host, const char *key, void (*rebooted)(struct host *host, const char *key))
{
    AUTO(host_job_end) struct host_job *job = NULL;
    int64_t pid = 0;
    size_t i = 0;
    if (!device_record__exists(host, key) ||
        host_job_begin(host, (struct host_job_request){.key = key}, &job, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    json_t *record = device_record__read(host, key), *part = NULL; /* only now, because an operation may change it */
    if (record == NULL) {
        return;
    }
    int status = instances__look_init(host, job->instance, &pid);
    const struct part_owner owner = {host, key, pid};
    if (status == INSTANCE_STOPPED) {
        devices__ended(host, key);
    } else if (instances__alive(status) &&
               (is_starting(record) || json_integer_value(json_object_get(record, "pid")) != pid)) {
        rebooted(host, key);
        devices__restore(host, key, pid);
    } else if (instances__alive(status)) {
        if (json_object_get(record, "next") != NULL) {
            roll_back_change(&owner, record);
        }
        nics__adopt(&owner, json_object_get(record, "now"));
        json_array_foreach(json_object_get(record, "now"), i, part)
        {
            const struct part_kind *kind = parts__kind(part);
            struct error err = ERROR_INIT;
            if (kind != NULL && !kind->by_start && kind->attach(&owner, part, &err) != STATUS_OK) {
                log_warn("host.devices", "instance=%s text=\"%s\"", key, err.text);
            }
        }
        device_record__watch(host, key, record);
        hairpin__apply(host, key);
    }
    json_decref(record);
}

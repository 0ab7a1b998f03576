/* The kinds of parts, and the change of a container from one list of parts to another. */
#include "device_parts.h"
#include "nic_addresses.h"
#include "nic_lan.h"
#include "unused_address.h"

enum { KINDS = 13 };
static const struct part_kind *const kinds[KINDS] = {
    &mount_part,    &limit_part,   &node_part,  &tpm_part, &function_part,     &vlan_part,          &nic_part,
    &ovn_port_part, &address_part, &proxy_part, &nat_part, &announcement_part, &unused_address_part};
static const struct part_kind *const *runtime_kinds; /* constant after the daemon's start */

void parts__register(const struct part_kind *const *list)
{
    covey_assert(runtime_kinds == NULL || runtime_kinds == list);
    runtime_kinds = list;
}

const struct part_kind *parts__kind(const json_t *part)
{
    for (size_t i = 0; i < KINDS; i++) {
        covey_assert(kinds[i] != NULL);
        if (str_eq(kinds[i]->name, part_text(part, "kind"))) {
            return kinds[i];
        }
    }
    for (size_t i = 0; runtime_kinds != NULL && runtime_kinds[i] != NULL; i++) {
        if (str_eq(runtime_kinds[i]->name, part_text(part, "kind"))) {
            return runtime_kinds[i];
        }
    }
    return NULL;
}

const char *part_text(const json_t *part, const char *key)
{
    const char *text = json_string_value(json_object_get(part, key));
    return text != NULL ? text : "";
}

bool parts__have(const json_t *parts, const json_t *part)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, one)
    {
        if (json_equal(one, part)) {
            return true;
        }
    }
    return false;
}

bool parts__have_device(const json_t *parts, const char *device)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (str_eq(part_text(json_array_get(parts, i), "device"), device)) {
            return true;
        }
    }
    return false;
}

/* Returns the wanted part that replaces this one, unless it is already attached. */
static json_t *find_successor(const json_t *wanted, const json_t *present, const json_t *part)
{
    json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(wanted, i, one)
    {
        if (str_eq(part_text(one, "device"), part_text(part, "device")) &&
            str_eq(part_text(one, "kind"), part_text(part, "kind")) && !parts__have(present, one)) {
            return one;
        }
    }
    return NULL;
}

bool parts__stays(const json_t *part, const json_t *from, const json_t *to)
{
    return parts__have(to, part) && !mount_places__is_displaced(part, from, to);
}

static bool is_released_with(const json_t *started, const json_t *part)
{
    const struct part_kind *kind = parts__kind(part);
    if (kind == NULL || parts__kind(started) != kind) {
        return false;
    }
    if (kind == &mount_part) { /* the monitor drops all its mounts of this source */
        return str_eq(part_text(started, "source"), part_text(part, "source"));
    }
    return kind == &nic_part ? str_eq(part_text(started, "device"), part_text(part, "device"))
                             : json_equal(started, part) != 0;
}

void parts__release(const struct part_owner *owner, json_t *started, const json_t *part, const json_t *successor)
{
    for (size_t i = 0; i < json_array_size(started); i++) {
        if (!is_released_with(json_array_get(started, i), part)) {
            continue;
        }
        const struct part_kind *kind = parts__kind(part);
        json_t *copy = json_copy(json_array_get(started, i)); /* other lists share the original */
        if (json_object_get(copy, "released") == NULL) {
            json_object_set(copy, "released", json_array_get(started, i));
        }
        if (kind->release != NULL) {
            kind->release(owner, copy, successor);
        }
        json_array_set_new(started, i, copy);
    }
}

/* Clears the "released" mark of a part from the start that is attached again. Mounts and nodes keep the mark, because
 * the monitor has dropped its own. */
static void clear_released(const struct part_owner *owner, json_t *started, json_t *part)
{
    const struct part_kind *kind = parts__kind(part);
    for (size_t i = 0; i < json_array_size(started) && kind != &mount_part && kind != &node_part; i++) {
        if (!json_equal(json_object_get(json_array_get(started, i), "released"), part)) {
            continue;
        }
        if (kind->release != NULL) { /* as if the part had been changed into itself */
            json_t *copy = json_copy(part);
            kind->release(owner, copy, part);
            json_decref(copy);
        }
        json_array_set(started, i, part);
    }
}

/* Detaches the part at `index` of `present`, or changes it in place into its successor. */
static int remove_part(const struct part_owner *owner, json_t *started, json_t *present, size_t index,
                       const json_t *wanted, struct error *err)
{
    const json_t *part = json_array_get(present, index);
    const struct part_kind *kind = parts__kind(part);
    json_t *next = find_successor(wanted, present, part);
    bool changed = false;
    if (next != NULL && kind != NULL && kind->change != NULL &&
        kind->change(owner, part, next, &changed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (changed) {
        parts__release(owner, started, part, next);
        clear_released(owner, started, next);
        json_array_set(present, index, next);
        return STATUS_OK;
    }
    if (kind != NULL && kind->detach(owner, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    parts__release(owner, started, part, NULL);
    json_array_remove(present, index);
    return STATUS_OK;
}

int parts__go_to(const struct part_owner *owner, json_t *started, json_t *present, const json_t *wanted,
                 struct error *err)
{
    json_t *before = json_copy(present);
    json_t *part = NULL;
    size_t i = 0;
    for (size_t left = json_array_size(present); left > 0; left--) {
        if (!parts__stays(json_array_get(present, left - 1), before, wanted) &&
            remove_part(owner, started, present, left - 1, wanted, err) != STATUS_OK) {
            json_decref(before);
            return (int)err->code;
        }
    }
    json_decref(before);
    json_array_foreach(wanted, i, part)
    {
        const struct part_kind *kind = parts__kind(part);
        if (parts__have(present, part) || kind == NULL) {
            continue;
        }
        if (kind->attach(owner, part, err) != STATUS_OK) {
            return error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
        }
        clear_released(owner, started, part);
        json_array_append(present, part);
    }
    return STATUS_OK;
}

static bool same_parts(const json_t *a, const json_t *b)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(a, i, part)
    {
        if (!parts__have(b, part)) {
            return false;
        }
    }
    return json_array_size(a) == json_array_size(b);
}

int parts__change(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err)
{
    json_t *before = json_object_get(record, "now");
    json_t *started = json_object_get(record, "started");
    if (mount_places__check_change(before, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *present = json_copy(before);
    struct error why = ERROR_INIT, undone = ERROR_INIT;
    int status = STATUS_OK;
    if (!same_parts(before, wanted)) { /* after a crash, the next daemon finds "next" and rolls the change back */
        json_object_set_new(record, "next", json_copy((json_t *)wanted));
        status = device_record__write(owner->host, owner->key, record, &why);
        json_object_del(record, "next");
    }
    if (status == STATUS_OK) {
        status = parts__go_to(owner, started, present, wanted, &why);
    }
    if (status != STATUS_OK && parts__go_to(owner, started, present, before, &undone) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", owner->key, undone.text);
    }
    json_incref(before);
    json_object_set_new(record, "now", present);
    if (undone.code != STATUS_OK) {
        device_record__note_missing(record, before);
    }
    json_decref(before);
    if (status != STATUS_OK) {
        *err = why;
    } else {
        json_object_del(record, "starting");
    }
    return status;
}

/* See answers.h. */
#include "answers.h"

#include "proto/core/url.h"
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

enum {
    SYSTEM_ID_BYTES_MAX = 64,
    QUOTED_BYTES_MAX = 400,
    KEY_PART_BYTES_MIN = 4, /* a shorter text occurs in any sentence */
};

static json_t *parse(const struct maas_answer *answer)
{
    return json_loadb(answer->body, answer->length, 0, NULL);
}

/* Releases `json`. */
static int verdict(json_t *json, bool valid, const char *expected, struct error *err)
{
    json_decref(json);
    return valid ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "The answer of MAAS is not %s", expected);
}

/* "" if the field is not a string. */
static const char *text_in(const json_t *object, const char *key, struct arena *arena)
{
    const char *text = json_string_value(json_object_get(object, key));
    return arena_strdup(arena, text != NULL ? text : "");
}

/* 0 if the field is missing. */
static int64_t id_of(const json_t *object)
{
    return json_integer_value(json_object_get(object, "id"));
}

static bool is_system_id(const char *text)
{
    const size_t length = strlen(text);
    return length > 0 && length <= SYSTEM_ID_BYTES_MAX && strspn(text, ALPHANUMERIC "-_") == length;
}

int maas_read_version(const struct maas_answer *answer, struct error *err)
{
    json_t *json = parse(answer);
    return verdict(json, json_is_array(json_object_get(json, "capabilities")), "that of API version 2.0", err);
}

int maas_read_machine(const struct maas_answer *answer, struct maas_machine *out, struct arena *arena,
                      struct error *err)
{
    json_t *json = parse(answer);
    if (json_is_array(json) && json_array_size(json) != 1) {
        json_decref(json);
        return error_set(err, STATUS_NOT_FOUND, "Couldn't find the specified machine");
    }
    const json_t *machine = json_array_get(json, 0);
    const char *dot = strchr(text_in(machine, "fqdn", arena), '.');
    *out = (struct maas_machine){text_in(machine, "system_id", arena), dot != NULL ? dot + 1 : ""};
    return verdict(json, is_system_id(out->system_id) && out->domain[0] != '\0', "a list of machines", err);
}

int maas_read_subnets(const struct maas_answer *answer, struct maas_subnet **out, size_t *count, struct arena *arena,
                      struct error *err)
{
    json_t *json = parse(answer);
    bool valid = json_is_array(json);
    *out = NULL;
    *count = 0;
    for (size_t i = 0; valid && i < json_array_size(json); i++) {
        const json_t *subnets = json_object_get(json_array_get(json, i), "subnets");
        valid = json_is_array(subnets);
        for (size_t k = 0; valid && k < json_array_size(subnets); k++) {
            const json_t *item = json_array_get(subnets, k);
            const struct maas_subnet subnet = {id_of(item), id_of(json_object_get(item, "vlan")),
                                               text_in(item, "name", arena), text_in(item, "cidr", arena)};
            valid = subnet.id > 0 && subnet.cidr[0] != '\0';
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = subnet;
        }
    }
    return verdict(json, valid, "a list of spaces", err);
}

static bool read_interface(const json_t *json, struct maas_interface *out, struct arena *arena)
{
    const json_t *links = json_object_get(json, "links");
    *out = (struct maas_interface){.id = id_of(json),
                                   .vlan = id_of(json_object_get(json, "vlan")),
                                   .name = text_in(json, "name", arena),
                                   .hwaddr = text_in(json, "mac_address", arena),
                                   .links = arena_alloc(arena, (json_array_size(links) + 1) * sizeof *out->links)};
    for (size_t i = 0; i < json_array_size(links); i++) {
        const json_t *link = json_array_get(links, i);
        if (id_of(link) <= 0) {
            return false;
        }
        out->links[out->link_count++] =
            (struct maas_link){id_of(link), id_of(json_object_get(link, "subnet")), text_in(link, "ip_address", arena)};
    }
    return out->id > 0 && json_is_array(links);
}

int maas_read_interface(const struct maas_answer *answer, struct maas_interface *out, struct arena *arena,
                        struct error *err)
{
    json_t *json = parse(answer);
    return verdict(json, read_interface(json, out, arena), "an interface", err);
}

static bool read_device(const json_t *json, struct maas_device *out, struct arena *arena)
{
    const json_t *interfaces = json_object_get(json, "interface_set");
    *out = (struct maas_device){.system_id = text_in(json, "system_id", arena),
                                .fqdn = text_in(json, "fqdn", arena),
                                .parent = text_in(json, "parent", arena),
                                .interface_count = json_array_size(interfaces)};
    out->interfaces = arena_alloc(arena, (out->interface_count + 1) * sizeof *out->interfaces);
    for (size_t i = 0; i < out->interface_count; i++) {
        if (!read_interface(json_array_get(interfaces, i), &out->interfaces[i], arena)) {
            return false;
        }
    }
    return is_system_id(out->system_id) && json_is_array(interfaces);
}

int maas_read_device(const struct maas_answer *answer, struct maas_device *out, struct arena *arena, struct error *err)
{
    json_t *json = parse(answer);
    return verdict(json, read_device(json, out, arena), "a device", err);
}

int maas_read_device_list(const struct maas_answer *answer, struct maas_device **out, size_t *count,
                          struct arena *arena, struct error *err)
{
    json_t *json = parse(answer);
    bool valid = json_is_array(json);
    *out = NULL;
    *count = 0;
    for (size_t i = 0; valid && i < json_array_size(json); i++) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        valid = read_device(json_array_get(json, i), &(*out)[(*count)++], arena);
    }
    return verdict(json, valid, "a list of devices", err);
}

int maas_read_devices(const struct maas_answer *answer, const char *hwaddr, struct maas_device *out,
                      struct arena *arena, struct error *err)
{
    struct maas_device *devices = NULL;
    size_t count = 0;
    *out = (struct maas_device){0};
    if (maas_read_device_list(answer, &devices, &count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < devices[i].interface_count; k++) {
            if (strcasecmp(devices[i].interfaces[k].hwaddr, hwaddr) == 0) {
                *out = devices[i];
            }
        }
    }
    return STATUS_OK;
}

void maas_add_key_part(struct buf *out, const char *part)
{
    char *text = xasprintf("%.*s", (int)strcspn(part, ":"), part);
    url_escape(out, text);
    free(text);
}

static bool contains(const struct maas_answer *answer, const char *text, size_t length)
{
    return length >= KEY_PART_BYTES_MIN && memmem(answer->body, answer->length, text, length) != NULL;
}

/* MAAS and proxies may repeat the Authorization header in an error. */
static bool reveals_key(const struct maas_answer *answer, const char *api_key)
{
    bool found = contains(answer, "oauth_signature=", strlen("oauth_signature="));
    for (const char *part = api_key; !found && *part != '\0'; part += strspn(part, ":")) {
        const size_t length = strcspn(part, ":");
        struct buf escaped = {0};
        maas_add_key_part(&escaped, part);
        found = contains(answer, part, length) || contains(answer, escaped.data, escaped.len);
        buf_free(&escaped);
        part += length;
    }
    return found;
}

int maas_read_failure(const struct maas_answer *answer, const char *api_key, struct error *err)
{
    enum { BAD_REQUEST = 400, FORBIDDEN = 403, NOT_FOUND = 404, CONFLICT = 409 };
    const bool refused = answer->status == BAD_REQUEST || answer->status == FORBIDDEN || answer->status == CONFLICT;
    const enum status code = answer->status == NOT_FOUND ? STATUS_NOT_FOUND
                             : refused                   ? STATUS_FAILED_PRECONDITION
                                                         : STATUS_UNAVAILABLE;
    const char *hint =
        answer->status == FORBIDDEN
            ? "; maas.api.key must be the key of an administrator, or of the owner of the machines and devices"
            : "";
    if (answer->length == 0 || reveals_key(answer, api_key)) {
        return error_set(err, code, "MAAS answered with HTTP status %d%s", answer->status, hint);
    }
    char quoted[QUOTED_BYTES_MAX + 1] = "";
    for (size_t i = 0; i < answer->length && i < QUOTED_BYTES_MAX; i++) {
        const char c = answer->body[i];
        quoted[i] = (char)(c >= ' ' && c <= '~' ? c : ' ');
    }
    return error_set(err, code, "MAAS answered with HTTP status %d (%s)%s", answer->status, quoted, hint);
}

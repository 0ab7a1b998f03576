/* See pool_health.h. */
#include "pool_health.h"

#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include <stdcountof.h>

static json_t *describe_device(const json_t *device)
{
    static const char *const counters[][2] = {
        {"read_errors", "read"}, {"write_errors", "write"}, {"checksum_errors", "checksum"}};
    const char *layer = json_text(device, "layer"), *path = json_text(device, "path");
    const char *serial = json_text(device, "serial"), *detail = json_text(device, "detail");
    struct buf text = {0};
    buf_printf(&text, "%s (%s%s%s) %s", str_empty(path) ? "a device" : path, layer,
               str_empty(serial) ? "" : ", serial ", serial, str_empty(detail) ? "is ok" : detail);
    for (size_t i = 0; i < countof(counters); i++) {
        const json_int_t count = json_integer_value(json_object_get(device, counters[i][0]));
        if (count > 0) {
            buf_printf(&text, "; %lld %s error%s", (long long)count, counters[i][1], count == 1 ? "" : "s");
        }
    }
    json_t *line = json_string(text.data);
    buf_free(&text);
    return line;
}

static json_t *describe_scrub(const json_t *scrub)
{
    char date[CLI_SHORT_TIME_SIZE];
    if (str_eq(json_text(scrub, "state"), "none")) {
        return json_string("none");
    }
    cli_minute_time(json_text(scrub, "date"), date);
    return json_sprintf("%s, %s, started by %s; %lld errors repaired, %lld not repaired", json_text(scrub, "state"),
                        date, json_is_true(json_object_get(scrub, "by_covey")) ? "covey" : "the host",
                        (long long)json_integer_value(json_object_get(scrub, "repaired_errors")),
                        (long long)json_integer_value(json_object_get(scrub, "unrepaired_errors")));
}

static json_t *describe_member(const json_t *health)
{
    const json_t *devices = json_object_get(health, "devices"), *scrub = json_object_get(health, "scrub");
    json_t *out = json_pack("{s:s}", "state", json_text(health, "state")), *lines = json_array();
    if (!str_empty(json_text(health, "error"))) {
        json_object_set(out, "not checked", json_object_get(health, "error"));
    }
    if (!str_empty(json_text(health, "damage"))) {
        json_object_set(out, "damage", json_object_get(health, "damage"));
    }
    for (size_t i = 0; i < json_array_size(devices); i++) {
        json_array_append_new(lines, describe_device(json_array_get(devices, i)));
    }
    json_object_set_new(out, "devices", lines);
    if (json_is_object(scrub)) {
        json_object_set_new(out, "last scrub", describe_scrub(scrub));
    }
    if (str_eq(json_text(health, "state"), "degraded") || str_eq(json_text(health, "state"), "damaged")) {
        json_object_set_new(out, "advice", json_string("covey doctor"));
    }
    return out;
}

void pool_health_add(struct cli *cli, struct covey_client *client, const json_t *pool, json_t *shown)
{
    struct error why = ERROR_INIT;
    json_t *reply = NULL;
    if (cli_is_stock(cli)) {
        return;
    }
    if (cli_call(cli, client, "DiskHealth/GetStoragePoolHealth", json_pack("{s:s}", "name", json_text(pool, "name")),
                 &reply, &why) != STATUS_OK) {
        if (why.code != STATUS_PERMISSION_DENIED && why.code != STATUS_NOT_FOUND) {
            json_object_set_new(shown, "health", json_sprintf("unknown: %s", why.text));
        }
        return;
    }
    const json_t *members = json_object_get(reply, "members");
    const char *only = json_array_size(members) == 1 ? json_text(json_array_get(members, 0), "location") : "";
    if (str_eq(only, "none")) { /* a server that is not clustered */
        json_object_set_new(shown, "health", describe_member(json_array_get(members, 0)));
    } else if (json_array_size(members) > 0) {
        json_t *all = json_object();
        for (size_t i = 0; i < json_array_size(members); i++) {
            const json_t *health = json_array_get(members, i);
            json_object_set_new(all, json_text(health, "location"), describe_member(health));
        }
        json_object_set_new(shown, "health", all);
    }
    json_decref(reply);
}

/* The dry run of a cluster's restore: it records its requests instead of sending them, and the server rehearses
 * them all on a copy of its database. See restore.h. */
#include "client/cli/commands/copies/restore.h"

#include "client/cli/commands/copies/recover.h"
#include "client/cli/core/terminal.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* The others only replace descriptions, lists of members, DNS data or the server's settings. */
static bool can_rehearse(const char *method)
{
    static const char *const others[] = {"UpdateClusterGroup", "UpdateNetworkZone", "UpdateNetworkZoneRecord",
                                         "UpdateServer"};
    for (size_t i = 0; i < countof(others); i++) {
        if (str_eq(others[i], method)) {
            return false;
        }
    }
    return true;
}

void restore_record(struct restore *run, const char *method, json_t *request)
{
    const char *bare = strchr(method, '/') + 1;
    restore_own(run, request);
    if (!can_rehearse(bare)) {
        return;
    }
    char *text = json_dumps(request, JSON_COMPACT);
    json_array_append_new(run->calls, json_pack("{s:s, s:s}", "method", bare, "request", text));
    json_array_append_new(run->call_labels, json_string(run->label));
    free(text);
}

static void report_result(struct restore *run, const json_t *call, const char *label, const json_t *result)
{
    const int code = (int)json_integer_value(json_object_get(result, "code"));
    if (code == STATUS_NOT_FOUND && str_prefix(label, "identity tls/")) {
        if (str_eq(json_text(call, "method"), "ExtendIdentity")) {
            restore_warn_untrusted(label);
        }
    } else if (code != STATUS_OK &&
               !(code == STATUS_ALREADY_EXISTS && str_eq(json_text(call, "method"), "CreateNetwork"))) {
        line_fprintf(stderr, "Would fail: %s: %s\n", label, json_text(result, "error"));
        run->failures++;
    }
    const json_t *metadata = restore_own(run, json_loads(json_text(result, "metadata"), 0, NULL)), *note = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(json_object_get(metadata, "plan"), "notes"), i, note)
    {
        restore_note(run, label, note, NOTE_OF_RECOVERY);
    }
}

int restore_rehearse(struct restore *run, struct error *err)
{
    json_t *response = NULL, *result = NULL;
    size_t i = 0;
    if (recover_call(run->client, "Rehearsals/Rehearse", json_pack("{s:O}", "calls", run->calls), &response, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    json_array_foreach(json_object_get(restore_own(run, response), "results"), i, result)
    {
        report_result(run, json_array_get(run->calls, i), json_string_value(json_array_get(run->call_labels, i)),
                      result);
    }
    return STATUS_OK;
}

/* See server_version.h. */
#include "server_version.h"

#include "covey/v1/server.pb-c.h"
#include <stdcountof.h>
#include <string.h>

#define FIRST_VERSION "0.6"

/* The requests for which the preceding release would give another result: it ignores the field, or lacks the guard for
 * the data that the request replaces. A switch that only permits what that release does without it needs no row. Each
 * release empties the table. */
static const struct changed_request {
    const char *request, *field; /* it concerns the requests in which this field is set */
    const char *difference;
} changed_requests[] = {
    {"covey.v1.UpdateBackupTargetRequest", "forget_retired_keys", "would ignore forget_retired_keys"},
    {"covey.v1.CreateInstanceRequest", "source.refresh", "would refresh any target"},
    {"covey.v1.CreateStorageVolumeRequest", "source.refresh", "would refresh any target"},
    {"covey.v1.RebuildInstanceRequest", "name", "would rebuild a protected instance too"},
    {"covey.v1.UpdateInstanceRequest", "restore", "would roll back a protected instance too"},
    {"covey.v1.UpdateStorageVolumeRequest", "restore", "would roll back the volume of a protected instance too"},
};

static const struct changed_request *find_change(const ProtobufCMessage *request)
{
    for (size_t i = 0; request != NULL && i < countof(changed_requests); i++) {
        const struct changed_request *row = &changed_requests[i];
        if (str_eq(request->descriptor->name, row->request) &&
            (codec_get_int(request, row->field) != 0 || !str_empty(codec_get_string(request, row->field)))) {
            return row;
        }
    }
    return NULL;
}

int server_version_check(struct covey_client *client, const ProtobufCMessage *request, struct arena *arena,
                         struct error *err)
{
    const struct changed_request *change = find_change(request);
    if (change == NULL) {
        return STATUS_OK;
    }
    Covey__V1__GetServerRequest question = COVEY__V1__GET_SERVER_REQUEST__INIT;
    ProtobufCMessage *server = NULL;
    question.with_covey_version = true;
    if (client_call_message(client, registry_method_by_name("covey.v1.Server", "GetServer"), &question.base, &server,
                            arena, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The server hides its version from an untrusted client, and refuses that client's request itself. */
    const char *version = codec_get_string(server, "environment.covey_version");
    if (!str_eq(codec_get_string(server, "auth"), "trusted") || strverscmp(version, FIRST_VERSION) >= 0) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                  "The server runs covey %s, which %s, so upgrade all members to " FIRST_VERSION " first", version,
                  change->difference);
    return error_field(err, "%s", change->field);
}

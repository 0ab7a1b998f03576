/* See server_version.h. */
#include "server_version.h"

#include "covey/v1/server.pb-c.h"
#include <stdcountof.h>
#include <string.h>

#define FIRST_VERSION "0.6"

/* The numbers and switches that the preceding release lacks. A switch that only permits what that release does without
 * it needs no row. Each release empties the table. */
static const struct new_field {
    const char *request, *name;
} new_fields[] = {
    {"covey.v1.UpdateBackupTargetRequest", "forget_retired_keys"},
};

static const char *find_new_field(const ProtobufCMessage *request)
{
    for (size_t i = 0; request != NULL && i < countof(new_fields); i++) {
        if (str_eq(request->descriptor->name, new_fields[i].request) &&
            codec_get_int(request, new_fields[i].name) != 0) {
            return new_fields[i].name;
        }
    }
    return NULL;
}

int server_version_check(struct covey_client *client, const ProtobufCMessage *request, struct arena *arena,
                         struct error *err)
{
    const char *field = find_new_field(request);
    if (field == NULL) {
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
                  "The server runs covey %s, which would ignore %s, so upgrade all members to " FIRST_VERSION " first",
                  version, field);
    return error_field(err, "%s", field);
}

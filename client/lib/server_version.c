/* See server_version.h. */
#include "server_version.h"

#include "covey/v1/options.pb-c.h"
#include "covey/v1/server.pb-c.h"
#include <string.h>

static bool concerns(const Covey__V1__ChangedResult *change, const ProtobufCMessage *request)
{
    const char *text = codec_get_string(request, change->field);
    return !str_empty(change->value) ? str_eq(text, change->value)
                                     : !str_empty(text) || codec_get_int(request, change->field) != 0;
}

int server_version_check(struct covey_client *client, const struct method *method, const ProtobufCMessage *request,
                         struct arena *arena, struct error *err)
{
    const Covey__V1__ChangedResult *change = NULL;
    for (size_t i = 0; request != NULL && change == NULL && i < method->changed_count; i++) {
        change = concerns(method->changed[i], request) ? method->changed[i] : NULL;
    }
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
    if (!str_eq(codec_get_string(server, "auth"), "trusted") || strverscmp(version, change->since) >= 0) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                  "The server's version of covey %s, so upgrade all members to %s first", change->earlier,
                  change->since);
    return error_field(err, "%s", change->field);
}

/* Requests to the supervisor of a running machine. See qemu.h. */
#include "proto/core/program.h"
#include "qemu.h"
#include "server/agent/system/step.h"
#include "server/model/machines/machine_time.h"
#include <stdlib.h>

int qemu__call(const struct host *host, const char *key, json_t *request, int fd, int64_t timeout_ms, json_t **out,
               struct error *err)
{
    const struct control_message message = {request, {fd}, fd >= 0 ? 1 : 0};
    struct control_message answer;
    char *directory = runtime_directory(host, key);
    const int status = control_call(directory, &message, timeout_ms * host_patience, &answer, err);
    if (out != NULL) {
        *out = json_incref(answer.body);
    }
    control_message_clear(&answer);
    free(directory);
    json_decref(request);
    return status;
}

static json_t *describe_command(const char *execute, json_t *arguments)
{
    return json_pack("{s:s, s:s, s:o*}", "command", "qmp", "execute", execute, "arguments", arguments);
}

static int call_monitor(const struct host *host, const char *key, json_t *request, int fd, int64_t timeout_ms,
                        json_t **result, struct error *err)
{
    json_t *answer = NULL;
    const int status = qemu__call(host, key, request, fd, timeout_ms, &answer, err);
    if (result != NULL) {
        *result = json_incref(json_object_get(answer, "result"));
    }
    json_decref(answer);
    return status;
}

int qemu__qmp(const struct host *host, const char *key, const char *execute, json_t *arguments, int fd, json_t **result,
              struct error *err)
{
    return call_monitor(host, key, describe_command(execute, arguments), fd, QEMU_CALL_MS_MAX, result, err);
}

int qemu__qmp_with_memory(const struct host *host, const char *key, const char *execute, json_t *arguments,
                          int64_t memory_bytes, json_t **result, struct error *err)
{
    return call_monitor(host, key, describe_command(execute, arguments), -1,
                        QEMU_CALL_MS_MAX + machine_memory_ms(memory_bytes), result, err);
}

char *qemu__helper(struct error *err)
{
    return program_find("covey-machine", err);
}

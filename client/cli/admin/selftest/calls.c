/* Operations and guests' commands with the selftest's time limits, and the interruption that ends waits. */
#include "selftest.h"

#include "covey/v1/instance.pb-c.h"
#include "proto/core/cleanup.h"
#include <poll.h>
#include <string.h>

enum {
    PAUSE_MS = 500,
    OUTPUT_BYTES_MAX = 64 << 10, /* the scripts print a few lines */
};

static atomic_int interruption;

void selftest__interrupt(int reason)
{
    int none = 0;
    atomic_compare_exchange_strong(&interruption, &none, reason);
}

int selftest__interruption(void)
{
    return atomic_load(&interruption);
}

bool selftest__pause(int64_t deadline_ms)
{
    if (selftest__interruption() != 0 || time_mono_ms() >= deadline_ms) {
        return false;
    }
    poll(NULL, 0, PAUSE_MS);
    return true;
}

void selftest__release_json(json_t **value)
{
    json_decref(*value);
}

static bool is_uninterrupted(const json_t *operation, void *ud)
{
    return selftest__interruption() == 0;
}

int selftest__wait(const struct selftest *test, const json_t *operation, bool interruptible, json_t **final,
                   struct error *err)
{
    return client_wait(test->client, json_text(operation, "id"), test->step_ms, interruptible ? is_uninterrupted : NULL,
                       NULL, final, err);
}

int selftest__operate(const struct selftest *test, const char *method, json_t *request, bool interruptible,
                      struct error *err)
{
    AUTO(selftest__release_json) json_t *response = NULL;
    const struct covey_options options = {.timeout_ms = test->step_ms};
    const int status = client_call_options(test->client, method, request, &response, NULL, &options, err);
    if (status != STATUS_OK) {
        return status;
    }
    const json_t *wrapped = json_object_get(response, "operation"); /* UpdateInstanceResponse */
    return selftest__wait(test, wrapped != NULL ? wrapped : response, interruptible, NULL, err);
}

static const char *trim_output(struct buf *text, struct arena *arena)
{
    while (text->len > 0 && text->data[text->len - 1] == '\n') {
        text->len--;
    }
    return text->len > 0 ? arena_strndup(arena, text->data, text->len) : "";
}

static void add_output(struct buf *text, ProtobufCBinaryData part)
{
    if (part.len > 0) {
        buf_add(text, part.data, part.len);
    }
}

static int read_command(struct covey_stream *stream, struct arena *arena, const char **output, struct error *err)
{
    AUTO(buf_free) struct buf out = {0}, messages = {0};
    while (out.len + messages.len <= OUTPUT_BYTES_MAX) {
        ProtobufCMessage *message = NULL;
        const int status = client_stream_receive(stream, &message, err);
        if (status != STATUS_OK) {
            const int final = client_stream_status(stream, err);
            return final != STATUS_OK ? final : error_set(err, STATUS_INTERNAL, "The command has no exit status");
        }
        const Covey__V1__RunCommandResponse *part = (const Covey__V1__RunCommandResponse *)message;
        add_output(&out, part->stdout);
        add_output(&messages, part->stderr);
        if (part->_exit_status_case == COVEY__V1__RUN_COMMAND_RESPONSE___EXIT_STATUS__NOT_SET) {
            continue;
        }
        *output = trim_output(&out, arena);
        if (part->exit_status == 0) {
            return STATUS_OK;
        }
        const char *cause = messages.len > 0 ? trim_output(&messages, arena) : part->error;
        return !str_empty(cause) ? error_set(err, STATUS_FAILED_PRECONDITION, "%s", cause)
                                 : error_set(err, STATUS_FAILED_PRECONDITION, "A command has exited with status %lld",
                                             (long long)part->exit_status);
    }
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "A command has printed more than %d bytes", OUTPUT_BYTES_MAX);
}

int selftest__run_script(struct selftest_guest *guest, const char *script, const char *argument, const char **output,
                         struct error *err)
{
    const struct selftest *test = guest->test;
    struct covey_stream *stream = NULL;
    *output = "";
    int status = client_stream_open(test->client, "Instances/RunCommand", NULL, test->step_ms, &stream, err);
    if (status != STATUS_OK) {
        return status;
    }
    /* If the request cannot be sent, the call's status has the reason. */
    (void)client_stream_send(stream,
                             json_pack("{s:s, s:s, s:[s, s, s, s, s], s:b}", "name", guest->name, "project",
                                       test->project, "command", "/bin/sh", "-ec", script, "sh", argument,
                                       "close_stdin", true),
                             ERROR_IGNORED);
    status = read_command(stream, &guest->arena, output, err);
    covey_stream_free(stream);
    return status;
}

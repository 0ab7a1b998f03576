/* What a guest can send on the port of qemu-guest-agent. The first byte gives the size of the pieces in which it
 * arrives. */
#include "fuzz.h"
#include "server/helpers/machine/control.h"
#include "server/helpers/machine/guest_reports.h"
#include "server/helpers/machine/qemu_agent_input.h"

enum { NUMBER = 7 };

static void check_state(const json_t *result)
{
    json_t *state = guest_reports__qemu_state(result);
    char *text = json_dumps(state, JSON_COMPACT);
    must(text != NULL && strlen(text) <= CONTROL_BYTES_MAX && json_object_size(state) == 1);
    const char *name = NULL;
    const json_t *interface = NULL;
    json_object_foreach(json_object_get(state, "network"), name, interface)
    {
        must(*name != '\0' && strpbrk(name, "\n\r\x1b") == NULL);
        must(json_object_size(json_object_get(interface, "counters")) == 8);
    }
    free(text);
    json_decref(state);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct qemu_agent_input input = {.number = NUMBER};
    struct error err = ERROR_INIT;
    json_t *result = NULL;
    enum qemu_agent_step step = QEMU_AGENT_INCOMPLETE;
    for (size_t at = 1; at < len && step != QEMU_AGENT_ANSWERED; at += (size_t)data[0] + 1) {
        const size_t size = len - at <= data[0] ? len - at : (size_t)data[0] + 1;
        step = qemu_agent_input__add(&input, (const char *)data + at, size, &result, &err);
        must(input.line.len <= QEMU_AGENT_ANSWER_BYTES_MAX);
    }
    if (step == QEMU_AGENT_ANSWERED) {
        must(input.synchronized && (result == NULL) == (err.code != STATUS_OK));
        must(strpbrk(err.text, "\n\r\x1b") == NULL);
        check_state(result);
    }
    json_decref(result);
    buf_free(&input.line);
    return 0;
}

/* See qemu_agent_input.h. */
#include "qemu_agent_input.h"

#include "guest_reports.h"
#include <string.h>

enum { GREETING_BYTES_MAX = 128 };

static bool is_greeting(const struct qemu_agent_input *input)
{
    json_t *message = input->line.len > 0 ? json_loadb(input->line.data, input->line.len, 0, NULL) : NULL;
    const json_t *number = json_object_get(message, "return");
    const bool matches = json_is_integer(number) && json_integer_value(number) == input->number;
    json_decref(message);
    return matches;
}

static bool synchronize(struct qemu_agent_input *input, const char *data, size_t size)
{
    for (size_t i = 0; i < size && !input->synchronized; i++) {
        if (input->delimited && data[i] != QEMU_AGENT_DELIMITER[0] && data[i] != '\n' &&
            input->line.len < GREETING_BYTES_MAX) {
            buf_add(&input->line, &data[i], 1);
            continue;
        }
        input->synchronized = input->delimited && data[i] == '\n' && is_greeting(input);
        input->delimited = data[i] == QEMU_AGENT_DELIMITER[0];
        input->line.len = 0;
    }
    return input->synchronized;
}

static json_t *read_answer(const struct buf *line, struct error *err)
{
    json_t *message = json_loadb(line->data, line->len, 0, NULL);
    if (message == NULL) { /* counters may exceed the range of a signed integer */
        message = json_loadb(line->data, line->len, JSON_DECODE_INT_AS_REAL, NULL);
    }
    json_t *result = json_incref(json_object_get(message, "return"));
    const json_t *failure = json_object_get(message, "error");
    if (result == NULL && failure != NULL) {
        json_t *text = guest_reports__text(json_object_get(failure, "desc"));
        error_set(err, STATUS_FAILED_PRECONDITION, "qemu-guest-agent: %s",
                  json_string_length(text) > 0 ? json_string_value(text) : "no reason given");
        json_decref(text);
    } else if (result == NULL) {
        error_set(err, STATUS_INTERNAL, "qemu-guest-agent sent an invalid answer");
    }
    json_decref(message);
    return result;
}

enum qemu_agent_step qemu_agent_input__add(struct qemu_agent_input *input, const char *data, size_t size,
                                           json_t **result, struct error *err)
{
    *result = NULL;
    if (!input->synchronized) {
        return synchronize(input, data, size) ? QEMU_AGENT_SYNCHRONIZED : QEMU_AGENT_INCOMPLETE;
    }
    const char *end = memchr(data, '\n', size);
    const size_t length = end != NULL ? (size_t)(end - data) + 1 : size;
    if (input->line.len + length > QEMU_AGENT_ANSWER_BYTES_MAX) {
        error_set(err, STATUS_INTERNAL, "qemu-guest-agent sent an answer of more than %d bytes",
                  QEMU_AGENT_ANSWER_BYTES_MAX);
        return QEMU_AGENT_ANSWERED;
    }
    buf_add(&input->line, data, length);
    if (end == NULL) {
        return QEMU_AGENT_INCOMPLETE;
    }
    *result = read_answer(&input->line, err);
    return QEMU_AGENT_ANSWERED;
}

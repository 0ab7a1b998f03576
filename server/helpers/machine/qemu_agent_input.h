/* Finds the answer to one command in the bytes that qemu-guest-agent sends. The port may still hold answers to earlier
 * commands, or parts of them, so each command follows a `guest-sync-delimited`, whose answer begins with the byte 0xff
 * and repeats a number. Pure. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_QEMU_AGENT_INPUT_H
#define COVEY_SERVER_HELPERS_MACHINE_QEMU_AGENT_INPUT_H

#include "proto/core/core.h"
#include <jansson.h>

#define QEMU_AGENT_DELIMITER "\xff"
enum { QEMU_AGENT_ANSWER_BYTES_MAX = 512 << 10 };

/* Set `number`, and free `line` afterwards. */
struct qemu_agent_input {
    int64_t number;
    bool delimited; /* the line follows the delimiter */
    bool synchronized;
    struct buf line;
};

enum qemu_agent_step {
    QEMU_AGENT_INCOMPLETE,
    QEMU_AGENT_SYNCHRONIZED, /* the command can be sent */
    QEMU_AGENT_ANSWERED,     /* either *result is set, which the caller releases, or the error */
};

/* Drops the bytes that follow a completed step. An error of the agent is FAILED_PRECONDITION. */
enum qemu_agent_step qemu_agent_input__add(struct qemu_agent_input *input, const char *data, size_t size,
                                           json_t **result, struct error *err);

#endif

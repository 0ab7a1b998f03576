/* The service `clock`. The request has aged on its way, so the clock is never set back. */
#include "agent.h"
#include <errno.h>
#include <time.h>

enum { NS_PER_SECOND = 1000 * 1000 * 1000 };

int clock__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    const int64_t host_ns = helper__number(call->request, "time_ns", 0);
    const struct timespec host = {.tv_sec = host_ns / NS_PER_SECOND, .tv_nsec = host_ns % NS_PER_SECOND};
    if (time_unix_ns() < host_ns && clock_settime(CLOCK_REALTIME, &host) < 0) {
        return error_errno(err, errno, "Failed to set the clock");
    }
    return STATUS_OK;
}

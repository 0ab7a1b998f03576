/* Thaws a guest whose agent has vanished during a freeze. An agent that connects does it. Until then the key SysRq-J is
 * pressed, because the agent's loader may itself wait for a frozen file system. The key is repeated, since the kernel
 * completes the freeze of a killed process. The guest accepts the key only while it is frozen
 * (server/helpers/guest/freeze_record.c). */
#include "guest.h"
#include "parts.h"

enum {
    THAW_MS_MAX = 60 * 1000,
    RETRY_MS_FIRST = 2000,
    RETRY_MS_MAX = 5 * 60 * 1000, /* from then on, only an agent that connects is asked */
};

static struct {
    bool due, accepts_sysrq;
    struct guest_call *call;
    uv_timer_t retry;
    uint64_t retry_ms;
} thaw;

void guest_thaw__cancel(void)
{
    thaw.due = false;
    guest_call__cancel(&thaw.call);
    uv_timer_stop(&thaw.retry);
}

static void on_answer(void *ud, const json_t *answer, const struct error *err)
{
    thaw.call = NULL;
    if (answer != NULL) {
        guest_thaw__cancel();
    }
}

/* This precedes the guest's setup, which would wait for the frozen file systems. */
void guest_thaw__follow_session(void)
{
    guest_call__cancel(&thaw.call);
    if (thaw.due) {
        thaw.call = guest_call__start(SERVICE_THAW, json_object(), THAW_MS_MAX, on_answer, NULL, ERROR_IGNORED);
    }
}

static void press_sysrq(void)
{
    monitor__run_with("send-key",
                      json_pack("{s:[{s:s, s:s}, {s:s, s:s}, {s:s, s:s}]}", "keys", "type", "qcode", "data", "alt",
                                "type", "qcode", "data", "sysrq", "type", "qcode", "data", "j"),
                      NULL);
}

static void on_retry(uv_timer_t *timer)
{
    if (supervisor_guest_runs()) {
        if (thaw.call == NULL) {
            guest_thaw__follow_session();
        }
        if (thaw.call == NULL && thaw.accepts_sysrq) {
            press_sysrq();
        }
        thaw.retry_ms *= 2;
    }
    if (thaw.retry_ms <= RETRY_MS_MAX) {
        uv_timer_start(&thaw.retry, on_retry, thaw.retry_ms, 0);
    }
}

void guest_thaw__begin(bool accepts_sysrq)
{
    thaw.due = true;
    thaw.accepts_sysrq = accepts_sysrq;
    thaw.retry_ms = RETRY_MS_FIRST;
    uv_timer_start(&thaw.retry, on_retry, thaw.retry_ms, 0);
    guest_thaw__follow_session();
}

bool guest_thaw__is_running(void)
{
    return thaw.call != NULL;
}

void guest_thaw__init(struct supervisor *supervisor)
{
    uv_timer_init(supervisor->loop, &thaw.retry);
}

/* A guest's clock stands still while its CPUs do. Whenever the machine continues, for whatever reason, its agents
 * advance the clock to the host's time. An agent that cannot do that at once does it when it is back. */
#include "guest.h"

enum {
    CLOCK_MS_MAX = 30 * 1000,
    SLOW_ANSWER_MS = 250, /* the clock may be behind by the whole time of a call */
    REPEATS_MAX = 10,
    /* qemu-guest-agent also sets the hardware clock, which takes seconds. Shorter pauses add up until then. */
    QEMU_LAG_NS_MIN = 250 * 1000 * 1000,
};

static struct {
    bool has_run;
    bool agent_due, qemu_agent_due;
    struct guest_call *call;
    int64_t called_ms;
    int repeats; /* of that call, since the machine continued */
    struct qemu_agent_call *qemu_call;
    int64_t asked_ns; /* the host's time when qemu-guest-agent was asked for the guest's */
} lag;

static void set_by_agent(void);

static void on_set(void *ud, const json_t *answer, const struct error *err)
{
    const bool slow = time_mono_ms() - lag.called_ms > SLOW_ANSWER_MS;
    lag.call = NULL;
    lag.agent_due = answer == NULL && !guest_setup__is_done(); /* the agent of version 0.2 refuses the call */
    if (slow && (answer != NULL || err->code == STATUS_DEADLINE_EXCEEDED) && lag.repeats < REPEATS_MAX) {
        lag.repeats++;
        lag.agent_due = true;
        set_by_agent();
    }
}

static void set_by_agent(void)
{
    if (lag.agent_due && guest__check_ready(ERROR_IGNORED) == STATUS_OK) {
        guest_call__cancel(&lag.call);
        lag.called_ms = time_mono_ms();
        lag.call = guest_call__start(SERVICE_CLOCK, json_pack("{s:I}", "time_ns", (json_int_t)time_unix_ns()),
                                     CLOCK_MS_MAX, on_set, NULL, ERROR_IGNORED);
    }
}

static json_t *describe_time(void)
{
    return json_pack("{s:I}", "time", (json_int_t)time_unix_ns());
}

/* The command also fails after it has set the clock, if the guest lacks the program hwclock. */
static void on_qemu_set(void *ud, const json_t *answer, const struct error *err)
{
    lag.qemu_call = NULL;
    lag.qemu_agent_due = answer == NULL && err->code != STATUS_FAILED_PRECONDITION;
}

static json_t *note_question(void)
{
    lag.asked_ns = time_unix_ns();
    return NULL;
}

static void on_qemu_time(void *ud, const json_t *answer, const struct error *err)
{
    static const struct qemu_agent_command set = {"guest-set-time", describe_time, CLOCK_MS_MAX, on_qemu_set};
    const bool behind = json_is_integer(answer) && json_integer_value(answer) < lag.asked_ns - QEMU_LAG_NS_MIN;
    lag.qemu_call = behind ? qemu_agent__call(&set) : NULL;
    lag.qemu_agent_due = behind || answer == NULL;
}

void guest_clock__follow_agents(void)
{
    static const struct qemu_agent_command get = {"guest-get-time", note_question, CLOCK_MS_MAX, on_qemu_time};
    set_by_agent();
    if (lag.qemu_agent_due && qemu_agent__is_present() && supervisor_guest_runs() &&
        !guest_freeze__occupies_qemu_agent()) {
        qemu_agent__cancel(&lag.qemu_call);
        lag.qemu_call = qemu_agent__call(&get);
    }
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (str_eq(name, "STOP")) { /* their answers would describe the time before this pause */
        guest_call__cancel(&lag.call);
        qemu_agent__cancel(&lag.qemu_call);
    } else if (str_eq(name, "RESUME")) {
        lag.agent_due = lag.qemu_agent_due = lag.has_run || json_object_get(supervisor->description, "arrival") != NULL;
        lag.has_run = true;
        lag.repeats = 0;
        guest_clock__follow_agents();
    }
}

const struct supervisor_module guest_clock_module = {.event = on_event};

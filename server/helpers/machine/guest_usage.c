/* The guest's own view of its state, sockets and metrics. The first two are requested when a client wants them.
 * The metrics are sampled, because a scrape must not wait for any guest. */
#include "guest.h"
#include "parts.h"
#include <stdlib.h>
#include <utlist.h>

enum {
    SAMPLE_MS = 10 * 1000,
    ANSWER_MS_MAX = 60 * 1000,
};

struct state_waiter {
    struct state_waiter *next, *prev;
    struct request *request;
};

static struct {
    struct guest_call *state_call;
    struct qemu_agent_call *interfaces_call; /* instead, if the guest has only qemu-guest-agent */
    /* The requests that arrive during a call wait for the next one, so that no answer is older than its request. */
    struct state_waiter *current, *waiting;
    uv_timer_t patience;
    bool overdue; /* while the agent takes this long, requests fail at once */

    struct guest_call *metrics_call;
    uv_timer_t sampling;
    bool metrics_enabled;
    json_t *metrics;
    json_t *last_state; /* for a guest that is paused or frozen */
} usage;

/* ---- state ---- */

static void answer_all(struct state_waiter **list, json_t *state, const struct error *err)
{
    for (struct state_waiter *waiter = *list, *next = NULL; waiter != NULL; waiter = next) {
        next = waiter->next;
        if (state != NULL) {
            request_answer(waiter->request, json_incref(state));
        } else {
            request_fail(waiter->request, err);
        }
        free(waiter);
    }
    *list = NULL;
}

static void fail_all(const char *text)
{
    struct error err = ERROR_INIT;
    error_set(&err, STATUS_UNAVAILABLE, "%s", text);
    answer_all(&usage.current, NULL, &err);
    answer_all(&usage.waiting, NULL, &err);
}

static void on_overdue(uv_timer_t *timer)
{
    usage.overdue = true;
    fail_all(GUEST_SILENT);
}

static void request_state(void);

/* Takes `state`, which is NULL after a failure. */
static void report_state(json_t *state, const struct error *err)
{
    usage.state_call = NULL;
    usage.interfaces_call = NULL;
    usage.overdue = usage.overdue && state == NULL;
    uv_timer_stop(&usage.patience);
    json_decref(usage.last_state);
    usage.last_state = state;
    answer_all(&usage.current, usage.last_state, err);
    if (usage.waiting != NULL) {
        request_state();
    }
}

static void on_state(void *ud, const json_t *answer, const struct error *err)
{
    report_state(answer != NULL ? guest_reports__state(answer) : NULL, err);
}

static void on_interfaces(void *ud, const json_t *answer, const struct error *err)
{
    report_state(answer != NULL ? guest_reports__qemu_state(answer) : NULL, err);
}

static bool uses_qemu_agent(void)
{
    return !guest_setup__is_done() && qemu_agent__is_present();
}

static void request_state(void)
{
    static const struct qemu_agent_command interfaces = {"guest-network-get-interfaces", NULL, GUEST_STATE_MS_MAX,
                                                         on_interfaces};
    struct error err = ERROR_INIT;
    usage.current = usage.waiting;
    usage.waiting = NULL;
    if (uses_qemu_agent()) {
        usage.interfaces_call = qemu_agent__call(&interfaces);
    } else {
        usage.state_call = guest_call__start(SERVICE_STATE, json_object(), ANSWER_MS_MAX, on_state, NULL, &err);
    }
    if (usage.state_call == NULL && usage.interfaces_call == NULL) {
        answer_all(&usage.current, NULL, &err);
    } else {
        uv_timer_start(&usage.patience, on_overdue, GUEST_STATE_MS_MAX, 0);
    }
}

static void cancel_state(struct request *request)
{
    struct state_waiter *waiter = NULL;
    DL_SEARCH_SCALAR(usage.current, waiter, request, request);
    struct state_waiter **list = waiter != NULL ? &usage.current : &usage.waiting;
    waiter = request->ud;
    DL_DELETE(*list, waiter);
    free(waiter);
}

void guest_usage__handle_state(struct request *request)
{
    struct error err = ERROR_INIT;
    const bool is_frozen = uses_qemu_agent() && guest_freeze__occupies_qemu_agent();
    if ((!supervisor_guest_runs() || is_frozen) && usage.last_state != NULL) {
        request_answer(request, json_incref(usage.last_state));
        return;
    }
    if ((uses_qemu_agent() && !is_frozen ? power__check_running(&err) : guest__check_ready(&err)) != STATUS_OK) {
        request_fail(request, &err);
        return;
    }
    struct state_waiter *waiter = xcalloc(1, sizeof *waiter);
    waiter->request = request;
    request->ud = waiter;
    request->cancelled = cancel_state;
    DL_APPEND(usage.waiting, waiter);
    if (usage.state_call == NULL && usage.interfaces_call == NULL) {
        request_state();
    }
    if (usage.overdue) {
        fail_all(GUEST_SILENT);
    }
}

/* ---- sockets ---- */

static void on_sockets(void *ud, const json_t *answer, const struct error *err)
{
    if (answer == NULL) {
        request_fail(ud, err);
        return;
    }
    request_answer(ud, json_pack("{s:b, s:b}", "listens", json_is_true(json_object_get(answer, "listens")), "idle",
                                 json_is_true(json_object_get(answer, "idle"))));
}

static void cancel_sockets(struct request *request)
{
    struct guest_call *call = request->ud;
    guest_call__cancel(&call);
}

void guest_usage__handle_sockets(struct request *request)
{
    struct error err = ERROR_INIT;
    json_t *query = json_object_get(request->in.body, "query");
    request->ud = NULL;
    if (!json_is_object(query)) {
        error_set(&err, STATUS_INVALID_ARGUMENT, "query: must be an object");
    } else if (guest__check_ready(&err) == STATUS_OK) {
        request->ud = guest_call__start(SERVICE_SOCKETS, json_incref(query), ANSWER_MS_MAX, on_sockets, request, &err);
    }
    if (request->ud == NULL) {
        request_fail(request, &err);
    } else {
        request->cancelled = cancel_sockets;
    }
}

/* ---- metrics ---- */

static void on_metrics(void *ud, const json_t *answer, const struct error *err)
{
    usage.metrics_call = NULL;
    json_decref(usage.metrics);
    usage.metrics = answer != NULL ? guest_reports__metrics(answer) : NULL;
}

static void sample(uv_timer_t *timer)
{
    if (usage.metrics_call == NULL && guest__check_ready(ERROR_IGNORED) == STATUS_OK) {
        usage.metrics_call =
            guest_call__start(SERVICE_METRICS, json_object(), ANSWER_MS_MAX, on_metrics, NULL, ERROR_IGNORED);
    }
}

static void restart_sampling(void)
{
    guest_call__cancel(&usage.metrics_call);
    on_metrics(NULL, NULL, NULL);
    uv_timer_stop(&usage.sampling);
    if (usage.metrics_enabled && guest_setup__is_done()) {
        uv_timer_start(&usage.sampling, sample, 0, SAMPLE_MS);
    }
}

void guest_usage__handle_metrics(struct request *request)
{
    struct error err = ERROR_INIT;
    if (usage.metrics != NULL) {
        request_answer(request, json_incref(usage.metrics));
        return;
    }
    error_set(&err, STATUS_FAILED_PRECONDITION, "The VM agent has reported no metrics");
    request_fail(request, &err);
}

/* ---- the agent's life ---- */

void guest_usage__follow_agent(bool ready)
{
    restart_sampling();
    if (!ready) {
        guest_call__cancel(&usage.state_call);
        qemu_agent__cancel(&usage.interfaces_call);
        uv_timer_stop(&usage.patience);
        usage.overdue = false;
        json_decref(usage.last_state);
        usage.last_state = NULL;
        fail_all(GUEST_LOST);
    }
}

void guest_usage__init(struct supervisor *supervisor)
{
    uv_timer_init(supervisor->loop, &usage.patience);
    uv_timer_init(supervisor->loop, &usage.sampling);
    usage.metrics_enabled = json_is_true(json_object_get(json_object_get(supervisor->description, "guest"), "metrics"));
}
